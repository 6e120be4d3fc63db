"""The interface through which `ReplicationService` hands jobs to the component that leads them."""

from collections.abc import Sequence
from typing import Protocol

import msgspec

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import RecordIntent
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import HeldBatches, KeptResults
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.replication.store.replay import Replay


class CannotLeadError(Exception):
    """A job cannot be led here; the message says why, as the end of a sentence about this device."""


class TakeoverHandler(Protocol):
    """Leads jobs, for `ReplicationService`: implemented by `ReplicatedJobs`."""

    async def prepare(self, spec: JobSpec) -> None:
        """Compile a long script before `check_leadable` or `resume_job`, without holding up the loop."""

    def check_leadable(self, spec: JobSpec) -> object:
        """Raise CannotLeadError if a job cannot be led here."""

    def resume_job(self, taken: TakenOverJob) -> None:
        """Resume a job that was taken over."""

    def learn(self, job: str, replay: Replay) -> None:
        """Take records of other leaders for a job that is led here."""

    def pause_after_partition(self, job: str) -> None:
        """Pause a job if it is led here: a user paused it at another leader during a partition."""

    def handover_received(
        self, job: str, peer: PeerId, message: HeldBatches | KeptResults, buffers: Sequence[Buffer]
    ) -> None:
        """Take batches or results that a worker holds of a job that is led here."""

    def intended(self, job: str, intent: RecordIntent) -> None:
        """Send the items of an intent, which is durable now."""

    def awaited_changed(self, job: str) -> None:
        """Pause a job that is led here if it waits for other devices, or let it go on."""

    def step_down(self, job: str, term: Term, over: bool) -> None:
        """Stop leading a job: another peer leads it under `term`, or has finished it."""

    def replicated(self, job: str) -> None:
        """Release a job that has ended: disk and standbys have all of it."""

    def term_changed(self, job: str, term: Term, took_over: bool) -> None:
        """Note a new term of a job; with `took_over` its leader asks workers what they hold."""


class TakenOverJob(msgspec.Struct, frozen=True):
    """A job that this peer has taken over and will resume.

    Attributes:
        arguments: buffers of the arguments in the specification.
        roots: folders for activities.
        replay: its history.
        elapsed: seconds since it started.
        reports: batches and results that workers hold, each with its worker and buffers.
    """

    spec: JobSpec
    arguments: Sequence[Buffer]
    roots: Sequence[str]
    replay: Replay
    term: Term
    elapsed: float
    reports: Sequence[tuple[PeerId, HeldBatches | KeptResults, Sequence[Buffer]]]
