"""Records of a job's logs, in the format of the disk and of the messages to standbys. Core.

Each leader of a job writes one log, under its epoch and its id, in order; no other peer ever adds to it. So a copy of a
log is always a prefix, and a job's history is the union of its logs. Two copies of a history merge by exchanging the
records that each lacks, in any order and any number of times (a grow-only set; Shapiro et al., "Conflict-free
replicated data types", SSS 2011). Which records count is decided when they are read (`replication.valid_records`).
"""

import sys
from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from meshwit.codec import Buffer, Codec, ViewedBytes
from meshwit.lang.compiled_script import USUAL_LAYOUT, CallLayout, CompiledScript
from meshwit.lang.control import Failure
from meshwit.lang.runtime.commands import Path
from meshwit.model.delivery import DeliveryTerms
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.outcome import JobState
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.protocol.replication import Electorate
from meshwit.peer.protocol.stream_needs import StreamNeeds
from meshwit.peer.protocol.tasks import BlobRef, Span

RECORD_BYTES_MAX: Final = 64 * 1024 * 1024
"""Size at which a chunk of results is full; a single larger value makes a larger chunk."""


class Content(msgspec.Struct, frozen=True, array_like=True):
    """A value encoded by `meshwit.codec`. The record holds its header and the sizes of its buffers, which are stored
    and sent beside the record."""

    header: ViewedBytes
    sizes: list[int] = []
    blobs: list[BlobRef] = []


_NOTHING: Final = Content(b"")


class Part(msgspec.Struct, frozen=True, array_like=True):
    """Results of items that came in one report: `content` is the list of their values.

    Attributes:
        given_up: why the items have no results; empty if they have.
        device: the name of the one that ran them, if known.
        seconds: how long that took, for a single item.
    """

    items: Span
    content: Content
    given_up: str = ""
    device: str = ""
    seconds: float | None = None


