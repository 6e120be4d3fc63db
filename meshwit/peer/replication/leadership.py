"""Track each known job's leader and standbys, and decide when a leader steps down. Core.

`failover_states` defines a job's states and transitions, `takeover_time` decides when a standby takes over, and
`log_replication` copies logs to standbys. This module knows only the length of a log, not its content.

Members are trusted: one can take over a job with a false term, but cannot change another's records. Invalid numbers
are ignored.
"""

from collections import deque
from collections.abc import Callable, Iterable

from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.protocol.replication import (
    LOGS_MAX,
    LeaderHeartbeat,
    LeaderNotice,
    LeaderQuery,
    LogId,
    LogPositions,
    StandbyRefusal,
    SuccessionMessage,
    Term,
    Versions,
    counts_of,
)
from meshwit.peer.replication import effects as do
from meshwit.peer.replication.failover_states import FailoverState, OwnEvent, PeerEvent
from meshwit.peer.replication.job_table import JobTable
from meshwit.peer.replication.log_replication import LogReplication
from meshwit.peer.replication.settings import BEAT_S, RESTORED_MAX, STANDBYS_MAX
from meshwit.peer.replication.takeover_time import Liveness, next_term, takeover_due
from meshwit.peer.replication.tracked_job import Lease, TrackedJob


