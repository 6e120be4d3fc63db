"""A job's leader inside a script process: runs the core, and encodes the values in its effects. Shell."""

import contextlib
import itertools
import pickle
import time
from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from meshwit.codec import CodecError, EncodedValue
from meshwit.lang.compiled_script import CallLayout
from meshwit.lang.control import Failure
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader import value_effects
from meshwit.peer.leader.effects import (
    Effect,
    JobEnded,
    PrepareStep,
    RecordAnswer,
    RecordResults,
    ReleaseResults,
    RunInline,
    StepOver,
    WorkerReport,
)
from meshwit.peer.leader.file_sending import TaskFolder
from meshwit.peer.leader.items.item_log import ItemLog
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.process.pool import PackedOutcome, pack_outcome
from meshwit.peer.leader.process.runtime import ScriptRuntime
from meshwit.peer.leader.progress.explanations import account_of, explain, outcome_of
from meshwit.peer.leader.progress.timeline import Timeline
from meshwit.peer.leader.script.hold_reasons import Question
from meshwit.peer.leader.script.journal import Answer
from meshwit.peer.leader.steps.activity_estimates import ActivityEstimates
from meshwit.peer.leader.steps.blob_origins import BlobOrigins
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.sched.effects import Assign

TURN_S: Final = 0.02
"""Time for which a script runs before the process reads the next request."""
REPORTED: Final = ...
"""Stands for the one value of a worker's report, whose bytes the peer already has."""


class JobEnding(msgspec.Struct, frozen=True):
    """What the peer needs of a job that has ended."""

    outcome: PackedOutcome
    account: JobAccount
    questions: list[Question]
    has_last_runs: bool


class LeaderReply(msgspec.Struct, frozen=True):
    """The effects of one request, and the leader's state after it.

    Attributes:
        timeline: methods of `Timeline` with their arguments, for the peer's copy.
        unfit: see `WorkerReport`.
    """

    effects: list[Effect]
    timeline: list[tuple[str, tuple[Any, ...]]]
    deadline: float | None
    wants_turn: bool
    unfit: bool
    ending: JobEnding | None


