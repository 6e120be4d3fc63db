"""Saves the files of one render, without replacing those of a later one. Adapter.

Renders that write to one folder learn of each other only through its record (`RenderedFrames`), so this also works
for other devices that share the folder.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from meshwit.blob import Blob
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.result_files import write_blob
from meshwit.model.display_text import count_text, one_line
from meshwit.peer.control.runtime_file import home_folder
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.file_lock import FileLock
from meshwit.plugins.blender.frame_paths import FrameOrigin, RenderedFrames

LOCK_FILE: Final = "renders.lock"
LOCK_PATIENCE_S: Final = 60.0
"""A command that was stopped while it saved a frame must not hold up the others for ever."""


class FrameDeliveryError(CommandError):
    """A finished frame cannot be saved to its destination."""


class FrameSaver:
    """The output folders of one render.

    Args:
        source: identifies its scene and settings.
    """

    def __init__(self, source: str, origin: FrameOrigin) -> None:
        self.origin = origin
        self._source = source
        self._records: dict[Path, RenderedFrames] = {}

    def record(self, folder: Path) -> RenderedFrames:
        """What is known about the files in a folder."""
        if folder not in self._records:
            self._records[folder] = RenderedFrames(folder, self._source)
        return self._records[folder]

    def is_superseded(self, path: Path) -> bool:
        """True if a later render has written or kept a file."""
        return self.record(path.parent).is_superseded(path, self.origin)

    def keep(self, paths: Iterable[Path]) -> None:
        """Protect the files that are up to date from earlier renders that are still running."""
        by_folder: dict[Path, list[Path]] = {}
        for path in paths:
            by_folder.setdefault(path.parent, []).append(path)
        with _one_at_a_time(), contextlib.suppress(OSError):  # nobody replaces the files of a read-only folder
            for folder, found in by_folder.items():
                (record := self.record(folder)).refresh()
                record.keep(filter(record.is_made, found), self.origin)

    def save(self, files: dict[Path, Blob], frame: Path) -> list[Path]:
        """Write the files of a frame that no later render has written, and return them. Raises FrameDeliveryError."""
        path = frame
        try:
            with _one_at_a_time():
                saved = [path for path in files if self._may_write(path)] if self._may_write(frame) else []
                for path in saved:
                    path.parent.mkdir(parents=True, exist_ok=True)
                    self.record(path.parent).claim(path, self.origin)
                    write_blob(files[path], path)
                if saved:
                    self.record(frame.parent).made(frame)
        except OSError as reason:
            hint = "finished frames stay; run the command again to continue"
            raise FrameDeliveryError(f"cannot write {path}: {reason.strerror}", hint, ExitCode.FAILED) from None
        return saved

    def _may_write(self, path: Path) -> bool:
        return not self.is_superseded(path) or self.record(path.parent).is_made(path)  # the same picture again

    def describe_replaced(self, paths: Iterable[Path], noun: str) -> Iterator[str]:
        """Say how many existing files of another scene, size or version these paths would replace."""
        counts: Counter[tuple[Path, str]] = Counter()
        for path in paths:
            record = self.record(path.parent)
            if path.is_file() and not record.is_made(path) and not self.is_superseded(path):
                counts[path.parent, self._describe(record.origin(path.name))] += 1
        for (folder, origin), count in counts.items():
            yield f"replacing {count_text(count, noun)} {origin} in {folder}; --out FOLDER would save elsewhere"

    def _describe(self, other: FrameOrigin) -> str:
        if not other.scene:
            return "of unknown origin"
        if other.scene != self.origin.scene:
            return f"of another scene ({one_line(other.scene, 200)})"
        if other.size != self.origin.size:
            return f"of another size ({one_line(other.size, 40)}, now {self.origin.size})"
        return "of an earlier version of this scene or its settings"


@contextlib.contextmanager
def _one_at_a_time() -> Iterator[None]:
    """Keep this device's other renders from saving between a look at the record and a write."""
    lock, until = None, time.monotonic() + LOCK_PATIENCE_S
    with contextlib.suppress(OSError, TrustError):  # rendering without a peer needs no writable home
        (home := home_folder()).mkdir(mode=0o700, parents=True, exist_ok=True)
        while (lock := FileLock.take(home / LOCK_FILE)) is None and time.monotonic() < until:
            time.sleep(0.02)
    try:
        yield
    finally:
        if lock is not None:
            lock.release()
