"""The parts of a leader's effects that read script values. They run in whichever process has the leader."""

import array
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from meshwit.codec import Buffer, Codec, CodecError, EncodedValue
from meshwit.files.access_log import FileAccess, pack_uses
from meshwit.files.received_files import NOT_SENT_AHEAD, PREPARED_RUN
from meshwit.lang.exception_messages import exception_message, type_name
from meshwit.lang.offer import Offer
from meshwit.lang.runtime.expression_compiler import fail_with
from meshwit.lang.runtime.task_packing import pack
from meshwit.lang.value_sizes import NO_SIZE, ValueSize, size_of
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import collect_warnings
from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.model.joined_output import split_streams
from meshwit.model.outsiders import is_outsider
from meshwit.outcome import TaskFault
from meshwit.peer.leader.common_leader import Leader
from meshwit.peer.leader.effects import (
    Effect,
    EncodedTask,
    ItemResult,
    PrepareStep,
    ReleaseResults,
    RunInline,
    StepOver,
    WorkerReport,
)
from meshwit.peer.leader.file_sending import TaskFolder
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.progress.reported_times import read_run_times
from meshwit.peer.leader.script.journal import Answer
from meshwit.peer.leader.script.lazy_results import read_lazily
from meshwit.peer.leader.steps.activity_estimates import fingerprints
from meshwit.peer.leader.steps.retries import CONTESTED, DISCARDED, NEEDS_SUBMITTER, RETURNED, RUN_FAILED
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.protocol.tasks import NO_ITEMS, TaskResults
from meshwit.peer.rates.item_durations import ItemDurations
from meshwit.peer.rates.peer_speeds import PeerSpeeds
from meshwit.peer.sched.effects import Assign
from meshwit.workspace.ahead.folder_setup import FolderSetup

if TYPE_CHECKING:
    from meshwit.peer.leader.verification import value_comparison
else:
    value_comparison = lazy_module("meshwit.peer.leader.verification.value_comparison")


_FAULT_KINDS: Final = {
    "RETURNED": RETURNED,
    "REPEAT": DISCARDED,
    "ALONE": CONTESTED,
    "WAIT": NEEDS_SUBMITTER,
    "FAILED": RUN_FAILED,
}
"""By the names of `RunEnd`, whose module most jobs need not import."""


def encode_task(codec: Codec, effect: PrepareStep) -> EncodedTask | str:
    """Encode the task of a step with its captured values, or return why that is impossible."""
    if isinstance(effect.task, EncodedTask | str):
        return effect.task
    packed, settings = pack(effect.task), effect.settings
    if settings.sends_files or settings.grouping or settings.takes_columns:
        packed = [
            "wrapped",
            packed,
            settings.sends_files,
            settings.grouping and list(msgspec.structs.astuple(settings.grouping)),
        ]
    try:
        value = codec.encode_with_blobs({"task": packed, "captured": effect.captured})
    except Exception as reason:  # a controller's own types may raise anything
        return str(reason) or "its values cannot be encoded"
    return EncodedTask(value, effect.activities)


def set_variables(leader: JobLeader, _codec: Codec, _now: float, variables: dict[str, str] | None) -> list[Effect]:
    """See `TaskFolder.variables`."""
    if leader.folder is not None:
        leader.folder.variables = variables
    return []


def open_folder(
    leader: JobLeader,
    _codec: Codec,
    _now: float,
    roots: Sequence[Path],
    start: tuple[str, int, bool] | None,
    job: str,
    setup: FolderSetup | None,
    title: str,
) -> list[Effect]:
    """See `TaskFolder.open`."""
    if leader.folder is not None:
        leader.folder.open(roots, start, job, setup, title)
    return []


def set_logging(leader: JobLeader, setup: FolderSetup | None) -> tuple[list[str], bool]:
    """Call `TaskFolder.set_logging` for a running job. Returns its earlier changes, as `list_changed_files`."""
    assert leader.folder is not None
    leader.folder.set_logging(setup, leader.list_steps())
    return leader.list_changed_files()


def recapture_changes(leader: JobLeader, skipped: bytes) -> list[bytes]:
    """See `TaskFolder.recapture`."""
    assert leader.folder is not None
    return leader.folder.recapture(skipped)


