"""Sends events to one client as Server-Sent Events (HTML standard).

Events are taken from their source as fast as the client reads them, so a long history arrives whole. Each source limits
its own backlog. A client that exceeds that limit, or stops reading, is disconnected; it can continue with `after`.
"""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, Protocol

from starlette.requests import Request

from meshwit.peer.control.api import MeshEvent, PeerError
from meshwit.peer.control.request_guard import Receive, RequestRefused, Scope, Send, send_error
from meshwit.peer.protocol.event_encoding import json_printable

_NAME: Final = re.compile(r"[A-Za-z0-9_-]+")
_DIGITS_MAX: Final = 19
QUERIES: Final = {"after": "integer", "beat": "integer"}
BEAT: Final = b": beat\n\n"
"""A comment as a heartbeat, by which both ends notice a lost connection."""
_HEADERS: Final = (
    (b"content-type", b"text/event-stream"),
    (b"cache-control", b"no-store"),
    (b"x-content-type-options", b"nosniff"),
    (b"connection", b"close"),
)


class NumberedEvent(Protocol):
    """An event of the mesh or of a job."""

    @property
    def number(self) -> int:
        """Greater than those of all earlier events."""


class EventStream:
    """Serves event streams. Clients resume with `?after=NUMBER` or `Last-Event-ID`, and can detect a lost peer
    sooner by requesting more heartbeats with `?beat=SECONDS`.

    Args:
        subscribe: returns a request's events after an event number. Raises PeerError.
        queue_max: events read ahead of the client.
        beat_s: idle seconds before a heartbeat.
        send_timeout_s: seconds before a stalled client is disconnected.
        cut: aborts a request's connection, dropping unsent bytes.
    """

    def __init__(
        self,
        subscribe: Callable[[Request, int | None], Awaitable[AsyncIterator[NumberedEvent]]],
        queue_max: int,
        beat_s: float,
        send_timeout_s: float,
        cut: Callable[[Scope], None],
    ) -> None:
        self.subscribe = subscribe
        self.queue_max = queue_max
        self.beat_s = beat_s
        self.send_timeout_s = send_timeout_s
        self.cut = cut
        self._running: set[asyncio.Task[bool]] = set()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send events until the client or the peer stops."""
        request = Request(scope)
        after = request.query_params.get("after") or request.headers.get("last-event-id") or ""
        if after and not (after.isdecimal() and len(after) <= _DIGITS_MAX):
            await send_error(send, RequestRefused(400, "`after` is not the number of an event"))
            return
        try:
            events = await self.subscribe(request, int(after) if after else None)
        except PeerError as reason:
            await send_error(send, RequestRefused(409, reason.message, reason.hint))
            return
        queue: asyncio.Queue[NumberedEvent] = asyncio.Queue(self.queue_max)
        beat = request.query_params.get("beat", "")
        beat_s = min(self.beat_s, max(1, int(beat))) if beat.isdecimal() and len(beat) < 9 else self.beat_s
        await send({"type": "http.response.start", "status": 200, "headers": list(_HEADERS)})
        parts = [
            asyncio.create_task(self._fill_queue(events, queue)),
            asyncio.create_task(self._send_queued(queue, send, beat_s)),
            asyncio.create_task(_wait_disconnect(receive)),
        ]
        self._running.update(parts)
        try:
            done, _ = await asyncio.wait(parts, return_when=asyncio.FIRST_COMPLETED)
            ended_well = all(part.cancelled() or (part.exception() is None and part.result()) for part in done)
        finally:
            for part in parts:
                part.cancel()
            await asyncio.gather(*parts, return_exceptions=True)
            self._running.difference_update(parts)
        if not ended_well:
            self.cut(scope)
        with contextlib.suppress(OSError):
            await send({"type": "http.response.body", "body": b""})

    def end_all(self) -> None:
        """End all streams, as the peer does when it stops."""
        for part in self._running:
            part.cancel()

    async def _fill_queue(self, events: AsyncIterator[NumberedEvent], queue: asyncio.Queue[NumberedEvent]) -> bool:
        """Fill the queue; returns True when the events end."""
        try:
            async for event in events:
                await queue.put(event)
            await queue.join()  # events before the end must still be sent
            return True
        finally:
            close = getattr(events, "aclose", None)
            if close is not None:
                await close()

    async def _send_queued(self, queue: asyncio.Queue[NumberedEvent], send: Send, beat_s: float) -> bool:
        """Send the queue to the client; returns False if a send takes too long."""
        await send({"type": "http.response.body", "body": BEAT, "more_body": True})
        while True:
            event = None
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(beat_s):
                    event = await queue.get()
            try:
                async with asyncio.timeout(self.send_timeout_s):
                    text = BEAT if event is None else as_text(event)
                    await send({"type": "http.response.body", "body": text, "more_body": True})
            except TimeoutError:
                return False
            if event is not None:
                queue.task_done()


async def _wait_disconnect(receive: Receive) -> bool:
    """Wait until the client has closed the connection."""
    while (await receive())["type"] != "http.disconnect":
        pass
    return True


def as_text(event: NumberedEvent) -> bytes:
    """The event in the format of the stream. JSON contains no line breaks of its own."""
    kind = event.kind if isinstance(event, MeshEvent) else str(type(event).__struct_config__.tag)  # type: ignore[attr-defined]
    name = kind if _NAME.fullmatch(kind) else "message"
    return f"id: {event.number}\nevent: {name}\ndata: ".encode() + json_printable(event) + b"\n\n"
