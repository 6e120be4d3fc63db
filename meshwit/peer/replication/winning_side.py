"""Keep a job that has connected on one side of a split network. Core; `electorates` counts the votes.

Every leader records the job's electorate in its log, since any job may connect later. A new leader has no **mandate**
until a winning side of the electorate that it found follows its term. Only then does it record one of its own, so the
latest electorate always belongs to the history that may have connected.

A task connects only when every voter has all records. So any voter can take over without repeating finished items, and
a leader that loses a voter goes on once a winning side has stored an electorate without it.

A job that never connects waits for none of this, and any standby takes it over.
"""

from collections.abc import Callable, Iterable, Set

from msgspec.structs import replace

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Electorate, LogId, SideQuery, SideReport, Term
from meshwit.peer.replication import effects as do
from meshwit.peer.replication.electorates import carries, is_newer, order_voters
from meshwit.peer.replication.failover_states import FailoverState
from meshwit.peer.replication.log_replication import LogReplication
from meshwit.peer.replication.settings import BEAT_S, SILENCE_S
from meshwit.peer.replication.tracked_job import TrackedJob


class WinningSide:
    """Decides whether this peer may take over a job that has connected, and whether its tasks may connect.

    Attributes:
        submitter_of: the peer that a job was submitted to.
    """

    def __init__(self, me: PeerId, linked: Set[PeerId], effects: do.EffectQueue, logs: LogReplication) -> None:
        self.submitter_of: Callable[[str], PeerId | None] = lambda _: None
        self._me = me
        self._linked = linked
        self._effects = effects
        self._logs = logs

    # --- any peer ----------------------------------------------------------------------------------------------------

    def learn(self, job: TrackedJob, electorate: Electorate | None) -> None:
        """An electorate of another leader is stored here."""
        standing = job.standing
        if electorate is not None and is_newer(electorate, standing.electorate):
            standing.electorate = electorate
            standing.abstaining -= self._linked
            standing.is_unsure &= not (job.state is FailoverState.STANDBY and electorate.term == job.term)

    def answer(self, job_id: str, job: TrackedJob, peer: PeerId, question: int, now: float) -> None:
        """Tell a peer whom this one follows."""
        standing = job.standing
        has_leader = job.is_led and (job.state is not FailoverState.STANDBY or now < job.lease.heard_at + SILENCE_S)
        report = SideReport(job_id, question, job.term, standing.electorate, has_leader, standing.is_unsure)
        self._effects.say(peer, report)

    def take_report(self, job: TrackedJob, peer: PeerId, report: SideReport) -> bool:
        """Note an answer; False if it is to no open question."""
        standing, earlier = job.standing, job.standing.reports.get(peer)
        if not (earlier.question if earlier else 0) <= report.question <= standing.asked.get(peer, -1):
            return False
        standing.reports[peer] = report
        if standing.ask_at is not None and self._may_take_over(job):
            standing.ask_at = float("-inf")
        return True

    def abstain(self, job: TrackedJob, peer: PeerId) -> None:
        """A peer can no longer lead the job, nor help another to."""
        standing = job.standing
        if peer == job.term.leader or peer in job.standbys or peer in self._electorate(job).members:
            standing.abstaining |= {peer}
            if standing.ask_at is not None:
                standing.ask_at = float("-inf")

    def unlinked(self, job: TrackedJob, peer: PeerId) -> None:
        """The connection to a peer has ended, perhaps with a question on its way."""
        job.standing.asked.pop(peer, None)
        job.standing.reports.pop(peer, None)

    def list_awaited(self, job: TrackedJob) -> tuple[PeerId, ...]:
        """The devices without which a job does not go on here by itself."""
        if not job.is_idle:
            return () if job.is_over else job.standing.awaited
        if job.is_over or job.is_led or not job.standing.has_connected:
            return ()
        # Any of them may have gone on alone, whatever the others know.
        return self._except(self._electorate(job).members, self._linked)

    def list_rival_logs(self, job: TrackedJob) -> frozenset[LogId]:
        """The logs of later leaders that had no mandate. Their terms would put them above the one that connected."""
        if not job.standing.has_connected:
            return frozenset()
        own = self._electorate(job).term.log
        return frozenset(log for log in job.versions if log[0] >= own[0] and log != own)

    # --- a standby ---------------------------------------------------------------------------------------------------

    def poll(self, job_id: str, job: TrackedJob, now: float) -> bool:
        """True if this standby may take over from its lost leader. Otherwise it asks the other members again."""
        standing = job.standing
        if not standing.has_connected or self._may_take_over(job):
            return True
        members = self._electorate(job).members
        if standing.ask_at is not None:  # they have had time to answer
            absent = self._except(members, self._list_leaderless(job) | standing.abstaining)
            self._set_awaited(job_id, job, absent or self._except(members, set()))
        standing.question += 1
        standing.ask_at = now + BEAT_S
        self._ask(job_id, job, members)
        return False

    def _may_take_over(self, job: TrackedJob) -> bool:
        standing, electorate = job.standing, self._electorate(job)
        if any(is_newer(report.electorate, electorate) for report in standing.reports.values()):
            return False
        # Connections do not wait for the other standbys, so those may lack results.
        is_last_resort = self._me in electorate.others and self._list_abstaining(job).issuperset(electorate.voters)
        return (self._me in electorate.voters or is_last_resort) and self._is_elected(job, self._list_leaderless(job))

    def _list_leaderless(self, job: TrackedJob) -> set[PeerId]:
        return {peer for peer, report in job.standing.reports.items() if not report.has_leader}

    # --- the leader --------------------------------------------------------------------------------------------------

    def inherit(self, job_id: str, job: TrackedJob) -> None:
        """Keep the electorate of the term that this peer is about to end, even if no record of it has arrived."""
        electorate, (first_epoch, _) = self._electorate(job), min(job.versions, default=job.term.log)
        if job.standing.electorate is None and first_epoch > 1 and (submitter := self.submitter_of(job_id)):
            electorate = replace(electorate, voters=(submitter,))
        job.standing.electorate = electorate

    def begin(self, job_id: str, job: TrackedJob, *, is_override: bool) -> None:
        """This peer has begun a term. With `is_override`, a person has decided that the job goes on here."""
        standing, electorate = job.standing, self._electorate(job)
        standing.abstaining = self._list_abstaining(job)
        standing.end_poll()
        standing.question += 1
        standing.electorate = electorate
        standing.recorded_at = 1 if electorate.term == job.term else None
        standing.wants_connection = False
        standing.is_released = electorate.is_released
        standing.is_portable = electorate.is_portable or self.submitter_of(job_id) not in (None, self._me)
        if is_override:
            self.override(job_id, job)

    def override(self, job_id: str, job: TrackedJob) -> None:
        """Go on with the devices that are here, whatever the others do."""
        self._record(job_id, job, replace(self._propose(job_id, job), former=()))

    def advance(self, job_id: str, job: TrackedJob) -> None:
        """Take the next step towards an electorate of the present standbys, which all of its voters have stored."""
        if job.state is not FailoverState.LEADING:
            return
        standing = job.standing
        absent = self._change(job_id, job) if self._electorate(job).term == job.term else self._elect(job_id, job)
        self._set_awaited(job_id, job, absent if standing.has_connected or standing.wants_connection else ())

    def put_off(self, job_id: str, job: TrackedJob, peer: PeerId) -> None:
        """A peer will stand by only once this leader has a mandate."""
        if (standby := job.replicas.standbys.get(peer)) is not None:
            standby.needs_mandate = True
            if self._electorate(job).term == job.term:
                self._effects.say(peer, job.notice(job_id, self._me))
                self._logs.repeat_requests(job_id, job)

    def confirm(self, job_id: str, job: TrackedJob) -> int:
        """Ask the voters whether they still follow this leader. Returns the question's number for `is_confirmed`."""
        job.standing.question += 1
        self.advance(job_id, job)
        return job.standing.question

    def is_confirmed(self, job_id: str, job: TrackedJob, count: int, question: int) -> bool:
        """Whether the electorate is settled, and all voters have `count` records and have answered a question, or 0."""
        standing, electorate = job.standing, self._electorate(job)
        if standing.recorded_at is None or electorate.former or electorate != self._propose(job_id, job):
            return False
        answered = {self._me, *self._list_followers(job, question)} if question else set(electorate.voters)
        return (answered & self._list_holders(job, max(count, standing.recorded_at))).issuperset(electorate.voters)

    def _elect(self, job_id: str, job: TrackedJob) -> tuple[PeerId, ...]:
        """Seek a mandate. Returns the members that are missing for it."""
        standing = job.standing
        for report in standing.reports.values():
            if is_newer(report.electorate, standing.electorate) and not standing.is_outdated_by(report.electorate):
                standing.electorate = report.electorate
        electorate, followers = self._electorate(job), self._list_followers(job, 0)
        if not self._is_elected(job, followers):
            self._ask(job_id, job, electorate.members)
            return self._except(electorate.members, followers | (set() if standing.is_unsure else standing.abstaining))
        if not standing.is_unsure:
            standing.abstaining = self._list_abstaining(job)
        self._record(job_id, job, replace(self._propose(job_id, job), former=electorate.former or electorate.voters))
        return self._change(job_id, job)

    def _change(self, job_id: str, job: TrackedJob) -> tuple[PeerId, ...]:
        """Record the electorate that suits the present standbys. Returns the voters that are missing for that."""
        standing, electorate = job.standing, self._electorate(job)
        # Voters that never became the only ones have decided nothing, so they can be replaced without being asked.
        deciding = electorate.former or electorate.voters
        former = replace(electorate, voters=deciding, others=())
        if not carries(former, {self._me, *job.replicas.standbys}, standing.abstaining):
            if standing.has_connected or standing.wants_connection:
                self._logs.enlist(job_id, job, deciding)
            if not carries(former, {self._me, *job.replicas.standbys}, standing.abstaining):
                return self._except(deciding, job.replicas.standbys.keys() | standing.abstaining)
        if (proposed := self._propose(job_id, job)) != electorate:
            is_same = proposed.voters == deciding and not electorate.former
            self._record(job_id, job, replace(proposed, former=() if is_same else deciding))
        elif electorate.former and standing.recorded_at is not None:
            holders = self._list_holders(job, standing.recorded_at)
            if holders.issuperset(electorate.voters) and carries(former, holders, standing.abstaining):
                standing.abstaining -= self._linked
                self._record(job_id, job, replace(electorate, former=()))
        if standing.wants_connection:
            self._ask(job_id, job, self._electorate(job).voters)
        return ()

    def _propose(self, job_id: str, job: TrackedJob) -> Electorate:
        """The present electorate, with the standbys that have caught up and with all that is to be recorded."""
        standing, electorate, replicas = job.standing, self._electorate(job), job.replicas
        ready = [
            peer
            for peer, standby in replicas.standbys.items()
            if standby.has.get(job.term.log, 0) >= (1 if peer in electorate.members else max(1, replicas.durable))
        ]
        voters, others = ((self._me, *ready), ()) if standing.is_portable else ((self._me,), tuple(ready))
        return replace(
            electorate,
            voters=order_voters(voters, self.submitter_of(job_id), is_released=standing.is_released),
            others=others,
            has_connected=electorate.has_connected or standing.wants_connection,
            is_portable=standing.is_portable,
            is_released=standing.is_released,
        )

    def _record(self, job_id: str, job: TrackedJob, electorate: Electorate) -> None:
        standing, is_mandate = job.standing, self._electorate(job).term != job.term
        standing.electorate = replace(electorate, term=job.term, number=electorate.number + 1)
        standing.recorded_at, standing.is_unsure = None, False
        if is_mandate:  # peers that know of a connection have ignored this leader so far
            self._logs.announce(job_id, job, took_over=True)
            self._logs.repeat_requests(job_id, job)
        self._effects.add(do.RecordElectorate(job_id, standing.electorate))

    def _list_followers(self, job: TrackedJob, question: int) -> set[PeerId]:
        reports = job.standing.reports.items()
        return {peer for peer, report in reports if report.term == job.term and report.question >= question}

    def _list_holders(self, job: TrackedJob, count: int) -> set[PeerId]:
        """The peers that have stored `count` records of this leader's log. It does not wait for its own broken disk."""
        replicas = job.replicas
        holders = {peer for peer, standby in replicas.standbys.items() if standby.has.get(job.term.log, 0) >= count}
        return holders | {self._me} if replicas.unwritable or replicas.stored >= count else holders

    # --- inside ------------------------------------------------------------------------------------------------------

    def _electorate(self, job: TrackedJob) -> Electorate:
        """Until one is recorded, the job's first leader is the only voter."""
        if job.standing.electorate is not None:
            return job.standing.electorate
        _, leader = min(job.versions, default=job.term.log)
        return Electorate(Term(1, 0, leader), 0, (leader,))

    def _is_elected(self, job: TrackedJob, supporters: Set[PeerId]) -> bool:
        electorate, side = self._electorate(job), {self._me, *supporters}
        if job.standing.is_unsure:
            return side.issuperset(electorate.members)
        return carries(electorate, side, self._list_abstaining(job))

    def _list_abstaining(self, job: TrackedJob) -> frozenset[PeerId]:
        """Another side may have seen a restarted member stop, and have won without it."""
        return job.standing.abstaining.union(peer for peer, each in job.standing.reports.items() if each.is_unsure)

    def _ask(self, job_id: str, job: TrackedJob, peers: Iterable[PeerId]) -> None:
        standing = job.standing
        for peer in peers:
            if peer in self._linked and standing.asked.get(peer, 0) < standing.question:
                standing.asked[peer] = standing.question
                self._effects.say(peer, SideQuery(job_id, standing.question))

    def _set_awaited(self, job_id: str, job: TrackedJob, awaited: tuple[PeerId, ...]) -> None:
        if awaited != job.standing.awaited:
            job.standing.awaited = awaited
            self._effects.add(do.AwaitedChanged(job_id))

    def _except(self, peers: Iterable[PeerId], present: Set[PeerId]) -> tuple[PeerId, ...]:
        return tuple(peer for peer in peers if peer != self._me and peer not in present)