class Leadership:
    """Leadership state of peer `me`. Each call returns effects for `ReplicationService`.

    Attributes:
        jobs: all known jobs, by id.
        liveness: reasons to give a silent leader more time.
        has_folder: whether a job's folder was sent ahead, so that a leader that holds it may have done much of it.
    """

    def __init__(self, me: PeerId, may_hold: Callable[[str, PeerId], bool] = lambda *_: True) -> None:
        self.me = me
        self.jobs = JobTable()
        self.liveness = Liveness()
        self.has_folder: Callable[[str], bool] = lambda _: False
        self._linked: set[PeerId] = set()
        self._effects = do.EffectQueue()
        self._logs = LogReplication(me, self.jobs, self._linked, self._effects, may_hold)
        self._restored: deque[str] = deque(maxlen=RESTORED_MAX)
        self._heartbeat_due = float("-inf")

    # --- requests of this peer ---------------------------------------------------------------------------------------

    def prefer_standbys(self, is_preferred: Callable[[str, PeerId], bool]) -> None:
        """Give a job only the standbys that pass this test, as long as there are any."""
        self._logs.is_preferred = is_preferred

    def lead(self, job_id: str, standbys: int, now: float) -> list[do.Effect]:
        """Lead a new job; its first record is on its way to the disk."""
        job = self.jobs[job_id] = TrackedJob(OwnEvent.SUBMITTED, Term(1, 0, self.me), now)
        self._begin(job_id, job, standbys, took_over=False)
        return self._effects.take()

    def restore(self, job_id: str, versions: Versions, term: Term, outcome: JobState | None, now: float) -> None:
        """Add a job whose logs were found on disk."""
        event = OwnEvent.FOUND if outcome is None else OwnEvent.FOUND_ENDED
        job = self.jobs[job_id] = TrackedJob(event, term, now)
        job.versions = dict(versions)
        job.coming = dict(versions)
        job.outcome = outcome
        self._restored.append(job_id)

    def gather(self, job_id: str) -> list[do.Effect]:
        """Ask all peers for their records of a job that is about to be resumed here."""
        job = self.jobs.get(job_id)
        if job is not None:
            idle = (FailoverState.FOLLOWING, FailoverState.STORED, FailoverState.GATHERING, FailoverState.HELD)
            if job.state in idle and not job.is_led:
                job.on(OwnEvent.GATHERED)
            job.offered = None
            for peer in sorted(self._linked):
                self._effects.say(peer, LeaderQuery(job_id))
        return self._effects.take()

    def resume(
        self, job_id: str, elapsed: float, standbys: int, now: float, *, to_end: bool = False
    ) -> list[do.Effect]:
        """Resume a job from the local records; with `to_end`, only finalize it as cancelled."""
        job = self.jobs[job_id]
        job.on(OwnEvent.REOPENED if job.is_over else OwnEvent.RESUMED)
        job.cancelled = to_end
        job.origin = now - elapsed
        self._resume_job(job_id, job, standbys, now)
        return self._effects.take()

    def restart(self, job_id: str, now: float) -> list[do.Effect]:
        """Take over a job from this peer itself, whose leader has lost its state."""
        job = self.jobs[job_id]
        self._effects.add(do.StepDown(job_id, job.term))
        self._resume_job(job_id, job, job.standbys_wanted or len(job.standbys), now)
        return self._effects.take()

    def ended(self, job_id: str, outcome: JobState) -> list[do.Effect]:
        """Handle a job led here whose outcome is recorded, or which is held and leaderless until resumed."""
        job = self.jobs[job_id]
        job.on(OwnEvent.QUESTIONED if outcome is JobState.HELD else OwnEvent.CONCLUDED)
        job.outcome = outcome
        self._logs.announce(job_id, job)
        if outcome is JobState.HELD:
            job.replicas.standbys = {}
        return self._effects.take()

    def forget(self, job_id: str) -> None:
        """Forget a job that is no longer stored here, unless it is led here."""
        job = self.jobs.get(job_id)
        if job is not None and job.state is not FailoverState.LEADING:
            self.jobs.drop(job_id)

    def give_up(self, job_id: str) -> None:
        """Forget a job that this peer took over and cannot lead: another standby will."""
        self.jobs.drop(job_id)

    # --- local and remote logs ---------------------------------------------------------------------------------------

    def written(self, job_id: str, count: int) -> list[do.Effect]:
        """The local log has grown to `count` records, ready to send."""
        job = self.jobs.get(job_id)
        if job is not None and job.is_led_here:
            job.versions[job.term.log] = max(count, job.versions.get(job.term.log, 0))
            self._logs.send_missing(job_id, job)
        return self._effects.take()

    def on_write_failure(self, job_id: str) -> list[do.Effect]:
        """The local log cannot be written to disk; rely on the standbys' copies."""
        job = self.jobs.get(job_id)
        if job is not None and job.is_led_here:
            job.replicas.unwritable = True
            self._logs.report_durable(job_id, job)
        return self._effects.take()

    def stored(self, job_id: str, log: LogId, count: int, outcome: JobState | None, now: float) -> list[do.Effect]:
        """`count` records of a log are on disk with their blobs; `outcome` is set if they include the end record."""
        job = self.jobs.get(job_id)
        if job is None:
            return []
        if job.is_led_here and log == job.term.log:
            job.replicas.unwritable = False
            job.replicas.stored = max(job.replicas.stored, count)
            self._logs.report_durable(job_id, job)
            return self._effects.take()
        grown = count > job.versions.get(log, 0)
        job.versions[log] = max(count, job.versions.get(log, 0))
        job.coming[log] = max(count, job.coming.get(log, 0))
        if job.is_led_here:
            if grown:
                self._effects.add(do.RecordsLearned(job_id))
            self._logs.send_missing(job_id, job)
        else:
            ended = outcome is not None and outcome is not JobState.HELD
            if ended and log == job.term.log and job.on(PeerEvent.END_RECORDED):  # ends of other terms are overruled
                job.outcome = outcome
            self._effects.say(job.term.leader, LogPositions(job_id, counts_of(job.versions)))
        return self._effects.take()

    def on_store_failure(self, job_id: str, why: str) -> list[do.Effect]:
        """Another leader's records or specification could not be stored, so this peer is not a standby for the job."""
        job = self.jobs.get(job_id)
        if job is not None:
            job.coming = dict(job.versions)
            if not job.is_led_here:
                if job.state is FailoverState.STANDBY:
                    job.on(OwnEvent.REFUSED)
                self._effects.say(job.term.leader, StandbyRefusal(job_id, why[:400]))
        return self._effects.take()

    def may_append(
        self, peer: PeerId, job_id: str, log: LogId, first: int, count: int, now: float
    ) -> tuple[bool, list[do.Effect]]:
        """Decide whether to accept records. Standbys accept their leader's; a peer leading or gathering the job
        accepts anyone's. They must continue a log."""
        job = self.jobs.get(job_id)
        if job is None or log[0] < 1:
            return False, []
        if not (job.is_led_here or job.state is FailoverState.GATHERING or job.term.leader == peer):
            return False, []
        if job.is_led_here and log == job.term.log:
            return False, []  # only this peer writes it
        if log not in job.versions and len(job.versions) >= LOGS_MAX:
            return False, []
        if first > job.coming.get(log, 0):
            self._effects.say(peer, LogPositions(job_id, counts_of(job.versions), ask=True))
            return False, self._effects.take()
        job.coming[log] = max(first + count, job.coming.get(log, 0))
        if peer == job.term.leader:  # its heartbeats may wait behind its records
            job.lease.heard_at = now
        return True, []

    # --- standing by -------------------------------------------------------------------------------------------------

    def may_stand_by(self, peer: PeerId, job_id: str, term: Term, now: float) -> tuple[bool, list[do.Effect]]:
        """Accept a standby request only if it comes from the leader and no higher term is known."""
        if peer != term.leader or not _is_sane(term):
            return False, self._effects.take()
        job = self.jobs.get(job_id)
        self._handle_notice(peer, LeaderNotice(job_id, term, list(job.standbys) if job is not None else []), now)
        return self.jobs[job_id].term == term, self._effects.take()

    def stand_by(self, job_id: str, term: Term, versions: Versions, now: float, durable: int = 0) -> list[do.Effect]:
        """Stand by for a job: its specification is on disk, and `versions` of its logs.

        It takes over only with the `durable` records of the term's log and with all earlier logs. Without those, it
        would not know which `once` items have begun.
        """
        job = self.jobs.get(job_id)
        if job is None or job.term != term:
            return []
        missed_terms = term.epoch > 1 and job.state is not FailoverState.STANDBY
        if not job.on(PeerEvent.APPOINTED):
            return []
        if durable or missed_terms:
            job.needed = term.log, max(1, durable)
        self.jobs.time(job_id)
        job.lease.heard_at = now
        job.lease.left_at = None if term.leader in self._linked else now
        job.versions = dict(versions)
        job.coming = dict(versions)
        self._effects.say(term.leader, LogPositions(job_id, counts_of(job.versions), ask=True))
        return self._effects.take()

    # --- other peers -------------------------------------------------------------------------------------------------

    def receive(self, peer: PeerId, message: SuccessionMessage, now: float) -> list[do.Effect]:
        """Take a message; `StandbyRequest` and `AppendRecords` go through `may_stand_by` and `may_append`."""
        match message:
            case LeaderNotice():
                self._handle_notice(peer, message, now)
            case LeaderHeartbeat(jobs=jobs):
                self._on_heartbeat(peer, jobs, now)
            case LogPositions(job=job_id):
                job = self.jobs.get(job_id)
                if job is not None and len(message.counts) <= LOGS_MAX:
                    self._logs.positions(job_id, job, peer, message)
            case StandbyRefusal(job=job_id, why=why):
                job = self.jobs.get(job_id)
                if job is not None:
                    self._logs.refused(job_id, job, peer, why[:400])
            case LeaderQuery(job=job_id):
                job = self.jobs.get(job_id)
                if job is not None:
                    self._effects.say(peer, job.notice(job_id, self.me))
                    if job.versions:
                        self._effects.say(peer, LogPositions(job_id, counts_of(job.versions)))
        return self._effects.take()

    def linked(self, peer: PeerId, now: float) -> list[do.Effect]:
        """Greet a new connection: notify the peer of the jobs led here, and ask it about jobs without a known
        leader."""
        self._linked.add(peer)
        for job_id, job in self.jobs.items():
            if job.term.leader == peer:
                job.lease.left_at = None
                job.lease.heard_at = now
                if job.versions and not job.is_led_here:
                    self._effects.say(peer, LogPositions(job_id, counts_of(job.versions)))  # it may lack some of it
            if job.is_led_here and (job.state is FailoverState.LEADING or peer in job.parted):
                job.parted -= {peer}
                self._effects.say(peer, job.notice(job_id, self.me))
            elif job.is_idle and job.versions and (job.outcome is None or job_id in self._restored):
                self._effects.say(peer, LeaderQuery(job_id))  # it may know of a later end
        return self._effects.take()

    def unlinked(self, peer: PeerId, now: float) -> list[do.Effect]:
        """The connection to a peer has ended, or the peer is known to be dead."""
        self._linked.discard(peer)
        self.liveness.unlinked(peer)
        for job_id, job in self.jobs.items():
            if job.term.leader == peer and job.lease.left_at is None:
                job.lease.left_at = now
                job.lease.confirmed = False  # its process may have restarted
            if job.is_led_here:
                self._logs.lost(job_id, job, peer)
        return self._effects.take()

    def rank(self, candidates: Iterable[PeerId]) -> list[do.Effect]:
        """The peers that can stand by, the best first, have changed."""
        self._logs.candidates = tuple(peer for peer in candidates if peer != self.me)
        for job_id, job in self.jobs.timed.items():
            if job.state is FailoverState.LEADING:
                self._logs.appoint(job_id, job)
        return self._effects.take()

    # --- time --------------------------------------------------------------------------------------------------------

    def tick(self, now: float) -> list[do.Effect]:
        """Send heartbeats that are due, and take over jobs whose lease has ended."""
        if now >= self._heartbeat_due:
            self._heartbeat_due = now + BEAT_S
            self._logs.heartbeat(now)
        for job_id, job in list(self.jobs.timed.items()):
            due = takeover_due(job, self.me, self._linked, self.liveness)
            if due is None or due > now:
                continue
            if job.is_behind:
                job.on(OwnEvent.LEFT_BEHIND)
            else:
                job.on(OwnEvent.LEASE_ENDED)
                self._resume_job(job_id, job, job.standbys_wanted or len(job.standbys), now)
        return self._effects.take()

    def next_deadline(self) -> float | None:
        """When `tick` is due."""
        timed = self.jobs.timed.values()
        due = [takeover_due(job, self.me, self._linked, self.liveness) for job in timed]
        if any(job.needs_heartbeats for job in timed):
            due.append(self._heartbeat_due)
        return min((each for each in due if each is not None), default=None)

    def overslept(self, now: float, *, suspended: bool = False) -> None:
        """Disregard leaders' silence after this process stalled. `suspended` means the device slept, so the network
        needs time to recover."""
        self.liveness.overslept(self.jobs.values(), now, suspended=suspended)

    def check(self) -> None:
        """Invariants; simulations call it after every event."""
        for job in self.jobs.values():
            job.check(self.me, self._linked)
        self.jobs.check()

    # --- terms -------------------------------------------------------------------------------------------------------

    def _begin(self, job_id: str, job: TrackedJob, standbys: int, *, took_over: bool) -> None:
        """Lead a job under its current term."""
        self.jobs.time(job_id)
        self._logs.begin(job_id, job, min(standbys, STANDBYS_MAX))
        self._effects.add(do.TermChanged(job_id, job.term, took_over))
        self._logs.announce(job_id, job, took_over=took_over)
        self.jobs.make_room(job_id)

    def _resume_job(
        self, job_id: str, job: TrackedJob, standbys: int, now: float, *, without: frozenset[LogId] = frozenset()
    ) -> None:
        """Resume a job under the next term, excluding the logs in `without`."""
        before = {job.term.leader, *job.standbys, *(leader for _, leader in job.versions)}
        job.term = next_term(job, self.me)
        job.outcome = job.rumoured_end = None
        job.parted |= {peer for peer in before if peer != self.me and peer not in self._linked}
        self._effects.add(do.TakeOver(job_id, job.term, now - job.origin, job.cancelled, without))
        self._begin(job_id, job, standbys, took_over=True)

    def _handle_notice(self, peer: PeerId, notice: LeaderNotice, now: float) -> None:
        """A peer says who leads a job."""
        if not _is_sane(notice.term) or len(notice.standbys) > STANDBYS_MAX:
            return
        job = self.jobs.get(notice.job)
        if job is None:
            job = self.jobs[notice.job] = TrackedJob(PeerEvent.ANNOUNCED, notice.term, now)
            job.lease.took_over = notice.took_over
            self.jobs.make_room(notice.job)
            self._effects.add(do.TermChanged(notice.job, notice.term, notice.took_over))
        elif notice.term < job.term:
            self._effects.say(peer, job.notice(notice.job, self.me))
            return
        elif notice.term > job.term:
            has_led = job.is_led_here or (job.is_over and job.term.leader == self.me)
            is_unled = notice.over is JobState.HELD or (notice.left and notice.over is None and job.is_led_here)
            if has_led and is_unled and (job.is_over or not self.has_folder(notice.job)):
                self._supersede_term(notice, job, now)
                return
            self._on_higher_term(notice, job, now)
            self._name_standbys(job, notice)
            if peer != notice.term.leader and job.versions and notice.term.leader in self._linked:
                self._effects.say(notice.term.leader, LeaderQuery(notice.job))
        if job.is_led_here:
            return
        if peer == job.term.leader:
            self._handle_leader_status(peer, notice, job, now)
        elif notice.over is not None:
            job.rumoured_end = notice.over

    def _handle_leader_status(self, leader: PeerId, notice: LeaderNotice, job: TrackedJob, now: float) -> None:
        """Handle a status notice from the job's leader."""
        job.rumoured_end = notice.over
        job.lease.confirmed = notice.over is None and not notice.left
        job.cancelled |= notice.over is JobState.CANCELLED
        if notice.left and notice.over is None:
            return
        if notice.took_over and not job.lease.took_over:  # another peer had already named the leader
            job.lease.took_over = True
            self._effects.add(do.TermChanged(notice.job, notice.term, took_over=True))
        self._name_standbys(job, notice)
        job.lease.heard_at = now
        job.lease.left_at = None
        if notice.over is None:
            job.on(PeerEvent.ANNOUNCED)
        elif notice.over is JobState.HELD:
            if job.on(PeerEvent.HOLD_ANNOUNCED):
                job.outcome = notice.over
        elif job.versions and job.state is not FailoverState.STANDBY:  # a standby is sent the rest unasked
            self._effects.say(leader, LogPositions(notice.job, counts_of(job.versions), ask=True))

    def _name_standbys(self, job: TrackedJob, notice: LeaderNotice) -> None:
        job.standbys = tuple(PeerId(each) for each in notice.standbys)
        if job.state is FailoverState.STANDBY and self.me not in job.standbys:
            job.on(PeerEvent.DISMISSED)

    def _on_higher_term(self, notice: LeaderNotice, job: TrackedJob, now: float) -> None:
        """Handle another leader with a higher term."""
        if job.is_led_here:
            self._effects.add(do.StepDown(notice.job, notice.term, notice.over is not None))
            for standby in job.standbys:  # the other leader may not know that they stood by
                if standby in self._linked:
                    self._effects.say(standby, notice)
        self._follow(notice, job, now, took_over=notice.took_over)
        self.jobs.time(notice.job)
        self._effects.add(do.TermChanged(notice.job, notice.term, notice.took_over))
        if job.versions and notice.term.leader in self._linked:
            self._effects.say(notice.term.leader, LogPositions(notice.job, counts_of(job.versions)))

    def _follow(self, notice: LeaderNotice, job: TrackedJob, now: float, *, took_over: bool) -> None:
        """Follow the leader of a higher term. Unwritten records are discarded along with this peer's leadership."""
        if job.is_led_here:
            job.versions[job.term.log] = job.replicas.stored
            job.coming = dict(job.versions)
            job.replicas.standbys = {}
        job.on(PeerEvent.OVERRULED)
        job.term = notice.term
        job.lease = Lease(now, took_over=took_over, linked=notice.term.leader in self._linked)
        job.outcome = job.rumoured_end = None  # a question has been decided; an outcome is overruled
        job.cancelled = False

    def _supersede_term(self, notice: LeaderNotice, job: TrackedJob, now: float) -> None:
        """Resume above a higher term that has no active leader: that leader finished, restarted, or holds the job on
        a question this peer can answer. This peer continued alone, so its records take precedence."""
        self._effects.add(do.StepDown(notice.job, notice.term))
        standbys, cancelled = job.standbys, job.cancelled or job.outcome is JobState.CANCELLED
        written = {} if job.replicas.unwritable else dict(job.versions)
        later = frozenset(log for log in job.versions if log[0] >= job.term.epoch and log != job.term.log)
        self._follow(notice, job, now, took_over=False)
        job.versions = job.versions | written  # pending writes finish before the log is read
        job.coming = dict(job.versions)
        job.standbys, job.cancelled = standbys, cancelled
        job.on(OwnEvent.RESUMED)
        self._resume_job(notice.job, job, job.standbys_wanted or len(standbys), now, without=later)

    def _on_heartbeat(self, peer: PeerId, jobs: dict[str, tuple[int, float]], now: float) -> None:
        for job_id, (epoch, elapsed) in jobs.items():
            job = self.jobs.get(job_id)
            if job is None:
                continue
            if job.term.leader == peer and job.term.epoch == epoch:
                job.lease.heard_at = now
                job.origin = now - max(0.0, elapsed)
            elif epoch < job.term.epoch or (epoch == job.term.epoch and peer != job.term.leader):
                self._effects.say(peer, job.notice(job_id, self.me))


def _is_sane(term: Term) -> bool:
    """True if the term's numbers are valid."""
    return 1 <= term.epoch < 2**31 and 0 <= term.rank <= STANDBYS_MAX and bool(term.leader)