def await_last_runs(leader: JobLeader) -> None:
    """When a job is no longer led here: wait until its runs in place are recorded."""
    leader.close_runs()
    for thread in leader.folder.closing if leader.folder else ():
        thread.join()


def attach_files(leader: JobLeader, assign: Assign, me: PeerId) -> Assign:
    """Pair each item of a batch for another peer with the files that it reads, and any item with its program."""
    step = leader.file_step(assign.step, assign.peer)
    if step is None or (paths := step.paths) is None or (folder := leader.folder) is None:
        return assign
    items = assign.items
    if assign.peer != me:
        groups, others = (items, step.items[0]) if step.settings.grouping else ([[each] for each in items], step.items)
        items = [[*pair] for pair in zip(items, folder.files_for(step.number, paths, groups, others), strict=True)]
    if step.settings.runs_programs:
        runs = folder.runs_of(step)
        peer = assign.peer
        prepare = partial(runs.prepare, is_home=peer == me, is_own=peer in step.builders, has_view=peer in step.viewers)
        items = [
            (PREPARED_RUN, item, prepare(number, peer)) for number, item in zip(assign.numbers, items, strict=True)
        ]
        if runs.lacks_local_path or folder.is_stand_in:
            step.judge = PeerId("")
    return msgspec.structs.replace(assign, items=items)


def withhold_batch(leader: JobLeader, assign: Assign, now: float) -> list[Effect] | None:
    """After `attach_files`: take the step from a worker whose system has other tools. None if it gets the batch."""
    reason = leader.folder.find_unlike(assign.step, assign.peer) if leader.folder else ""
    return leader.refused(assign.step, assign.peer, reason, now) if reason else None


def _write_files(
    leader: JobLeader, report: WorkerReport, read: ReportedResults, now: float
) -> tuple[list[Effect], ReportedResults]:
    """Write the files of the items that a report settles; an item whose file cannot be written fails."""
    step, folder = leader.file_step(report.done.step, report.peer), leader.folder
    if step is None or step.paths is None or step.paths.write_call is None or folder is None:
        return [], read
    values, faults, warnings = list(read.values), dict(read.faults), {}
    open_places = {
        place: number
        for place, number in enumerate(read.numbers)
        if number not in faults and number < step.total and not step.settled(number)
    }
    try:
        with folder.group_runs(step.number):
            for place, number in open_places.items():
                with collect_warnings() as warnings[number]:
                    values[place], fault = _write_file(folder, step, number, report.peer, values[place])
                faults |= {number: fault} if fault else {}
    except OSError as reason:
        faults = (
            dict.fromkeys(open_places.values(), TaskFault("raised", f"could not store its files: {reason}")) | faults
        )
    notes = msgspec.structs.replace(
        report.done,
        warnings={item: each for item, each in warnings.items() if each},
        files=pack_uses(folder.access_log),
    )
    folder.access_log.clear()
    read = msgspec.structs.replace(read, values=values, faults=faults, unfit=True, size=size_of([values], sampled=True))
    return leader.take_notes(report.peer, notes, now), _log_changes(leader, notes, read)


def _write_file(
    folder: TaskFolder, step: StepRun, number: int, peer: PeerId, result: Any
) -> tuple[Any, TaskFault | None]:
    """Make the deferred write of one item, or settle its run. Returns its value, and the fault if it has failed."""
    assert step.paths is not None and step.paths.write_call is not None
    span = step.paths.write_call.span
    try:
        _, value, arguments = result
        if not step.settings.runs_programs:
            folder.write(step.paths, step.items[number], arguments)
            return value, None
        end, cause = folder.finish_run(step.number, number, peer, *arguments)
        if not (kind := _FAULT_KINDS.get(end.name)):
            return value, None
        message = f"it {cause}" if kind in (DISCARDED, CONTESTED) else cause
        output = value["stdout"] + value["stderr"] if kind == RUN_FAILED else ""
        return value, TaskFault(kind, message, output=output, span=span)
    except Exception as reason:
        kind = "unencodable" if step.settings.runs_programs and isinstance(reason, ValueError) else "raised"
        message = exception_message(type_name(reason), str(reason))
        has_connected = number in step.scheduler.assignments.claims
        return None, TaskFault(kind, message, span=span, has_connected=has_connected)


