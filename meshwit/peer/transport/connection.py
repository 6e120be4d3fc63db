"""One TLS connection: frames in and out, with limits on both. Shell.

Output: a short frame on a quiet connection leaves at once; all others of one turn of the event loop leave as one write.
While the transport is full, frames wait in a queue of limited size. Input: frames are passed to the owner one by one.
While the input is held, reading stops and TCP slows the sender. The owner (the handshake, then a link or a join stream)
may change between two frames of one chunk.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol

from meshwit.cancel_shield import wait_shielded
from meshwit.model.ids import PeerId
from meshwit.peer.transport.addresses import Address, from_socket
from meshwit.peer.transport.frames import (
    HEADER_BYTES,
    Channel,
    FindTarget,
    FrameParser,
    Payload,
    WireFrameError,
    frame_header,
)
from meshwit.peer.transport.link_errors import LinkEnd
from meshwit.peer.transport.settings import LinkSettings
from meshwit.peer.transport.sockets import DELAYED_S, tolerate_delays
from meshwit.peer.transport.traffic import Traffic
from meshwit.system import SYSTEM

WRITE_BYTES: Final = 2 * 1024 * 1024
"""Bytes of one write, and bytes that the transport may hold before it gets the next."""
_JOINED_BYTES: Final = 64 * 1024
"""Payloads are joined up to this size: each part of a write becomes at least one TLS record."""
_SHORT_BYTES: Final = 4096
_QUIET_S: Final = 0.0005
"""Time since the last write after which a short frame does not wait for others: its sender may have more to do."""
_HANDLING_S: Final = 0.002
"""Time spent in frame handlers before yielding to the loop."""
_BURST_S: Final = 1.0
"""Seconds of input above the allowed rate before reading pauses."""


class ConnectionOwner(Protocol):
    """The reader of a connection."""

    def frame_received(self, connection: Connection, channel: int, payload: memoryview) -> None:
        """Handles the next frame; its payload is overwritten after the call."""

    def connection_ended(self, connection: Connection, end: LinkEnd) -> None:
        """Handles the end: no more frames come, and queued ones are not sent. Called once."""


class NoOwner:
    """The owner until TLS is up: it accepts no frames."""

    def frame_received(self, connection: Connection, channel: int, payload: memoryview) -> None:
        """Closes the connection: no frame may come yet."""
        connection.fail(LinkEnd("protocol", "nobody reads here", local=True))

    def connection_ended(self, connection: Connection, end: LinkEnd) -> None:
        """Does nothing."""


class Connection(asyncio.BufferedProtocol):
    """One connection, from the start of TLS.

    Args:
        settings: the limits.
        outgoing: this side dialled.
        ready: called when TLS is up; sets the owner.
        closed: called once when the connection is closed for good, also if TLS never came up.

    Attributes:
        owner: reads the frames.
        parser: `parser.only` is the channel that is open before membership is proved.
        find_target: is offered large frames before they are complete.
        id: identifies it among the connections of the same two peers; 8 bytes of the client's nonce.
        remote: address of the other end.
        local: host of this end; empty if it is unknown.
        relay: the member that relays it, if any; `remote` is then the relay's address.
        is_arranged: it was relayed or punched, so neither side reached the other's listening port.
        replaces: the id of the connection from which its client moves a link to this one; empty if none.
        is_local: both ends are on one local network.
        end: the reason why no more frames come; None while they may.
    """

    def __init__(
        self,
        settings: LinkSettings,
        outgoing: bool,
        ready: Callable[[Connection], None],
        closed: Callable[[Connection], None] = lambda _: None,
    ) -> None:
        self.owner: ConnectionOwner = NoOwner()
        self.parser = FrameParser(Channel.HANDSHAKE)
        self.find_target: FindTarget | None = None
        self.id = b""
        self.replaces = b""
        self.outgoing = outgoing
        self.remote: Address = ("", 0)
        self.local = ""
        self.relay: PeerId | None = None
        self.is_arranged = False
        self.is_local = True
        self._stalled_s = settings.stalled_s
        self.traffic = Traffic()
        self.end: LinkEnd | None = None
        self._settings = settings
        self._ready = ready
        self._closed = closed
        self._loop = asyncio.get_running_loop()
        self._gone: asyncio.Future[None] = self._loop.create_future()
        self._transport: asyncio.Transport | None = None
        self._queue: deque[Payload] = deque()
        self._queued = 0
        self._written = 0
        self._written_at = 0.0
        self._flushing = False
        self._paused = False
        self._finishing = False
        self._holds = 0
        self._delivering = False
        self._input_due = 0.0
        self._handled_s = 0.0
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._waiters: list[asyncio.Future[None]] = []

    # --- transport ---------------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        name = transport.get_extra_info("peername")
        if name:
            self.remote = from_socket(name)
        own = transport.get_extra_info("sockname")
        if own:
            self.local = from_socket(own)[0]
        transport.set_write_buffer_limits(high=WRITE_BYTES)
        if self.end is not None:
            transport.abort()
        else:
            self._ready(self)

    def tls(self) -> Any:
        """The SSL object of the transport; None without TLS."""
        return self._transport.get_extra_info("ssl_object") if self._transport is not None else None

    def tolerate_delays(self) -> None:
        """Allow output to wait for `DELAYED_S`."""
        self._stalled_s = DELAYED_S
        if self._transport is not None and (sock := self._transport.get_extra_info("socket")) is not None:
            tolerate_delays(sock)

    def read_ack_age_s(self) -> float | None:
        """See `SYSTEM.read_ack_age_s`."""
        if self._transport is None or (sock := self._transport.get_extra_info("socket")) is None:
            return None
        try:
            return SYSTEM.read_ack_age_s(sock)
        except OSError:
            return None

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.parser.next_room()

    def buffer_updated(self, nbytes: int) -> None:
        if self.end is not None or self._finishing:
            return
        self.traffic.bytes_in += nbytes
        before = self.traffic.messages_in
        self.parser.filled(nbytes)
        self._deliver()
        self._throttle_input(nbytes, self.traffic.messages_in - before)

    def eof_received(self) -> None:
        self._on_loss(LinkEnd("closed", "the connection was closed without notice"))

    def connection_lost(self, exc: Exception | None) -> None:
        self._on_loss(LinkEnd("closed", f"the connection broke: {exc}" if exc else "the connection was closed"))
        self._forget()

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self._flush_soon()

    # --- output ------------------------------------------------------------------------------------------------

    @property
    def queued_bytes(self) -> int:
        """Bytes that have not left this process yet."""
        transport = self._transport
        return self._queued + (transport.get_write_buffer_size() if transport is not None and self.end is None else 0)

    def send(self, channel: int, payload: Payload, rest: Payload = b"", *, always: bool = False) -> bool:
        """Queues a frame of `payload` and `rest`; False if the queue is full or the connection is closing.

        With `always` the queue may be full. Neither part may change afterwards. Raises ValueError if they are too long
        for their channel.
        """
        payload, rest = _as_bytes(payload), _as_bytes(rest)
        size = len(payload) + len(rest)
        header = frame_header(channel, size)
        if self._finishing or self.end is not None:
            return False
        if self._queued + size > self._settings.output_bytes_max and not always:
            return False
        self._queue.append(header)
        self._queue.append(payload)
        if rest:
            self._queue.append(rest)
        self._queued += HEADER_BYTES + size
        self.traffic.sent(HEADER_BYTES + size)
        is_quiet = not (self._flushing or self._delivering) and self._loop.time() - self._written_at > _QUIET_S
        if is_quiet and self._queued <= _SHORT_BYTES:
            self._flush()
        else:
            self._flush_soon()
        return True

    async def drain(self) -> None:
        """Waits until half of the queue is free, or the connection has ended."""
        if self._queued > self._settings.output_bytes_max // 2 and self.end is None:
            waiter = self._loop.create_future()
            self._waiters.append(waiter)
            await waiter

    def finish(self, within_s: float = 0.0) -> None:
        """Close after all queued frames are sent, at the latest after `within_s` or by default `close_s`. No frame is
        accepted or queued from now on."""
        if self._transport is None:
            self.abort()
        elif not self._gone.done():
            self._finishing = True
            self._set_timer("close", within_s or self._settings.close_s, self.abort)
            self._flush()

    def abort(self) -> None:
        """Closes at once."""
        self._finishing = True
        self._queue.clear()
        self._queued = 0
        self._on_loss(LinkEnd("closed", "closed here", local=True))
        if self._transport is not None:
            self._transport.abort()
        else:
            self._forget()

    def fail(self, end: LinkEnd) -> None:
        """Closes at once, and reports `end` to the owner."""
        self._on_loss(end)
        self.abort()

    async def closed(self) -> None:
        """Waits until the connection is closed for good."""
        await wait_shielded(self._gone)

    def _flush_soon(self) -> None:
        if not self._flushing:
            self._flushing = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flushing = False
        transport = self._transport
        if transport is None:
            return
        if self._queue and not self._paused:
            self._written_at = self._loop.time()
            transport.writelines(self._next_write())
            if self._queue and not self._paused:
                self._flush_soon()
            if "stalled" not in self._timers:
                self._watch_output()
        if self._waiters and self._queued <= self._settings.output_bytes_max // 2:
            self._wake()
        if self._finishing and not self._queue and not transport.is_closing():
            transport.close()

    def _next_write(self) -> list[Payload]:
        """Takes payloads from the queue: short ones joined, long ones as they are."""
        queue, size = self._queue, 0
        parts: list[Payload] = []
        while queue and size < WRITE_BYTES:
            part = queue.popleft()
            if queue and len(part) + len(queue[0]) <= _JOINED_BYTES:
                part = bytearray(part)
                while queue and len(part) + len(queue[0]) <= _JOINED_BYTES:
                    part += queue.popleft()
            parts.append(part)
            size += len(part)
        self._queued -= size
        self._written += size
        return parts

    def _watch_output(self, sent_before: int = -1) -> None:
        """Close the connection if the transport has pending output and has sent nothing since the last check."""
        assert self._transport is not None
        unsent, stalled_s = self._transport.get_write_buffer_size(), self._stalled_s
        if not unsent:
            self._cancel("stalled")
        elif (sent := max(0, self._written - unsent)) > sent_before:
            self._set_timer("stalled", stalled_s, lambda: self._watch_output(sent))
        else:
            self.fail(LinkEnd("timeout", f"it accepted no data for {stalled_s:g} s", local=True))

    # --- input -------------------------------------------------------------------------------------------------

    def hold(self) -> None:
        """Stops reading until `release`; each call needs its own release."""
        self._holds += 1
        if self._holds == 1 and self._transport is not None and not self._transport.is_closing():
            self._transport.pause_reading()

    def release(self) -> None:
        """Undoes one `hold`."""
        self._holds -= 1
        if self._holds == 0:
            self._deliver()
            if self._holds == 0 and self._transport is not None and not self._transport.is_closing():
                self._transport.resume_reading()

    def _deliver(self, *, is_last: bool = False) -> None:
        if self._delivering:
            return
        self._delivering = True
        try:
            while not self._holds and self.end is None and not self._finishing:
                frame = self.parser.next_frame()
                if frame is None:
                    if self.find_target is not None and self.parser.divert(self.find_target):
                        self.traffic.messages_in += 1
                    break
                self.traffic.messages_in += 1
                began = self._loop.time()
                self.owner.frame_received(self, *frame)
                self._handled_s += self._loop.time() - began
                if self._handled_s > _HANDLING_S and not is_last:
                    self._handled_s = 0.0
                    self._rest(0.0)
        except WireFrameError as error:
            self.fail(LinkEnd("protocol", str(error), local=True))
        finally:
            self._delivering = False

    def _throttle_input(self, size: int, messages: int) -> None:
        """Pauses reading until the received data fits the allowed rate."""
        settings, now = self._settings, self._loop.time()
        cost_s = size / settings.input_bytes_per_s + messages / settings.input_messages_per_s
        self._input_due = max(self._input_due, now - _BURST_S) + cost_s
        if self._input_due > now:
            self._rest(self._input_due - now)

    def _rest(self, seconds: float) -> None:
        if "rest" not in self._timers and self.end is None:
            self.hold()
            self._set_timer("rest", seconds, self._end_pause)

    def _end_pause(self) -> None:
        self._timers.pop("rest", None)
        self.release()

    # --- end ---------------------------------------------------------------------------------------------------

    def _on_loss(self, end: LinkEnd) -> None:
        if self.end is not None:
            return
        if "rest" in self._timers and not end.local and self._holds == 1:
            self._cancel("rest")
            self._holds = 0
            self._deliver(is_last=True)
            if self.end is not None:
                return
        self.end = end
        self.parser.drop_target()
        self._cancel("stalled")
        self._cancel("rest")
        self._queue.clear()
        self._queued = 0
        self._wake()
        self.owner.connection_ended(self, end)

    def _forget(self) -> None:
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        if not self._gone.done():
            self._gone.set_result(None)
            self._closed(self)

    def _wake(self) -> None:
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)
        self._waiters.clear()

    def _set_timer(self, name: str, after_s: float, callback: Callable[[], None]) -> None:
        self._cancel(name)
        self._timers[name] = self._loop.call_later(after_s, callback)

    def _cancel(self, name: str) -> None:
        timer = self._timers.pop(name, None)
        if timer is not None:
            timer.cancel()


def _as_bytes(payload: Payload) -> Payload:
    return payload.cast("B") if type(payload) is memoryview and payload.nbytes != len(payload) else payload
