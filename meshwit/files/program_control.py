"""Carries stdin and signals to a running program, with the requests for its output.

The program's worker process creates two files, named after a key that only its caller knows. The peer appends the
caller's messages to one, and returns the content of the other. Messages state totals, so repeating one is harmless.
"""

import contextlib
import os
from pathlib import Path
from typing import IO, Annotated

import msgspec

type ControlKey = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$", max_length=32)]


class ProgramControl(msgspec.Struct, frozen=True, omit_defaults=True):
    """A message of the caller.

    Attributes:
        stdin: the part that starts at `offset`; `is_last` if it ends there.
        signals: the names of all so far.
        output_bytes_max: the program waits when it has printed this much; None for no limit.
        closed: the streams that nobody reads any more: 0 for stdout, 1 for stderr.
    """

    key: ControlKey
    offset: int = 0
    stdin: bytes = b""
    is_last: bool = False
    signals: tuple[str, ...] = ()
    output_bytes_max: int | None = None
    closed: tuple[int, ...] = ()


class ProgramProgress(msgspec.Struct, frozen=True):
    """How much of its stdin a program has read, and whether it runs in a copy that may lack files."""

    stdin_used: int = 0
    in_partial_copy: bool = False


def locate_files(folder: Path, key: str) -> tuple[Path, Path]:
    """The files for the messages and the progress."""
    return folder / f"control-{key}", folder / f"progress-{key}"


def exchange_control(folder: Path, control: ProgramControl, *, is_for_attempt: bool) -> ProgramProgress:
    """The peer's part. Raises OSError and MsgspecError, also for a wrong key."""
    messages, progress = locate_files(folder, control.key)
    if is_for_attempt:
        data = msgspec.msgpack.encode(control)
        with messages.open("r+b", buffering=0) as file:
            end = file.seek(0, os.SEEK_END)
            if file.write(len(data).to_bytes(4) + data) < len(data) + 4:
                file.truncate(end)
                raise OSError("the disk is full")
    return msgspec.msgpack.decode(progress.read_bytes(), type=ProgramProgress)


def read_control(messages: IO[bytes]) -> ProgramControl | None:
    """The next message, if it is complete."""
    start = messages.tell()
    with contextlib.suppress(msgspec.DecodeError):
        if len(header := messages.read(4)) == 4:
            return msgspec.msgpack.decode(messages.read(int.from_bytes(header)), type=ProgramControl)
    messages.seek(start)
    return None