class _TimelineCalls(Timeline):
    """Collects entries for the peer, which must show the timeline while the script is busy."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: list[tuple[str, tuple[Any, ...]]] = []

    def mark(self, *arguments: Any, **_: Any) -> None:
        self.calls.append(("mark", arguments))

    def mark_takeover(self, at: float) -> None:
        self.calls.append(("mark_takeover", (at,)))

    def add_phase(self, *arguments: Any, **_: Any) -> None:
        self.calls.append(("add_phase", arguments))

    def ran(self, *arguments: Any, **_: Any) -> None:
        self.calls.append(("ran", arguments))


class HostedLeader:
    """Is stored in `runtime.objects` under `key`, and a large outcome under `-key`.

    Args:
        script: source, file name, job name, and the `file_tasks`, `prepared_writes` and `layout` of the `Program`.
        experience: the peer's pickled `PeerSpeeds` and `ItemDurations`.
        options: further arguments of `JobLeader`.
    """

    def __init__(
        self,
        runtime: ScriptRuntime,
        key: int,
        me: PeerId,
        script: tuple[str, str, str, bool, bool, CallLayout],
        arguments: EncodedValue,
        experience: bytes,
        options: dict[str, Any],
    ) -> None:
        self._runtime, self._codec, self._key, self._me = runtime, runtime.codec, key, me
        self._speeds, self._durations = pickle.loads(experience)
        self._origins = BlobOrigins()
        self._sent_tasks: set[int] = set()
        self._inline: deque[RunInline] = deque()
        text, filename, job, file_tasks, prepared_writes, layout = script
        assert runtime.blobs is not None
        folder = TaskFolder(runtime.registry, runtime.blobs)
        self._leader = JobLeader(
            runtime.compile(text, filename).with_file_tasks(file_tasks, prepared_writes).with_layout(layout),
            job,
            self._codec.decode(arguments.header, arguments.buffers),
            workers=(),
            numbers=itertools.count(key << 32),
            clock=time.monotonic,
            folder=folder,
            estimates=ActivityEstimates(
                runtime.registry, self._codec, self._durations, partial(self._origins.holders, me), folder
            ),
            **options,
        )
        self._leader.timeline = self._timeline = _TimelineCalls()

    def apply(self, function: Callable[..., list[Effect]], *arguments: Any) -> LeaderReply:
        """See `LeaderService.apply`."""
        return self._reply(function(self._leader, self._codec, time.monotonic(), *arguments))

    def evaluate(self, function: Callable[..., object], *arguments: Any) -> object:
        """See `LeaderService.evaluate`."""
        return function(self._leader, *arguments)

    def call(self, method: str, *arguments: Any) -> LeaderReply:
        """Call a method of the leader whose last parameter is the time."""
        return self._reply(getattr(self._leader, method)(*arguments, time.monotonic()) or [])

    def start(self, started: float, is_resumed: bool) -> LeaderReply:
        """Start the script."""
        now = time.monotonic()
        return self._reply(self._leader.start(now, now - started if is_resumed else 0.0))

    def tick(self, due: float) -> LeaderReply:
        """Handle the deadline that the peer noticed at `due`."""
        self._leader.excuse_silence(due, time.monotonic())
        return self.call("tick") if self._leader.leads else self._reply([])

    def worker_joined(
        self, fields: dict[str, Any], speeds: Mapping[PeerId, tuple[float, Mapping[str, float]]]
    ) -> LeaderReply:
        """Add or update a `WorkerPeer`."""
        for peer, (score, benchmarks) in speeds.items():
            self._speeds.report(peer, score=score, benchmarks=benchmarks)
        return self.call("worker_joined", WorkerPeer(**fields, speed_at=partial(self._speeds.prior, fields["id"])))

    def take_report(self, report: WorkerReport, faults: Mapping[int, TaskFault]) -> LeaderReply:
        """Handle a worker's results."""
        if report.peer != self._me and not faults:
            self._origins.made(report.done.blobs, report.peer)
        return self._reply(*value_effects.take_report(self._leader, self._codec, time.monotonic(), report, faults))

    def explain(self, item: int | None) -> list[str]:
        """See `explanations.explain`."""
        return explain(self._leader, item, time.monotonic())

    def inspect_items(self, method: Callable[..., object], *arguments: Any) -> object:
        """Call a method of the `ItemLog` whose last parameter is the time."""
        return method(self._leader.items, *arguments, time.monotonic())

    def is_only_at(self, step: int, peer: PeerId, item: int) -> bool:
        """See `Leader.is_only_at`."""
        return self._leader.is_only_at(step, peer, item)

    def is_recalled(self, step: int, peer: PeerId, item: int) -> bool:
        """See `Leader.is_recalled`."""
        return self._leader.is_recalled(step, peer, item)

    def why_waiting(self) -> str:
        """See `Leader.why_waiting`."""
        return self._leader.why_waiting()

    def _reply(self, effects: list[Effect], report: WorkerReport | None = None) -> LeaderReply:
        leader, until = self._leader, time.monotonic() + TURN_S
        encoded = self._encode(effects, report)
        while leader.leads and (self._inline or leader.wants_turn):
            if self._inline:
                call = self._inline.popleft()
                answer = value_effects.call_inline(self._runtime.registry.offer, call)
                encoded += self._encode(leader.on_inline_result(call.path, answer, time.monotonic()))
            elif encoded:  # workers should start before the script goes on
                break
            else:
                encoded += self._encode(leader.turn(time.monotonic()))
            if time.monotonic() > until:
                break
        leader.drop_spent()
        ending = None
        if any(isinstance(each, JobEnded) for each in encoded):
            outcome = pack_outcome(self._runtime, -self._key, outcome_of(leader))
            has_last_runs = bool(leader.folder and leader.folder.closing)
            ending = JobEnding(outcome, account_of(leader), leader.questions, has_last_runs)
            leader.release()
            leader.items = ItemLog()
            self._inline.clear()
        calls, self._timeline.calls = self._timeline.calls, []
        wants_turn = leader.wants_turn or bool(self._inline)
        return LeaderReply(encoded, calls, leader.next_deadline(), wants_turn, bool(report and report.unfit), ending)

    def _encode(self, effects: list[Effect], report: WorkerReport | None = None) -> list[Effect]:
        codec, pending = self._codec, deque(effects)
        encoded: list[Effect] = []
        while pending:
            match effect := pending.popleft():
                case RunInline():
                    self._inline.append(effect)
                case PrepareStep():
                    task = "" if effect.step in self._sent_tasks else value_effects.encode_task(codec, effect)
                    self._sent_tasks.add(effect.step)
                    encoded.append(replace(effect, task=task, captured=[]))
                case Assign():
                    attached = value_effects.attach_files(self._leader, effect, self._me)
                    if (instead := value_effects.withhold_batch(self._leader, effect, time.monotonic())) is not None:
                        pending += instead
                    elif isinstance(batch := value_effects.encode_batch(codec, attached), dict):
                        pending += value_effects.fail_unencodable(self._leader, codec, time.monotonic(), effect, batch)
                    else:
                        encoded.append(replace(effect, items=batch))
                case ReleaseResults():
                    pending += value_effects.take_released(self._leader, codec, time.monotonic(), effect)
                case StepOver():
                    self._sent_tasks.discard(effect.step)
                    prints = value_effects.learn_from_step(codec, effect, self._speeds, self._durations)
                    encoded.append(replace(effect, items=[], fingerprints=prints))
                case RecordResults() if report is not None and report.holds_results(effect):
                    encoded.append(replace(effect, values=()))
                case RecordResults():
                    with contextlib.suppress(CodecError, OSError):  # they are computed again after a takeover
                        encoded.append(replace(effect, values=codec.encode_with_blobs(list(effect.values))))
                case RecordAnswer(answer=Answer(value, None)):
                    encoded.append(replace(effect, answer=self._encode_answer(value, report)))
                case _:
                    encoded.append(effect)
        return encoded

    def _encode_answer(self, value: object, report: WorkerReport | None) -> Answer:
        try:
            return Answer(REPORTED if report and report.holds_only(value) else self._codec.encode_with_blobs(value))
        except (CodecError, OSError) as reason:
            return Answer(failure=Failure(f"the value could not be recorded: {reason}"))


def create_leader(runtime: ScriptRuntime, key: int, *arguments: Any) -> None:
    """Create a `HostedLeader`."""
    runtime.objects[key] = HostedLeader(runtime, key, *arguments)


def call_leader(runtime: ScriptRuntime, key: int, method: str, *arguments: Any) -> Any:
    """Call a method of a `HostedLeader`."""
    return getattr(runtime.objects[key], method)(*arguments)
