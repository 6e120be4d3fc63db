"""Task host: decides which batch a worker's processes run next, for all leaders, itself among them. Core.

Each step that a leader opens here has a queue. A batch leaves it when its blobs are here, the pool has room, and no
activity that needs the device for itself is in the way. Of several steps the one of the best rank goes first, then
the one that uses least of the slots granted to it (`slot_grants`). Leaders hear of their slots whenever they change,
and give no more batches than fit; others wait here. So a peer is never overbooked, however many leaders there are.

A replicated step (`OpenStep.epoch`) goes on without its leader (`orphaned_steps`), and its results are retained until
they are durable elsewhere (`retained_results`). The next leader is sent both, and continues the batches that its
`OpenStep` adopts (`handover`). Only the leader of the highest known term of a job is obeyed (`leader_terms`).

No leader is trusted: a message about a step that is not that leader's does nothing, impossible messages are reported as
misbehaviour by the shell, and the numbers of steps and of waiting batches are limited.
"""

import itertools
import math
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import msgspec

from meshwit.bench.cores import ALL_CORES
from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import (
    AssignBatch,
    BatchesBegun,
    CancelItems,
    CloseStep,
    ItemsReturned,
    OpenStep,
    ResultsDurable,
    ReturnItems,
    StepRefused,
    TaskResults,
    span,
)
from meshwit.peer.worker.effects import (
    Effect,
    EndPoolStep,
    FetchBlobs,
    ForgetItems,
    PreparePoolStep,
    RecallFromPool,
    SendToLeader,
    SubmitBatch,
)
from meshwit.peer.worker.handover import hand_over, keep_adopted, may_adopt, report_begun, send_settled, settled_since
from meshwit.peer.worker.hosted_step import (
    JOB_CHARS_MAX,
    HostedStep,
    RunningBatch,
    WaitingBatch,
    is_replicated,
    same_call,
)
from meshwit.peer.worker.leader_terms import JobTerms
from meshwit.peer.worker.orphaned_steps import OrphanedSteps
from meshwit.peer.worker.retained_results import RetainedResults
from meshwit.peer.worker.slot_grants import SlotGrants, is_idle

STEPS_MAX: Final = 1024
"""Steps of one leader at a time."""
QUEUE_MAX: Final = 65_536
"""Waiting batches of one step. Leaders give two for each slot, but `Balanced` gives all at once."""


