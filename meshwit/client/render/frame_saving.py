"""Saves the files of one render, without replacing those of a later one or the user's edits. Adapter.

Renders that write to one folder learn of each other only through its record (`RenderedFrames`), so this also works
for other devices that share the folder.
"""

import contextlib
import shutil
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

import msgspec

from meshwit.blob import Blob
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.render.delivered_frames import DeliveredFrame
from meshwit.model.display_text import count_text, one_line
from meshwit.plugins.blender.frame_paths import FrameOrigin, RenderedFrames, file_version
from meshwit.plugins.blender.render_work import OutputBaseline, RenderDetails, Work
from meshwit.workspace.commits.journal_folders import hold_lock, lock_path
from meshwit.workspace.commits.undoable_files import UndoableFiles
from meshwit.workspace.paths import have_same_start


def rank_last(work: Work, requested_at: float | None = None) -> Work:
    """Rank a render after all that have written to its folder, whatever their clocks."""
    order = max(requested_at or time.time(), RenderedFrames(work.folder, "").latest_order + 0.001)
    return msgspec.structs.replace(work, order=order)


def redirect_frames(details: RenderDetails, out: Path) -> RenderDetails:
    """Return the details for a copy in `out`, which replaces the files there."""
    work = rank_last(msgspec.structs.replace(details.work, out=str(out.absolute())))
    return msgspec.structs.replace(details, work=work, baseline=None)


class FrameSaver:
    """The output folders of one render.

    Attributes:
        source: identifies its scene and settings.
    """

    def __init__(self, work: Work, job: str, baseline: OutputBaseline | None) -> None:
        self.origin, self.source = work.origin, f"{work.source} {work.settings}"
        self._folder, self._job, self._baseline = work.folder, job, baseline
        self._files = UndoableFiles(work.folder, job, f"render {Path(work.blend).name}")
        self._records: dict[Path, RenderedFrames] = {}

    def record(self, folder: Path) -> RenderedFrames:
        """What is known about the files in a folder."""
        if folder not in self._records:
            self._records[folder] = RenderedFrames(folder, self.source)
        return self._records[folder]

    def is_superseded(self, path: Path) -> bool:
        """True if a later render has written or kept a file."""
        return self.record(path.parent).is_superseded(path, self.origin)

    def keep(self, paths: Iterable[Path]) -> None:
        """Protect the files that are up to date from earlier renders that are still running."""
        by_folder: dict[Path, list[Path]] = {}
        for path in paths:
            by_folder.setdefault(path.parent, []).append(path)
        self._files.settle()
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:  # nobody replaces read-only files
            with contextlib.suppress(OSError):  # rendering without a peer needs no writable home
                stack.enter_context(hold_lock(lock_path(self._folder)))
            for folder, found in by_folder.items():
                (record := self.record(folder)).refresh()
                record.keep(filter(record.is_made, found), self.origin)

    def save(self, files: dict[Path, Blob], main: Path, *, replaces_edits: bool = False) -> DeliveredFrame:
        """Write the files of the frame or video `main`. Raises CommandError.

        A file that the user has edited since the baseline stays, and the new one is saved beside it.
        """
        if not files:
            return DeliveredFrame(None)
        with self._guard_write(), self._files.locked():
            if not self.may_write(main):
                return DeliveredFrame(None, is_superseded=True)
            targets, notes = {}, []
            for path in filter(self.may_write, files):
                target = path
                if not replaces_edits and self._is_edited(path) and not _has_content(path, files[path]):
                    target = path.with_name(f"{path.stem}.conflict-{self._job}{path.suffix}")
                    notes.append(f"{path} was changed during the render, and stays; the new file is {target.name}")
                targets[target] = files[path]
            self._write(targets, self._files)
        return DeliveredFrame(None, files=list(map(str, targets)), notes=notes)

    def save_temporary(self, files: dict[Path, Blob]) -> None:
        """Write files that only wait to become a video. Raises CommandError."""
        with self._guard_write():
            self._write(files, UndoableFiles(self._folder))

    def may_write(self, path: Path) -> bool:
        """False if a later render has put a different image there."""
        return not self.is_superseded(path) or self.record(path.parent).is_made(path)

    def _write(self, files: dict[Path, Blob], writer: UndoableFiles) -> None:
        def record() -> None:
            for path in files:
                self.record(path.parent).made(path)

        for path in files:
            path.parent.mkdir(parents=True, exist_ok=True)
            self.record(path.parent).claim(path, self.origin)
        changed = {path: blob for path, blob in files.items() if not _has_content(path, blob)}
        writer.write({path: partial(shutil.copyfile, blob.path) for path, blob in changed.items()}, record)

    @contextlib.contextmanager
    def _guard_write(self) -> Iterator[None]:
        if self._baseline and (anchor := self._baseline.anchor) and not Path(anchor).is_dir():
            raise CommandError(
                f"the folder {anchor} is not there", "connect its disk, or move it back", ExitCode.FAILED
            )
        try:
            yield
        except OSError as reason:
            hint = "finished frames stay; run the command again to continue"
            raise CommandError(f"cannot write to {self._folder}: {reason.strerror}", hint, ExitCode.FAILED) from None

    def _is_edited(self, path: Path) -> bool:
        if self._baseline is None or not path.is_file() or self.record(path.parent).knows_version(path):
            return False
        if not (status := path.stat()).st_size:  # a placeholder of Blender
            return False
        if (version := self._baseline.versions.get(str(path))) is not None:
            return version != file_version(path)
        return status.st_mtime_ns > self._baseline.at_ns  # the plan does not name the outputs of the compositor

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


def _has_content(path: Path, blob: Blob) -> bool:
    if not path.is_file() or path.stat().st_size != blob.size:
        return False
    with path.open("rb") as old, blob.open() as new:
        return have_same_start(old, new, blob.size)
