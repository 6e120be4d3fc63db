"""Serves one job over one WebSocket.

It reads the requests of the client and sends the events of the job at the same time. If the connection ends before the
job, for whatever reason (closed, reset, silent, too slow, or the server stops), the job continues.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from meshwit.codec import Codec, CodecError
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.value_files import find_blobs
from meshwit.lang.value_text import NESTING_MAX
from meshwit.model.lazy_values import ITEMS_KEPT, LazyValue, abbreviate
from meshwit.outcome import Outcome
from meshwit.peer.control.api import InstallingError, JobRun, JobsApi, OutdatedPeerError, PeerError, Submission
from meshwit.peer.control.job_messages import (
    Accepted,
    Asked,
    Attach,
    Cancel,
    JobRefused,
    NotDone,
    OpenStream,
    Pause,
    Plan,
    Planned,
    Resume,
    Submit,
    ToPeer,
    decode_to_peer,
    encode,
    outcome_messages,
    select_values,
    split_message,
)
from meshwit.peer.control.job_notifications import check_target
from meshwit.peer.control.job_outbox import JobOutbox, ReaderTooSlow
from meshwit.peer.control.request_guard import Receive, Scope, Send
from meshwit.peer.control.stream_socket import OutcomeQueue, StreamProtocolError, serve_stream
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.large_outcome import ScriptProcessError, convert_outcome

_log = logging.getLogger(__name__)

ENDED: Final = 1000
NOT_UNDERSTOOD: Final = 1007
NOT_NOW: Final = 1008
BUG: Final = 1011

CONTROL_TIMEOUT_S: Final = 15.0
"""Limit for a request to the leader of the job, which may be another peer."""
KEEP_MAX_S: Final = 366 * 86400.0
STANDBYS_MAX: Final = 16
TURN_S: Final = 0.005
"""Time for sending to one client in one turn of the loop."""


class SocketLimits(Protocol):
    """Limits for one client; see `ControlLimits`."""

    @property
    def sockets_max(self) -> int:
        """The number of sockets that all clients together may have open."""

    @property
    def message_timeout_s(self) -> float:
        """The time within which a client must send its first message."""

    @property
    def waiting_bytes_max(self) -> int:
        """The total size of the events that may wait to be sent to a client."""

    @property
    def send_timeout_s(self) -> float:
        """The time that sending one message may take."""


class _ClientDisconnected(Exception):  # noqa: N818  it is an ending
    """The client has disconnected."""


class _InvalidMessage(Exception):  # noqa: N818  it is an answer
    """The client sent an invalid message; the connection is closed with this code."""

    def __init__(self, code: int, why: str) -> None:
        super().__init__(why)
        self.code = code
        self.why = why


class _Delivery(NamedTuple):
    """A job that is reported to a client, with its script if the client needs it, and the client's request."""

    job: JobRun
    outbox: JobOutbox
    script: JobScript | None
    asked: Submit | Attach


