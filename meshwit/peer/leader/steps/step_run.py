"""Track a running step: record its outcomes and detect when it finishes. Core.

A Grid step has many items; an activity call has one. The step's scheduler decides where items run; `steps.retries`
and `steps.failure_attribution` decide whether to retry a failed item. An item's first outcome wins, whichever peer
sends it.
"""

from collections import ChainMap, Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from typing import Any, Final

import msgspec

from meshwit.attempts.causes import UNCHECKED_FAILURE, DiscardReason
from meshwit.attempts.verdicts import AttemptVerdict, judge
from meshwit.bench.cores import ALL_CORES
from meshwit.blob import Blob
from meshwit.lang import compiled_script as ir
from meshwit.lang.control import Failure
from meshwit.lang.runtime.commands import Path, StepPaths
from meshwit.lang.syntax.tree import Span
from meshwit.lang.value_sizes import NO_SIZE
from meshwit.lang.value_text import short_text
from meshwit.lazy import lazy_pattern
from meshwit.model.ids import PeerId
from meshwit.model.item_labels import shown_part
from meshwit.outcome import TaskFault
from meshwit.peer.leader.progress.time_left import TimeLeft
from meshwit.peer.leader.steps.concurrency_limit import ItemGate
from meshwit.peer.leader.steps.failure_attribution import FailureAttribution
from meshwit.peer.leader.steps.retries import CONTESTED, DISCARDED, NEEDS_SUBMITTER, RETURNED, RUN_FAILED, Retries
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.worker_peer import LoanTerms
from meshwit.peer.rates.peer_speeds import name_program
from meshwit.peer.sched.assignments import ItemState
from meshwit.peer.sched.config import SchedulerConfig
from meshwit.peer.sched.data_locality import DataLocality
from meshwit.peer.sched.effects import Effect, Lost
from meshwit.peer.sched.grid import GridScheduler
from meshwit.peer.sched.learning import NO_COSTS, TaskCosts

SAMPLES_PER_BATCH: Final = 64
LARGER_MEMORY_RATIO: Final = 1.05
"""Devices of one model report slightly different sizes; a task should not fail on each of them in turn."""
LENGTHS_ITEMS_MAX: Final = 5_000
"""Item durations are recorded for the next run, unless the step has estimates or more items than this."""
SCHEDULING: Final = SchedulerConfig(beats=True, silence_min_s=1.0, overdue_min_s=10.0)
"""Peers send heartbeats four times a second; a hiccup of a second costs less than a peer wrongly taken for frozen."""
_BLOB: Final = lazy_pattern(r"<blob [^<>]*>")
_NAMED_AMONG: Final = 10_000
"""Maximum number of task values searched for the blobs in a message."""

_NEEDS: Final = DiscardReason.UNSENT, DiscardReason.PROGRAM, DiscardReason.SPECIAL


