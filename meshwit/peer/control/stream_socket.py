"""Serves one stream over one WebSocket, on the side of the peer: items in and outcomes out at the same time.

The bytes of items without an outcome are limited, which bounds the memory that a client can use here. The stream is
cancelled if the connection ends first.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from meshwit.bench.memory import usable_memory_bytes
from meshwit.codec import Codec, CodecError
from meshwit.events import StreamEvent
from meshwit.outcome import TaskFault
from meshwit.peer.control.api import StreamRun
from meshwit.peer.control.job_messages import (
    MESSAGE_BYTES_MAX,
    UNACKNOWLEDGED_BYTES_MAX,
    Accepted,
    Cancel,
    CloseStream,
    Items,
    Outcomes,
    StreamEnded,
    ToPeer,
    encode,
    event_message,
)

Outcome = tuple[int, Any | TaskFault]

MEMORY_SHARE_MAX: Final = 1 / 16
"""Fraction of device memory for one stream's items. If lower, large items leave slots idle."""
OUTCOMES_MAX: Final = 1024
EVENTS_MAX: Final = 4096
OUTCOMES_BYTES: Final = 32 * 1024 * 1024
"""Target size of one message; a single larger value exceeds it."""
QUICK_BYTES: Final = 64 * 1024
"""Outcomes of this size, judged by those before, are encoded at once: a thread would take longer to begin."""
_ROOM: Final = 64 * 1024
"""Reserve in a message for everything besides values."""


class StreamProtocolError(Exception):
    """The client broke a rule of the protocol; the message says which."""


class OutcomeQueue:
    """Outcomes and events that wait to be sent to the client."""

    def __init__(self) -> None:
        self.waiting: deque[Outcome] = deque()
        self.events: deque[StreamEvent] = deque(maxlen=EVENTS_MAX)
        self.changed = asyncio.Event()

    def put(self, outcomes: list[Outcome]) -> None:
        """Add outcomes. Never blocks and never raises, because the leader calls it while it works."""
        self.waiting += outcomes
        self.changed.set()

    def add_event(self, event: StreamEvent) -> None:
        """Add an event. Only the latest ones wait for a client that does not read."""
        self.events.append(event)
        self.changed.set()


async def serve_stream(
    stream: StreamRun,
    outcomes: OutcomeQueue,
    codec: Codec,
    receive: Callable[[], Awaitable[ToPeer]],
    send: Callable[[bytes], Awaitable[None]],
) -> None:
    """Serve the stream to its end. Raises what `receive` and `send` raise, and StreamMisused."""
    held: dict[int, int] = {}
    bytes_max = max(UNACKNOWLEDGED_BYTES_MAX, int(MEMORY_SHARE_MAX * usable_memory_bytes()))
    accepted = Accepted(stream.id, stream.slots, bytes_max=bytes_max, device=stream.device)
    reading = asyncio.create_task(_read(stream, held, bytes_max, codec, receive))
    reporting = asyncio.create_task(_notify(stream, accepted, outcomes, held, codec, send))
    try:
        await asyncio.wait((reading, reporting), return_when=asyncio.FIRST_COMPLETED)
        await (reporting if reporting.done() else reading)
    except BaseException:
        stream.cancel()
        raise
    finally:
        reading.cancel()
        reporting.cancel()
        await asyncio.gather(reading, reporting, return_exceptions=True)


async def _read(
    stream: StreamRun, held: dict[int, int], bytes_max: int, codec: Codec, receive: Callable[[], Awaitable[ToPeer]]
) -> None:
    """Read messages of the client; ends only by an exception."""
    expected = 0
    closed = False
    while True:
        match await receive():
            case Items() as message:
                if closed or message.first != expected:
                    raise StreamProtocolError(f"items {message.first} on are not expected")
                if sum(held.values()) > bytes_max:
                    raise StreamProtocolError("too many items without an outcome")
                size = len(message.header) + sum(each.nbytes for each in message.buffers)
                try:
                    items = codec.decode(message.header, message.buffers)
                except CodecError as reason:
                    raise StreamProtocolError(f"items cannot be read: {reason}") from None
                if not isinstance(items, list):
                    raise StreamProtocolError("items must be a list")
                held.update(dict.fromkeys(range(expected, expected + len(items)), size // max(1, len(items))))
                expected += len(items)
                stream.append(items)
                stream.count_direct(max(0, message.direct))
                if message.report:
                    stream.report(message.report)
            case CloseStream():
                closed = True
                stream.close()
            case Cancel():
                closed = True
                stream.cancel()
            case other:
                raise StreamProtocolError(f"{type(other).__name__} in the middle of a stream")


async def _notify(
    stream: StreamRun,
    accepted: Accepted,
    outcomes: OutcomeQueue,
    held: dict[int, int],
    codec: Codec,
    send: Callable[[bytes], Awaitable[None]],
) -> None:
    await send(encode(accepted))
    outcome_bytes = QUICK_BYTES
    ending = asyncio.create_task(stream.ended())
    ending.add_done_callback(lambda _: outcomes.changed.set())
    try:
        while True:
            while outcomes.events:  # what a task printed comes before its outcome
                await send(event_message(outcomes.events.popleft()))
            if not outcomes.waiting:
                if ending.done():
                    await send(encode(StreamEnded(ending.result(), stream.lacks_permission)))
                    return
                outcomes.changed.clear()
                await outcomes.changed.wait()
                continue
            some = [outcomes.waiting.popleft() for _ in range(min(OUTCOMES_MAX, len(outcomes.waiting)))]
            state = stream.slots, stream.wanted, stream.latest_task
            if outcome_bytes * len(some) < QUICK_BYTES:
                messages = outcomes_messages(some, codec, *state)
            else:
                messages = await asyncio.to_thread(outcomes_messages, some, codec, *state)
            outcome_bytes = sum(map(len, messages)) // len(some)
            for number, _ in some:  # first: the client sends more as soon as it has one of them
                held.pop(number, None)
            for message in messages:
                await send(message)
    finally:
        ending.cancel()


def outcomes_messages(
    outcomes: Sequence[Outcome], codec: Codec, slots: int, wanted: int = 0, latest_task: tuple[int, float] | None = None
) -> list[bytes]:
    """Encode outcomes as messages of moderate size. A value that cannot be encoded becomes a failure."""
    failures = {number: value for number, value in outcomes if isinstance(value, TaskFault)}
    values = [None if number in failures else value for number, value in outcomes]
    numbers = [number for number, _ in outcomes]
    try:
        header, buffers = codec.encode(values)
        size = len(header) + sum(each.nbytes for each in buffers)
        if len(outcomes) == 1 and size > MESSAGE_BYTES_MAX - _ROOM:
            raise CodecError(f"the value takes {size:,} bytes, at most {MESSAGE_BYTES_MAX:,}: make it a blob")
    except CodecError as reason:
        if len(outcomes) == 1:
            return outcomes_messages([(numbers[0], TaskFault("unencodable", str(reason)))], codec, slots, wanted)
        size = MESSAGE_BYTES_MAX
    if len(outcomes) > 1 and size > OUTCOMES_BYTES:
        half = len(outcomes) // 2
        halves = outcomes[:half], outcomes[half:]
        return [message for some in halves for message in outcomes_messages(some, codec, slots, wanted)]
    return [encode(Outcomes(numbers, header, buffers, failures, slots, wanted, latest_task))]
