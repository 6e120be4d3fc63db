"""The messages on the WebSocket of a job, in MessagePack: its start, its events, its outcome.

The client speaks first: `Submit`, `Attach` or `Plan`. The answer is `Accepted`, then `Happened` for each event, then
the outcome as `Piece`s and `Ended`; or `JobRefused` if no peer has the outcome any more. Large values are cut into
pieces, so that no outcome is too large for a message. If the client closes the connection earlier, the job continues.

A stream begins with `OpenStream`. Then `Items` go one way and `Outcomes` the other, until all items after `CloseStream`
have an outcome and `StreamEnded` follows.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, Literal

import msgspec

from meshwit.codec import Codec, CodecError
from meshwit.events import JobEvent
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.value_text import short_text
from meshwit.lazy import lazy_object
from meshwit.model.delivery import DeliveryTerms, ScriptDetails
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.model.job_variables import CallerEnvironment
from meshwit.outcome import JobError, JobState, Outcome, TaskFault
from meshwit.peer.control.job_outline import JobOutline
from meshwit.peer.protocol.event_encoding import decode_event, encode_printable
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.stream_needs import StreamReport
from meshwit.pycall.caller_context import CallerContext
from meshwit.requirements.resources import NO_RESOURCES, Resources

MESSAGE_BYTES_MAX: Final = 256 * 1024 * 1024
PIECE_BYTES: Final = 512 * 1024
"""Outcome chunk size. The loop copies each chunk several times when sending."""
TEXT_CHARS: Final = 200
"""Length of the text that replaces a value that cannot be encoded."""

RETURNED: Final = "returned"
"""Name of the values of `Return`, where results are requested by name."""
UNACKNOWLEDGED_BYTES_MAX: Final = 64 * 1024 * 1024
"""Limit for the items of a stream without an outcome, unless the peer accepts more; one message may exceed it."""

Refusal = Literal["peer", "script", "parameter"]


class Asked(msgspec.Struct, frozen=True, kw_only=True):
    """A job as it is to be led.

    Attributes:
        text: text of the script; `filename` is its name in messages.
        job: name of the job in the script.
        arguments: the encoded list of parameter values; blobs in it are in the user's blob store.
        buffers: buffers of the arguments.
        roots: absolute paths of the folders that activities may read and write.
        time_limit_s: limit for one item.
        memory_max_bytes: limit for one worker process.
    """

    text: str
    filename: str
    job: str
    arguments: bytes
    buffers: list[bytes] = []
    roots: list[str] = []
    time_limit_s: float | None = None
    memory_max_bytes: int | None = None


class Submit(Asked, frozen=True, kw_only=True, tag="submit"):
    """Requests that the peer leads this job. First message.

    Attributes:
        keep_s: seconds for which the outcome is kept after the end.
        standbys: number of standbys, which can take the job over.
        only: see `select_values`.
        unchecked: the client has not checked the script. `Accepted` then has its outline; an empty `job` is the first
            one, and without `arguments` the parameters have their defaults.
        on_end: what the peer does at the end, see `job_ends`.
        surroundings: of the command, for the job's activities on this device.
        takes_fragments: the client knows `Fragment`.
        brief: large values may be truncated; see `job_socket`.
        late_delivery: send the job ahead if it turns out to be long, and then deliver its values like this.
    """

    keep_s: float = 86400.0
    standbys: int = 2
    only: list[str] | None = None
    unchecked: bool = False
    on_end: str = ""
    surroundings: CallerEnvironment | None = None
    takes_fragments: bool = False
    brief: bool = False
    queue: JobOptions = NO_OPTIONS
    delivery: DeliveryTerms | None = None
    late_delivery: ScriptDetails | None = None


class Attach(msgspec.Struct, frozen=True, kw_only=True, tag="attach"):
    """Requests a job's events by full id: new ones, or those `after` an event number. `only`, `takes_fragments` and
    `brief` as for `Submit`. First message."""

    job: str
    only: list[str] | None = None
    after: int | None = None
    takes_fragments: bool = False
    brief: bool = False


class Plan(Asked, frozen=True, kw_only=True, tag="plan"):
    """Requests the shares of the peers in this job; nothing runs. First message."""


class Pause(msgspec.Struct, frozen=True, tag="pause"):
    """Requests that no new task starts."""


class Resume(msgspec.Struct, frozen=True, tag="resume"):
    """Requests that tasks start again."""


class Cancel(msgspec.Struct, frozen=True, tag="cancel"):
    """Requests the end of the job; its outcome still follows."""


class OpenStream(msgspec.Struct, frozen=True, kw_only=True, tag="open_stream"):
    """Requests a stream: one activity, called for the items that follow. First message, answered by `Accepted` or
    `JobRefused`.

    Attributes:
        activity: name of the activity.
        arguments: number of parts that each item has for the activity's arguments, see `lang.runtime.item_calls`.
        requires: requirement for the peers.
        retries: number of retries for a failed task.
        resources: of each task.
        calling: the program that opens it, whose place the worker processes of this device take.
        queue: makes it queue like a script job, with that title and priority.
        part_of: a job led here whose tasks these are. The stream has its place in the queue, and is not listed.
        command, folder: what the job runs and where, for `meshwit status` on this device.
    """

    activity: str
    arguments: int | None = None
    requires: str = ""
    retries: int = 0
    resources: Resources = NO_RESOURCES
    calling: CallerContext | None = None
    queue: JobOptions | None = None
    duplicates: bool = False
    part_of: str = ""
    command: str = ""
    folder: str = ""


class Items(msgspec.Struct, frozen=True, tag="items"):
    """A list of items, encoded; their numbers start at `first` and continue over all messages.

    While more than `Accepted.bytes_max` bytes of items have no outcome, no more may be sent. `direct` counts the
    calls that tasks of the stream have answered besides, since the last message.
    """

    first: int
    header: bytes
    buffers: list[memoryview] = []
    direct: int = 0
    report: StreamReport | None = None


class CloseStream(msgspec.Struct, frozen=True, tag="close_stream"):
    """Ends the input of a stream."""


ToPeer = Submit | Attach | Plan | Pause | Resume | Cancel | OpenStream | Items | CloseStream


class Accepted(msgspec.Struct, frozen=True, tag="accepted"):
    """The job is led. For a stream, `slots` is the number of its tasks that may run at the same time. `script` answers
    `Attach`, `outline` an unchecked `Submit`.
    `bytes_max`: for the items of a stream without an outcome. `device`: see `StreamRun`. `notice`: see `JobRun`."""

    job_id: str
    slots: int = 0
    script: JobScript | None = None
    outline: JobOutline | None = None
    bytes_max: int = UNACKNOWLEDGED_BYTES_MAX
    device: str = ""
    notice: str = ""


class NotDone(msgspec.Struct, frozen=True, tag="not_done"):
    """A `Pause`, `Resume` or `Cancel` failed for this reason; the job continues."""

    message: str
    hint: str = ""


class JobRefused(msgspec.Struct, frozen=True, tag="refused"):
    """The request is refused: the peer cannot lead the job, the script has errors (`diagnostics`), or a parameter is
    wrong. For an accepted job: its outcome is lost. Last message."""

    message: str
    hint: str = ""
    diagnostics: list[Diagnostic] = []
    reason: Refusal = "peer"
    is_installing: bool = False
    """It stands for an `InstallingError`."""
    is_outdated: bool = False
    """It stands for an `OutdatedPeerError`."""


class Planned(msgspec.Struct, frozen=True, tag="planned"):
    """Each peer's share, as human-readable lines. Last message."""

    lines: list[str]