class TaskHost:
    """Steps and batches of all leaders at this peer.

    Args:
        me: this peer: its own jobs run even while it rests.
        slots: tasks of one core at the same time.
        memory_bytes: for the tasks of all steps that say how much they need.

    Attributes:
        slot_grants: slots that each step may use.
        batches: those in the worker processes.
        retained: results kept for the next leader.
    """

    def __init__(self, me: PeerId, slots: int, memory_bytes: float = math.inf) -> None:
        self.me = me
        self.slot_grants = SlotGrants(me, slots, self._all_steps, memory_bytes)
        self.retained = RetainedResults()
        self.batches = PoolBatches(self.retained, me)
        self._numbers = itertools.count(1)
        self._steps: dict[tuple[PeerId, int], HostedStep] = {}
        self._by_number: dict[int, HostedStep] = {}
        self._terms = JobTerms()
        self._orphans = OrphanedSteps()
        self._fetching = AwaitedBlobs(self._numbers)
        self._effects: list[Effect] = []

    # --- messages of leaders -----------------------------------------------------------------------------------

    def open(self, leader: PeerId, opened: OpenStep, buffers: Sequence[Buffer], now: float) -> list[Effect]:
        """Open a step."""
        if (leader, opened.step) in self._steps:
            return []
        if opened.cores >= ALL_CORES:
            opened = msgspec.structs.replace(opened, cores=max(1, self.slot_grants.slots))
        if threads := opened.resources.threads:
            resources = msgspec.structs.replace(opened.resources, threads=max(1, min(threads, self.slot_grants.free)))
            opened = msgspec.structs.replace(opened, resources=resources)
        if sum(key[0] == leader for key in self._steps) >= STEPS_MAX:
            return [SendToLeader(leader, StepRefused(opened.step, f"it has {STEPS_MAX} steps of this leader already"))]
        if is_replicated(opened):
            return self._open_replicated(leader, opened, buffers, now)
        self._begin(leader, opened, buffers, now)
        self._share(now)
        return self._take_effects()

    def assign(self, leader: PeerId, batch: AssignBatch, buffers: Sequence[Buffer], now: float) -> list[Effect]:
        """Queue a batch."""
        step = self._steps.get((leader, batch.step))
        if step is None or not batch.items.sane:
            return []
        if len(step.queue) >= QUEUE_MAX:
            return self.refuse(step.number, f"more than {QUEUE_MAX} batches wait", now)
        waiting = WaitingBatch(next(self._numbers), batch, buffers)
        step.queue.append(waiting)
        if batch.blobs:
            self._effects.append(self._fetching.fetch(step, waiting, batch.blobs, batch.holders))
        was_idle = is_idle(step, now)
        step.active_at = now
        step.note_demand(now)
        if was_idle or (step.is_satisfied and len(step.queue) + len(step.running) > step.allowed):
            self._share(now)
        return self._take_effects()

    def return_items(self, leader: PeerId, message: ReturnItems) -> list[Effect]:
        """Return those of some items that have not begun."""
        step = self._steps.get((leader, message.step))
        if step is None or not message.items.sane:
            return [SendToLeader(leader, ItemsReturned(message.step, span(())))]
        wanted = set(message.items.numbers)
        queued: list[int] = []
        for waiting in list(step.queue):
            numbers = waiting.batch.items.numbers
            if not wanted.isdisjoint(numbers):
                step.queue.remove(waiting)
                queued += numbers
        left = wanted.difference(queued)
        return [RecallFromPool(step.number, list(step.running), sorted(left), queued)]

    def cancel_items(self, leader: PeerId, message: CancelItems) -> list[Effect]:
        """Drop items that are settled elsewhere."""
        step = self._steps.get((leader, message.step))
        if step is None or not message.items.sane:
            return []
        dropped = set(message.items.numbers)
        for waiting in list(step.queue):
            if dropped.issuperset(waiting.batch.items.numbers):
                step.queue.remove(waiting)
        if step.replicated:
            for batch in step.running.values():
                batch.settled.update(dropped.intersection(batch.items))
        numbers = sorted(dropped)
        return [ForgetItems(number, numbers) for number in step.running]

    def decline(self, leader: PeerId, number: int, now: float) -> list[Effect]:
        """Pass on the slots for which a step's leader has no work."""
        step = self._steps.get((leader, number))
        if step is None:
            return []
        step.filled_at = step.active_at = -math.inf
        return self.slot_grants.share(now)

    def close(self, leader: PeerId, message: CloseStep, now: float) -> list[Effect]:
        """Close a step."""
        step = self._steps.get((leader, message.step))
        if step is not None:
            self._drop(step, cancel=message.cancel or bool(step.running), replace=not message.cancel)
            self._share(now)
        return self._take_effects()

    def results_durable(self, leader: PeerId, message: ResultsDurable) -> list[Effect]:
        """Drop retained results that outlive their leader."""
        opening = self._terms.opening(leader, message.step)
        if opening is not None and message.upto > 0:
            self.retained.durable(opening[0], (opening[1], message.upto))
        return []

    # --- changes of leaders ------------------------------------------------------------------------------------

    def leader_left(self, leader: PeerId, now: float) -> list[Effect]:
        """Handle a lost leader: its replicated steps go on as orphans, the others end."""
        for step in [step for key, step in self._steps.items() if key[0] == leader]:
            self._orphan(step, now)
        self._orphans.leader_left(leader, now)
        self.retained.leader_left(leader)
        self._share(now)
        return self._take_effects()

    def disown(self, leader: PeerId, reason: str, now: float) -> list[Effect]:
        """End a leader's steps that may run any function, since it no longer has the same owner."""
        found = [
            step
            for (by, _), step in self._steps.items()
            if by == leader and (step.opened.any_function or step.runs_code)
        ]
        return [effect for step in found for effect in self.refuse(step.number, reason, now)]

    def on_takeover(self, job: str, term: Term, now: float) -> list[Effect]:
        """Hand a job over to the leader of a new term."""
        if term.epoch <= 0 or len(job) > JOB_CHARS_MAX or self._terms.outranks(job, term):
            return []
        self._follow_leader(job, term, now)
        self._share(now)
        return self._take_effects() + hand_over(job, term, self._orphans, self.retained)

    def resend(self, job: str, leader: PeerId, epoch: int, now: float) -> list[Effect]:
        """Hand a job over again to its leader, whose link was lost for a moment."""
        term = self._terms.term(job)
        if term is None:
            return self.on_takeover(job, Term(epoch, 0, leader), now)
        return self.on_takeover(job, term, now) if (term.epoch, term.leader) == (epoch, leader) else []

    def on_job_end(self, job: str, now: float) -> list[Effect]:
        """Drop everything of a job that has its outcome."""
        self._terms.forget_openings(job)
        for orphan in self._orphans.take_job(job):
            self._end(orphan, cancel=orphan.busy)
        for step in [step for step in self._steps.values() if step.replicated and step.opened.job == job]:
            self._drop(step, cancel=bool(step.running))
        self.retained.forget(job)
        self._share(now)
        return self._take_effects()

    def _follow_leader(self, job: str, term: Term, now: float) -> None:
        """Obey the leader of a term; steps of the job that lower terms opened become orphans."""
        if self._terms.set_leader(job, term):
            self._orphans.set_leader(job, term.leader, now)
            for step in list(self._steps.values()):
                if step.opened.job == job and step.replicated and step.term < term:
                    self._orphan(step, now)

    def _orphan(self, step: HostedStep, now: float) -> None:
        """Let a step go on without its leader, or end it if it is not replicated or has nothing under way."""
        if not step.replicated or not step.busy:
            self._drop(step, cancel=True)
            return
        del self._steps[step.leader, step.opened.step]
        for dropped in self._orphans.add(step, now):
            self._end(dropped, cancel=True)

    # --- opening steps -----------------------------------------------------------------------------------------

    def _open_replicated(self, leader: PeerId, opened: OpenStep, buffers: Sequence[Buffer], now: float) -> list[Effect]:
        """Open a step that may exist here as an orphan, and adopt batches of it."""
        key, term = (opened.job, opened.path), Term(opened.epoch, opened.rank, leader)
        if self._terms.outranks(opened.job, term):
            return [SendToLeader(leader, StepRefused(opened.step, "another peer leads this job now"))]
        self._follow_leader(opened.job, term, now)
        orphan, handover = self._orphans.take(key, leader)
        before = orphan.opened if orphan is not None else opened if handover is None else handover.opened
        same = same_call(before, opened)
        if not same:  # results of another call are of no use for this one
            self.retained.forget_step(key)
        if orphan is not None and not (same and opened.adopted):
            self._end(orphan, cancel=orphan.busy)
            orphan = None
        if not may_adopt(handover, opened):
            if orphan is not None:
                self._end(orphan, cancel=True)
            # Refused, since the leader would wait for ever for results of those batches.
            self._effects.append(
                SendToLeader(leader, StepRefused(opened.step, "it does not have the batches that were adopted"))
            )
            self._share(now)
            return self._take_effects()
        settled = [] if handover is None else settled_since(orphan, handover, opened)
        step = orphan
        if step is None:
            step = self._begin(leader, opened, buffers, now)
        else:
            self._adopt(step, leader, opened, buffers, now)
        self._terms.opened(step)
        self._share(now)
        self._effects += report_begun(step)
        if handover is not None:
            self._effects += send_settled(step, handover, settled, self.retained)
        return self._take_effects()

    def _begin(self, leader: PeerId, opened: OpenStep, buffers: Sequence[Buffer], now: float) -> HostedStep:
        step = HostedStep(next(self._numbers), leader, opened, now)
        step.capacity = self.slot_grants.resources.capacity(opened.resources)
        self._steps[leader, opened.step] = step
        self._by_number[step.number] = step
        self._effects.append(PreparePoolStep(step.number, leader, opened, buffers))
        if opened.needed or opened.programs:
            self._effects.append(self._fetching.fetch(step, None, opened.needed, opened.holders))
        return step

    def _adopt(self, step: HostedStep, leader: PeerId, opened: OpenStep, buffers: Sequence[Buffer], now: float) -> None:
        """Continue an orphan under the new leader, with only the batches it adopts."""
        changed = (step.leader == self.me) != (leader == self.me) or step.opened.any_function
        changed |= step.is_privileged and step.leader != leader
        needed = opened.needed if changed else [*dict.fromkeys((*step.opened.needed, *opened.needed))]
        unwanted = keep_adopted(step, opened)
        step.set_leader(leader, opened, next(self._numbers), now)
        self._steps[leader, opened.step] = step
        if changed:  # a new step in the pool, since the rights depend on the leader
            step.before.append(step.number)
            step.number = next(self._numbers)
            self._by_number[step.number] = step
            step.missing |= bool(opened.shared)
            self._effects.append(PreparePoolStep(step.number, leader, opened, buffers))
            step.missing = bool(needed)
        self._effects += unwanted  # after the step is known: the pool may ask for more at once
        self._effects += self._fetching.refetch_missing(step, needed)

    # --- the pool ----------------------------------------------------------------------------------------------

    def refuse(self, number: int, reason: str, now: float) -> list[Effect]:
        """End a step that cannot run here, and send the reason to its leader."""
        step = self._by_number.get(number)
        if step is not None:
            self._drop(step, cancel=True)
            if step.orphaned_at is None:
                self._effects.append(SendToLeader(step.leader, StepRefused(step.opened.step, reason)))
            self._share(now)
        return self._take_effects()

    def fetched(self, key: int, reason: str, now: float) -> list[Effect]:
        """Handle the end of a fetch; `reason` says why it failed, and is empty if the blobs are here."""
        found = self._fetching.ended(key)
        if found is None or found[0].number not in self._by_number:
            return []
        step, waiting = found
        if reason and step.orphaned_at is not None and waiting is not None:
            step.queue = deque(each for each in step.queue if each is not waiting)
            return []
        if reason:
            return self.refuse(step.number, f"cannot get what the calls need: {reason}", now)
        if waiting is None:
            step.missing = False
        else:
            waiting.missing = False
        return self._take_effects()

    def next_batches(self, room: int) -> list[Effect]:
        """Choose up to `room` batches for the pool."""
        while room > 0:
            step = self.slot_grants.next_step()
            if step is None:
                break
            waiting = next(each for each in step.queue if not each.missing)
            gpus = self.slot_grants.resources.free_gpus(step.opened.resources)
            self._effects.append(self.batches.submit(step, waiting, gpus))
            room -= 1
        return self._take_effects()

    def recalled(self, number: int, items: Sequence[int], now: float) -> list[Effect]:
        """Return items to their leader, which had not begun; answers `RecallFromPool`."""
        step = self._by_number.get(number)
        if step is None or step.orphaned_at is not None:
            return []
        step.active_at = now
        return [SendToLeader(step.leader, ItemsReturned(step.opened.step, span(items)))]

    def batch_ended(self, number: int, now: float) -> list[Effect]:
        """Drop a batch that will report nothing more, and pass on its slot if that is now due to another step."""
        step = self._by_number.get(self.batches.step_number(number))
        self.slot_grants.account(now)
        self.batches.ended(number, now)
        is_wanted = self.slot_grants.awaits_slots or (step is not None and step.is_satisfied)
        return self.slot_grants.share(now) if is_wanted else []

    def rest(self, resting: bool, now: float) -> list[Effect]:
        """Stop working for other peers, or start again."""
        if resting != self.slot_grants.resting:
            self.slot_grants.resting = resting
            self._share(now)
        return self._take_effects()

    def interrupt(self, step: HostedStep, unfinished: Sequence[int], now: float) -> list[Effect]:
        """Return a step's waiting items, and the `unfinished` ones of its killed batches, to its leader."""
        items = [*unfinished, *(item for each in step.queue for item in each.batch.items.numbers)]
        step.queue.clear()
        return self.recalled(step.number, items, now) if items else []

    def give_way(self, now: float) -> list[Effect]:
        """Kill the tasks of the steps that this device rests for, and return their items, which is not a failure.

        Tasks that must not run twice, or have connected, are left to finish.
        """
        for step in [each for each in self._all_steps() if self.slot_grants.rests_for(each) and not each.opened.once]:
            if step.orphaned_at is not None:
                if step.busy and not any(batch.connected for batch in step.running.values()):
                    self._drop(step, cancel=True)
                continue
            returned = [item for waiting in step.queue for item in waiting.batch.items.numbers]
            step.queue.clear()
            for number, batch in step.running.items():
                if batch.connected:
                    continue
                returned += batch.unsettled() if batch.wanted else ()
                batch.settled.update(batch.items)
                batch.wanted = False
                self._effects.append(ForgetItems(number, batch.items, at_once=True))
            self._effects += self.recalled(step.number, returned, now) if returned else []
        return self._take_effects()

    def limit(self, slots: int, now: float) -> list[Effect]:
        """Limit the number of concurrent tasks."""
        self.slot_grants.limit(slots)
        self._share(now)
        return self._take_effects()

    def tick(self, now: float) -> list[Effect]:
        """End expired orphans and redistribute the slots."""
        for orphan in self._orphans.take_due(now):
            self._end(orphan, cancel=orphan.busy)
        return self._take_effects() + self.slot_grants.tick(now)

    # --- state -------------------------------------------------------------------------------------------------

    def step_of(self, number: int) -> tuple[PeerId, int] | None:
        """Leader of a pool's step, and its number there; None for an orphan."""
        step = self._by_number.get(number)
        return None if step is None or step.orphaned_at is not None else (step.leader, step.opened.step)

    def find(self, leader: PeerId, step: int) -> HostedStep | None:
        """A step by its leader's number."""
        return self._steps.get((leader, step))

    def hosted(self, number: int) -> HostedStep | None:
        """The step with a number of the pool."""
        return self._by_number.get(number)

    def leaders(self) -> list[PeerId]:
        """Leaders with batches here, which need heartbeats."""
        return sorted({step.leader for step in self._steps.values() if step.queue or step.running})

    @property
    def heartbeat_s(self) -> float:
        """The interval that the leader of the only step allows. 0 with several steps, whose turns need `tick`."""
        if len(self._steps) != 1 or self.unserved or self.slot_grants.limits.demands:
            return 0.0
        return next(iter(self._steps.values())).opened.heartbeat_s

    @property
    def unserved(self) -> bool:
        """True if a step waits for slots or has no leader, so that `tick` is needed though nothing runs."""
        waits = any(step.granted <= 0 and not self.slot_grants.rests_for(step) for step in self._steps.values())
        return waits or len(self._orphans) > 0

    @property
    def free_slots(self) -> int:
        """Slots that nobody uses."""
        return self.slot_grants.free

    def jobs(self) -> set[tuple[PeerId, str]]:
        """Jobs with steps here, each with its leader."""
        return {(step.leader, step.opened.job) for step in self._all_steps()}

    def check(self) -> None:
        """Assert the invariants."""
        self.batches.check()
        assert len(self.batches) == sum(len(step.running) for step in self._all_steps())
        assert set(self._by_number) == {number for step in self._all_steps() for number in (*step.before, step.number)}
        assert all(step.orphaned_at is None for step in self._steps.values())
        assert all(step.orphaned_at is not None and step.replicated for step in self._orphans)
        self.retained.check()

    # --- inside ------------------------------------------------------------------------------------------------

    def _all_steps(self) -> Iterable[HostedStep]:
        return itertools.chain(self._steps.values(), self._orphans)

    def _drop(self, step: HostedStep, *, cancel: bool, replace: bool = False) -> None:
        if step.orphaned_at is None:
            del self._steps[step.leader, step.opened.step]
        else:
            self._orphans.remove(step)
        self._end(step, cancel=cancel, replace=replace)

    def _end(self, step: HostedStep, *, cancel: bool, replace: bool = False) -> None:
        self.batches.forget(step)
        for number in (*step.before, step.number):
            del self._by_number[number]
            self._effects.append(EndPoolStep(number, cancel, cancel and replace))

    def _share(self, now: float) -> None:
        self._effects += self.slot_grants.share(now)

    def _take_effects(self) -> list[Effect]:
        effects, self._effects = self._effects, []
        return effects