def _postpone_runs(
    leader: JobLeader, now: float, report: WorkerReport, read: ReportedResults, outputs: dict[int, str]
) -> ReportedResults:
    """Take out the runs whose files a run in place is using. They count as under way until they can be applied."""
    folder, step, peer = leader.folder, report.done.step, report.peer
    if folder is None or not leader.runs_programs(step):
        return read
    ready, waiting = list[ItemResult](), list[ItemResult]()
    for result in map(ItemResult, read.numbers, read.values, read.seconds):
        match result.value:
            case [_, _, [reply]] if result.number not in read.faults:
                (ready if folder.reserve_run(step, result.number, peer, reply) else waiting).append(result)
            case _:
                ready.append(result)
    if not waiting:
        return read
    rest = WorkerReport(peer, msgspec.structs.replace(report.done, warnings={}, files=b""), ())
    printed = {each.number: outputs.pop(each.number) for each in waiting if each.number in outputs}
    folder.postpone(lambda later: _accept(leader, later, rest, _as_reported(waiting, {}), printed)[0], now)
    return _as_reported(ready, read.faults)


def _log_changes(leader: JobLeader, done: TaskResults, read: ReportedResults) -> ReportedResults:
    """Items fail if the files that they have changed cannot be stored for delivery."""
    try:
        if done.files and leader.folder is not None:
            leader.folder.log_changes(done.step, done.files)
    except OSError as reason:
        is_away = leader.folder is not None and leader.folder.is_stand_in
        fault = TaskFault(NEEDS_SUBMITTER if is_away else "unencodable", f"could not record its files: {reason}")
        return msgspec.structs.replace(read, faults=dict.fromkeys(read.numbers, fault), unfit=True)
    return read


def _park_unsent(leader: JobLeader, report: WorkerReport, read: ReportedResults) -> ReportedResults:
    """Let the items wait that needed more than a stand-in has."""
    if (folder := leader.folder) is None or not folder.is_stand_in:
        return read
    reasons = {number: fault.message for number, fault in read.faults.items() if NOT_SENT_AHEAD in fault.message}
    if (step := leader.file_step(report.done.step, report.peer)) is not None:
        valid = (number for number in read.numbers if number < step.total)
        reasons |= {number: reason for number in valid if (reason := folder.find_unsent(step, number))}
    parked = {
        number: TaskFault(NEEDS_SUBMITTER, text[max(0, text.find("needs ")) :]) for number, text in reasons.items()
    }
    return msgspec.structs.replace(read, faults=read.faults | parked, unfit=True) if parked else read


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
    return effects + leader.results(
        number=assign.step,
        peer=assign.peer,
        numbers=list(faults),
        values=values,
        seconds=seconds,
        faults=faults,
        outputs={},
        worker=-1,
        now=now,
    )


def take_report(
    leader: Leader, codec: Codec, now: float, report: WorkerReport, faults: Mapping[int, TaskFault]
) -> tuple[list[Effect], WorkerReport]:
    """Decode a worker's results and give them to the leader. Returns the effects, and the report with its values."""
    done = report.done
    step = leader.reported_step(done.step, report.peer) if isinstance(leader, JobLeader) else None
    read = read_results(
        done,
        report.buffers,
        codec,
        faults,
        measured=isinstance(leader, JobLeader),
        bounded=is_outsider(report.peer),
        step=step,
    )
    outputs = {item: rest for item, text in done.outputs.items() if (rest := text[done.told.get(item, 0) :])}
    if void := leader.take_void(done.step, report.peer, read.numbers, read.faults):
        results = (each for each in map(ItemResult, read.numbers, read.values, read.seconds) if each.number not in void)
        read = _as_reported(list(results), {item: fault for item, fault in read.faults.items() if item not in void})
    if step := leader.borrowing_step(done.step, report.peer):
        read = _verify(leader, codec, now, step, report, read, outputs)
        usable = set(read.numbers)
        outputs = {item: text for item, text in outputs.items() if item in usable}
        kept = {item: each for item, each in done.warnings.items() if item in usable}
        done = msgspec.structs.replace(done, warnings=kept, files=done.files if usable else b"")
    effects, read = _accept(leader, now, WorkerReport(report.peer, done, ()), read, outputs)
    return effects, WorkerReport(report.peer, report.done, report.buffers, read.unfit, read.values)


