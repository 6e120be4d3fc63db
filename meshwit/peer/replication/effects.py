"""Effects that `Leadership` returns for `ReplicationService` to perform. Plain data."""

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Electorate, LogId, SuccessionMessage, Term


class SendToPeer(msgspec.Struct, frozen=True):
    """Send a message."""

    peer: PeerId
    message: SuccessionMessage


class SendSpec(msgspec.Struct, frozen=True):
    """Send `StandbyRequest` with the specification of a job."""

    peer: PeerId
    job: str
    term: Term
    durable: int


class SendRecords(msgspec.Struct, frozen=True):
    """Send records of a log by `AppendRecords`, in as many messages as it takes."""

    peer: PeerId
    job: str
    log: LogId
    first: int
    stop: int


class TakeOver(msgspec.Struct, frozen=True):
    """Take over a job: start the new term's log and resume from the local records.

    Attributes:
        elapsed: seconds since the job started.
        cancelled: the job was cancelled and only needs finalizing.
        without: logs whose records are ignored, even if stored here.
    """

    job: str
    term: Term
    elapsed: float
    cancelled: bool = False
    without: frozenset[LogId] = frozenset()


class StepDown(msgspec.Struct, frozen=True):
    """Stop leading a job because `term` is higher. `over` means it finished under that term."""

    job: str
    term: Term
    over: bool = False


class LogDurable(msgspec.Struct, frozen=True):
    """Release whatever is waiting for the local log's first `upto` records, which are now durable."""

    job: str
    upto: int


class JobReplicated(msgspec.Struct, frozen=True):
    """Stop replicating a job that has ended here: all of its log is on this disk and at all standbys."""

    job: str


class RecordsLearned(msgspec.Struct, frozen=True):
    """Hand records that came from other logs to the job's leader here."""

    job: str


class TermChanged(msgspec.Struct, frozen=True):
    """Report the highest known term of a job. With `took_over` its leader asks workers what they hold."""

    job: str
    term: Term
    took_over: bool


class RecordElectorate(msgspec.Struct, frozen=True):
    """Add an electorate to the local log at once, and report the log's length to `Leadership.recorded`."""

    job: str
    electorate: Electorate


class AwaitedChanged(msgspec.Struct, frozen=True):
    """A job waits for other devices than before, or for none; see `Leadership.list_awaited`."""

    job: str


type Effect = (
    SendToPeer
    | SendSpec
    | SendRecords
    | TakeOver
    | StepDown
    | LogDurable
    | JobReplicated
    | RecordsLearned
    | TermChanged
    | RecordElectorate
    | AwaitedChanged
)


class EffectQueue:
    """Effects of one call in their order. The parts of the core add to it, and `Leadership` returns them."""

    def __init__(self) -> None:
        self._effects: list[Effect] = []

    def add(self, effect: Effect) -> None:
        """Append an effect."""
        self._effects.append(effect)

    def say(self, peer: PeerId, message: SuccessionMessage) -> None:
        """Append a message to a peer."""
        self._effects.append(SendToPeer(peer, message))

    def take(self) -> list[Effect]:
        """Return all effects and empty the queue."""
        effects, self._effects = self._effects, []
        return effects
