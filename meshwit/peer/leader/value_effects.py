"""The parts of a leader's effects that read script values. They run in whichever process has the leader."""

from __future__ import annotations

from collections.abc import Mapping

from meshwit.codec import Codec, EncodedValue
from meshwit.lang.offer import Offer
from meshwit.lang.runtime.expression_compiler import fail_with
from meshwit.lang.runtime.task_packing import activities_in, pack
from meshwit.outcome import TaskFault
from meshwit.peer.leader.common_leader import Leader
from meshwit.peer.leader.effects import Effect, EncodedTask, PrepareStep, RunInline, StepOver, WorkerReport
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.script.journal import Answer
from meshwit.peer.leader.steps.activity_estimates import fingerprints
from meshwit.peer.leader.steps.reported_results import read_results
from meshwit.peer.rates.item_durations import ItemDurations
from meshwit.peer.rates.peer_speeds import PeerSpeeds
from meshwit.peer.sched.effects import Assign


def encode_task(codec: Codec, effect: PrepareStep) -> EncodedTask | str:
    """Encode the task of a step with its captured values, or return why that is impossible."""
    if isinstance(effect.task, EncodedTask | str):
        return effect.task
    try:
        value = codec.encode_with_blobs({"task": pack(effect.task), "captured": effect.captured})
    except Exception as reason:  # a controller's own types may raise anything
        return str(reason) or "its values cannot be encoded"
    return EncodedTask(value, [call.activity.name for call in activities_in(effect.task)])


def encode_batch(codec: Codec, assign: Assign) -> EncodedValue | dict[int, str]:
    """Encode the items of a batch, or return the reason for each item that cannot be encoded."""
    try:
        return codec.encode_with_blobs(assign.items)
    except Exception:  # a controller's own types may raise anything
        reasons = {}
    for number, item in zip(assign.numbers, assign.items, strict=True):
        try:
            codec.encode(item)
        except Exception as reason:
            reasons[number] = str(reason)
    return reasons


def fail_unencodable(leader: Leader, _: Codec, now: float, assign: Assign, reasons: dict[int, str]) -> list[Effect]:
    """Fail the items of a batch that cannot be encoded, and return the others to the scheduler."""
    rest = [number for number in assign.numbers if number not in reasons]
    effects = leader.given_back(assign.step, assign.peer, rest, now) if rest else []
    faults = {number: TaskFault("unencodable", reason) for number, reason in reasons.items()}
    values, seconds = [None] * len(faults), [0.0] * len(faults)
    return effects + leader.results(assign.step, assign.peer, list(faults), values, seconds, faults, {}, -1, now)


def take_report(
    leader: Leader, codec: Codec, now: float, report: WorkerReport, faults: Mapping[int, TaskFault]
) -> tuple[list[Effect], WorkerReport]:
    """Decode a worker's results and give them to the leader. Returns the effects, and the report with its values."""
    done = report.done
    read = read_results(done, report.buffers, codec, faults, measured=isinstance(leader, JobLeader))
    outputs = {item: rest for item, text in done.outputs.items() if (rest := text[done.told.get(item, 0) :])}
    effects = leader.results(
        done.step, report.peer, read.numbers, read.values, read.seconds, read.faults, outputs, done.worker, now,
        read.size,
    )  # fmt: skip
    return effects, WorkerReport(report.peer, done, report.buffers, read.unfit, read.values)


def call_inline(offer: Offer, effect: RunInline) -> Answer:
    """Call an inline activity; an exception becomes the failure of the call."""
    function = offer.implementation(effect.call.activity.name, effect.call.form)
    assert function is not None
    try:
        return Answer(function(*effect.arguments))
    except (Exception, SystemExit) as reason:
        return Answer(failure=fail_with(reason, effect.call.span, effect.call.activity.name).failure)


def learn_from_step(codec: Codec, step: StepOver, speeds: PeerSpeeds, durations: ItemDurations) -> list[bytes] | None:
    """Store what a finished step showed of peers and items. Returns the fingerprints of its items."""
    speeds.learn(step.activity, step.seen)
    speeds.doubt(step.activity, step.idle)
    prints = (step.fingerprints or fingerprints(codec, step.items)) if step.lengths else None
    if prints:
        durations.learn(step.activity, prints, step.lengths)
    return prints
