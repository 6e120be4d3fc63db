"""Reads the output of a task while it runs.

Output is pulled by cursor, so it costs nothing unless somebody watches. A task prints to the capture files of its
worker process, except that a program has files of its own, which the process announces.
"""

import contextlib
import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import IO, Annotated, Final

import msgspec

from meshwit.files.program_control import ProgramControl, ProgramProgress
from meshwit.lazy import lazy_module

_tempfile, _copy_paths = lazy_module("tempfile"), lazy_module("meshwit.files.copy_paths")

CHUNK_BYTES: Final = 64 * 1024
"""One reply carries at most this much of each stream."""
STREAM_NAMES: Final = ("stdout", "stderr")
ANNOUNCERS: Final[list[Callable[[bytes], None]]] = []
"""A worker process adds the way to pass the encoded `ProgramFiles` to its peer."""
SCRATCH_FOLDERS: Final[list[Path]] = []
"""A worker process adds its own, which its peer can read, and removes even after a kill."""
type _Offset = Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class ProgramFiles(msgspec.Struct, frozen=True, array_like=True):
    """The folder with a running program's output. `roots` are the arguments of `CopyPaths`."""

    attempt: str
    folder: bytes
    roots: tuple[bytes, ...] | None = None


class OutputCursor(msgspec.Struct, frozen=True):
    """How much of an attempt's stdout and stderr was read. Another attempt is read from its start."""

    attempt: str = ""
    offsets: tuple[_Offset, _Offset] = (0, 0)
    control: ProgramControl | None = None
    """Carries the stdin and signals that the caller sends to this attempt."""


class OutputChunk(msgspec.Struct, frozen=True):
    """Further output, and the cursor after it. `is_program` if it is that of a command, not of the task around it."""

    cursor: OutputCursor = OutputCursor()
    stdout: bytes = b""
    stderr: bytes = b""
    is_program: bool = False
    progress: ProgramProgress | None = None
    """The answer to a `control`."""


def make_output_folder() -> Path:
    """A new folder for the output of a program that outlives its task. Raises OSError."""
    for scratch in SCRATCH_FOLDERS[-1:]:
        with contextlib.suppress(OSError):
            scratch.mkdir(0o700, exist_ok=True)
            return Path(_tempfile.mkdtemp(prefix="output-", dir=scratch))
    return Path(_tempfile.mkdtemp(prefix="meshwit-output-"))


@contextlib.contextmanager
def announce_output(folder: Path, roots: tuple[bytes, ...] | None) -> Iterator[None]:
    """Let the peer find the output of the program that runs meanwhile."""
    for announce in ANNOUNCERS:
        announce(msgspec.msgpack.encode(ProgramFiles(os.urandom(8).hex(), os.fsencode(folder), roots)))
    try:
        yield
    finally:
        for announce in ANNOUNCERS:
            announce(b"")


def read_chunk(
    files: Sequence[IO[bytes]], attempt: str, cursor: OutputCursor | None, program: ProgramFiles | None
) -> OutputChunk:
    """Read stdout and perhaps stderr; without a cursor, their ends. Raises OSError."""
    offsets = list(cursor.offsets) if cursor and cursor.attempt == attempt else [0, 0]
    parts = [b"", b""]
    for stream, file in enumerate(files):
        size = file.seek(0, os.SEEK_END)
        if cursor is None or offsets[stream] > size:  # runaway output is truncated
            offsets[stream] = max(0, size - CHUNK_BYTES)
        file.seek(offsets[stream])
        data = file.read(CHUNK_BYTES)
        parts[stream], used = _replace_root(data, *program.roots) if program and program.roots else (data, len(data))
        offsets[stream] += used
    return OutputChunk(OutputCursor(attempt, (offsets[0], offsets[1])), parts[0], parts[1], program is not None)


def _replace_root(data: bytes, root: bytes, *drives: bytes) -> tuple[bytes, int]:
    """As for the final output. Also returns the number of bytes used: an end that may become the root must wait."""
    if not root:
        return data, len(data)
    paths = _copy_paths.find_copy_paths(root, *drives)
    used = paths.count_settled(data)
    return paths.replace(data[:used]), used
