"""Messages about job leadership and log replication.

A leader appoints standbys and sends them missing records and heartbeats; standbys report their record counts. A new
leader announces itself to all peers, and any that knows a higher term replies with it. The same `LogPositions` and
`AppendRecords` exchange serves a new standby, a returning one, and a leader handing over records only it has as it
steps down.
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


class LeaderNotice(msgspec.Struct, frozen=True, array_like=True, tag=41):
    """The highest term that the sender knows of a job, and its standbys by rank. The leader sends it when it begins and
    when the standbys change; other peers send it to one that still leads by a lower term.

    Attributes:
        took_over: the leader has just taken the job over: workers report what they hold (`HeldBatches`).
        over: the job's outcome, once it has one.
        left: the sender led by this term and has restarted since: it does not lead.
    """

    job: str
    term: Term
    standbys: list[PeerId] = []
    took_over: bool = False
    over: JobState | None = None
    left: bool = False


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
    """The sender cannot be a standby, and why."""

    job: str
    why: str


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


type SuccessionMessage = (
    LeaderNotice | StandbyRequest | StandbyRefusal | LogPositions | AppendRecords | LeaderHeartbeat | LeaderQuery
)


def counts_of(versions: dict[LogId, int]) -> list[tuple[int, PeerId, int]]:
    """Write counts by log as `LogPositions` holds them."""
    return [(epoch, leader, count) for (epoch, leader), count in sorted(versions.items())]
