"""Client for submitting, following and controlling jobs led by the local peer.

A thread reads the peer's messages. If the connection closes before the job finishes, PeerLostError is raised, so no
call hangs on a dead peer. The job continues without the client.
"""

import contextlib
import json
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from meshwit.client.connection.control_client import ControlClient, NoAnswerError
from meshwit.client.connection.peer_files import require_same_files
from meshwit.client.connection.web_socket import OPEN_TIMEOUT_S, ClosedError, NotOpenedError, WebSocket
from meshwit.codec import Codec
from meshwit.events import JobEvent
from meshwit.lang.diagnostics import ScriptError
from meshwit.lazy import lazy_module
from meshwit.model.job_variables import current_environment
from meshwit.outcome import Outcome
from meshwit.peer.control.api import InstallingError, OutdatedPeerError, PeerError
from meshwit.peer.control.job_messages import (
    MESSAGE_BYTES_MAX,
    Accepted,
    Asked,
    Attach,
    Cancel,
    Ended,
    Fragment,
    Happened,
    JobRefused,
    NotDone,
    OpenStream,
    Pause,
    Piece,
    Plan,
    Planned,
    Resume,
    Submit,
    ToClient,
    ToPeer,
    decode_to_client,
    encode,
    event_of,
    outcome_of,
)

if TYPE_CHECKING:
    import logging
else:
    logging = lazy_module("logging")

OnEvent = Callable[[JobEvent], None]
OnNotDone = Callable[[str, str], None]
"""Receives the reason why a request about the job failed, and a hint."""

ANSWER_TIMEOUT_S: Final = 60.0
"""Until a job is accepted; a peer that may be busy compiles the script first."""
SOFTWARE_TIMEOUT_S: Final = 1800.0
"""The same for a scheduled job with programs, whose packages the peer reads first."""
ATTACH_TIMEOUT_S: Final = 90.0
"""Until a job is found in the mesh."""
WAIT_SLICE_S: Final = 0.5
"""On Windows a wait without a timeout cannot be interrupted from the keyboard."""


class PeerLostError(PeerError):
    """The peer that reported the job is lost, or its messages cannot be read."""


class PeerGoneError(PeerLostError):
    """The peer is gone; another one may know the job."""


class ArgumentsRefusedError(PeerError, ValueError):
    """The peer rejects a parameter."""


class RemoteJob:
    """A job that a peer reports. `close` it, or leave its block, to stop following; the job continues.

    Args:
        connection: a connection on which `accepted` has just arrived.
        accepted: the message that accepts the job.
        codec: decodes the outcome.
        on_event: called from another thread with every event.
        on_not_done: called from that thread if a request to pause, resume or cancel fails.
    """

    def __init__(
        self,
        connection: WebSocket,
        accepted: Accepted,
        codec: Codec,
        on_event: OnEvent | None = None,
        on_not_done: OnNotDone | None = None,
    ) -> None:
        self.id = accepted.job_id
        self.script = accepted.script
        """The script and the job in it; None for a job that was submitted here."""
        self.last_event = 0
        """The last event's number, from which a new connection resumes."""
        self.outline = accepted.outline
        self.notice = accepted.notice
        self._connection = connection
        self._codec = codec
        self._on_event = on_event
        self._on_not_done = on_not_done
        self._done = threading.Event()
        self._outcome: Outcome | None = None
        self._lost: PeerError | None = None
        self._reader = threading.Thread(target=self._read, name="meshwit job", daemon=True)
        self._reader.start()

    def __enter__(self) -> RemoteJob:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def wait(self, timeout_s: float | None = None) -> Outcome | None:
        """The outcome, or None if the job still runs after `timeout_s`.

        Raises:
            PeerGoneError: the peer is gone; the job may continue.
            PeerLostError: a message of the peer cannot be read.
            PeerError: no peer has the outcome any more.
        """
        if timeout_s is not None:
            self._done.wait(timeout_s)
        else:
            while not self._done.wait(WAIT_SLICE_S):
                pass
        if self._lost is not None:
            raise self._lost
        return self._outcome

    def result(self) -> Outcome:
        """Wait for the outcome and return it. Raises what `wait` raises."""
        outcome = self.wait()
        assert outcome is not None
        return outcome

    def pause(self) -> None:
        """Start no new tasks until `resume`; running tasks finish."""
        self._send(Pause())

    def resume(self) -> None:
        """Start tasks again."""
        self._send(Resume())

    def cancel(self) -> None:
        """Cancel the job within a second, keeping results so far."""
        self._send(Cancel())

    def kill(self) -> None:
        """End the job, as `cancel` does: the peer ends the worker processes in either case."""
        self.cancel()

    def close(self) -> None:
        """Close the connection; the job continues. `wait` raises from now on, unless the job had ended."""
        self._connection.close()
        if threading.current_thread() is not self._reader:
            self._reader.join()

    def _send(self, message: ToPeer) -> None:
        if self._done.is_set():
            return  # the peer may still be reading, and would be asked to control a finished job
        with contextlib.suppress(ClosedError):  # `wait` reports that
            self._connection.send(encode(message))

    # --- the thread ----------------------------------------------------------------------------------------------

    def _read(self) -> None:
        try:
            self._outcome = self._receive_outcome()
        except ClosedError as closed:
            self._lost = lost_connection_error(closed)
        except PeerError as reason:
            self._lost = reason
        except Exception as bug:  # an unknown type of value, or a bug on either side
            self._lost = PeerLostError(f"a message of the peer about the job cannot be read: {bug}")
        finally:
            self._done.set()
            self._connection.close()

    def _receive_outcome(self) -> Outcome:
        blocks: list[bytearray] = []
        is_whole = True
        while True:
            message = receive_message(self._connection)
            match message:
                case Happened():
                    self._notify(event_of(message))
                case Piece(data=data, last=last):
                    if is_whole:
                        blocks.append(bytearray())
                    blocks[-1] += data
                    is_whole = last
                case NotDone():
                    self._report_refusal(message)
                case Ended():
                    return outcome_of(message, blocks, self._codec)
                case JobRefused():
                    raise PeerError(message.message, message.hint)
                case _:
                    raise ValueError(f"{type(message).__name__} in the middle of a job")

    def _notify(self, event: JobEvent | None) -> None:
        if event is None or self._on_event is None:
            return
        self.last_event = max(self.last_event, event.number)
        try:
            self._on_event(event)
        except Exception:
            self._on_event = None  # an error of the watcher must not affect the job
            logging.getLogger(__name__).exception("the watcher of a job failed and receives no more events")

    def _report_refusal(self, message: NotDone) -> None:
        try:
            if self._on_not_done is not None:
                self._on_not_done(message.message, message.hint)
        except Exception:
            self._on_not_done = None
            logging.getLogger(__name__).exception("the watcher of a job failed and receives no more events")


