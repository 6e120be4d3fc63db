"""Track each known job's leader and standbys, and decide when a leader steps down. Core.

`failover_states` defines a job's states and transitions, `takeover_time` decides when a standby takes over,
`log_replication` copies logs to standbys, and `winning_side` keeps a job that has connected on one side of a split.
This module knows only the length of a log and its latest electorate.

Members are trusted: one can take over a job with a false term, but cannot change another's records. Invalid numbers
are ignored.
"""

from collections import deque
from collections.abc import Callable, Iterable

from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.protocol.replication import (
    LOGS_MAX,
    Electorate,
    LeaderHeartbeat,
    LeaderNotice,
    LeaderQuery,
    LogId,
    LogPositions,
    SideQuery,
    SideReport,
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
from meshwit.peer.replication.winning_side import WinningSide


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
        self._sides = WinningSide(me, self._linked, self._effects, self._logs)
        self._restored: deque[str] = deque(maxlen=RESTORED_MAX)
        self._heartbeat_due = float("-inf")

    # --- requests of this peer ---------------------------------------------------------------------------------------

    def prefer_standbys(self, is_preferred: Callable[[str, PeerId], bool]) -> None:
        """Give a job only the standbys that pass this test, as long as there are any."""
        self._logs.is_preferred = is_preferred

    def find_submitters(self, submitter_of: Callable[[str], PeerId | None]) -> None:
        """Look up the peer that a job was submitted to with this function."""
        self._sides.submitter_of = submitter_of

    def lead(self, job_id: str, standbys: int, now: float) -> list[do.Effect]:
        """Lead a new job; its first record is on its way to the disk."""
        job = self.jobs[job_id] = TrackedJob(OwnEvent.SUBMITTED, Term(1, 0, self.me), now)
        self._begin(job_id, job, standbys, took_over=False)
        return self._effects.take()

    def restore(
        self,
        job_id: str,
        versions: Versions,
        term: Term,
        outcome: JobState | None,
        now: float,
        electorate: Electorate | None = None,
    ) -> None:
        """Add a job whose logs were found on disk."""
        event = OwnEvent.FOUND if outcome is None else OwnEvent.FOUND_ENDED
        job = self.jobs[job_id] = TrackedJob(event, term, now)
        job.versions = dict(versions)
        job.coming = dict(versions)
        job.outcome = outcome
        job.standing.electorate, job.standing.is_unsure = electorate, True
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
        self, job_id: str, elapsed: float, standbys: int, now: float, *, to_end: bool = False, is_asked: bool = True
    ) -> list[do.Effect]:
        """Resume a job from the local records; with `to_end`, only finalize it as cancelled.

        If a person has not asked for it, its tasks connect only once all devices that may have later records follow.
        """
        job = self.jobs[job_id]
        without = frozenset[LogId]() if job.is_over else self._sides.list_rival_logs(job)
        job.standing.is_unsure = not is_asked
        job.on(OwnEvent.REOPENED if job.is_over else OwnEvent.RESUMED)
        job.cancelled = to_end
        job.origin = now - elapsed
        self._resume_job(job_id, job, standbys, now, without=without, is_override=is_asked)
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

    # --- sides of a split ------------------------------------------------------------------------------------------

    def leading_term(self, job_id: str) -> Term | None:
        """The term of a job that runs under this leader."""
        job = self.jobs.get(job_id)
        return job.term if job is not None and job.state is FailoverState.LEADING else None

    def connect(self, job_id: str) -> list[do.Effect]:
        """A task of a job that runs here is about to do what cannot be undone."""
        job = self.jobs[job_id]
        job.standing.wants_connection = True
        self._sides.advance(job_id, job)
        return self._effects.take()

    def set_portable(self, job_id: str, *, is_portable: bool, is_released: bool = False) -> list[do.Effect]:
        """Say whether standbys could continue a job that runs here, and whether its submitter may be switched off."""
        job = self.jobs[job_id]
        job.standing.is_portable = is_portable
        job.standing.is_released |= is_released
        self._sides.advance(job_id, job)
        return self._effects.take()

    def override(self, job_id: str) -> list[do.Effect]:
        """A person has decided that a job which waits for other devices goes on here."""
        job = self.jobs[job_id]
        self._sides.override(job_id, job)
        self._sides.advance(job_id, job)
        return self._effects.take()

    def recorded(self, job_id: str, electorate: Electorate, count: int) -> list[do.Effect]:
        """An electorate is among the first `count` records of the local log."""
        job = self.jobs[job_id]
        if job.standing.electorate == electorate:
            job.standing.recorded_at = count
            self._sides.advance(job_id, job)
        return self._effects.take()

    def confirm(self, job_id: str) -> tuple[int, list[do.Effect]]:
        """See `WinningSide.confirm`."""
        return self._sides.confirm(job_id, self.jobs[job_id]), self._effects.take()

    def is_confirmed(self, job_id: str, count: int, question: int = 0) -> bool:
        """See `WinningSide.is_confirmed`."""
        is_leading = self.leading_term(job_id) is not None
        return is_leading and self._sides.is_confirmed(job_id, self.jobs[job_id], count, question)

    def is_released(self, job_id: str) -> bool:
        """Whether standbys have stored that they go on without this leader."""
        electorate = self.jobs[job_id].standing.electorate if self.is_confirmed(job_id, 0) else None
        return electorate is not None and electorate.is_released and len(electorate.voters) > 1

    def list_awaited(self, job_id: str) -> tuple[PeerId, ...]:
        """See `WinningSide.list_awaited`."""
        return self._sides.list_awaited(self.jobs[job_id]) if job_id in self.jobs else ()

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
            self._sides.advance(job_id, job)
        return self._effects.take()

    def stored(
        self,
        job_id: str,
        log: LogId,
        count: int,
        outcome: JobState | None,
        now: float,
        electorate: Electorate | None = None,
    ) -> list[do.Effect]:
        """`count` records of a log are on disk with their blobs. `outcome` and `electorate` are from the new ones."""
        job = self.jobs.get(job_id)
        if job is None:
            return []
        if job.is_led_here and log == job.term.log:
            job.replicas.unwritable = False
            job.replicas.stored = max(job.replicas.stored, count)
            self._logs.report_durable(job_id, job)
            self._sides.advance(job_id, job)
            return self._effects.take()
        if job.state is FailoverState.LEADING and job.standing.is_outdated_by(electorate):
            self._stand_down(job_id, job, now)
        self._sides.learn(job, electorate)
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
                job.standing.is_unsure = True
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
        if job is not None and term > job.term and job.standing.has_connected:
            # Its notice came first, and was ignored.
            self._effects.say(peer, StandbyRefusal(job_id, "knows of later connections", needs_mandate=True))
            return False, self._effects.take()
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
        standing = job.standing
        standing.end_poll()
        standing.is_unsure &= standing.announced is None or standing.announced.term != term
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
                    self._sides.advance(job_id, job)
            case StandbyRefusal(job=job_id, needs_mandate=True):
                if (job := self.jobs.get(job_id)) is not None:
                    self._sides.put_off(job_id, job, peer)
            case StandbyRefusal(job=job_id, why=why):
                job = self.jobs.get(job_id)
                if job is not None:
                    if peer in job.replicas.standbys:
                        self._sides.abstain(job, peer)
                    self._logs.refused(job_id, job, peer, why[:400])
                    self._sides.advance(job_id, job)
            case SideQuery(job=job_id, question=question):
                if (job := self.jobs.get(job_id)) is not None:
                    self._sides.answer(job_id, job, peer, question, now)
            case SideReport(job=job_id):
                if (job := self.jobs.get(job_id)) is not None and self._sides.take_report(job, peer, message):
                    if job.state is FailoverState.LEADING and job.standing.is_outdated_by(message.electorate):
                        self._stand_down(job_id, job, now)
                    self._sides.advance(job_id, job)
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
            self._sides.advance(job_id, job)
        return self._effects.take()

    def unlinked(self, peer: PeerId, now: float) -> list[do.Effect]:
        """The connection to a peer has ended, or the peer is known to be dead."""
        self._linked.discard(peer)
        self.liveness.unlinked(peer, now)
        for job_id, job in self.jobs.items():
            if job.term.leader == peer and job.lease.left_at is None:
                job.lease.left_at = now
                job.lease.confirmed = False  # its process may have restarted
            self._sides.unlinked(job, peer)
            if job.is_led_here:
                self._logs.lost(job_id, job, peer)
                self._sides.advance(job_id, job)
        return self._effects.take()

    def died(self, peer: PeerId, now: float, *, has_stopped: bool) -> list[do.Effect]:
        """A peer is taken for dead. With `has_stopped` that is certain: it has left, or its host refuses links."""
        if self.liveness.note_death(peer, now, is_linked=peer in self._linked, has_stopped=has_stopped):
            for job_id, job in self.jobs.items():
                if not job.is_over:
                    self._sides.abstain(job, peer)
                    self._sides.advance(job_id, job)
        return self._effects.take()

    def rank(self, candidates: Iterable[PeerId]) -> list[do.Effect]:
        """The peers that can stand by, the best first, have changed."""
        self._logs.candidates = tuple(peer for peer in candidates if peer != self.me)
        for job_id, job in self.jobs.timed.items():
            if job.state is FailoverState.LEADING:
                self._logs.appoint(job_id, job)
                self._sides.advance(job_id, job)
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
            elif self._sides.poll(job_id, job, now):
                job.on(OwnEvent.LEASE_ENDED)
                without = self._sides.list_rival_logs(job)
                self._resume_job(job_id, job, job.standbys_wanted or len(job.standbys), now, without=without)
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

    def _begin(
        self, job_id: str, job: TrackedJob, standbys: int, *, took_over: bool, is_override: bool = False
    ) -> None:
        """Lead a job under its current term."""
        self.jobs.time(job_id)
        self._logs.begin(job_id, job, min(standbys, STANDBYS_MAX))
        self._effects.add(do.TermChanged(job_id, job.term, took_over))
        self._sides.begin(job_id, job, is_override=is_override)
        self._logs.announce(job_id, job, took_over=took_over)
        self._sides.advance(job_id, job)
        self.jobs.make_room(job_id)

    def _resume_job(
        self,
        job_id: str,
        job: TrackedJob,
        standbys: int,
        now: float,
        *,
        without: frozenset[LogId] = frozenset(),
        is_override: bool = False,
    ) -> None:
        """Resume a job under the next term, excluding the logs in `without`."""
        before = {job.term.leader, *job.standbys, *(leader for _, leader in job.versions)}
        self._sides.inherit(job_id, job)
        job.term = next_term(job, self.me)
        job.outcome = job.rumoured_end = None
        job.parted |= {peer for peer in before if peer != self.me and peer not in self._linked}
        self._effects.add(do.TakeOver(job_id, job.term, now - job.origin, job.cancelled, without))
        self._begin(job_id, job, standbys, took_over=True, is_override=is_override)

    def _handle_notice(self, peer: PeerId, notice: LeaderNotice, now: float) -> None:
        """A peer says who leads a job."""
        if not _is_sane(notice.term) or len(notice.standbys) > STANDBYS_MAX:
            return
        job = self.jobs.get(notice.job)
        if job is None:
            job = self.jobs[notice.job] = TrackedJob(PeerEvent.ANNOUNCED, notice.term, now)
            job.lease.took_over = notice.took_over
            job.standing.announced = notice.electorate
            self.jobs.make_room(notice.job)
            self._effects.add(do.TermChanged(notice.job, notice.term, notice.took_over))
        elif notice.term < job.term:
            self._effects.say(peer, job.notice(notice.job, self.me))
            return
        elif notice.term > job.term and job.standing.outdates(notice.electorate):
            self._resist_term(peer, notice, job, now)
            return
        elif notice.term > job.term:
            has_led = job.is_led_here or (job.is_over and job.term.leader == self.me)
            is_unled = notice.over is JobState.HELD or (notice.left and notice.over is None and job.is_led_here)
            may_ignore = not job.standing.is_outdated_by(notice.electorate)
            if has_led and is_unled and may_ignore and (job.is_over or not self.has_folder(notice.job)):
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
        job.standing.announced = notice.electorate or job.standing.announced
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
        job.standing.announced = notice.electorate
        job.standing.end_poll()

    def _resist_term(self, peer: PeerId, notice: LeaderNotice, job: TrackedJob, now: float) -> None:
        """Handle a higher term whose leader lacks records of connections. It has no mandate, so it has made none."""
        is_new = notice.term.epoch > job.standing.rival_epoch
        job.standing.rival_epoch = max(notice.term.epoch, job.standing.rival_epoch)
        if job.is_led_here or job.is_over:
            self._supersede_term(notice, job, now)
        elif is_new and job.term.leader in self._linked and job.term.leader != peer:
            self._effects.say(job.term.leader, notice)

    def _stand_down(self, job_id: str, job: TrackedJob, now: float) -> None:
        """Stop leading a job that has connected elsewhere, although no higher term is known."""
        self._effects.add(do.StepDown(job_id, job.term))
        self._follow(job.notice(job_id, self.me), job, now, took_over=False)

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
                job.standing.end_poll()
            elif epoch < job.term.epoch or (epoch == job.term.epoch and peer != job.term.leader):
                self._effects.say(peer, job.notice(job_id, self.me))


def _is_sane(term: Term) -> bool:
    """True if the term's numbers are valid."""
    return 1 <= term.epoch < 2**31 and 0 <= term.rank <= STANDBYS_MAX and bool(term.leader)
