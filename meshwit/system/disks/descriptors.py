"""The only place that opens a file as a raw descriptor; `tests/test_rules.py` enforces that.

On Windows, `os.open` defaults to text mode. That mode translates line ends and ends a read at the byte 0x1A. If the
file is opened for reading and writing, it even cuts off a final 0x1A, before anything is read or written.
"""

import os
from typing import Final

_BINARY: Final[int] = getattr(os, "O_BINARY", 0)


def open_descriptor(
    path: str | bytes | os.PathLike[str], flags: int, mode: int = 0o600, *, dir_fd: int | None = None
) -> int:
    """Like `os.open`, but always in binary mode, and a new file is private by default. Raises OSError."""
    return os.open(path, flags | _BINARY, mode, dir_fd=dir_fd)
