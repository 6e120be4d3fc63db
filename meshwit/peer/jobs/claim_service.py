"""Answers the connection claims of the attempts of the jobs that this peer leads; see `meshwit.attempts`. Shell."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

from meshwit.attempts.causes import OVERTAKEN
from meshwit.attempts.claims import GRANTED, ClaimAnswer, ClaimKind, SharedFiles, describe_service
from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.model.outsiders import is_outsider
from meshwit.peer.leader.common_leader import Leader
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.protocol.large_outcome import ScriptProcessError
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.tasks import ClaimRequest, ClaimResponse, TaskResults

_callers_ports = lazy_module("meshwit.peer.jobs.caller_access.callers_ports")

RECHECK_S: Final = 0.5
"""A waiting claim is judged again after this time, since an attempt that is killed reports no end."""
_TOO_LATE: Final = ClaimAnswer(OVERTAKEN)


class _AttemptId(NamedTuple):
    step: int
    peer: PeerId
    item: int


class _JobClaims:
    def __init__(self) -> None:
        self.files = SharedFiles()
        self.batches: dict[_AttemptId, int] = {}
        """Those of the connected private attempts."""
        self.undecided: set[_AttemptId] = set()
        """The attempts whose claims the scheduler may not have yet."""
        self.has_changed = asyncio.Event()

    def end(self, attempt: _AttemptId) -> None:
        self.batches.pop(attempt, None)
        if self.files.end(attempt):
            self.has_changed.set()
            self.has_changed = asyncio.Event()


class ClaimService:
    """Create it on the running loop.

    Args:
        await_connectable: see `ReplicationService`.
    """

    def __init__(
        self,
        say: MessageSender[ClaimResponse],
        leaders: LeaderService,
        await_connectable: Callable[[str], Awaitable[bool]] | None,
    ) -> None:
        self._say, self._leaders, self._await_connectable = say, leaders, await_connectable
        self._loop = asyncio.get_running_loop()
        self._jobs: WeakKeyDictionary[RunningJob, _JobClaims] = WeakKeyDictionary()
        self._tasks: set[asyncio.Task[None]] = set()
        leaders.reports.on_results = self._note_results

    def close(self) -> None:
        """Answer no more."""
        for task in self._tasks:
            task.cancel()

    def received(self, peer: PeerId, request: ClaimRequest) -> None:
        """Handle the claim of an attempt on any peer."""
        self._tasks.add(task := self._loop.create_task(self._respond(peer, request)))
        task.add_done_callback(self._tasks.discard)

    def _note_results(self, peer: PeerId, report: TaskResults) -> None:
        job = self._leaders.job_of_step(report.step) if self._jobs else None
        if job is not None and (claims := self._jobs.get(job)) is not None and claims.batches:
            for item in report.items.numbers:
                claims.end(_AttemptId(report.step, peer, item))

    async def _respond(self, peer: PeerId, request: ClaimRequest) -> None:
        job = self._leaders.job_for_reading(request.step, peer)
        try:
            answer = await self._decide(job, peer, request) if job and peer in self._leaders.workers else _TOO_LATE
        except ScriptProcessError:
            answer = _TOO_LATE
        self._say(peer, ClaimResponse(request.serial, answer))

    async def _decide(self, job: RunningJob, peer: PeerId, request: ClaimRequest) -> ClaimAnswer:
        claim, step, leaders = request.claim, request.step, self._leaders
        if is_outsider(peer):  # a lender's work is verified by repeating it
            return GRANTED
        has_home = await leaders.evaluate(job, Leader.has_home, step)
        if claim.port and await _callers_ports.means_caller(job, claim.port, claim.listener, has_home=has_home):
            return ClaimAnswer(describe_service(claim.port))
        if request.item is None or claim.kind is ClaimKind.PORT:
            return GRANTED
        attempt, claims = _AttemptId(step, peer, request.item), self._find_claims(job)
        claims.undecided.add(attempt)
        try:
            return await self._grant(job, claims, attempt, request, has_home=has_home)
        finally:
            claims.undecided.discard(attempt)

    async def _grant(
        self, job: RunningJob, claims: _JobClaims, attempt: _AttemptId, request: ClaimRequest, *, has_home: bool
    ) -> ClaimAnswer:
        if (answer := await self._admit(job, claims, attempt, request, has_home=has_home)).refusal:
            return answer
        is_first = request.claim.kind.is_first
        if is_first and job.epoch and self._await_connectable and not await self._await_connectable(job.id):
            return _TOO_LATE
        # A further claim is sent for each connected attempt that a new leader adopts.
        step, peer, item = attempt
        self._leaders.perform(job, job.leader.claim(step, peer, request.batch, item, self._loop.time()))
        if not is_first or await self._has_claim(job, attempt, request.batch):
            return answer
        if claims.batches.get(attempt) == request.batch:
            claims.end(attempt)
        return _TOO_LATE

    async def _admit(
        self, job: RunningJob, claims: _JobClaims, attempt: _AttemptId, request: ClaimRequest, *, has_home: bool
    ) -> ClaimAnswer:
        """Wait until the files of an attempt let it connect, or return why they never will."""
        claim = request.claim
        while job in self._leaders.jobs:
            if isinstance(job.leader, StreamLeader) and job.leader.contested:
                claims.files.note_conflict(job.leader.contested)
            answer = claims.files.admit(attempt, claim.key or (attempt.step, attempt.item), claim, has_home=has_home)
            if (cause := claims.files.cause) is not None:
                self._leaders.perform(job, job.leader.confine(attempt.step, cause, self._loop.time()))
            if answer is not None:
                if claim.kind.is_private:
                    claims.batches.setdefault(attempt, request.batch)
                return answer
            try:
                await asyncio.wait_for(claims.has_changed.wait(), RECHECK_S)
            except TimeoutError:
                await self._drop_ended(claims)
        return _TOO_LATE

    async def _drop_ended(self, claims: _JobClaims) -> None:
        for attempt, batch in list(claims.batches.items()):
            job = self._leaders.job_of_step(attempt.step)
            if job is None or not (attempt in claims.undecided or await self._has_claim(job, attempt, batch)):
                claims.end(attempt)

    async def _has_claim(self, job: RunningJob, attempt: _AttemptId, batch: int) -> bool:
        return await self._leaders.evaluate(job, Leader.has_claim, attempt.step, attempt.peer, batch, attempt.item)

    def _find_claims(self, job: RunningJob) -> _JobClaims:
        """The streams of one caller share their files."""
        if job not in self._jobs:
            tenant = job.calling and job.calling.tenant
            running = (other for other in self._leaders.jobs if other in self._jobs and other.calling)
            siblings = (self._jobs[other] for other in running if other.calling and other.calling.tenant == tenant)
            self._jobs[job] = next(siblings, None) or _JobClaims()
        return self._jobs[job]