class Happened(msgspec.Struct, frozen=True, tag="happened"):
    """An event, encoded separately, so that a client can skip an event that it does not know."""

    event: msgspec.Raw


class Piece(msgspec.Struct, frozen=True, tag="piece"):
    """A part of the outcome's values: first of their header, then of each buffer. `last` ends the header or buffer."""

    data: memoryview
    last: bool


class Ended(msgspec.Struct, frozen=True, tag="ended"):
    """The outcome of the job, with the values of the pieces before. Last message."""

    state: JobState
    trace: list[str]
    error: JobError | None = None


class Outcomes(msgspec.Struct, frozen=True, tag="outcomes"):
    """Outcomes of stream items: the list of their values, with None for failed ones, and the reasons of the
    failures. `slots` and `wanted` are those of the `StreamLeader`, and `latest_task` is that of the `RunningJob`."""

    numbers: list[int]
    header: bytes
    buffers: list[memoryview] = []
    failures: dict[int, TaskFault] = {}
    slots: int = 0
    wanted: int = 0
    latest_task: tuple[int, float] | None = None


class StreamEnded(msgspec.Struct, frozen=True, tag="stream_ended"):
    """No more outcomes follow; `why` is the reason if items have none. Last message."""

    why: str = ""
    lacks_permission: bool = False


