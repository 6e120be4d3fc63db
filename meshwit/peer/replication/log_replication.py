"""Replication of the logs that this peer writes as a leader: appoints standbys, sends them missing records, and reports
durable ones. Core; who leads is decided in `leadership`.

A record is durable when it is on this disk and at all standbys. Nothing here waits for a majority: one holder of a log
is enough to resume a job, unless it has connected (`winning_side`).
"""

from collections.abc import Callable, Sequence, Set

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import LeaderHeartbeat, LogPositions, Versions, counts_of
from meshwit.peer.replication import effects as do
from meshwit.peer.replication.failover_states import FailoverState, OwnEvent
from meshwit.peer.replication.job_table import JobTable
from meshwit.peer.replication.settings import STANDBYS_MAX
from meshwit.peer.replication.tracked_job import Replicas, Standby, TrackedJob


class LogReplication:
    """Replicates this leader's logs to standbys.

    Args:
        linked: connected peers.
        may_hold: whether a peer may get the records of a job.

    Attributes:
        candidates: possible standbys, best first.
        is_preferred: while a job has such a candidate, it gets no others.
    """

    def __init__(
        self,
        me: PeerId,
        jobs: JobTable,
        linked: Set[PeerId],
        effects: do.EffectQueue,
        may_hold: Callable[[str, PeerId], bool],
    ) -> None:
        self._may_hold = may_hold
        self.candidates: tuple[PeerId, ...] = ()
        self.is_preferred: Callable[[str, PeerId], bool] = lambda *_: False
        self._me = me
        self._jobs = jobs
        self._linked = linked
        self._effects = effects

    # --- standbys ----------------------------------------------------------------------------------------------------

    def begin(self, job_id: str, job: TrackedJob, standbys_wanted: int) -> None:
        """Write a new log, whose first record is on its way to the disk. Earlier standbys are appointed first, since
        they have most of the history."""
        job.standbys_wanted = standbys_wanted
        job.replicas = Replicas()
        job.versions[job.term.log] = 1
        before, job.standbys = job.standbys, ()
        self._appoint(job_id, job, before)

    def appoint(self, job_id: str, job: TrackedJob, *, changed: bool = False) -> None:
        """Fill standby vacancies and announce any change."""
        if self._appoint(job_id, job) or changed:
            self.announce(job_id, job)

    def _appoint(self, job_id: str, job: TrackedJob, first: Sequence[PeerId] = ()) -> bool:
        replicas, changed = job.replicas, False
        able = [peer for peer in (*first, *self.candidates) if peer in self._linked and peer in self.candidates]
        preferred = [peer for peer in able if peer not in replicas.refused and self.is_preferred(job_id, peer)]
        for peer in dict.fromkeys(preferred or able):
            if len(replicas.standbys) >= job.standbys_wanted:
                break
            if peer not in replicas.standbys and peer not in replicas.refused and self._may_hold(job_id, peer):
                self._add(job_id, job, peer)
                if not preferred:
                    replicas.unpreferred |= {peer}
                changed = True
        return changed

    def enlist(self, job_id: str, job: TrackedJob, voters: Sequence[PeerId]) -> None:
        """Appoint voters that have come back, even if others have taken their places."""
        replicas = job.replicas
        for peer in voters:
            is_able = peer in self._linked and peer in self.candidates and self._may_hold(job_id, peer)
            is_new = peer not in replicas.standbys and peer not in replicas.refused
            if is_able and is_new and len(replicas.standbys) < STANDBYS_MAX:
                self._add(job_id, job, peer)
                self.announce(job_id, job)

    def repeat_requests(self, job_id: str, job: TrackedJob) -> None:
        """Ask the standbys again that follow only a leader with a mandate."""
        for peer, standby in job.replicas.standbys.items():
            if standby.needs_mandate:
                standby.needs_mandate = False
                self._effects.add(do.SendSpec(peer, job_id, job.term, job.replicas.durable))

    def _add(self, job_id: str, job: TrackedJob, peer: PeerId) -> None:
        job.replicas.standbys[peer] = Standby()
        job.standbys = (*job.standbys, peer)
        self._effects.add(do.SendSpec(peer, job_id, job.term, job.replicas.durable))

    def refused(self, job_id: str, job: TrackedJob, peer: PeerId, why: str) -> None:
        """A peer cannot stand by: another one takes its place."""
        if self._dismiss(job, peer):
            job.replicas.refused[peer] = why
            self.appoint(job_id, job, changed=True)
            self.report_durable(job_id, job)

    def lost(self, job_id: str, job: TrackedJob, peer: PeerId) -> None:
        """The connection to a peer has ended: another one takes its place, unless the job has its outcome."""
        job.replicas.refused.pop(peer, None)
        if self._dismiss(job, peer):
            job.parted |= {peer}
            if job.state is FailoverState.LEADING:
                self.appoint(job_id, job, changed=True)
            self.report_durable(job_id, job)

    def _dismiss(self, job: TrackedJob, peer: PeerId) -> bool:
        if job.replicas.standbys.pop(peer, None) is None:
            return False
        job.standbys = tuple(each for each in job.standbys if each != peer)
        return True

    def announce(self, job_id: str, job: TrackedJob, *, took_over: bool = False) -> None:
        """Announce a job's leader and standbys to all linked peers."""
        notice = job.notice(job_id, self._me, took_over=took_over)
        for peer in sorted(self._linked):
            self._effects.say(peer, notice)

    # --- records -----------------------------------------------------------------------------------------------------

    def positions(self, job_id: str, job: TrackedJob, peer: PeerId, message: LogPositions) -> None:
        """Handle a peer's log positions: send the records it lacks and request those missing here."""
        theirs = message.versions
        if job.state is FailoverState.GATHERING:
            known = job.offered or {}
            job.offered = {log: max(known.get(log, 0), theirs.get(log, 0)) for log in known | theirs}
        standby = job.replicas.standbys.get(peer)
        if message.ask and standby is None and self._may_hold(job_id, peer):
            self._send(job_id, job, peer, theirs)
        if not job.is_led_here and job.state is not FailoverState.GATHERING:
            return
        if standby is not None:
            # A standby never loses records while it is one: a lower count that asks for nothing is an older message.
            before = {} if message.ask else standby.has
            standby.has = {log: max(before.get(log, 0), theirs.get(log, 0)) for log in before | theirs}
            if message.ask or standby.sent is None:
                standby.sent = dict(theirs)
            self._send_missing(job_id, job, peer)
            self.report_durable(job_id, job)
        own = job.term.log if job.is_led_here else None
        if any(count > job.versions.get(log, 0) for log, count in theirs.items() if log != own):
            self._effects.say(peer, LogPositions(job_id, counts_of(job.versions), ask=True))

    def send_missing(self, job_id: str, job: TrackedJob) -> None:
        """Send all standbys what is new."""
        for peer in job.replicas.standbys:
            self._send_missing(job_id, job, peer)

    def _send_missing(self, job_id: str, job: TrackedJob, peer: PeerId) -> None:
        standby = job.replicas.standbys[peer]
        if standby.sent is not None:
            self._send(job_id, job, peer, standby.sent)
            standby.sent = dict(job.versions)

    def _send(self, job_id: str, job: TrackedJob, peer: PeerId, theirs: Versions) -> None:
        for log, count in sorted(job.versions.items()):
            first = max(0, theirs.get(log, 0))
            if first < count:
                self._effects.add(do.SendRecords(peer, job_id, log, first, count))

    def report_durable(self, job_id: str, job: TrackedJob) -> None:
        """Report newly durable records, and a finished job once it is fully durable."""
        if not job.is_led_here:
            return
        count = job.safe_count
        if count > job.replicas.durable:
            job.replicas.durable = count
            self._effects.add(do.LogDurable(job_id, count))
        if job.state is FailoverState.CLOSING and job.all_durable and not job.replicas.unwritable:
            job.on(OwnEvent.REPLICATED)
            job.replicas.standbys = {}
            job.replicas.refused = {}
            self._effects.add(do.JobReplicated(job_id))

    # --- time --------------------------------------------------------------------------------------------------------

    def heartbeat(self, now: float) -> None:
        """Send each standby one heartbeat covering all jobs."""
        beats: dict[PeerId, dict[str, tuple[int, float]]] = {}
        for job_id, job in self._jobs.items():
            if job.needs_heartbeats:
                for peer in job.replicas.standbys:
                    beats.setdefault(peer, {})[job_id] = (job.term.epoch, now - job.origin)
        for peer, jobs in beats.items():
            self._effects.say(peer, LeaderHeartbeat(jobs))
