"""Reads and writes the records of a journal.

A record is a phase byte, a length, a checksum and the `Transaction`. The phase is overwritten in place, which works on
a full disk.
"""

import contextlib
import enum
import errno
import os
import struct
import zlib
from collections.abc import Container, Iterator
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.disks.file_sync import sync_paths
from meshwit.workspace.commits.transactions import Transaction
from meshwit.workspace.paths import status_of

_HEAD: Final = struct.Struct("<BII")


class Phase(enum.IntEnum):
    """How far a transaction may have come. Reversal passes through the same phases backwards."""

    TAKING = 0
    PLACING = 1
    DONE = 2
    REVERSED = 3


UNFINISHED_PHASES: Final = Phase.TAKING, Phase.PLACING


class JournalRecord(NamedTuple):
    """A transaction, which is stored in the bytes from `offset` to `end`."""

    offset: int
    end: int
    phase: Phase
    transaction: Transaction


class JournalFile:
    """The file with the records. Change it only while its folder is locked. Methods raise OSError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._kept: BinaryIO | None = None

    @contextlib.contextmanager
    def kept_open(self) -> Iterator[None]:
        """Let the changes of a block share one descriptor."""
        with self._open() as self._kept:
            try:
                yield
            finally:
                self._kept = None

    def _open(self) -> contextlib.AbstractContextManager[BinaryIO]:
        if self._kept is not None:
            return contextlib.nullcontext(self._kept)
        return open(open_descriptor(self.path, os.O_RDWR | os.O_CREAT), "r+b", 0)

    @property
    def size(self) -> int:
        """The offset that the next record gets."""
        return status.st_size if (status := status_of(self.path)) else 0

    def read(self, offset: int = 0, phases: Container[int] = tuple(Phase)) -> Iterator[JournalRecord]:
        """Yield the records in these phases, from an offset up to the first that is incomplete or damaged."""
        with contextlib.suppress(FileNotFoundError), self.path.open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(offset)
            while len(head := file.read(_HEAD.size)) == _HEAD.size:
                phase, length, checksum = _HEAD.unpack(head)
                end = offset + _HEAD.size + length
                # A power cut can leave zeros, and those would pass as an empty record with a correct checksum.
                if not length or end > size or phase > Phase.REVERSED:
                    return
                if zlib.crc32(body := file.read(length)) != checksum:
                    return
                if phase in phases:
                    yield JournalRecord(offset, end, Phase(phase), msgspec.msgpack.decode(body, type=Transaction))
                offset = end

    def append(self, transaction: Transaction, phase: Phase) -> int:
        """Add a record, and return its offset."""
        body = msgspec.msgpack.encode(transaction)
        data = memoryview(_HEAD.pack(phase, len(body), zlib.crc32(body)) + body)
        with self._open() as file:
            offset = file.seek(0, os.SEEK_END)
            while data:  # the file is unbuffered, so a write can be short
                data = data[file.write(data) :]
        return offset

    def sync(self) -> None:
        """Make the records durable. It is an error if that loses a byte, since recovery would drop the last record."""
        size = self.size
        sync_paths([self.path])
        if self.size < size:
            raise OSError(errno.EIO, "the journal has lost a record that was just written", str(self.path))

    def set_phase(self, offset: int, phase: Phase) -> None:
        """Change the phase of a record."""
        with self._open() as file:
            file.seek(offset)
            file.write(bytes([phase]))

    def truncate(self, offset: int) -> None:
        """Remove an incomplete record, which would hide those that follow it."""
        if self.size > offset:
            os.truncate(self.path, offset)