class StartRecord(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """First record of a log. `basis` counts the records of other logs that its leader had when it began: epoch, leader,
    count. Later records of those logs count only if they are consistent with this one (`replication.valid_records`)."""

    basis: list[tuple[int, PeerId, int]] = []
    rank: int = 0


class AnswerRecord(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The result (value or failure) of a call, a wait, or an inline activity in the leader's process.

    Attributes:
        since: number of results in this log when the command was issued.
        events: output and traces since the last record with events; see `leader.progress.recorded_events`.
        files: batches of the `files.access_log` entries of its tasks.
    """

    path: Path
    since: int
    content: Content | None = None
    failure: Failure | None = None
    events: list[bytes] = []
    files: list[bytes] = []


class ResultsRecord(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A chunk of a Grid step's item results.

    Attributes:
        timeline: timeline entries since the last such record; see `leader.progress.timeline`.
        events, files: as in `AnswerRecord`.
    """

    path: Path
    since: int
    parts: list[Part]
    timeline: bytes = b""
    events: list[bytes] = []
    files: list[bytes] = []


class StepEndRecord(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """End of a Grid step: a failure, or the list of recorded results with None for other items."""

    path: Path
    since: int
    failure: Failure | None = None


class IntentRecord(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Intent to send items that must not run twice to a peer; it must be durable before they are sent."""

    path: Path
    since: int
    items: Span
    peer: str


class SleepRecord(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Start of a wait that ends `until` seconds into the job; `events` as in `AnswerRecord`."""

    path: Path
    since: int
    until: float
    events: list[bytes] = []


class DecisionRecord(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """A user's decision to rerun or fail intended items that may or may not have run."""

    path: Path
    items: Span
    again: bool


class PauseRecord(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """The job was paused or resumed. A new leader of a paused job does not start its tasks.

    `reopens` marks the resumption of a job that had ended, which overrides all earlier cancellations.
    """

    paused: bool
    reopens: bool = False


class EndRecord(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The job's outcome, without its values, which follow from the history. `account` is for display.

    `electorate` repeats the last one of a job that has connected, so that a peer starts without reading its logs.
    """

    state: JobState
    ended_at: float
    failure: Failure | None = None
    account: JobAccount | None = None
    electorate: Electorate | None = None


class ChangesRecord(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """Encoded `ChangeSet`s of the job's folder. It precedes the results of the tasks that made them."""

    sets: list[bytes]
    outputs: list[BlobRef]
    inputs: list[BlobRef]


class ElectorateRecord(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """A change of the job's electorate. The latest of all logs counts, whether or not it is in the view."""

    electorate: Electorate


type Body = (
    StartRecord
    | AnswerRecord
    | ResultsRecord
    | StepEndRecord
    | IntentRecord
    | SleepRecord
    | DecisionRecord
    | PauseRecord
    | EndRecord
    | ChangesRecord
    | ElectorateRecord
)
WithEvents = AnswerRecord | ResultsRecord | SleepRecord


class LogRecord(msgspec.Struct, frozen=True):
    """A record with the buffers of its values, in their order."""

    body: Body
    buffers: Sequence[Buffer] = ()

    @property
    def blobs(self) -> list[BlobRef]:
        """Blobs that its values refer to."""
        match self.body:
            case AnswerRecord(content=Content(blobs=blobs)):
                return blobs
            case ChangesRecord(outputs=outputs, inputs=inputs):
                return outputs + inputs
            case ResultsRecord(parts=parts):
                return [blob for part in parts for blob in part.content.blobs]
        return []


class JobSpec(msgspec.Struct, frozen=True, kw_only=True):
    """A job as submitted: everything a peer needs to lead it, besides its history.

    Attributes:
        id: unique in the mesh.
        text: source of the script.
        filename: name of the script in messages.
        name: name of the job in its script.
        arguments: list of parameter values; their buffers are stored separately.
        submitter: the peer it was submitted to.
        started_at: seconds since 1970.
        keep_s: seconds to keep its results after it finishes.
        standbys: desired number of standbys.
        software: required package versions, by name; peers with other versions cannot resume it.
        needs: what its Grid steps ask for, unless the script says otherwise.
        plan, after: for a scheduled job, the id of its plan, and that of the job for which it waited.
    """

    id: str
    text: str
    filename: str
    name: str
    arguments: Content
    submitter: PeerId
    submitter_name: str
    started_at: float
    time_limit_s: float | None = None
    memory_max_bytes: int | None = None
    keep_s: float = 86_400.0
    standbys: int = 2
    software: dict[str, str] | None = None
    file_tasks: bool = False
    """See `Program.file_tasks`."""
    title: str = ""
    priority: int = 0
    guest: str = ""
    borrow: bool = False
    verify_all: bool = False
    keep_unchecked: bool = False
    delivery: DeliveryTerms | None = None
    needs: StreamNeeds | None = None
    plan: str = ""
    after: str = ""
    prepared_writes: bool = False
    """See `Program.prepared_writes`."""
    layout: CallLayout = USUAL_LAYOUT
    builds: dict[str, str] | None = None
    """The builds of its `software`."""
    full_access: bool = False
    """See `JobTicket`."""

    def __post_init__(self) -> None:
        # Stored jobs may list features of their records, such as `meshwit-delivery`. No module can have such a name.
        if self.software:
            packages = {name: version for name, version in self.software.items() if not name.startswith("meshwit-")}
            msgspec.structs.force_setattr(self, "software", packages)

    def configure(self, script: CompiledScript) -> CompiledScript:
        """The job's compiled script, set up to issue the same commands under every leader."""
        return script.with_file_tasks(self.file_tasks, self.prepared_writes).with_layout(self.layout)

    @property
    def origin(self) -> str:
        """The id that it had at submission. The runs of a repeating job share it."""
        return self.plan or self.id

    @property
    def is_private(self) -> bool:
        """See `DeliveryTerms`."""
        return self.delivery is not None and self.delivery.is_private

    @property
    def has_folder(self) -> bool:
        """Whether its folder was sent ahead."""
        return self.delivery is not None and self.delivery.manifest is not None

    @property
    def is_amended(self) -> bool:
        """Whether it got its `delivery` while the job ran. It then replaces the first specification everywhere."""
        return self.delivery is not None and self.delivery.is_late

    @property
    def ticket(self) -> JobTicket:
        """The job's place in the queue, as submitted."""
        return JobTicket(
            device=self.submitter,
            submitted_at=self.started_at,
            title=self.title,
            priority=self.priority,
            guest=self.guest,
            full_access=self.full_access,
            name=self.name,
            kind=self.delivery.kind if self.delivery else "",
        )

    @property
    def listed(self) -> JobSpec:
        """The specification without script and arguments, kept in memory after the job finishes. Common strings are
        shared across jobs."""
        blobs = self.arguments.blobs
        return msgspec.structs.replace(
            self,
            text="",
            software=None,
            builds=None,
            arguments=Content(b"", [], blobs) if blobs else _NOTHING,
            filename=sys.intern(self.filename),
            name=sys.intern(self.name),
            submitter=PeerId(sys.intern(self.submitter)),
            submitter_name=sys.intern(self.submitter_name),
        )


_decoder: Final = msgspec.msgpack.Decoder(Body)
_spec_decoder: Final = msgspec.msgpack.Decoder(JobSpec)


def encode_body(body: Body) -> bytes:
    """Encode a record's body for the disk and for messages."""
    return msgspec.msgpack.encode(body)


def decode_body(data: Buffer) -> Body:
    """Decode a record's body. Raises ValueError if the data is not one."""
    try:
        return _decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError(f"not a record: {error}") from None


def encode_spec(spec: JobSpec) -> bytes:
    """Encode a job's specification for the disk and for messages."""
    return msgspec.msgpack.encode(spec)


def decode_spec(data: Buffer) -> JobSpec:
    """Decode a job's specification. Raises ValueError if the data is not one."""
    try:
        spec = _spec_decoder.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ValueError(f"not a specification of a job: {error}") from None
    names = spec.id + spec.plan + spec.after
    if spec.delivery is not None and not (spec.id and names.isascii() and names.isalnum()):  # they name folders
        raise ValueError("not a specification of a job: its id is invalid")
    return spec


def decode_parts(record: LogRecord, codec: Codec) -> Iterator[tuple[Sequence[int], list[Any], str]]:
    """Item numbers and values; and why there are none, if the items were given up."""
    assert isinstance(record.body, ResultsRecord)
    place = 0
    for part in record.body.parts:
        content: Content = part.content
        stop = place + len(content.sizes)
        values = codec.decode(content.header, record.buffers[place:stop])
        place = stop
        numbers = part.items.numbers
        if isinstance(values, list) and len(values) == len(numbers):
            yield numbers, values, part.given_up