class Fragment(msgspec.Struct, frozen=True, tag="fragment"):
    """A chunk of any large job message; `last` marks the end."""

    data: memoryview
    last: bool


type ToClient = Accepted | NotDone | JobRefused | Planned | Happened | Piece | Ended | Outcomes | StreamEnded

_TO_PEER: Final[msgspec.msgpack.Decoder[Any]] = lazy_object(lambda: msgspec.msgpack.Decoder(ToPeer))
_TO_CLIENT: Final[msgspec.msgpack.Decoder[Any]] = lazy_object(lambda: msgspec.msgpack.Decoder(ToClient | Fragment))


def encode(message: ToPeer | ToClient | JobEvent) -> bytes:
    """Encode a message. Invalid Unicode becomes `?`, since activities can print anything."""
    return encode_printable(message)


def split_message(message: bytes) -> Iterator[bytes]:
    """An encoded message as `Fragment`s; a short one as it is."""
    if len(message) <= 2 * PIECE_BYTES:
        yield message
        return
    for at in range(0, len(message), PIECE_BYTES):
        yield encode_printable(Fragment(memoryview(message)[at : at + PIECE_BYTES], at + PIECE_BYTES >= len(message)))


def decode_to_peer(data: bytes) -> ToPeer:
    """Decode a message of a client. Raises ValueError."""
    message: ToPeer = _decode(_TO_PEER, data)
    return message


def decode_to_client(data: bytes) -> ToClient | Fragment:
    """Decode a message of a peer. Raises ValueError."""
    message: ToClient | Fragment = _decode(_TO_CLIENT, data)
    return message


def _decode(decoder: msgspec.msgpack.Decoder[Any], data: bytes) -> Any:
    try:
        return decoder.decode(data)
    except RecursionError:
        raise ValueError("the message is nested too deeply") from None


def event_message(event: JobEvent) -> bytes:
    """The event as a message."""
    return encode(Happened(msgspec.Raw(encode(event))))


def event_of(message: Happened) -> JobEvent | None:
    """The event; None if it is invalid."""
    return decode_event(message.event)


# --- outcomes ----------------------------------------------------------------------------------------------------


def select_values(outcome: Outcome, only: Sequence[str] | None) -> Outcome:
    """The outcome reduced to the values with these names, which may include `RETURNED`; None keeps all."""
    if only is None:
        return outcome
    return msgspec.structs.replace(
        outcome,
        variables={name: value for name, value in outcome.variables.items() if name in only},
        returned=outcome.returned if RETURNED in only else [],
        partial={name: items for name, items in outcome.partial.items() if name in only},
    )


def outcome_messages(outcome: Outcome, codec: Codec) -> Iterator[bytes]:
    """The outcome as messages. A value that cannot be encoded is replaced by its text, as in written results."""
    partial = {name: {str(number): value for number, value in items.items()} for name, items in outcome.partial.items()}
    values = {"variables": outcome.variables, "returned": outcome.returned, "partial": partial}
    try:
        header, buffers = codec.encode(values)
    except CodecError:
        header, buffers = codec.encode(
            {
                "variables": {name: _encodable(value, codec) for name, value in outcome.variables.items()},
                "returned": [_encodable(value, codec) for value in outcome.returned],
                "partial": {
                    name: {number: _encodable(value, codec) for number, value in items.items()}
                    for name, items in partial.items()
                },
            }
        )
    for block in (memoryview(header), *buffers):
        for at in range(0, max(1, len(block)), PIECE_BYTES):
            yield encode(Piece(block[at : at + PIECE_BYTES], at + PIECE_BYTES >= len(block)))
    yield encode(Ended(outcome.state, outcome.trace, outcome.error))


def _encodable(value: Any, codec: Codec) -> Any:
    try:
        codec.encode(value)
    except CodecError:
        return short_text(value, TEXT_CHARS)
    return value


def outcome_of(ended: Ended, blocks: Sequence[bytes | bytearray], codec: Codec) -> Outcome:
    """Reassemble the outcome. Raises CodecError."""
    if not blocks:
        raise CodecError("the values of the outcome did not arrive")
    values = codec.decode(blocks[0], blocks[1:])
    try:
        partial = {name: {int(n): value for n, value in items.items()} for name, items in values["partial"].items()}
        return Outcome(
            ended.state, dict(values["variables"]), list(values["returned"]), ended.trace, ended.error, partial
        )
    except (LookupError, TypeError, ValueError, AttributeError) as reason:
        raise CodecError(f"the message is not a valid outcome: {reason}") from None
