"""Checks that a program has used the stand-ins that it was given. In `grep /data/a.txt log`, the path is only text."""

import contextlib
import os
import time
from pathlib import Path

from meshwit.workspace.copies.placeholders import CLOCK_TICK_NS, UNREAD_NS, AccessRecording, reset_access_time


class RespelledWords:
    """The stand-ins in the commands of one call."""

    def __init__(self) -> None:
        self._given_at: dict[str, int] = {}

    def add(self, path: str) -> None:
        """Note a stand-in that has been fetched, just before its program starts."""
        self._given_at.setdefault(path, time.time_ns() - CLOCK_TICK_NS)
        with contextlib.suppress(OSError):
            if os.path.isdir(path):
                reset_access_time(Path(path), os.stat(path))

    def find_unused(self, recording: AccessRecording) -> str:
        """Return one that was neither read, listed nor changed, as far as this disk shows that."""
        given = self._given_at.items() if recording.files else ()
        return next((path for path, since_ns in given if not _was_used(path, since_ns, recording)), "")


def _was_used(path: str, since_ns: int, recording: AccessRecording) -> bool:
    if not os.path.exists(path):  # it may have been deleted, or be the start of a name or a pattern
        folder = next(parent for parent in Path(path).parents if parent.exists())
        start = Path(path).relative_to(folder).parts[0].partition("%")[0]
        files = (str(each) for each in folder.iterdir() if each.name.startswith(start))
        return folder.stat().st_mtime_ns >= since_ns or any(_was_used(file, since_ns, recording) for file in files)
    if _is_touched(path, since_ns) or (os.path.isdir(path) and not recording.folders):
        return True
    return any(
        _is_touched(os.path.join(folder, name), since_ns) for folder, _, names in os.walk(path) for name in names
    )


def _is_touched(path: str, since_ns: int) -> bool:
    with contextlib.suppress(OSError):
        status = os.stat(path)
        return status.st_atime_ns > UNREAD_NS or status.st_mtime_ns >= since_ns
    return False