class AwaitedBlobs:
    """Running fetches, each for a batch, or for a step as a whole.

    Args:
        numbers: gives each fetch a unique key.
    """

    def __init__(self, numbers: Iterator[int]) -> None:
        self._numbers = numbers
        self._fetches: dict[int, tuple[HostedStep, WaitingBatch | None]] = {}

    def __len__(self) -> int:
        return len(self._fetches)

    def fetch(
        self, step: HostedStep, waiting: WaitingBatch | None, blobs: Sequence[tuple[str, int]], holders: Sequence[str]
    ) -> Effect:
        """Fetch blobs from these peers or the step's leader; the batch, or the step if `waiting` is None, waits."""
        (step if waiting is None else waiting).missing = True
        key = next(self._numbers)
        self._fetches[key] = (step, waiting)
        programs_of = step.number if waiting is None and step.opened.programs else 0
        return FetchBlobs(key, blobs, [PeerId(each) for each in (*holders, step.leader)], programs_of)

    def refetch_missing(self, step: HostedStep, needed: Sequence[tuple[str, int]]) -> list[Effect]:
        """Fetch again what a step still misses, since the running fetches may ask a leader that is gone.

        Args:
            needed: blobs of the step's captured values.
        """
        for key in [key for key, (each, _) in self._fetches.items() if each is step]:
            del self._fetches[key]
        holders = step.opened.holders
        effects: list[Effect] = []
        if step.missing:
            effects.append(self.fetch(step, None, needed, holders))
        for waiting in step.queue:
            if waiting.missing:
                effects.append(self.fetch(step, waiting, waiting.batch.blobs, [*waiting.batch.holders, *holders]))
        return effects

    def ended(self, key: int) -> tuple[HostedStep, WaitingBatch | None] | None:
        """Remove a fetch that has ended; return the step and batch that waited, or None if nobody does any more."""
        return self._fetches.pop(key, None)


