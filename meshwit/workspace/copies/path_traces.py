"""Finds paths in the contents of files, where they show that a run has depended on how a path is spelled."""

import re
from collections.abc import Iterable
from typing import BinaryIO, Final

TEXT_BYTES_MAX: Final = 16_000_000
"""So much of a list or a configuration file is searched."""
_PROBE_BYTES: Final = 4096
_IN_NAMES: Final = re.compile(rb"[\w.~-]")


class TypedPaths:
    """Absolute paths as their caller writes them.

    Args:
        paths: those of `workspace.paths`.
        has_drives: they are paths of Windows, which may have any separator and letter case.
    """

    def __init__(self, paths: Iterable[bytes], *, has_drives: bool) -> None:
        self._has_drives = has_drives
        spelled = self._join(paths)
        self._pattern = re.compile(rb"(?:%s)(?![\w-]|\.\w)" % spelled) if spelled else None

    def find_in(self, file: BinaryIO) -> bytes:
        """Return one that a text file contains, also as the folder of another path; empty if there is none."""
        if self._pattern is None or b"\0" in (start := file.read(_PROBE_BYTES)):
            return b""
        text = self._normalize(start + file.read(TEXT_BYTES_MAX))
        whole = (each for each in self._pattern.finditer(text) if not (each.start() and _follows_name(each)))
        return next((each[0] for each in whole), b"")

    def _join(self, paths: Iterable[bytes]) -> bytes:
        spelled = {self._normalize(path[self._has_drives :]).rstrip(b"/") for path in paths} - {b""}
        return b"|".join(map(re.escape, sorted(spelled)))

    def _normalize(self, text: bytes) -> bytes:
        return text.replace(b"\\\\", b"/").replace(b"\\", b"/").lower() if self._has_drives else text


def _follows_name(found: re.Match[bytes]) -> bool:
    return _IN_NAMES.match(found.string, found.start() - 1) is not None