def start_job(
    client: ControlClient,
    submission: Submit,
    codec: Codec,
    on_event: OnEvent | None = None,
    on_not_done: OnNotDone | None = None,
) -> RemoteJob:
    """Submit a job to a peer, which leads it.

    Args:
        client: the client of the peer.
        submission: a message made by `make_first_message`.
        codec: decodes the outcome.
        on_event: see `RemoteJob`.
        on_not_done: see `RemoteJob`.

    Raises:
        NoAnswerError: the peer does not answer; nothing was started.
        ScriptError: the peer finds errors in the script, since it has other controllers.
        PeerError: the peer refuses.
        PeerLostError: the peer is gone before it answers.
    """
    require_same_files(client.runtime)
    return _open_job(client, submission, codec, on_event, on_not_done)


def attach_job(
    client: ControlClient,
    attach: Attach,
    codec: Codec,
    on_event: OnEvent | None = None,
    on_not_done: OnNotDone | None = None,
) -> RemoteJob:
    """Follow a job of the mesh through a peer, which need not lead it. Arguments and errors as for `start_job`."""
    return _open_job(client, attach, codec, on_event, on_not_done)


def _open_job(
    client: ControlClient,
    asked: Submit | Attach,
    codec: Codec,
    on_event: OnEvent | None,
    on_not_done: OnNotDone | None,
) -> RemoteJob:
    connection, reply = open_request(client, msgspec.structs.replace(asked, takes_fragments=True), Accepted)
    try:
        return RemoteJob(connection, reply, codec, on_event, on_not_done)
    except BaseException:
        connection.close()
        raise


def plan_job(client: ControlClient, plan: Plan) -> list[str]:
    """Each peer's share of a job, as human-readable lines. Raises as `start_job`."""
    connection, reply = open_request(client, plan, Planned)
    connection.close()
    return reply.lines


def make_first_message[A: Asked](
    kind: type[A], *, arguments: Sequence[object], codec: Codec, roots: Sequence[Path] = (), **fields: Any
) -> A:
    """The first message of a request.

    `arguments` are bound already. Relative `roots` count from the working folder of this process. `fields` are the
    other fields of `kind`.

    Raises:
        CodecError: an argument cannot be encoded.
    """
    header, buffers = codec.encode(list(arguments))
    serialized = [bytes(each) for each in buffers]
    if kind is Submit:
        fields["surroundings"] = current_environment()
    return kind(arguments=header, buffers=serialized, roots=[str(root.absolute()) for root in roots], **fields)