def _accept(
    leader: Leader, now: float, report: WorkerReport, read: ReportedResults, outputs: dict[int, str]
) -> tuple[list[Effect], ReportedResults]:
    done = report.done
    effects = leader.take_notes(report.peer, done, now) if done.warnings or done.files else []
    if isinstance(leader, JobLeader):
        read = _postpone_runs(leader, now, report, read, outputs)
    runs = read_run_times(read.numbers, read.values) if leader.runs_programs(done.step) else None
    if isinstance(leader, JobLeader):
        if leader.is_own_worker(report.peer):
            read = _log_changes(leader, done, read)
        written, read = _write_files(leader, report, _park_unsent(leader, report, read), now)
        effects += written
        if leader.folder is not None:
            leader.folder.release_runs(done.step, read.numbers, report.peer)
        read = _park_unsent(leader, report, read) if read.faults else read
    if read.faults and is_outsider(report.peer) and (step := leader.borrowing_step(done.step, report.peer)):
        leader.verifier.recompute(step, read.faults)
        results = map(ItemResult, read.numbers, read.values, read.seconds)
        read = _as_reported([each for each in results if each.number not in read.faults], {})
    effects += leader.results(
        number=done.step,
        peer=report.peer,
        numbers=read.numbers,
        values=read.values,
        seconds=read.seconds,
        faults=read.faults,
        outputs=outputs,
        worker=done.worker,
        now=now,
        size=read.size,
        runs=runs,
    )
    if isinstance(leader, JobLeader) and leader.folder is not None:
        effects += leader.retire(done.step, dict(leader.folder.take_unfit(done.step)), now)
    return effects, read


def _verify(
    leader: Leader,
    codec: Codec,
    now: float,
    step: StepRun,
    report: WorkerReport,
    read: ReportedResults,
    outputs: dict[int, str],
) -> ReportedResults:
    """Show the verifier a report of a step with lenders; returns the part that the leader may use now."""
    peer, done = report.peer, report.done
    kind = value_comparison.RunComparison if step.settings.runs_programs else value_comparison.ValueComparison
    results = [
        ItemResult(item, value, seconds, outputs.get(item, ""), done.warnings.get(item, ()))
        for item, value, seconds in zip(read.numbers, read.values, read.seconds, strict=True)
    ]
    if peer in step.lenders:
        failed = read.faults if _has_sent_blobs(codec, read.values, done) else set(read.numbers)
        errors = map(value_comparison.run_failure, read.values) if step.settings.runs_programs else ()
        error = one_line(next(filter(None, chain((each.message for each in read.faults.values()), errors)), ""), 200)
        size = len(msgspec.msgpack.encode(done)) + sum(map(len, report.buffers))
        items, took = leader.verifier.lender_reported(
            run=step, peer=peer, results=results, error=error, failed=failed, size=size, comparison=kind(codec), now=now
        )
        if leader.timeline is not None and items:
            leader.timeline.ran(
                (leader.names[peer], done.worker), step.activity, items, took, items, {}, leader.elapsed(now)
            )
        return ReportedResults([], [], [], {}, True)
    good = [each for each in results if each.number not in read.faults]
    withheld = leader.verifier.member_reported(step, peer, good, kind(codec), now)
    return _as_reported([each for each in results if each.number not in withheld], read.faults) if withheld else read


def _has_sent_blobs(codec: Codec, values: Sequence[Any], done: TaskResults) -> bool:
    """False if a value names a blob that did not come with it, and so may be any file in this device's store."""
    try:
        return set(codec.encode_with_blobs(list(values)).blobs) <= set(done.blobs)
    except Exception:  # a controller's own types may raise anything
        return False


