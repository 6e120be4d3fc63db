"""A byte-limited queue of job events for one reader.

Only the newest Grid progress and worker activity events are kept, so a slow reader misses only stale ones. All
others are kept in order, though long `Trace` messages are truncated once the queue is half full. A reader that
exceeds the limit is disconnected.
"""

import asyncio
import itertools
from collections.abc import AsyncIterator

import msgspec

from meshwit.events import ItemFailed, JobEvent, LanesChanged, Printed, Progressed, Traced
from meshwit.outcome import Outcome
from meshwit.peer.control.api import JobRun, JobsApi
from meshwit.peer.control.job_messages import Happened, decode_to_client, event_message, event_of
from meshwit.peer.protocol.event_encoding import shorten_event, text_chars


class ReaderTooSlow(Exception):  # noqa: N818  it is an ending
    """The backlog exceeds its byte limit."""


class JobOutbox:
    """Messages that wait for one reader.

    Args:
        bytes_max: limit for the waiting messages.
    """

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._waiting: dict[object, bytes] = {}
        self._bytes = 0
        self._numbers = itertools.count()
        self._ended = False
        self._overflowed = False
        self._changed = asyncio.Event()

    def put(self, event: JobEvent) -> None:
        """Add an event. Never blocks and never raises, because the leader calls it while it works."""
        if self._ended:
            return
        match event:
            case Progressed():
                key: object = ("progress", event.step)
            case LanesChanged():
                key = "lanes"
            case _:
                key = next(self._numbers)
        if self._bytes + text_chars(event) > self.bytes_max // 2:
            event = shorten_event(event)
        self._put(key, event_message(event))

    def say(self, message: bytes) -> None:
        """Add a message in its turn, as `put` does for an event."""
        if not self._ended:
            self._put(next(self._numbers), message)

    def _put(self, key: object, message: bytes) -> None:
        self._bytes -= len(self._waiting.pop(key, b""))
        self._waiting[key] = message
        self._bytes += len(message)
        if self._bytes > self.bytes_max:
            self._waiting.clear()
            self._overflowed = self._ended = True
        self._changed.set()

    def end(self) -> None:
        """Close the outbox: no more messages follow."""
        self._ended = True
        self._changed.set()

    async def next(self) -> bytes | None:
        """The next message; None after the last. Raises ReaderTooSlow."""
        while True:
            if self._overflowed:
                raise ReaderTooSlow
            if self._waiting:
                key = next(iter(self._waiting))
                message = self._waiting.pop(key)
                self._bytes -= len(message)
                return message
            if self._ended:
                return None
            self._changed.clear()
            await self._changed.wait()


async def job_events(
    jobs: JobsApi,
    job: str,
    after: int | None,
    search: str,
    waiting_bytes_max: int,
    hidden: tuple[type[JobEvent], ...] = (),
) -> AsyncIterator[JobEvent]:
    """A job's events after an event number; by default all that its leader retains.

    Worker process events are omitted, being meaningful only on the leader's device, and so are the `hidden` types.
    `search` keeps only the failures and output lines containing those words.

    Raises:
        PeerError: there is no such job.
        ReaderTooSlow: from the iterator, if the backlog exceeds `waiting_bytes_max`.
    """
    outbox = JobOutbox(waiting_bytes_max)
    words = search.casefold()

    def put(event: JobEvent) -> None:
        found = filter_output(event, words) if words else event
        if found is not None and not isinstance(found, (LanesChanged, *hidden)):
            outbox.put(found)

    run = await jobs.attach(job, put, after or 0)
    ending = asyncio.ensure_future(run.outcome())
    ending.add_done_callback(lambda _: outbox.end())
    return _stream_until_end(run, ending, outbox)


def filter_output(event: JobEvent, words: str) -> JobEvent | None:
    """The event with those lines of its output that contain the words, as they are shown: with item and device."""
    match event:
        case Printed(item=item, peer=peer, text=text):
            source = f"{'' if item is None else item} at {peer} "
        case Traced(line=line, text=text):
            source = f"line {line} "
        case ItemFailed(failure=failure):
            text = f"{failure.peer} item {failure.item} failed: {failure.message}"
            return event if words in text.casefold() else None
        case _:
            return None
    lines = [line for line in text.splitlines() if words in f"{source}{line}".casefold()]
    return msgspec.structs.replace(event, text="\n".join(lines)) if lines else None


async def _stream_until_end(run: JobRun, ending: asyncio.Future[Outcome], outbox: JobOutbox) -> AsyncIterator[JobEvent]:
    try:
        while (message := await outbox.next()) is not None:
            decoded = decode_to_client(message)
            if isinstance(decoded, Happened) and (event := event_of(decoded)) is not None:
                yield event
    finally:
        run.detach()
        ending.cancel()
        await asyncio.gather(ending, return_exceptions=True)