# --- the connection ----------------------------------------------------------------------------------------------


def open_request[R: (Accepted, Planned)](
    client: ControlClient, asked: Submit | Attach | Plan | OpenStream, form: type[R]
) -> tuple[WebSocket, R]:
    """The connection and response for an accepted request. Raises as `start_job`."""

    def ask() -> tuple[WebSocket, R]:
        connection = open_connection(client)
        try:
            reply = send_request(connection, asked)
            if not isinstance(reply, form):
                raise refusal_error(reply, None if isinstance(asked, OpenStream) else asked)
            return connection, reply
        except BaseException:
            connection.close()
            raise

    return client.retry_on_restart(ask)


def open_connection(client: ControlClient) -> WebSocket:
    """Open a connection to a peer. Raises NoAnswerError and PeerError."""
    try:
        return WebSocket(client.runtime.port, "/v1/jobs/run", client.runtime.token)
    except NotOpenedError as refusal:
        raise _connection_error(refusal) from None
    except TimeoutError:
        raise NoAnswerError(f"the peer does not answer within {OPEN_TIMEOUT_S:g} s") from None
    except OSError as error:
        raise NoAnswerError("the peer no longer responds", str(error)) from None


def _connection_error(refusal: NotOpenedError) -> PeerError:
    status = refusal.status
    try:
        error = json.loads(refusal.body)["error"]
        message, hint = str(error["message"]), str(error["hint"])
    except ValueError, LookupError, TypeError:
        return NoAnswerError(f"the program on that port is not a peer of this user: it answers {status}")
    return NoAnswerError(message, hint) if status == 401 else PeerError(message, hint)


def send_request(connection: WebSocket, asked: Submit | Attach | Plan | OpenStream) -> ToClient:
    """Send the first message and return the response. Raises PeerLostError and ArgumentsRefusedError."""
    message = encode(asked)
    if len(message) > MESSAGE_BYTES_MAX:
        hint = "pass large values as files"
        raise ArgumentsRefusedError(f"the parameters take {len(message):,} bytes, at most {MESSAGE_BYTES_MAX:,}", hint)
    done, timeout_s = ("found", ATTACH_TIMEOUT_S) if isinstance(asked, Attach) else ("started", ANSWER_TIMEOUT_S)
    if isinstance(asked, Submit) and asked.queue.is_scheduled and asked.delivery and asked.delivery.programs:
        timeout_s = SOFTWARE_TIMEOUT_S
    try:
        connection.send(message)
        return receive_message(connection, timeout_s)
    except TimeoutError:
        hint = "it may be very busy"
        raise PeerLostError(f"the peer has not {done} the job within {timeout_s:g} s", hint) from None
    except ClosedError as closed:
        raise lost_connection_error(closed) from None


def receive_message(connection: WebSocket, timeout_s: float | None = None) -> ToClient:
    """The next message. Raises ClosedError, TimeoutError, and ValueError for an invalid message."""
    message, whole = _decode(connection.recv(timeout_s)), bytearray()
    while isinstance(message, Fragment):
        whole += message.data
        message = _decode(bytes(whole) if message.last else connection.recv(timeout_s))
    return message


def _decode(data: str | bytes) -> ToClient | Fragment:
    if isinstance(data, str):
        raise ValueError("received text instead of a binary message")
    try:
        return decode_to_client(data)
    except msgspec.MsgspecError as reason:
        raise ValueError(str(reason)) from None


def refusal_error(reply: ToClient, asked: Submit | Attach | Plan | None = None) -> Exception:
    """The exception for a response that rejects the request."""
    match reply:
        case JobRefused(reason="script", diagnostics=[_, *_] as diagnostics) if isinstance(asked, Asked):
            return ScriptError(diagnostics, asked.text, asked.filename)
        case JobRefused(message=message, hint=hint, reason="parameter"):
            return ArgumentsRefusedError(message, hint)
        case JobRefused(message=message, hint=hint):
            kind = InstallingError if reply.is_installing else OutdatedPeerError if reply.is_outdated else PeerError
            return kind(message, hint)
    return PeerLostError(f"the peer answers {type(reply).__name__}")


def lost_connection_error(closed: ClosedError) -> PeerLostError:
    """The exception for a connection that ended too early."""
    if closed.silent:
        hint = "check whether it runs: meshwit doctor"
        return PeerGoneError("the peer of this device no longer responds", hint)
    if closed.code in (1007, 1008, 1009, 1011) and closed.reason:
        return PeerLostError(f"the peer closed the connection: {closed.reason}")
    return PeerGoneError("the peer of this device has stopped", "start it again: meshwit up")
