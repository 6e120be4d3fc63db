"""A bounded table of known jobs by id, with an index of those that have deadlines. Core."""

from meshwit.peer.replication.failover_states import FailoverState
from meshwit.peer.replication.settings import KNOWN_MAX, TIMED_MIN
from meshwit.peer.replication.tracked_job import TrackedJob


class JobTable(dict[str, TrackedJob]):
    """Known jobs by id.

    Attributes:
        timed: jobs for which heartbeats are sent or expected; may include stale entries.
    """

    def __init__(self) -> None:
        super().__init__()
        self.timed: dict[str, TrackedJob] = {}
        self._timed_max = TIMED_MIN

    def time(self, job_id: str) -> None:
        """Mark a job whose state changed as possibly having a deadline."""
        job = self[job_id]
        if job.is_timed:
            self.timed[job_id] = job
        if len(self.timed) > self._timed_max:
            self.timed = {each: job for each, job in self.timed.items() if job.is_timed}
            self._timed_max = max(TIMED_MIN, 2 * len(self.timed))

    def is_led(self, job_id: str) -> bool:
        """True if a job has a known active leader."""
        job = self.get(job_id)
        return job is not None and job.is_led

    def will_continue(self, job_id: str) -> bool:
        """True if a job has a leader, or this peer takes it over once the lease of the lost one ends."""
        job = self.get(job_id)
        return job is not None and (job.is_led or (job.state is FailoverState.STANDBY and not job.standing.awaited))

    def is_followed(self, job_id: str) -> bool:
        """True if another peer has part of this peer's log and could resume the job."""
        job = self.get(job_id)
        return job is not None and any(each.has.get(job.term.log, 0) for each in job.replicas.standbys.values())

    @property
    def closing_count(self) -> int:
        """Number of jobs finished here but not yet fully replicated."""
        return sum(job.needs_heartbeats and job.is_over for job in self.timed.values())

    def drop(self, job_id: str) -> None:
        """Forget a job."""
        self.pop(job_id, None)
        self.timed.pop(job_id, None)

    def make_room(self, new: str) -> None:
        """Forget the oldest jobs without records here beyond `KNOWN_MAX`, but not the `new` one."""
        if len(self) > KNOWN_MAX:
            idle = [job_id for job_id, job in self.items() if job.is_idle and not job.versions and job_id != new]
            for job_id in idle[: len(self) - KNOWN_MAX]:
                self.drop(job_id)

    def check(self) -> None:
        """Invariants; simulations call it after every event."""
        assert all(self.get(job_id) is job for job_id, job in self.timed.items())
        assert all(job_id in self.timed for job_id, job in self.items() if job.is_timed)
