"""Finds paths in the contents of files, where they show that a run has depended on how a path is spelled."""

import bz2
import contextlib
import gzip
import lzma
import re
import zipfile
import zlib
from collections.abc import Iterable, Iterator
from typing import BinaryIO, Final

TEXT_BYTES_MAX: Final = 16_000_000
"""So much of a list or a configuration file is searched."""
UNPACKED_BYTES_MAX: Final = 1_000_000
"""So much of a compressed file, or of one member of an archive, is searched. Paths appear in headers or in each row."""
MEMBERS_MAX: Final = 32
_PROBE_BYTES: Final = 4096
_IN_NAMES: Final = re.compile(rb"[\w.~-]")


class TypedPaths:
    """Absolute paths as their caller writes them.

    Args:
        paths: those of `workspace.paths`.
        prefixes: further ones, which count only where no name follows them, as in `removeprefix("/data/")`.
        has_drives: they are paths of Windows, which may have any separator and letter case.
    """

    def __init__(self, paths: Iterable[bytes], prefixes: Iterable[bytes] = (), *, has_drives: bool) -> None:
        self._has_drives = has_drives
        ends = (paths, rb"(?![\w-]|\.\w)"), (prefixes, rb"(?=/?['\"\r\n])")
        parts = [rb"(?:%s)%s" % (spelled, end) for listed, end in ends if (spelled := self._join(listed))]
        self._pattern = re.compile(b"|".join(parts)) if parts else None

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


def holds_compressed(file: BinaryIO, name: bytes) -> bool:
    """Whether a file in a format of the standard library has a name in its compressed contents."""
    with contextlib.suppress(OSError, EOFError, RuntimeError, ValueError, zlib.error, lzma.LZMAError, zipfile.error):
        return any(name in content for content in _unpack_starts(file))
    return False


def _unpack_starts(file: BinaryIO) -> Iterator[bytes]:
    start = file.read(6)
    file.seek(0)
    if start.startswith(b"PK\3\4"):  # also spreadsheets, documents and NumPy's archives
        with zipfile.ZipFile(file) as archive:
            for member in archive.infolist()[:MEMBERS_MAX]:
                with archive.open(member) as content:
                    yield content.read(UNPACKED_BYTES_MAX)
    for magic, unpack in ((b"\x1f\x8b", gzip.open), (b"BZh", bz2.open), (b"\xfd7zXZ\0", lzma.open)):
        if start.startswith(magic):
            with unpack(file) as stream:
                yield stream.read(UNPACKED_BYTES_MAX)