class JobSocket:
    """Serves `/v1/jobs/run`.

    Args:
        jobs: leads the jobs.
        limits: per-client limits.
        cut: aborts a request's connection, dropping unsent bytes.
        on_end: registers the client's completion notification, to run from the job's first folder.
    """

    def __init__(
        self, jobs: JobsApi, limits: SocketLimits, cut: Callable[[Scope], None], on_end: Callable[[str, str, str], None]
    ) -> None:
        self.on_end = on_end
        self.jobs = jobs
        self.limits = limits
        self.cut = cut
        self._open = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one client until it disconnects or its job has ended."""
        await receive()  # the handshake, already checked by the guard
        await send({"type": "websocket.accept"})
        self._open += 1
        try:
            if self._open > self.limits.sockets_max:
                await asyncio.wait_for(receive(), self.limits.message_timeout_s)  # the client reads after it has sent
                raise _InvalidMessage(NOT_NOW, f"{self.limits.sockets_max} jobs and executors are already open here")
            await self._serve(receive, send)
            await _close(send, ENDED, "")
        except (_InvalidMessage, ReaderTooSlow, _ClientDisconnected, OSError) as ended:
            # The traceback refers to the task that raised it, and so to itself: the job's values would stay in memory.
            ended.__traceback__ = None
            match ended:
                case _InvalidMessage():
                    await _close(send, ended.code, ended.why)
                case ReaderTooSlow() | TimeoutError():
                    self.cut(scope)
        finally:
            self._open -= 1

    async def _serve(self, receive: Receive, send: Send) -> None:
        try:
            async with asyncio.timeout(self.limits.message_timeout_s):
                asked = await _receive(receive)
        except TimeoutError:
            raise _InvalidMessage(NOT_NOW, "no request came in time") from None
        if isinstance(asked, OpenStream):
            await self._serve_stream(asked, receive, send)
            return
        if not isinstance(asked, Asked | Attach):
            raise _InvalidMessage(NOT_UNDERSTOOD, "the first message must submit or attach a job")
        outbox = JobOutbox(self.limits.waiting_bytes_max)
        try:
            job = await self._serve_job(asked, outbox)
        except Exception as reason:
            await self._send(send, encode(_refusal(reason)))
            return
        if isinstance(job, Planned):
            await self._send(send, encode(job))
            return
        assert isinstance(asked, Submit | Attach)
        script = job.script if isinstance(asked, Attach) else None
        async with self._serve_requests(job, outbox, receive) as reading:
            await self._notify(_Delivery(job, outbox, script, asked), send, reading)

    async def _serve_job(self, asked: Asked | Attach, outbox: JobOutbox) -> JobRun | Planned:
        """Start the requested job, or attach to it. Raises the errors of the peer."""
        if isinstance(asked, Attach):
            return await self.jobs.attach(asked.job, outbox.put, asked.after)
        if isinstance(asked, Plan):
            return Planned(await self.jobs.plan(self._submission(asked)))
        on_end = (asked.on_end or asked.queue.on_end) if isinstance(asked, Submit) else ""
        check_target(on_end)
        job = await self.jobs.submit(self._submission(asked), outbox.put)
        if on_end:
            self.on_end(job.id, on_end, next(iter(asked.roots), ""))
        return job

    async def _serve_stream(self, asked: OpenStream, receive: Receive, send: Send) -> None:
        outcomes = OutcomeQueue()
        try:
            stream = self.jobs.open_stream(asked, outcomes.put, outcomes.add_event)
        except Exception as reason:
            await self._send(send, encode(_refusal(reason)))
            return
        try:
            await serve_stream(stream, outcomes, self.jobs.codec, partial(_receive, receive), partial(self._send, send))
        except StreamProtocolError as misused:
            raise _InvalidMessage(NOT_UNDERSTOOD, str(misused)) from None

    def _submission(self, asked: Asked) -> Submission:
        arguments = self.jobs.codec.decode(asked.arguments, asked.buffers)
        roots = tuple(Path(root) for root in asked.roots)
        if not isinstance(arguments, list):
            raise CodecError("the arguments are not a list")
        if not all(root.is_absolute() for root in roots):
            raise PeerError("the folders of a job must be absolute", f"not {', '.join(asked.roots)}")
        submission = Submission(
            text=asked.text,
            filename=asked.filename,
            job=asked.job,
            arguments=arguments,
            roots=roots,
            time_limit_s=asked.time_limit_s,
            memory_max_bytes=asked.memory_max_bytes,
        )
        if not isinstance(asked, Submit):
            return submission
        keep_s = min(max(0.0, asked.keep_s), KEEP_MAX_S)
        standbys = min(max(0, asked.standbys), STANDBYS_MAX)
        return msgspec.structs.replace(
            submission,
            keep_s=keep_s,
            standbys=standbys,
            unchecked=asked.unchecked,
            surroundings=asked.surroundings,
            queue=asked.queue,
            delivery=asked.delivery,
            late_delivery=asked.late_delivery,
        )

    @contextlib.asynccontextmanager
    async def _serve_requests(
        self, job: JobRun, outbox: JobOutbox, receive: Receive
    ) -> AsyncIterator[asyncio.Task[None]]:
        """Read requests of the client during the block; afterwards no more events are reported."""
        reading = asyncio.create_task(_handle_requests(job, outbox, receive))
        try:
            yield reading
        finally:
            outbox.end()
            job.detach()
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)

    async def _notify(self, report: _Delivery, send: Send, reading: asyncio.Task[None]) -> None:
        """Send all events, then the outcome. Raises the reason if the connection ends earlier."""
        reporting = asyncio.create_task(self._send_all(report, send))
        try:
            await asyncio.wait((reporting, reading), return_when=asyncio.FIRST_COMPLETED)
            # Reading ends only by an exception, perhaps because the client closed after it had received everything.
            await (reporting if reporting.done() else reading)
        finally:
            reporting.cancel()
            await asyncio.gather(reporting, return_exceptions=True)

    async def _send_all(self, report: _Delivery, send: Send) -> None:
        turn_ends = time.monotonic() + TURN_S

        async def send_event(message: bytes) -> None:
            nonlocal turn_ends
            for fragment in split_message(message) if report.asked.takes_fragments else [message]:
                await self._send(send, fragment)
                if time.monotonic() > turn_ends:  # sending to a quick reader never waits
                    await asyncio.sleep(0)
                    turn_ends = time.monotonic() + TURN_S

        accepted = Accepted(report.job.id, script=report.script, outline=report.job.outline, notice=report.job.notice)
        await send_event(encode(accepted))
        ending = asyncio.create_task(report.job.outcome())
        ending.add_done_callback(lambda _: report.outbox.end())
        try:
            while (message := await report.outbox.next()) is not None:
                await send_event(message)
            write = partial(requested_messages, report.asked.only, report.asked.brief)
            for piece in await convert_outcome(await ending, self.jobs.codec, write):
                await send_event(piece)
        except ScriptProcessError as reason:
            await self._send(send, encode(JobRefused(str(reason))))
        except PeerError as reason:
            await self._send(send, encode(JobRefused(reason.message, reason.hint)))
        except OSError, ReaderTooSlow, TimeoutError, asyncio.CancelledError:
            raise
        except Exception as bug:
            _log.exception("the outcome of a job cannot be sent")
            raise _InvalidMessage(BUG, f"bug in meshwit: {type(bug).__name__}: {bug}") from None
        finally:
            ending.cancel()
            await asyncio.gather(ending, return_exceptions=True)

    async def _send(self, send: Send, message: bytes) -> None:
        """Send a message. Raises TimeoutError if the client does not take it."""
        async with asyncio.timeout(self.limits.send_timeout_s):
            await send({"type": "websocket.send", "bytes": message})


async def _handle_requests(job: JobRun, outbox: JobOutbox, receive: Receive) -> None:
    """Carry out requests of the client for its job; ends only by raising _Gone or _Wrong."""
    while True:
        match await _receive(receive):
            case Pause():
                await _control_job(job.pause, outbox)
            case Resume():
                await _control_job(job.resume, outbox)
            case Cancel():
                await _control_job(job.cancel, outbox)
            case _:
                raise _InvalidMessage(NOT_UNDERSTOOD, "this connection already has a job")


async def _control_job(action: Callable[[], Awaitable[None]], outbox: JobOutbox) -> None:
    """Run one request. Errors are reported to the client and are not fatal."""
    try:
        async with asyncio.timeout(CONTROL_TIMEOUT_S):
            await action()
    except PeerError as reason:
        outbox.say(encode(NotDone(reason.message, reason.hint)))
    except TimeoutError:
        outbox.say(encode(NotDone("the peer that leads the job does not answer", "find its leader: meshwit jobs")))
    except Exception as bug:
        _log.exception("a job command failed")
        outbox.say(encode(NotDone(f"bug in meshwit: {type(bug).__name__}: {bug}")))


async def _receive(receive: Receive) -> ToPeer:
    """The next message. Raises _Gone and _Wrong."""
    message = await receive()
    if message["type"] == "websocket.disconnect":
        raise _ClientDisconnected
    data = message.get("bytes")
    if data is None:
        raise _InvalidMessage(NOT_UNDERSTOOD, "messages are MessagePack, not text")
    try:
        return decode_to_peer(data)
    except (msgspec.MsgspecError, ValueError) as reason:
        raise _InvalidMessage(NOT_UNDERSTOOD, f"the message is invalid: {reason}") from None


def _refusal(reason: Exception) -> JobRefused:
    match reason:
        case ScriptError():
            return JobRefused(str(reason), diagnostics=reason.diagnostics, reason="script")
        case PeerError():
            is_installing, is_outdated = isinstance(reason, InstallingError), isinstance(reason, OutdatedPeerError)
            return JobRefused(reason.message, reason.hint, is_installing=is_installing, is_outdated=is_outdated)
        case CodecError():
            hint = "the peer may have different controllers from those installed here: restart it"
            return JobRefused(f"the peer cannot read the parameters: {reason}", hint)
        case ValueError():  # includes ParameterError, which this layer cannot import
            return JobRefused(str(reason), reason="parameter")
    _log.error("a job could not be started", exc_info=reason)
    return JobRefused(f"bug in meshwit: {type(reason).__name__}: {reason}")


async def _close(send: Send, code: int, why: str) -> None:
    with contextlib.suppress(OSError, RuntimeError):
        await send({"type": "websocket.close", "code": code, "reason": _truncate_reason(why)})


def _truncate_reason(why: str) -> str:
    """Truncate a reason to the 123 bytes of a close frame."""
    return why.encode(errors="replace")[:123].decode(errors="ignore")


def requested_messages(only: Sequence[str] | None, is_brief: bool, outcome: Outcome, codec: Codec) -> list[bytes]:
    """The messages with the part of an outcome that a client asked for."""
    outcome = select_values(outcome, only)
    return list(outcome_messages(abbreviate_outcome(outcome) if is_brief else outcome, codec))


def abbreviate_outcome(outcome: Outcome) -> Outcome:
    """The outcome with truncated values. Values with files, and partial results, stay whole."""
    returned = outcome.returned
    shown = returned[0] if len(returned) == 1 else returned
    values = {id(value): value for value in (shown, *outcome.variables.values())}  # a variable may be returned
    short = {key: _shorten(value) for key, value in values.items()}
    return msgspec.structs.replace(
        outcome,
        variables={name: short[id(value)] for name, value in outcome.variables.items()},
        returned=[short[id(shown)]] if len(returned) == 1 else short[id(shown)],
    )


def _shorten(value: Any) -> Any:
    """The outermost collection keeps its length, which is shown: NULL stands for its later items."""
    if isinstance(value, LazyValue):
        return abbreviate(value)
    if type(value) not in (list, tuple) or next(find_blobs(value), None) is not None:
        return value
    items, _ = _first_items(value, ITEMS_KEPT, 1)
    items += [None] * (len(value) - len(items))
    return items if type(value) is list else tuple(items)


def _first_items(values: list[Any] | tuple[Any, ...], room: int, depth: int) -> tuple[list[Any], int]:
    """The first items in display order, and the remaining budget."""
    items: list[Any] = []
    for value in values:
        if not room:
            break
        room -= 1
        if type(value) in (list, tuple) and depth < NESTING_MAX:
            inner, room = _first_items(value, room, depth + 1)
            items.append(type(value)(inner))
        else:
            items.append(value)
    return items, room