def _as_reported(results: Sequence[ItemResult], faults: dict[int, TaskFault]) -> ReportedResults:
    numbers, values = [each.number for each in results], [each.value for each in results]
    seconds = [each.seconds for each in results]
    return ReportedResults(numbers, values, seconds, faults, True, size_of([values], sampled=True))


def take_released(leader: Leader, _: Codec, now: float, effect: ReleaseResults) -> list[Effect]:
    """Give the leader the results of a lender. The files that they read are listed here, not by the lender."""
    if (step := leader.borrowing_step(effect.step, effect.peer)) is None:
        return []
    results, name = effect.results, leader.names[effect.peer]
    if step.settings.runs_programs:
        results = [each._replace(value=value_comparison.mark_borrowed(each.value, name)) for each in results]
    items = [step.items[each.number] for each in results]
    paths = step.paths.read_by(chain.from_iterable(items) if step.settings.grouping else items) if step.paths else []
    done = TaskResults(
        effect.step,
        NO_ITEMS,
        b"",
        b"",
        files=pack_uses([FileAccess.READ + path for path in paths]),
        warnings={each.number: list(each.warnings) for each in results if each.warnings},
    )
    outputs = {each.number: each.output for each in results if each.output}
    return _accept(leader, now, WorkerReport(effect.peer, done, ()), _as_reported(results, {}), outputs)[0]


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
    speeds.learn(step.program or step.activity, step.seen)
    speeds.distrust(step.program or step.activity, step.idle)
    prints = (step.fingerprints or fingerprints(codec, step.items)) if step.lengths else None
    if prints:
        durations.learn(step.activity, prints, step.lengths)
    return prints


class ReportedResults(msgspec.Struct, frozen=True):
    """Outcomes of items: a value (None if it failed) and a duration for each number.

    Attributes:
        faults: by item number.
        unfit: the report could not be read, and its items count as failed.
        size: of the values, if they were `measured`.
    """

    numbers: Sequence[int]
    values: Sequence[Any]
    seconds: Sequence[float]
    faults: dict[int, TaskFault]
    unfit: bool
    size: ValueSize = NO_SIZE


def read_results(
    report: TaskResults,
    buffers: Sequence[Buffer],
    codec: Codec,
    faults: Mapping[int, TaskFault],
    *,
    measured: bool = False,
    bounded: bool = False,
    step: StepRun | None = None,
) -> ReportedResults:
    """Parse a report with validated item numbers; `faults` overrides its errors, for results that are unusable here.

    With the `step` of a script, values stay lazy where it allows that.
    """
    numbers = report.items.numbers
    seconds = array.array("f")
    try:
        seconds.frombytes(report.seconds)
        if step is not None and not bounded and (lazy := read_lazily(step, report, buffers, codec)):
            values, size = lazy
        else:
            values = codec.decode(report.header, buffers, bounded=bounded) if report.header else [None] * len(numbers)
            size = size_of([values], sampled=True) if measured else NO_SIZE
        if len(values) != len(numbers) or len(seconds) != len(numbers):
            raise CodecError(f"{len(values)} values of {len(numbers)} items")
    except (CodecError, ValueError, TypeError) as reason:
        unreadable = TaskFault("unencodable", str(reason), worker=report.worker)
        none = array.array("f", bytes(4 * len(numbers)))
        return ReportedResults(numbers, [None] * len(numbers), none, dict.fromkeys(numbers, unreadable), True)
    found = dict(faults) or {number: _fault_of(report, number) for number in report.failures}
    return ReportedResults(numbers, values, seconds, found, bool(faults), size)


def _fault_of(report: TaskResults, number: int) -> TaskFault:
    failure = report.failures[number]
    message = exception_message(failure.type, failure.message)
    output = "".join(split_streams(report.outputs.get(number, "")))[-2000:]
    return TaskFault(
        "environment" if failure.awaits_environment else failure.kind,
        message,
        failure.traceback,
        output,
        report.worker,
        pickled=failure.pickled,
        is_about_null=failure.is_about_null,
        span=failure.span,
        called_in=failure.called_in,
        discard=failure.discard,
        has_connected=failure.has_connected,
    )
