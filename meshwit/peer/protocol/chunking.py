"""Split messages with large buffers into bounded frames, and reassemble them. Core.

A frame on Channel.JOB is a `message` or a `piece`. A message's buffers, and its header if large, are sent first as
streams of pieces, which the message references. If the rest is still too large for a frame, it becomes another
stream, followed by a frame that references it. A message is thus complete on arrival, and small messages can
interleave with a large one. A piece is a head plus a view of its buffer: sending copies nothing, and TLS decrypts it
into its destination. Buffers readable through shared memory are sent by location only.
"""

import struct
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from meshwit.codec import Buffer, copy_if_small
from meshwit.lazy import lazy_object
from meshwit.peer.exec.messages import Later, SegmentRef
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.transport.frames import FrameTarget

MESSAGE: Final = 0
PIECE: Final = 1
LONG_MESSAGE: Final = 2
PIECE_BYTES: Final = 1008 * 1024
"""A frame may have 1 MiB; shorter pieces cost more calls."""
PIECE_BYTES_MIN: Final = 64 * 1024
"""Only the last piece of a stream may be smaller, so that a few bytes cannot make the receiver set memory aside."""
HEADER_BYTES_MAX: Final = 64 * 1024
"""Longer headers go as a stream."""
MESSAGE_BYTES_MAX: Final = 16 * 1024 * 1024
"""Without buffers and header: names of blobs, lists of items, events. Decoded, it is eight times as large."""
STREAMS_MAX: Final = 65_536
_PIECE: Final = struct.Struct("<BIQ")
"""Kind, stream, size of the whole stream."""
_LONG_MESSAGE: Final = struct.Struct("<BI")
"""Kind, stream."""


type PlaceBuffer = Callable[[Buffer, Later], SegmentRef | None]
"""Puts a buffer where the receiver can read it; None if it has to be sent."""
type ViewSegment = Callable[[SegmentRef], Buffer]
"""Reads a buffer that the sender has put there. Raises ValueError if there is none."""
type MakeRoom = Callable[[int], memoryview]
"""Allocates a buffer of the given size. Raises MemoryError."""


type Frame = tuple[bytes, Buffer]
"""A frame in two parts: its head, and the bytes after that."""
PAUSE: Final[Frame] = (b"", b"")
"""Sentinel that yields to other tasks during a large copy into shared memory."""


class Parcel(msgspec.Struct, frozen=True):
    """A message and its buffers."""

    message: PeerMessage
    buffers: Sequence[Buffer] = ()


class Envelope(msgspec.Struct, frozen=True, array_like=True):
    """A message on the wire, with the streams for its buffers and optional header.

    Attributes:
        placed: locations of the buffers that were not sent, by buffer index.
    """

    message: PeerMessage
    streams: list[int] = []
    header: int = -1
    placed: dict[int, SegmentRef] = {}


_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = lazy_object(lambda: msgspec.msgpack.Decoder(Envelope))


class Packer:
    """Splits messages into frames; one for each link."""

    def __init__(self, place: PlaceBuffer = lambda *_: None) -> None:
        self._place = place
        self._stream = 0

    def frames(self, message: PeerMessage, buffers: Sequence[Buffer] = ()) -> Iterator[Frame]:
        """Yield a message's frames in order. Raises TransferError if it exceeds the size limit."""
        streams = []
        placed: dict[int, SegmentRef] = {}
        for number, buffer in enumerate(buffers):
            copies: list[Iterator[None]] = []
            ref = self._place(buffer, copies.append)
            yield from (PAUSE for copy in copies for _ in copy)
            if ref is not None:
                placed[number] = ref
                continue
            yield from self._pieces(buffer)
            streams.append(self._stream)
        header = -1
        long = getattr(message, "header", b"")
        if len(long) > HEADER_BYTES_MAX:
            yield from self._pieces(long)
            header = self._stream
            message = msgspec.structs.replace(message, header=b"")
        envelope = _encoder.encode(Envelope(message, streams, header, placed))
        if len(envelope) > MESSAGE_BYTES_MAX:
            raise TransferError(f"the message {type(message).__name__} of {len(envelope)} bytes is too long to be sent")
        if len(envelope) <= PIECE_BYTES:
            yield b"\0" + envelope, b""
        else:
            yield from self._pieces(envelope)
            yield _LONG_MESSAGE.pack(LONG_MESSAGE, self._stream), b""

    def _pieces(self, buffer: Buffer) -> Iterator[Frame]:
        self._stream = (self._stream + 1) % 2**32
        view = memoryview(buffer).cast("B")
        for at in range(0, max(1, view.nbytes), PIECE_BYTES):
            yield _PIECE.pack(PIECE, self._stream, view.nbytes), view[at : at + PIECE_BYTES]


class TransferError(Exception):
    """A peer broke the rules of this protocol."""


