"""Stands in the peer for a `JobLeader` that runs in a script process. Shell.

Its methods return no effects: these arrive later through `on_effects`, in order, with their values encoded. It mirrors
the state that the peer reads, so listing a job never waits for the script.
"""

import asyncio
import contextlib
import logging
import pickle
import weakref
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Concatenate, Final

import msgspec

from meshwit import events
from meshwit.lang import compiled_script as ir
from meshwit.lang.argument_formatting import format_all_arguments, format_arguments
from meshwit.lang.check.job_analysis import may_update_files
from meshwit.lang.control import Failure
from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.outcome import JobError, JobState, Outcome
from meshwit.peer.leader.effects import Effect, EmitEvent, JobEnded, PrepareStep, SendToWorker, StepOver, WorkerReport
from meshwit.peer.leader.items.item_log import ItemLog
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.process.hosted_leader import REPORTED, LeaderReply, call_leader, create_leader
from meshwit.peer.leader.process.pool import ScriptProcesses
from meshwit.peer.leader.progress.timeline import Timeline
from meshwit.peer.leader.script.hold_reasons import Question
from meshwit.peer.leader.value_effects import await_last_runs
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.items import ItemView
from meshwit.peer.protocol.large_outcome import ScriptProcessError
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.protocol.tasks import CloseStep
from meshwit.peer.rates.item_durations import ItemDurations
from meshwit.peer.rates.peer_speeds import PeerSpeeds
from meshwit.peer.sched.peer_costs import Stall

CANCEL_S: Final = 3.0
"""A script that is busy for longer after a cancellation ends without its partial results."""
_log = logging.getLogger(__name__)


def _forward[**P](
    method: Callable[Concatenate[JobLeader, P], object],
) -> Callable[Concatenate[LeaderProxy, P], list[Effect]]:
    """Forward a method whose last argument is the time; the script process reads the clock itself."""

    def call(proxy: LeaderProxy, /, *arguments: P.args, **_: P.kwargs) -> list[Effect]:
        return proxy.request("call", method.__name__, *arguments[:-1])

    return call


