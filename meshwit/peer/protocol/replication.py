"""Messages about job leadership and log replication.

A leader appoints standbys and sends them missing records and heartbeats; standbys report their record counts. A new
leader announces itself to all peers, and any that knows a higher term replies with it. The same `LogPositions` and
`AppendRecords` exchange serves a new standby, a returning one, and a leader handing over records only it has as it
steps down. `SideQuery` and `SideReport` find out which side of a split network may run a job that has connected.
"""

from typing import Final

import msgspec

from meshwit.codec import LargeBytes
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.protocol.tasks import BlobRef

LOGS_MAX: Final = 4096
RECORDS_MAX: Final = 4096
"""Records in one `AppendRecords`."""
MEMBERS_MAX: Final = 64
"""Members of one `Electorate`: more than a leader's standbys before and after a change."""


type LogId = tuple[int, PeerId]
"""Epoch and leader."""
type Versions = dict[LogId, int]
"""Count of records in each log."""


class Term(msgspec.Struct, frozen=True, order=True, array_like=True):
    """A leadership term. If two peers claim to lead a job, the higher term wins."""

    epoch: int
    rank: int
    leader: PeerId

    @property
    def log(self) -> LogId:
        """The log that its leader writes."""
        return self.epoch, self.leader


class Electorate(msgspec.Struct, frozen=True, array_like=True):
    """The devices that decide on which side of a split a job goes on. Its leader records each change.

    Attributes:
        term, number: of the leader that recorded it, and its place among that leader's.
        voters: the leader and the standbys that could continue the job. The first breaks a tie.
        former: the voters before a change that is not settled yet. A side must win among both.
        others: the other standbys. They take over only if all voters have stopped.
        has_connected: a task may have connected to another program, or a `once` item may have started.
        is_portable: standbys could continue the job.
        is_released: the submitter has said that it may be switched off.
    """

    term: Term
    number: int
    voters: tuple[PeerId, ...]
    former: tuple[PeerId, ...] = ()
    others: tuple[PeerId, ...] = ()
    has_connected: bool = False
    is_portable: bool = False
    is_released: bool = False

    def __post_init__(self) -> None:
        if not (self.voters and len(self.voters) + len(self.former) + len(self.others) <= MEMBERS_MAX):
            raise ValueError("an electorate has no voter, or too many members")
        if not (0 <= self.term.epoch < 2**31 and 0 <= self.number < 2**62):
            raise ValueError("an electorate has an invalid number")

    @property
    def members(self) -> tuple[PeerId, ...]:
        """All that may take the job over."""
        return tuple(dict.fromkeys((*self.voters, *self.former, *self.others)))


class LeaderNotice(msgspec.Struct, frozen=True, array_like=True, tag=41):
    """The highest term that the sender knows of a job, and its standbys by rank. The leader sends it when it begins and
    when the standbys change; other peers send it to one that still leads by a lower term.

    Attributes:
        took_over: the leader has just taken the job over: workers report what they hold (`HeldBatches`).
        over: the job's outcome, once it has one.
        left: the sender led by this term and has restarted since: it does not lead.
        electorate: the one with which that term's leader works.
    """

    job: str
    term: Term
    standbys: list[PeerId] = []
    took_over: bool = False
    over: JobState | None = None
    left: bool = False
    electorate: Electorate | None = None


class StandbyRequest(msgspec.Struct, frozen=True, array_like=True, tag=42):
    """Become a standby for a job. `header` is its specification (`replication.records.JobSpec`), the buffers are those
    of its arguments; answered by `LogPositions`, or `StandbyRefusal`.

    Attributes:
        durable: records of the leader's log that became durable without this standby.
    """

    job: str
    term: Term
    header: LargeBytes
    durable: int = 0


class StandbyRefusal(msgspec.Struct, frozen=True, array_like=True, tag=43):
    """The sender cannot be a standby, and why.

    Attributes:
        needs_mandate: it only knows of connections that the leader does not, and follows once that has a mandate.
    """

    job: str
    why: str
    needs_mandate: bool = False


class LogPositions(msgspec.Struct, frozen=True, array_like=True, tag=44):
    """Count of records that the sender has of each log (epoch, leader, count), with their blobs.

    Attributes:
        ask: the sender asks for the records that it lacks.
    """

    job: str
    counts: list[tuple[int, PeerId, int]]
    ask: bool = False

    @property
    def versions(self) -> dict[LogId, int]:
        """The counts by log."""
        return {(epoch, leader): count for epoch, leader, count in self.counts}


class AppendRecords(msgspec.Struct, frozen=True, array_like=True, tag=45):
    """Records of one log, numbered from `first` on: `header` is the list of their bodies, the buffers are those of
    all."""

    job: str
    epoch: int
    leader: PeerId
    first: int
    header: LargeBytes
    blobs: list[BlobRef] = []


class LeaderHeartbeat(msgspec.Struct, frozen=True, array_like=True, tag=46):
    """The sender is alive and leads these jobs, each with its epoch and elapsed seconds."""

    jobs: dict[str, tuple[int, float]]


class LeaderQuery(msgspec.Struct, frozen=True, array_like=True, tag=47):
    """Ask for the leader of a job, and for the records that the receiver has; answered by `LeaderNotice` and
    `LogPositions` if it knows the job."""

    job: str


class SideQuery(msgspec.Struct, frozen=True, array_like=True, tag=48):
    """Ask a member of a job's electorate whom it follows; answered by `SideReport` if it knows the job."""

    job: str
    question: int


class SideReport(msgspec.Struct, frozen=True, array_like=True, tag=49):
    """The term that the sender follows, and the latest electorate that it has.

    Attributes:
        question: that of the query.
        has_leader: it is in contact with that term's leader.
        is_unsure: it may have missed records, since it has restarted or could not store them.
    """

    job: str
    question: int
    term: Term
    electorate: Electorate | None
    has_leader: bool
    is_unsure: bool


type SuccessionMessage = (
    LeaderNotice
    | StandbyRequest
    | StandbyRefusal
    | LogPositions
    | AppendRecords
    | LeaderHeartbeat
    | LeaderQuery
    | SideQuery
    | SideReport
)


def counts_of(versions: dict[LogId, int]) -> list[tuple[int, PeerId, int]]:
    """Write counts by log as `LogPositions` holds them."""
    return [(epoch, leader, count) for (epoch, leader), count in sorted(versions.items())]