class StepRun:
    """A running step.

    Attributes:
        number: unique within its peer; carried by its batches.
        since: number of results the leader had recorded when the script requested the step.
        single: the step is a call, so its result is one value, not a list.
        scheduler: decides who runs what.
        values: results by item, None if pending; ends at the last settled item.
        done: number of items with an outcome; `failed` counts those without a value.
        fault: the item that ended the step, and why.
        workers: eligible peers and the slots they grant; `away` holds the lost ones.
        leaving: temporary peers that have too little time left for a task.
        opened: peers that know of the step; `given_to` holds those that ever got items.
        begun_on: peers that have reported the start of a batch.
        memory_of: bytes of memory of each peer, where known.
        done_by: number of accepted outcomes per peer.
        earlier: the device and duration of items that ran under earlier leaders; `earlier_by` counts them by device.
        left_out: excluded peers by name, with the reason.
        refused: excluded peers that refused the step, by id.
        judge: the Python caller's device (see `steps.failure_attribution`); empty if none.
    """

    def __init__(
        self,
        number: int,
        path: Path,
        task: ir.Expression,
        captured: list[Any],
        items: list[Any],
        settings: StepSettings,
        *,
        activity: str,
        span: Span,
        single: bool,
        works: Sequence[float] | None = None,
        results: dict[int, Any] | None = None,
        config: SchedulerConfig = SCHEDULING,
        near: DataLocality | None = None,
        complete: bool = True,
    ) -> None:
        """`results` holds earlier results by item; a step that is not `complete` gets more items through `append`."""
        self.number = number
        self.since = 0
        self.paths: StepPaths | None = None
        self.encoded_items_max = 0
        """What is left of `StepCommand.encoded_items_max`."""
        self.path = path
        self.task = task
        self.captured = captured
        self.items = items
        self._captured_blobs: dict[str, Blob] | None = None
        self.settings = settings
        self.activity = activity
        program = settings.program or (repr(task) if settings.runs_programs else "")
        self.program = name_program(activity, program) if program else activity
        """The name under which the speeds of peers at its tasks are remembered."""
        self.span = span
        self.single = single
        self.scheduler = GridScheduler(
            settings.strategy,
            len(items),
            works,
            complete=complete,
            config=config,
            once=settings.once,
            known=results or (),
            near=near,
            has_side_effects=settings.runs_programs and not settings.duplicates,
            singly=settings.resources.tasks_per_slot > 1,
        )
        self.remaining = TimeLeft()
        self.values: list[Any] = []
        self._total = 0
        self._settled = bytearray()
        self.failed = 0
        self.fault: tuple[int, TaskFault] | None = None
        self.workers: dict[PeerId, int] = {}
        self.leaving: set[PeerId] = set()
        self.away: set[PeerId] = set()
        self.opened: set[PeerId] = set()
        self.given_to: set[PeerId] = set()
        self.begun_on: set[PeerId] = set()
        self.memory_of: dict[PeerId, int] = {}
        self._unfit_now: dict[int, Set[PeerId]] = {}
        self.earlier: dict[int, tuple[str, float | None]] = {}
        self.earlier_by: Counter[str] = Counter()
        self.done_by: dict[PeerId, int] = {}
        self.left_out: dict[str, str] = {}
        self.refused: dict[PeerId, str] = {}
        self.recalled: dict[PeerId, set[int]] = {}
        """The attempts that were ended for waiting for files, until their peers have reported that."""
        self.concluded: set[int] = set()
        """Items whose failing attempt has changed the caller's files, so that only `retries` repeats them."""
        self.judge = PeerId("")
        self.is_for_caller = False
        """Its items are the calls of a running Python program."""
        self.lenders: dict[PeerId, LoanTerms] = {}
        """Those that have ever joined the step."""
        self.dismissed: set[PeerId] = set()
        """Lenders that may not join it again."""
        self.awaiting_count = 0
        """Results of lenders that await verification. They do not count as `done`."""
        self.is_complete = complete
        self.viewers: set[PeerId] = set()
        """The workers that can give its tasks a file view."""
        self.systems: dict[PeerId, str] = {}
        """The `os` of the peers that have joined it; empty if it is unknown."""
        self.builders: set[PeerId] = set()
        """Peers that may hand back a failed item while they build an environment for it."""
        self.gate: ItemGate | None = None
        self.parked: dict[int, str] = {}
        """The items that wait for the submitter's device, each with the reason."""
        self.parks_failures = False
        """Only that device can tell whether a failure is the item's own."""
        self.unmet_needs: dict[PeerId, str] = {}
        """See `PeersLeftOut.needs`; for the latest failure on each peer."""
        self.is_confined = False
        """Its tasks run only on the `judge`, or else one at a time."""
        self.retiring: dict[PeerId, str] = {}
        """The peers that leave the step when their connected tasks have ended, each with the reason."""
        self._retries = Retries(settings)
        self._attribution = FailureAttribution()
        noted = LENGTHS_ITEMS_MAX if works is None and complete and not single else 0
        self.size = NO_SIZE  # of the results that workers have reported
        self._took: list[tuple[PeerId, float] | None] = [None] * len(items) if len(items) <= noted else []
        for item, value in (results or {}).items():
            self._settle(item, value)
        self.done = len(results or {})

    # --- items -------------------------------------------------------------------------------------------------

    def append(self, items: Sequence[Any], now: float) -> list[Effect]:
        """Add items to a step that is not complete; return the scheduler's effects."""
        self.items += items
        return self.scheduler.append(len(items), None, now)

    def forget(self, numbers: Iterable[int]) -> None:
        """Drop settled items and their values, which were delivered."""
        for number in numbers:
            self.items[number] = self.values[number] = None
            self._retries.forget(number)
            self._attribution.forget(number)

    def values_at(self, items: Sequence[int]) -> list[Any]:
        """The results of these items."""
        if type(items) is range:
            return self.values[items.start : items.stop : items.step]
        return [self.values[item] for item in items]

    def take_values(self) -> list[object]:
        """Take the items, values and captured values out of a step that has ended."""
        self._total = self.total
        taken: list[object] = [self.items, self.values, self.captured]
        self.items, self.values, self.captured = [], [], []
        self._captured_blobs = self.paths = None
        return taken

    def release(self) -> None:
        """Drop the step's items, values and per-item records."""
        self.take_values()
        self._took, self.earlier = [], {}
        self._retries.clear()
        self._attribution.clear()

    @property
    def total(self) -> int:
        """Count of all items."""
        return self._total or len(self.items)

    def count_by_device(self, name_of: Callable[[PeerId], str]) -> Counter[str]:
        """Return the finished tasks by the name of their device, under all leaders."""
        counts = self.earlier_by.copy()
        counts.update({name_of(peer): count for peer, count in self.done_by.items()})
        return counts

    def shown(self, count: float) -> int:
        """Convert a number of tasks to the script's items, of which a grouped task has many."""
        return round(count * self.settings.grouping.count / self.total if self.settings.grouping else count)

    @property
    def slots(self) -> int:
        """Slots of all its peers, at least 1."""
        return max(1, sum(self.workers.values()))

    @property
    def ended(self) -> bool:
        """True if every item has its outcome, or one has failed for good."""
        return self.fault is not None or self.done == self.total

    @property
    def is_stuck(self) -> bool:
        """True if all items that are left wait for the submitter."""
        return bool(self.parked) and (
            not self.scheduler.assignments.unsettled or self.done + len(self.parked) == self.total
        )

    def park_rest(self) -> None:
        """Let all further items wait for the submitter, since no device that is here can run them."""
        if not self.is_stuck:
            rest = (number for number in range(self.total) if not self.settled(number))
            self.parked = dict.fromkeys(rest, "can run on no device that is online") | self.parked

    def name_needs(self, names: Mapping[PeerId, str]) -> dict[str, str]:
        """Return `unmet_needs` by the names of the peers that are left out."""
        return {
            names[peer]: need for peer, need in self.unmet_needs.items() if need and names.get(peer) in self.left_out
        }

    @property
    def has_home(self) -> bool:
        """True if the caller's device runs items too."""
        return self.judge in self.workers

    @property
    def checks_exceptions(self) -> bool:
        """True if the caller's device repeats a Python call that has raised an exception elsewhere.

        It would hardly be a better judge of a call that has had a GPU of its own, and such calls are long.
        """
        return self.has_home and not self.settings.resources.gpu_count

    @property
    def has_members(self) -> bool:
        """True if a device of this mesh can run it, or may return."""
        if not self.lenders:  # asked of every step after every report
            return bool(self.workers or self.away)
        return any(peer not in self.lenders for peer in (*self.workers, *self.away))

    def slots_of(self, granted: int) -> int:
        """Slots that this step may use, of those that a peer granted."""
        alone = self.settings.one_at_a_time or self.settings.exclusive or self.settings.resources.cores >= ALL_CORES
        return min(granted, 1) if alone else granted

    @property
    def idle(self) -> list[PeerId]:
        """The peers that could have run items of a Grid step, and got none."""
        return [] if self.single or not self.done_by else [peer for peer in self.workers if peer not in self.given_to]

    def settled(self, number: int) -> bool:
        """True if an item has its outcome."""
        return number < len(self._settled) and bool(self._settled[number])

    def list_unsettled(self) -> Iterator[int]:
        """The items without an outcome, in order."""
        number = -1
        while (number := self._settled.find(0, number + 1)) >= 0:
            yield number
        yield from range(len(self._settled), len(self.items))

    def pending(self, number: int) -> bool:
        """True if the item exists, no peer has it, and it has no outcome."""
        return 0 <= number < len(self.items) and self.scheduler.assignments.states[number] == ItemState.PENDING

    def held_by(self, peer: PeerId) -> list[int]:
        """The items that are assigned to a peer."""
        assignments = self.scheduler.assignments
        held = (item for item, state in enumerate(assignments.states) if state == ItemState.HELD)
        return [item for item in held if assignments.run_of(item, peer) is not None]

    # --- outcomes ----------------------------------------------------------------------------------------------

    def record(
        self,
        peer: PeerId,
        numbers: Sequence[int],
        values: Sequence[Any],
        seconds: Sequence[float],
        faults: dict[int, TaskFault],
        now: float,
        costs: TaskCosts = NO_COSTS,
    ) -> StepOutcomes:
        """Record outcomes that a peer reported: for each number a value (None if it failed) and a duration."""
        every_second = seconds
        if not faults and self._take_range(numbers, values):
            fresh: Sequence[int] = numbers
        else:
            first = {number: place for place, number in reversed(list(enumerate(numbers)))}  # one may be named twice
            places = sorted(
                place for number, place in first.items() if 0 <= number < len(self.items) and not self.settled(number)
            )
            fresh = [numbers[place] for place in places]
            for place in places:
                if numbers[place] not in faults:
                    self._settle(numbers[place], values[place])
            seconds = [seconds[place] for place in places]
        if not faults:
            self._count_done(peer, len(fresh))
            self.done += len(fresh)
            self._measure(peer, fresh, seconds)
            barred = self._attribution.finished(peer, fresh, self.done_by)
            effects = self.scheduler.finished(peer, numbers, every_second, now, costs)
            return StepOutcomes(fresh, [], [], effects, barred)
        return self._record_faults(peer, fresh, seconds, faults, now)

    def _settle(self, number: int, value: Any) -> None:
        self._make_room(number + 1)
        self.values[number] = value
        self._settled[number] = 1
        self.parked.pop(number, None)

    def _make_room(self, count: int) -> None:
        """Grow the value list on demand: allocating millions of entries at once would block the loop."""
        self.values += [None] * (count - len(self.values))
        self._settled += bytes(max(0, count - len(self._settled)))

    def _count_done(self, peer: PeerId, count: int) -> None:
        self.done_by[peer] = self.done_by.get(peer, 0) + count

    def _take_range(self, numbers: Sequence[int], values: Sequence[Any]) -> bool:
        """Take the values of a whole range at once; False if some of it was settled before."""
        if not (isinstance(numbers, range) and numbers.step == 1 and len(values) == len(numbers)):
            return False
        first, stop = numbers.start, numbers.stop
        if not 0 <= first <= stop <= len(self.items) or self._settled.find(1, first, stop) >= 0:
            return False
        self._make_room(first)
        self.values[first:stop] = values
        self._settled[first:stop] = b"\1" * len(numbers)
        return True

    def _record_faults(
        self, peer: PeerId, fresh: Sequence[int], seconds: Sequence[float], faults: dict[int, TaskFault], now: float
    ) -> StepOutcomes:
        good = [(number, took) for number, took in zip(fresh, seconds, strict=True) if number not in faults]
        retried: list[int] = []
        final: list[int] = []
        postponed: list[int] = []
        withheld: list[int] = []
        for number in filter(faults.__contains__, fresh):
            fault = faults[number]
            if (
                judge(fault.discard or UNCHECKED_FAILURE, has_connected=fault.has_connected)
                is not AttemptVerdict.REPEATS
            ):
                # Only the retries that the user has asked for repeat it.
                is_retried = fault.kind != RUN_FAILED and self._retries.again(number, fault)
                (retried if is_retried else final).append(number)
            elif (fault.kind == "environment" and peer in self.builders) or (
                fault.kind == RETURNED and fault.worker < 0
            ):
                postponed.append(number)
            elif fault.kind == CONTESTED and self.gate is not None:
                self.gate.isolate(number)
                withheld.append(number)
            elif fault.kind not in (NEEDS_SUBMITTER, RUN_FAILED) and self._should_retry(number, peer, fault):
                retried.append(number)
            elif fault.kind == NEEDS_SUBMITTER or (self.parks_failures and fault.kind != RUN_FAILED):
                self.parked[number] = fault.message if fault.kind == NEEDS_SUBMITTER else f"failed: {fault.message}"
                withheld.append(number)
            else:
                final.append(number)
        barred = self._attribution.finished(peer, [number for number, _ in good], self.done_by)
        self._count_done(peer, len(good) + len(final))
        effects: list[Effect] = []
        if good:
            self.done += len(good)
            self._measure(peer, [number for number, _ in good], [took for _, took in good])
            effects += self.scheduler.finished(peer, [number for number, _ in good], [took for _, took in good], now)
        if withheld:
            effects += self.scheduler.failed(peer, withheld, False, now)
        if postponed:
            effects += self.scheduler.failed(peer, postponed, True, now)
        if retried:
            effects += self.scheduler.try_elsewhere(peer, retried, self._unfit, now)
            self._unfit_now.clear()
        if final:
            effects += self.scheduler.failed(peer, final, False, now)
            self._give_up(final, faults)
        return StepOutcomes([number for number, _ in good], retried, final, effects, barred)

    def _should_retry(self, number: int, peer: PeerId, fault: TaskFault) -> bool:
        """Decide whether an item that failed on a peer is tried again, by the step's retries or on another device."""
        if fault.kind == DISCARDED and fault.worker < 0:  # only the leader's own errors have no worker
            self._unfit_now[number] = self.workers.keys() - {self.judge} if self.judge in self.workers else set()
            return True
        # even during a duplicate run, or two peers would pass it back and forth
        self._attribution.failed(number, peer, fault)
        self.unmet_needs[peer] = fault.discard.detail if fault.discard and fault.discard.reason in _NEEDS else ""
        if peer != self.judge and self.scheduler.runs_elsewhere(number, peer):
            return True
        if self._needs_larger_peer(number, peer, fault) or self._retries.again(number, fault):
            return True
        if self.settings.runs_programs and fault.kind in ("unencodable", "timeout"):
            return False  # the program has run
        if number in self.concluded:
            self.concluded.remove(number)
            return False
        if fault.pickled and self.is_for_caller and not self.checks_exceptions:
            return False
        self._attribution.judge = self.judge if self.has_home else None  # also while it has no free slot
        is_open = not self.settings.once and self._attribution.is_open(number, fault, self.done_by)
        return is_open and (self._attribution.judge is not None or self.scheduler.has_other(self._unfit(number)))

    def _needs_larger_peer(self, number: int, peer: PeerId, fault: TaskFault) -> bool:
        """True if an item exceeded its device's memory, not the step's own limit, and another peer has more."""
        had = self.memory_of.get(peer)
        if fault.kind != "memory" or had is None or self.settings.once or self.settings.memory_max_bytes:
            return False
        unfit = {each for each in self.workers if self.memory_of.get(each, 0) <= had * LARGER_MEMORY_RATIO}
        unfit |= self._attribution.tried(number) | self.lenders.keys()
        if self.scheduler.has_other(unfit):
            self._unfit_now[number] = unfit
        return number in self._unfit_now

    def _unfit(self, number: int) -> Set[PeerId]:
        unfit = self._unfit_now.get(number) or self._attribution.unfit(number, self.workers.keys())
        return unfit | self.lenders.keys()

    def _give_up(self, numbers: Iterable[int], faults: dict[int, TaskFault]) -> None:
        for number in numbers:
            self._settle(number, None)
            self.done += 1
            self.failed += 1
            if not self.settings.skip_failed and self.fault is None:
                self.fault = (number, faults[number])

    def learned(self, numbers: Sequence[int], values: Sequence[Any], now: float) -> tuple[list[int], list[Effect]]:
        """Record results that did not come from a worker's report; return the newly settled items and the effects."""
        fresh = []
        for number, value in zip(numbers, values, strict=False):
            if 0 <= number < len(self.items) and not self.settled(number):
                self._settle(number, value)
                fresh.append(number)
        self.done += len(fresh)
        return fresh, self.scheduler.set_aside(fresh, now) if fresh else []

    def fail(self, numbers: Sequence[int], fault: TaskFault, now: float) -> list[Effect]:
        """Count items without a result as failed, so that they do not run; return the effects."""
        unsettled = [number for number in numbers if 0 <= number < len(self.items) and not self.settled(number)]
        effects = self.scheduler.set_aside(unsettled, now)
        self._give_up(unsettled, dict.fromkeys(unsettled, fault))
        return effects

    def lost(self, lost: Lost, name: str, now: float) -> tuple[dict[int, TaskFault], list[Effect]]:
        """Handle items that ran on the named lost peer; return the errors of abandoned items, and the effects."""
        faults: dict[int, TaskFault] = {}
        effects: list[Effect] = []
        for item in lost.items if lost.peer not in self.lenders else ():
            if not self.settled(item):
                fault = self._retries.lost(item, lost.peer, name, final=lost.final)
                if fault is not None:
                    faults[item] = fault
        if faults:
            if not lost.final:
                effects = self.scheduler.set_aside(list(faults), now)
            self._give_up(faults, faults)
        return faults, effects

    def withdraw_losses(self, peer: PeerId) -> None:
        """See `Retries.withdraw_losses`."""
        self._retries.withdraw_losses(peer)

    # --- durations ---------------------------------------------------------------------------------------------

    def lengths(self) -> list[float]:
        """Duration of each item in units of the median, corrected for its peer's speed.

        0 where it is unknown; an empty list if durations were not noted.
        """
        rates = self.scheduler.rates()
        return [each[1] * rates[each[0]] if each is not None and each[0] in rates else 0.0 for each in self._took]

    @property
    def doers(self) -> list[PeerId | None]:
        """The peer that ran each item, where recorded; empty for very large steps."""
        return [each[0] if each is not None else None for each in self._took]

    def _measure(self, peer: PeerId, numbers: Sequence[int], seconds: Sequence[float]) -> None:
        if self._took:
            for number, took in zip(numbers, seconds, strict=True):
                self._took[number] = (peer, took)
        count = len(seconds)
        for one in seconds[:: max(1, count // SAMPLES_PER_BATCH)] if count else ():
            self.remaining.add(float(one))

    # --- messages ----------------------------------------------------------------------------------------------

    def item_text(self, number: int) -> str:
        """An item, shortened for messages."""
        return short_text(shown_part(self.items[number]), 60)

    def failure(self, number: int, fault: TaskFault, peer: str) -> Failure:
        """Build the failure of an item, with all that is known of it."""
        return Failure(
            message=self.with_file_names(fault.message, number),
            span=fault.span if fault.span != (0, 0) else self.span,
            activity=self.activity,
            item=None if self.single else number,
            item_text="" if self.single else self.item_text(number),
            peer=fault.peer or peer,
            worker=fault.worker if fault.worker >= 0 else None,
            traceback=fault.traceback,
            output=fault.output,
            called_in=fault.called_in,
            is_about_null=fault.is_about_null,
        )

    def with_file_names(self, message: str, number: int) -> str:
        """Add the user's file names to a worker's message, since its device may not know them."""
        if "<blob " not in message:
            return message
        if self._captured_blobs is None:
            self._captured_blobs = _blobs_by_text(self.captured)
        blobs = ChainMap(_blobs_by_text(self.items[number : number + 1]), self._captured_blobs)
        return _BLOB.sub(lambda found: blobs[found[0]].label if found[0] in blobs else found[0], message)

    def check(self) -> None:
        """Assert that items are settled once and the scheduler's assignments are consistent."""
        assert self.done == sum(self._settled), (self.done, sum(self._settled))
        assert self.failed <= self.done
        self.scheduler.check()


def _blobs_by_text(values: Sequence[object]) -> dict[str, Blob]:
    found = [*values]
    for value in found:  # it grows
        if isinstance(value, list | tuple):
            found += value[: max(0, _NAMED_AMONG - len(found))]
    return {str(each): each for each in found if isinstance(each, Blob)}


class StepOutcomes(msgspec.Struct, frozen=True):
    """The result of recording outcomes.

    Attributes:
        fresh: items that got their value.
        retried: items that failed and are tried again.
        final: items that failed for good.
        effects: of the scheduler.
        barred: peers that failed items which another one finished, with the error that they had alone.
    """

    fresh: Sequence[int]
    retried: list[int]
    final: list[int]
    effects: list[Effect]
    barred: dict[PeerId, str] = {}
