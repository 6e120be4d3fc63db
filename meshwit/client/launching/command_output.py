"""The stdout or stderr of a command that runs elsewhere, and may be repeated."""

import os
import stat
from collections.abc import Callable
from typing import IO, Final

from meshwit.client.each.live_printing import PrintedStream
from meshwit.system.standard_streams import write_available

STALL_S: Final = 0.2


class CommandOutput:
    """Writes to a descriptor what goes beyond the output of earlier attempts. Methods raise OSError.

    Args:
        should_give_up: called while the reader does not read.

    Attributes:
        written: the number of bytes.
        is_broken: the reader is gone.
    """

    def __init__(self, descriptor: int, should_give_up: Callable[[], bool]) -> None:
        self.written, self.is_broken, self.is_terminal = 0, False, os.isatty(descriptor)
        self._descriptor, self._should_give_up = descriptor, should_give_up
        self._file_start: int | None = None
        self.stream = PrintedStream(self._write, by_line=False)

    def finish(self, result: IO[bytes], on_contradiction: Callable[[], object]) -> None:
        """Write the rest of the final output; or all of it, if a discarded attempt has printed something else."""
        if self.stream.finish(result) or self.is_broken:
            return
        if not self._retract():
            on_contradiction()
        result.seek(0)
        PrintedStream(self._write, by_line=False).finish(result)

    def _retract(self) -> bool:
        """That is possible in a file to which nobody else has written."""
        if self._file_start is None or os.fstat(self._descriptor).st_size != self._file_start + self.written:
            return False
        os.ftruncate(self._descriptor, self._file_start)
        os.lseek(self._descriptor, self._file_start, os.SEEK_SET)
        return True

    def _write(self, data: bytes) -> None:
        if not self.written and stat.S_ISREG((status := os.fstat(self._descriptor)).st_mode):
            self._file_start = status.st_size
        rest = memoryview(data)
        try:
            while rest and not self.is_broken:
                size = write_available(self._descriptor, rest, STALL_S)
                self.written, rest = self.written + size, rest[size:]
                self.is_broken = not size and self._should_give_up()
        except ConnectionError:
            self.is_broken = True
        except OSError:
            if not self.is_terminal:  # a closed terminal sends SIGHUP, which the command may handle
                raise
