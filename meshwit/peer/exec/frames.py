"""Frames on a pipe: ``[message size: u32][inline size: u32][message][inline buffers]``, little endian.

Each inline buffer begins at a multiple of 16 bytes of the inline part, so that arrays over it are aligned. Large
buffers normally go into a segment; they are inline only if no segment is available.
"""

import mmap
import struct
from collections.abc import Iterator, Sequence
from typing import Final

from meshwit.codec import COPIED_BYTES_MAX
from meshwit.peer.exec.messages import Place

PREFIX: Final = struct.Struct("<II")
FRAME_BYTES_MAX: Final = 1 << 30
_ALIGNMENT: Final = 16


class FrameError(ValueError):
    """A frame exceeds the limit, or places do not fit its inline part."""


def encode_frame(message: bytes, inline: Sequence[memoryview] = ()) -> list[bytes | memoryview]:
    """Return the pieces to write, in order. Raises FrameError beyond `FRAME_BYTES_MAX`."""
    if not inline:
        if len(message) > FRAME_BYTES_MAX:
            raise FrameError(f"a message of {len(message):,} bytes is over the limit of {FRAME_BYTES_MAX:,}")
        return [PREFIX.pack(len(message), 0) + message]
    pieces: list[bytes | memoryview] = []
    size = 0
    for view in inline:
        pieces.append(view)
        padding = -view.nbytes % _ALIGNMENT
        if padding:
            pieces.append(bytes(padding))
        size += view.nbytes + padding
    if size + len(message) > FRAME_BYTES_MAX:
        raise FrameError(f"a message with {size:,} bytes of data is over the limit of {FRAME_BYTES_MAX:,}")
    return [PREFIX.pack(len(message), size) + message, *pieces]


def split_inline(places: Sequence[Place], inline: memoryview) -> Iterator[memoryview]:
    """Yield the inline buffers of these places, in order. Raises FrameError if they do not fit."""
    offset = 0
    for place in places:
        if isinstance(place, int):
            if place < 0 or offset + place > inline.nbytes:
                raise FrameError(f"a buffer of {place} bytes does not fit in a frame of {inline.nbytes}")
            yield inline[offset : offset + place]
            offset += place + -place % _ALIGNMENT


class FrameReader:
    """Splits a stream of bytes into frames; does no I/O."""

    __slots__ = ("_begun", "_missing")

    def __init__(self) -> None:
        self._begun: bytearray | mmap.mmap = bytearray()
        """The next frame so far. A large one is preallocated, since moving or joining it would block the loop."""
        self._missing = 0

    def feed(self, data: bytes | bytearray) -> list[tuple[memoryview, memoryview]]:
        """Return the frames that ``data`` completes: message and inline part. Raises FrameError."""
        if isinstance(self._begun, mmap.mmap):
            taken = self._begun.write(data[: self._missing])
            self._missing -= taken
            if self._missing:
                return []
            whole, self._begun = self._begun, bytearray()
            return self._frames(whole) + self._frames(data[taken:])
        if self._begun:
            self._begun += data
            self._missing -= len(data)
            if self._missing > 0:
                return []
            data, self._begun = self._begun, bytearray()
        return self._frames(data)

    def _frames(self, data: bytes | bytearray | mmap.mmap) -> list[tuple[memoryview, memoryview]]:
        frames: list[tuple[memoryview, memoryview]] = []
        start, end = 0, len(data)
        while True:
            if end - start < PREFIX.size:
                self._missing = PREFIX.size - (end - start)
                break
            message_size, inline_size = PREFIX.unpack_from(data, start)
            if message_size + inline_size > FRAME_BYTES_MAX:
                raise FrameError(f"a frame of {message_size + inline_size:,} bytes is over the limit")
            size = PREFIX.size + message_size + inline_size
            if end - start < size:
                self._missing = size - (end - start)
                break
            body = start + PREFIX.size
            inline = memoryview(bytes(memoryview(data)[body + message_size : start + size])) if inline_size else _EMPTY
            frames.append((memoryview(data)[body : body + message_size], inline))
            start += size
        if self._missing > COPIED_BYTES_MAX:
            self._begun = mmap.mmap(-1, end - start + self._missing)
            self._begun.write(memoryview(data)[start:])
        elif start < end:
            self._begun = bytearray(memoryview(data)[start:])
        return frames


_EMPTY: Final = memoryview(b"")