class LeaderProxy:
    """See `JobLeader` for the methods and attributes that both have, and for `options`.

    Attributes:
        on_effects: performs effects, with the worker's report that caused them.
        on_process_lost: returns True if the job continues with another leader.
        outcome: set when the job ends, as is `counted`.
    """

    def __init__(
        self,
        processes: ScriptProcesses,
        me: PeerId,
        script: ir.CompiledScript,
        job: str,
        arguments: Sequence[Any],
        speeds: PeerSpeeds,
        durations: ItemDurations,
        options: dict[str, Any],
    ) -> None:
        self.script = ir.CompiledScript({}, [], script.text, script.filename, script.offer)
        self.parameters = format_arguments(script.jobs[job].parameters, arguments)
        self.all_arguments = format_all_arguments(arguments)
        self.updates_files = may_update_files(script, job)
        self.timeline = Timeline()
        self.names: dict[PeerId, str] = {}
        self.questions: list[Question] = []
        self.counted = JobAccount()
        self.outcome = Outcome(JobState.RUNNING, {}, [], [])
        self.paused = False
        self.on_effects: Callable[[list[Effect], WorkerReport | None], object] | None = None
        self.on_process_lost: Callable[[], bool] = bool
        self._cancelled = False
        self._me, self._speeds, self._codec = me, speeds, processes.runtime.codec
        self._loop = asyncio.get_running_loop()
        self._started: float | None = None
        self._early_error: Exception | None = None
        self._deadline: float | None = None
        self._leads, self._wants_turn, self._ticking = True, False, False
        self._unanswered = 0
        self._steps: dict[int, tuple[Path, set[PeerId]]] = {}
        self._process, self._key = processes.choose(), next(processes.keys)
        self._process.request(
            self._check,
            create_leader,
            self._key,
            me,
            (script.text, script.filename, job, script.file_tasks, script.prepared_writes, script.layout),
            self._codec.encode_with_blobs(list(arguments)),
            pickle.dumps((speeds, durations)),
            options,
        )
        self._process.users[self._key] = self._check
        self._drop = weakref.finalize(self, self._process.drop, self._key)  # it explains the job after its end

    heard = _forward(JobLeader.heard)
    worker_left = _forward(JobLeader.worker_left)
    granted = _forward(JobLeader.granted)
    begun = _forward(JobLeader.begun)
    given_back = _forward(JobLeader.given_back)
    unguarded = _forward(JobLeader.unguarded)
    claim = _forward(JobLeader.claim)
    confine = _forward(JobLeader.confine)
    printed = _forward(JobLeader.printed)
    refused = _forward(JobLeader.refused)
    worker_died = _forward(JobLeader.worker_died)
    party_blocked = _forward(JobLeader.party_blocked)
    held = _forward(JobLeader.held)
    intended = _forward(JobLeader.intended)
    begin_paused = _forward(JobLeader.begin_paused)
    steer_item = _forward(JobLeader.steer_item)
    turn = _forward(JobLeader.turn)
    fail = _forward(JobLeader.fail)

    # --- mirrored state ----------------------------------------------------------------------------------------

    @property
    def state(self) -> JobState:
        return self.outcome.state

    @property
    def failure(self) -> Failure | None:
        return self.outcome.error.failure if self.outcome.error else None

    @property
    def wants_turn(self) -> bool:
        return self._leads and self._wants_turn and not self._unanswered

    def next_deadline(self) -> float | None:
        return self._deadline if self._leads and not self._ticking else None

    def elapsed(self, now: float) -> float:
        return 0.0 if self._started is None else now - self._started

    def given(self, path: Path, peer: PeerId) -> bool:
        return any(at == path and peer in peers for at, peers in self._steps.values())

    def release(self) -> None:
        self.outcome = Outcome(self.state, {}, [], [], self.outcome.error)

    # --- requests ----------------------------------------------------------------------------------------------

    def request(self, method: str, *arguments: Any, report: WorkerReport | None = None) -> list[Effect]:
        """Call a method of `HostedLeader`."""
        if self._leads:
            self._unanswered += 1
            self._process.request(partial(self._on_reply, method, report), call_leader, self._key, method, *arguments)
        return []

    async def startup_error(self) -> Exception | None:
        """Wait until the process has handled all requests so far, and return the first error; call before `start`."""
        with contextlib.suppress(Exception):  # it follows from an earlier one
            await self._process.call(call_leader, self._key, "explain", None)
        return self._early_error

    def start(self, now: float, elapsed: float = 0.0) -> list[Effect]:
        self._started = now - elapsed
        self._loop.call_soon(self._check, self._early_error)
        return [] if self._early_error else self.request("start", self._started, elapsed > 0)

    def tick(self, now: float) -> list[Effect]:
        self._ticking = True
        return self.request("tick", now)

    def worker_joined(self, worker: WorkerPeer, now: float) -> list[Effect]:
        self.names[worker.id] = worker.name
        fields = msgspec.structs.asdict(worker)
        del fields["speed_at"]
        return self.request(
            "worker_joined", fields, {each: self._speeds.reported(each) for each in (worker.id, self._me)}
        )

    def search_ended(self, step: int, had_candidates: bool, now: float) -> list[Effect]:
        return self.request("call", "search_ended", step, had_candidates)

    def stalled(self, step: int, peer: PeerId, item: int, stall: Stall, now: float) -> list[Effect]:
        return self.request("call", "stalled", step, peer, item, stall)

    def pause(self, now: float) -> list[Effect]:
        self.paused = True
        return self.request("call", "pause")

    def resume(self, now: float) -> list[Effect]:
        self.paused = False
        return self.request("call", "resume")

    def cancel(self, now: float) -> list[Effect]:
        self._cancelled = True
        self._loop.call_later(CANCEL_S, self._end_here, None)
        return self.request("call", "cancel")

    def step_down(self, now: float, *, over: bool = False) -> list[Effect]:
        self._leads, self.on_effects = False, None
        if self._unanswered:
            self._process.release(self._key, abandoned=True)
        else:
            self._release_after_runs()
        self._drop()
        self._process.drop(-self._key)  # the script may have ended meanwhile
        steps = self._steps.items() if over else ()
        return [SendToWorker(peer, CloseStep(step, True)) for step, (_, peers) in steps for peer in peers]

    async def explain(self, item: int | None) -> list[str]:
        """See `explanations.explain`. Once the process is gone, only the job's account is left."""
        if self._drop.alive and (self._leads or item is not None):
            with contextlib.suppress(ScriptProcessError):
                return list(await self._process.call(call_leader, self._key, "explain", item))
        return self.counted.explain(item)

    async def evaluate[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """See `LeaderService.evaluate`. Raises ScriptProcessError."""
        result: T = await self._process.call(call_leader, self._key, "evaluate", function, *arguments)
        return result

    async def inspect_items[T](self, method: Callable[..., T], *arguments: Any) -> T:
        """See `HostedLeader.inspect_items`. Raises ScriptProcessError."""
        found: T = await self._process.call(call_leader, self._key, "inspect_items", method, *arguments)
        return found if self._leads else method(ItemLog.unpack(self.counted.items), *arguments, self._loop.time())

    async def list_overdue(self) -> list[ItemView]:
        """See `ItemLog.list_overdue`."""
        if self._drop.alive and self._leads:
            with contextlib.suppress(ScriptProcessError):
                return await self.inspect_items(ItemLog.list_overdue)
        return []

    async def is_only_at(self, step: int, peer: PeerId, item: int) -> bool:
        """See `Leader.is_only_at`. Raises ScriptProcessError."""
        return self._leads and bool(await self._process.call(call_leader, self._key, "is_only_at", step, peer, item))

    async def is_recalled(self, step: int, peer: PeerId, item: int) -> bool:
        """See `Leader.is_recalled`. Raises ScriptProcessError."""
        return self._leads and bool(await self._process.call(call_leader, self._key, "is_recalled", step, peer, item))

    async def why_waiting(self) -> str:
        """See `Leader.why_waiting`."""
        if self._drop.alive and self._leads:
            with contextlib.suppress(ScriptProcessError):
                return str(await self._process.call(call_leader, self._key, "why_waiting"))
        return ""

    # --- replies -----------------------------------------------------------------------------------------------

    def _on_reply(self, method: str, report: WorkerReport | None, reply: LeaderReply | Exception) -> None:
        self._unanswered -= 1
        self._ticking &= method != "tick"
        if isinstance(reply, Exception):
            self._check(reply)
            return
        if (on_effects := self.on_effects) is None:
            return
        self._deadline, self._wants_turn = reply.deadline, reply.wants_turn
        for name, arguments in reply.timeline:
            getattr(self.timeline, name)(*arguments)
        for effect in reply.effects:
            if isinstance(effect, PrepareStep):
                self._steps.setdefault(effect.step, (effect.path, set()))[1].add(effect.peer)
            elif isinstance(effect, StepOver):
                self._steps.pop(effect.step, None)
        if (ending := reply.ending) is not None:
            self.outcome = self._process.unpack_outcome(-self._key, ending.outcome, self._codec)
            self.counted, self.questions = ending.account, ending.questions
            self._leads, self.on_effects = False, None
            if ending.has_last_runs:
                self._release_after_runs()
            else:
                self._process.release(self._key)
        on_effects(reply.effects, report and msgspec.structs.replace(report, unfit=reply.unfit, values=[REPORTED]))

    def _release_after_runs(self) -> None:
        """A process without users may be killed, but `undo` needs it to record the runs that are being stopped."""
        process, key = self._process, self._key
        process.request(lambda _: process.release(key), call_leader, key, "evaluate", await_last_runs)

    def _check(self, error: Exception | None) -> None:
        """Handle a process that has died or raised."""
        if error is None or not self._leads:
            return
        if self._started is None:
            self._early_error = self._early_error or error
            return
        if self._cancelled:
            self._end_here(None)
        elif isinstance(error, ScriptProcessError) and self.on_process_lost():
            _log.warning("%s; its job continues from its records", error)
        else:
            _log.error("a script cannot continue", exc_info=error)
            self._end_here(Failure(str(error) or type(error).__name__))

    def _end_here(self, failure: Failure | None) -> None:
        """End the job without the script process: as failed, or without a failure as cancelled."""
        if (on_effects := self.on_effects) is None:
            return
        now = self._loop.time()
        event: events.JobEvent
        if failure is None:
            self.outcome, event = Outcome(JobState.CANCELLED, {}, [], []), events.Cancelled(at=self.elapsed(now))
        else:
            self.outcome = Outcome(
                JobState.FAILED, {}, [], [], JobError(failure.message, 0, failure, self.script.filename)
            )
            event = events.JobFailed(at=self.elapsed(now), failure=failure)
        on_effects([*self.step_down(now, over=True), EmitEvent(event), JobEnded()], None)


ScriptLeader = JobLeader | LeaderProxy
"""The leader of a script, in this process or in another."""
