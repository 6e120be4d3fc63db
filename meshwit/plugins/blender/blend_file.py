"""Read `.blend` files without Blender: the version that saved them (newer ones can open them) and the strings they
contain."""

import contextlib
import gzip
import re
from collections.abc import Collection, Iterable
from compression import zstd
from pathlib import Path
from typing import IO, Final, cast

_HEAD_BYTES: Final = 17
_HEAD: Final = re.compile(rb"BLENDER(?:[-_][vV](\d)(\d\d)|\d\d-\d\dv(\d\d)(\d\d))")
"""`BLENDER-v304` of Blender 3.4; since 5.0 `BLENDER17-01v0500`."""
_CHUNK_BYTES: Final = 1 << 22
_CORRUPTION_ERRORS: Final = (EOFError, gzip.BadGzipFile, zstd.ZstdError)


def version_of(blend: Path) -> tuple[int, int]:
    """The version, such as (3, 4). Raises ValueError if it is not a `.blend` file, and OSError."""
    with blend.open("rb") as file:
        return version_in(file, blend.name)


def version_in(file: IO[bytes], name: str) -> tuple[int, int]:
    """The version of an open, seekable file; `name` is for messages. Raises as `version_of`."""
    try:
        with _decompress(file) as plain:
            found = _HEAD.match(plain.read(_HEAD_BYTES))
    except _CORRUPTION_ERRORS:
        found = None
    if found is None:
        raise ValueError(f"{name} is not a .blend file, or a damaged one")
    major, minor = filter(None, found.groups())
    return int(major), int(minor)


def find_strings(blends: Iterable[Path], texts: Collection[str]) -> set[str]:
    """The given strings that occur in any of these files. Raises OSError."""
    wanted = {text: text.encode() for text in texts if text}
    longest = max(map(len, wanted.values()), default=0)
    found: set[str] = set()
    for blend in blends:
        with blend.open("rb") as file, contextlib.suppress(*_CORRUPTION_ERRORS), _decompress(file) as plain:
            before = b""
            while chunk := plain.read(_CHUNK_BYTES):
                chunk = before + chunk
                found.update(text for text, encoded in wanted.items() if encoded in chunk)
                before = chunk[-longest:]
    return found


def _decompress(file: IO[bytes]) -> IO[bytes]:
    """The content of a file, which may be compressed."""
    head = file.read(4)
    file.seek(0)
    if head == b"\x28\xb5\x2f\xfd":
        return cast("IO[bytes]", zstd.ZstdFile(file))
    return cast("IO[bytes]", gzip.GzipFile(fileobj=file)) if head.startswith(b"\x1f\x8b") else file  # until 2.93
