"""Observer of simulated peers: the interface by which their services report what they do with jobs."""

from collections.abc import Callable, Sequence
from typing import Protocol

from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import OpenStep
from meshwit.peer.replication.records import JobSpec, LogRecord
from meshwit.peer.sched.effects import Assign
from meshwit.peer.worker import effects as work


class JobObserver(Protocol):
    """Receives what peers do, and sets how long tasks take; implemented by `checks.Checks`."""

    def work_of(self, job: str, path: Path, number: int) -> float:
        """Seconds that an item takes at speed 1."""

    def task_started(self, peer: PeerId, opened: OpenStep, number: int) -> int:
        """A task starts; returns the number of its run."""

    def connects(self, job: str) -> bool:
        """Whether the tasks of a job connect to another program."""

    def task_connected(self, opened: OpenStep, number: int) -> None:
        """A task has got its claim, and connects."""

    def step_opened(self, peer: PeerId, leader: PeerId, opened: OpenStep, effects: Sequence[work.Effect]) -> None:
        """A leader opened a step at a peer, whose core returned these effects."""

    def check_core(self, peer: PeerId, check: Callable[[], None]) -> None:
        """Check the invariants of a core."""

    def takeover_seen(self, peer: PeerId, job: str, term: tuple[int, int, PeerId]) -> None:
        """A worker has heard of a leader that took over."""

    def leads(self, peer: PeerId, spec: JobSpec, term: Term, leader: JobLeader) -> None:
        """A peer begins to lead a job."""

    def script_started(self, peer: PeerId, job: str) -> None:
        """A leader has started the script of its job."""

    def assigned(self, peer: PeerId, job: str, path: Path, assign: Assign) -> None:
        """A leader assigns items to a worker."""

    def durable(self, peer: PeerId, job: str, records: Sequence[LogRecord]) -> None:
        """Records of a leader have become durable."""

    def ended(self, peer: PeerId, job: str, leader: JobLeader) -> None:
        """A leader's job has its outcome, or stopped with a question."""

    def stamp(self) -> int:
        """A new number each time."""
