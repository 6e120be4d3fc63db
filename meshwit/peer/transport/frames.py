"""Frames, the form of messages in a stream. Core.

A frame is 4 bytes of length (big-endian, of everything after them), 1 byte of channel, and the payload. Each channel
has a limit. A longer frame is an error as soon as its first five bytes have arrived, so none of it is stored. The
parser has one buffer, for an incomplete frame and a chunk of input: TLS decrypts into it, and payloads are views of it.
The reader of a large frame can name a target instead, into which TLS decrypts the rest.
This layout is frozen, like the numbers and limits of HANDSHAKE and UPDATE: peers of all protocols use them.
"""

import struct
from collections.abc import Callable, Mapping
from enum import IntEnum
from typing import Final, NamedTuple

type Payload = bytes | bytearray | memoryview


class Channel(IntEnum):
    """The topic of a frame, which determines its handler."""

    HANDSHAKE = 0
    SESSION = 1
    GOSSIP = 2
    MEMBERSHIP = 3
    DIRECTORY = 4
    JOB = 5
    BLOB = 6
    JOIN = 7
    DEVICE = 8
    UPDATE = 9
    BULLETIN = 12
    NETWORK = 20
    CREDIT = 21
    CONTACT = 30
    BOARD = 31


HEADER_BYTES: Final = 5
PAYLOAD_BYTES_MAX: Final = 1024 * 1024
"""Limit of a channel without one of its own."""
LIMITS: Final[Mapping[int, int]] = {
    Channel.HANDSHAKE: 16 * 1024,
    Channel.SESSION: 16 * 1024,
    Channel.GOSSIP: 256 * 1024,
    Channel.JOIN: 16 * 1024,
    Channel.DEVICE: 512 * 1024,
    Channel.UPDATE: 512 * 1024,
    Channel.NETWORK: 4 * 1024,
    Channel.CONTACT: 32 * 1024,
}
"""Payload bytes by channel, for channels with a lower limit."""
BEGUN_BYTES: Final = 64
"""Payload bytes available when a large frame is offered."""
_HEADER: Final = struct.Struct(">IB")
_NOTHING: Final = memoryview(bytearray())
_SHORT_BYTES: Final = 32 * 1024
_CHUNK_BYTES: Final = 16 * 1024
_SHORT_FRAMES: Final = 32
"""Release a buffer grown for large frames after this many consecutive small ones."""


class WireFrameError(Exception):
    """An invalid frame: the peer broke the rules."""


def payload_bytes_max(channel: int) -> int:
    """The longest payload of that channel."""
    return LIMITS.get(channel, PAYLOAD_BYTES_MAX)


def frame_header(channel: int, payload_bytes: int) -> bytes:
    """The five bytes before a payload. Raises ValueError if the payload is longer than its channel allows."""
    if payload_bytes > payload_bytes_max(channel):
        raise ValueError(f"{payload_bytes} bytes are too many for one frame: {payload_bytes_max(channel)} are allowed")
    return _HEADER.pack(payload_bytes + 1, channel)


class FrameTarget(NamedTuple):
    """The destination for the rest of a large frame, and a callback for the number of bytes received."""

    room: memoryview
    filled: Callable[[int], None]


type FindTarget = Callable[[int, memoryview, int], FrameTarget | None]
"""Takes the channel, the beginning of the payload and the bytes still to come; None leaves the frame alone."""


class FrameParser:
    """Cuts a stream of chunks into frames.

    Attributes:
        only: the one allowed channel; None for all. It is HANDSHAKE until membership is proved.
    """

    def __init__(self, only: int | None = None) -> None:
        self.only = only
        self._buffer = _NOTHING
        self._at = self._end = 0
        self._short_frames = 0
        self._target: FrameTarget | None = None

    @property
    def buffered_bytes(self) -> int:
        """Bytes stored: the rest of a chunk, and the beginning of a frame."""
        return self._end - self._at

    def feed(self, chunk: bytes) -> None:
        """Takes the next bytes of a stream of which no frame is diverted."""
        self.room(len(chunk))[: len(chunk)] = chunk
        self.filled(len(chunk))

    def room(self, size: int) -> memoryview:
        """Return writable space for at least `size` more bytes; see `filled`. Earlier payloads may be overwritten."""
        rest = self._buffer[self._at : self._end]
        needed = len(rest) + size
        is_wasteful = self._short_frames >= _SHORT_FRAMES and needed < _SHORT_BYTES < len(self._buffer) // 2
        if needed > len(self._buffer) or is_wasteful:
            self._buffer = memoryview(bytearray(needed + needed // 2))
        elif not self._at:
            return self._buffer[self._end :]
        self._buffer[: len(rest)] = rest
        self._at, self._end = 0, len(rest)
        return self._buffer[self._end :]

    def next_room(self) -> memoryview:
        """Return writable space for the next bytes; see `filled`. It ends where a large frame ends, so the frame is
        never moved."""
        if self._target is not None:
            return self._target.room
        missing = self._missing()
        return self.room(missing)[:missing] if missing > _CHUNK_BYTES else self.room(_CHUNK_BYTES)[:_CHUNK_BYTES]

    def filled(self, size: int) -> None:
        """Commit the bytes written to the last returned space."""
        target = self._target
        if target is None:
            self._end += size
        else:
            self._target = FrameTarget(target.room[size:], target.filled) if size < len(target.room) else None
            target.filled(size)

    def divert(self, find: FindTarget) -> bool:
        """Offer a partly received large frame; True if it got a target, so that `next_frame` will not return it."""
        missing = self._missing()
        if missing <= _CHUNK_BYTES or self.buffered_bytes < HEADER_BYTES + BEGUN_BYTES:
            return False
        self._target = find(self._buffer[self._at + 4], self._buffer[self._at + HEADER_BYTES : self._end], missing)
        if self._target is not None:
            self._at = self._end
        return self._target is not None

    def drop_target(self) -> None:
        """Releases the memory of a frame that will never be complete."""
        self._target = None

    def _missing(self) -> int:
        """Bytes that the next frame lacks; 0 unless its header is here and allowed."""
        if self._end - self._at < HEADER_BYTES or self.only is not None:
            return 0
        length, channel = _HEADER.unpack_from(self._buffer, self._at)
        return self._at + 4 + int(length) - self._end if length - 1 <= payload_bytes_max(channel) else 0

    def next_frame(self) -> tuple[int, memoryview] | None:
        """The next frame as channel and payload; None if more bytes are needed. Raises WireFrameError."""
        at = self._at
        if self._end - at < HEADER_BYTES:
            return None
        length, channel = _HEADER.unpack_from(self._buffer, at)
        if length < 1:
            raise WireFrameError("a frame without a length")
        if self.only is not None and channel != self.only:
            raise WireFrameError(f"a frame on channel {channel}, which is not open")
        if length - 1 > payload_bytes_max(channel):
            raise WireFrameError(f"a frame of {length} bytes on channel {channel}, more than are allowed")
        end = at + 4 + length
        if end > self._end:
            return None
        self._at = end
        self._short_frames = self._short_frames + 1 if length < _SHORT_BYTES else 0
        return channel, self._buffer[at + HEADER_BYTES : end]