class PoolBatches:
    """Batches by their number in the pool.

    The pool knows a batch by a number of this peer; the leader gets its own numbers. Results of a replicated step are
    retained until they are durable elsewhere, and nothing is sent while the step has no leader.
    """

    def __init__(self, retained: RetainedResults, me: PeerId) -> None:
        self._me = me
        self._retained = retained
        self._steps: dict[int, HostedStep] = {}

    def __len__(self) -> int:
        return len(self._steps)

    def submit(self, step: HostedStep, waiting: WaitingBatch, gpus: tuple[str, ...]) -> SubmitBatch:
        """Move a batch from its step's queue to the pool."""
        step.queue.remove(waiting)
        step.running[waiting.number] = RunningBatch(
            waiting.batch.batch, waiting.batch.items.numbers, gpus, waiting.batch.blobs
        )
        self._steps[waiting.number] = step
        return SubmitBatch(waiting.number, step.number, waiting.batch, waiting.buffers, gpus)

    def step_number(self, number: int) -> int:
        """Number in the pool of a batch's step; 0 if the batch is gone."""
        step = self._steps.get(number)
        return 0 if step is None else step.number

    def begun(self, number: int) -> list[Effect]:
        """Report that a worker process began a batch."""
        step = self._steps.get(number)
        if step is None:
            return []
        batch = step.running[number]
        batch.begun = True
        if step.orphaned_at is not None or not batch.wanted:
            return []
        return [SendToLeader(step.leader, BatchesBegun(step.opened.step, [batch.number]))]

    def done(self, number: int, results: TaskResults, buffers: Sequence[Buffer]) -> list[Effect]:
        """Report results of items of a batch; their `step` and `number` are filled in here."""
        step = self._steps.get(number)
        if step is None or not step.running[number].wanted:
            return []
        sent = 0
        if connected := step.running[number].connected:
            connected.difference_update(results.items.numbers)
            # Unless they are noted, giving way would return these items as unfinished.
            step.running[number].settled.update(results.items.numbers)
        step.returns_files = bool(results.blobs) and step.leader != self._me
        if step.replicated or step.is_counted:
            step.running[number].settled.update(results.items.numbers)
        if step.replicated and not results.failures:
            sent = step.sent = step.sent + 1
            heard_by = step.term if step.orphaned_at is None else None
            self._retained.add(step.key, (step.opening, sent), results, buffers, heard_by, step.origin)
        if step.orphaned_at is not None:
            return []
        message = msgspec.structs.replace(results, step=step.opened.step, number=sent)
        return [SendToLeader(step.leader, message, buffers)]

    def on_taken_back(self, number: int, items: Iterable[int]) -> None:
        """Note items that were taken back from the pool; `TaskHost.recalled` follows."""
        step = self._steps.get(number)
        if step is not None and (step.replicated or step.is_counted):
            step.running[number].settled.update(items)

    def ended(self, number: int, now: float) -> None:
        """Drop a batch that will report nothing more."""
        step = self._steps.pop(number, None)
        if step is not None:
            step.note_demand(now)
            step.running.pop(number, None)
            step.active_at = now

    def forget(self, step: HostedStep) -> None:
        """Drop the batches of a step that has ended."""
        for number in step.running:
            self._steps.pop(number, None)

    def check(self) -> None:
        """Assert the invariants."""
        for number, step in self._steps.items():
            assert number in step.running
