"""The stdin of a command that runs elsewhere, and may be repeated.

Input that the command does not read must stay for the next program, as in `while read line; do ...; done`. So a file is
read without moving its position, the start of a pipe is only peeked at, and both advance by what the command has read.
"""

import contextlib
import os
import stat
import tempfile
from typing import Final

from meshwit.system.standard_streams import PIPE_BYTES, is_ready, is_typed_for, peek_pipe, read_available

WHOLE_BYTES_MAX: Final = 64 * 10**6
"""A larger file is streamed, so the command cannot seek in it."""
MESSAGE_BYTES: Final = 45_000
"""In base64, more would exceed the size of a request to the control API."""
_WRITER_S: Final = 0.002
"""Time for the writer to fill a pipe again."""


class CommandInput:
    """Reads a descriptor on behalf of a process. Raises OSError.

    Args:
        wait_s: for the writer of a pipe to finish.

    Attributes:
        whole: all of the input, if it is known from the start. Otherwise it is streamed.
    """

    def __init__(self, descriptor: int, pid: int, *, wait_s: float = 0.0) -> None:
        self._descriptor, self._pid = descriptor, pid
        self._spool = tempfile.SpooledTemporaryFile(2 * PIPE_BYTES)  # noqa: SIM115
        self._size = self._taken = 0
        self._has_ended = False
        self._file_start: int | None = None
        self.whole: bytes | None = None
        status = os.fstat(descriptor)
        if stat.S_ISREG(status.st_mode):
            self._file_start = os.lseek(descriptor, 0, os.SEEK_CUR)
            if status.st_size - self._file_start <= WHOLE_BYTES_MAX:
                self.whole = self._read_file(self._file_start, -1)
        elif status.st_ino and os.path.samestat(status, os.stat(os.devnull)):
            self.whole = b""
        elif (peeked := peek_pipe(descriptor, wait_s)) and peeked[1]:
            self.whole = peeked[0]

    @property
    def is_file(self) -> bool:
        """Whether it is a regular file."""
        return self._file_start is not None

    @property
    def is_consumed(self) -> bool:
        """Whether a part of it is no longer available from the descriptor."""
        return self._taken > 0

    @property
    def has_streamed(self) -> bool:
        """Whether the command may have seen input, or its end, that was not `whole`."""
        return self.whole is None and (self._size > 0 or self._has_ended or self._file_start is not None)

    @property
    def has_pending(self) -> bool:
        """Whether it would see such input at once."""
        return self.whole is None and is_ready(self._descriptor, 0.0, for_writing=False)

    @property
    def is_dialogue(self) -> bool:
        """Whether its writer may be waiting for the command's output."""
        return self.is_consumed and not self._has_ended

    def read(self, offset: int, used: int) -> tuple[bytes, bool]:
        """What is available from an offset on, and whether that is the end. The command has read `used` bytes."""
        if self._file_start is not None:
            data = self._read_file(self._file_start + offset, MESSAGE_BYTES)
            return data, not data
        if offset == self._size and not self._has_ended:
            self._fill(used)
        self._spool.seek(offset)
        data = self._spool.read(MESSAGE_BYTES)
        return data, self._has_ended and offset + len(data) == self._size

    def consume(self, used: int) -> None:
        """Advance the descriptor to where the command has stopped reading."""
        if self._file_start is not None and used:
            os.lseek(self._descriptor, self._file_start + used, os.SEEK_SET)
            return
        while self._taken < used and (data := read_available(self._descriptor, used - self._taken)):
            self._taken += len(data)
        self._taken = max(self._taken, used)

    def close(self) -> None:
        """Discard what was kept for a repeat."""
        with contextlib.suppress(OSError):
            self._spool.close()

    def _fill(self, used: int) -> None:
        self.consume(used)
        if self._taken < PIPE_BYTES and (peeked := peek_pipe(self._descriptor)):
            self._append(peeked[0][self._size - self._taken :])
            self._has_ended = peeked[1]
            return
        if os.isatty(self._descriptor) and not is_typed_for(self._descriptor, self._pid):
            return
        self.consume(start := self._size)
        while self._size < start + MESSAGE_BYTES and not self._has_ended:
            if (data := read_available(self._descriptor, wait_s=_WRITER_S)) is None:
                return
            self._append(data)
            self._taken, self._has_ended = self._size, not data

    def _append(self, data: bytes) -> None:
        self._spool.seek(self._size)
        self._size += self._spool.write(data)

    def _read_file(self, offset: int, size: int) -> bytes:
        with open(self._descriptor, "rb", buffering=0, closefd=False) as file:
            position = file.tell()
            file.seek(offset)
            try:
                return file.read(size)
            finally:
                file.seek(position)