class GoneError(Exception):
    """A buffer that a peer had put into shared memory is gone: the peer may have died, and its message is lost."""


class _Stream:
    """A buffer being received: `missing` bytes are in no piece yet, `arriving` ones in a piece that has begun."""

    __slots__ = ("arriving", "data", "missing", "size")

    def __init__(self, data: memoryview) -> None:
        self.data = data
        self.size = self.missing = len(data)
        self.arriving = 0

    def arrived(self, size: int) -> None:
        self.arriving -= size


class Unpacker:
    """Joins frames to messages; one for each link.

    Args:
        bytes_max: for all streams that no message has named yet.
        view: reads buffers in shared memory.
        room: gives the memory for buffers that arrive.
    """

    def __init__(self, bytes_max: int, view: ViewSegment | None = None, room: MakeRoom | None = None) -> None:
        self._room = room or (lambda size: memoryview(bytearray(size)))
        self._bytes_max = bytes_max
        self._view = view
        self._decode = _decoder.decode  # built with the first link, not during job startup
        self.unfinished_bytes = 0
        self._streams: dict[int, _Stream] = {}

    def receive(self, frame: Buffer) -> Parcel | None:
        """Take a frame, of which no view is kept; return the message that it completes. Raises TransferError,
        GoneError and MemoryError."""
        kind = frame[0] if frame else -1
        if kind == MESSAGE:
            return self._message(bytes(frame[1:]))
        if kind == LONG_MESSAGE and len(frame) == _LONG_MESSAGE.size:
            (_, stream) = _LONG_MESSAGE.unpack(frame)
            incoming = self._streams.get(stream)
            if incoming is not None and incoming.size > MESSAGE_BYTES_MAX:
                raise TransferError(f"a message of more than {MESSAGE_BYTES_MAX} bytes")
            return self._message(self._take_buffer(stream))
        if kind != PIECE or len(frame) < _PIECE.size:
            raise TransferError("a frame of unknown kind")
        self._receive_piece(memoryview(frame), 0)
        return None

    def target(self, begun: memoryview, missing: int) -> FrameTarget | None:
        """Given the start of a frame, return the destination for its `missing` bytes. None if it is not a valid
        piece; `receive` reports why."""
        if len(begun) < _PIECE.size or begun[0] != PIECE:
            return None
        try:
            incoming = self._receive_piece(begun, missing)
        except TransferError, MemoryError:
            return None
        end = incoming.size - incoming.missing
        return FrameTarget(incoming.data[end - missing : end], incoming.arrived)

    def _receive_piece(self, frame: memoryview, later: int) -> _Stream:
        """Take a piece whose last `later` bytes are still to come."""
        _, stream, size = _PIECE.unpack_from(frame)
        data = frame[_PIECE.size :]
        length = len(data) + later
        incoming = self._streams.get(stream)
        if incoming is None and (self.unfinished_bytes + size > self._bytes_max or len(self._streams) >= STREAMS_MAX):
            raise TransferError(f"more than {self._bytes_max} bytes under way")
        missing = size if incoming is None else incoming.missing
        if length > missing or (incoming is not None and (size != incoming.size or not missing)):
            raise TransferError("a stream longer than announced")
        if length < min(PIECE_BYTES_MIN, missing):
            raise TransferError("a stream in pieces that are too short")
        if incoming is None:
            incoming = self._streams[stream] = _Stream(self._room(size))
            self.unfinished_bytes += size
        incoming.data[size - missing : size - missing + len(data)] = data
        incoming.missing -= length
        incoming.arriving += later
        return incoming

    def _message(self, payload: Buffer) -> Parcel:
        try:
            envelope = self._decode(payload)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise TransferError(f"not a job message: {error}") from None
        sent = (self._take_buffer(stream) for stream in envelope.streams)
        placed = envelope.placed
        count = len(envelope.streams) + len(placed)
        if any(not 0 <= number < count for number in placed):
            raise TransferError("a place beyond the buffers of the message")
        buffers = [self._seen(placed[number]) if number in placed else next(sent) for number in range(count)]
        message = envelope.message
        if envelope.header >= 0:
            if not hasattr(message, "header"):
                raise TransferError("a header for a message that has none")
            message = msgspec.structs.replace(
                message, header=copy_if_small(memoryview(self._take_buffer(envelope.header)))
            )
        return Parcel(message, buffers)

    def _seen(self, ref: SegmentRef) -> Buffer:
        if self._view is None:
            raise TransferError("memory that is not shared")
        try:
            return self._view(ref)
        except ValueError as reason:
            raise GoneError(str(reason)) from None

    def _take_buffer(self, stream: int) -> Buffer:
        incoming = self._streams.pop(stream, None)
        if incoming is None or incoming.missing or incoming.arriving:
            raise TransferError("a message before its buffers")
        self.unfinished_bytes -= incoming.size
        return incoming.data.toreadonly()
