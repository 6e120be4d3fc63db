"""Distribute a job's running steps over its workers. Core.

Each step's scheduler assigns items; the dispatcher turns its decisions into effects. A joining worker is offered to
every step it can run, and is removed when it leaves, freezes, rests or refuses. While the job is paused, all workers
count as having no slots: unstarted items are returned and running ones finish. Workers keep the batches they hold
for the previous leader.
"""

import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final, Protocol, assert_never

import msgspec

from meshwit.bench.cores import ALL_CORES
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.commands import Path
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.effects import Effect, PrepareStep, SendToWorker, StepOver
from meshwit.peer.leader.script.journal_effects import JournalEffects
from meshwit.peer.leader.script.recovered_work import RecoveredBatch, RecoveredWork
from meshwit.peer.leader.steps.awaited_workers import (
    find_awaited_activity,
    idle_clusters,
    restarted_workers,
    waiting_reason,
)
from meshwit.peer.leader.steps.caller_presence import CallerPresence
from meshwit.peer.leader.steps.eligibility import eligible_workers, left_to_worker, with_programs
from meshwit.peer.leader.steps.ineligibility_messages import explain_no_worker, explain_refusals
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.steps.worker_demand import WorkerDemand
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.peer.protocol.tasks import NO_ITEMS, CancelItems, CloseStep, ReturnItems, span
from meshwit.peer.rates.peer_speeds import BENCHMARK_ERROR
from meshwit.peer.sched import effects as sched
from meshwit.peer.sched.effects import Assign
from meshwit.requirements.installed_programs import PROGRAM, conditions
from meshwit.workspace.file_view.availability import FILE_VIEW, OBSTACLE, TURNED_OFF
from meshwit.workspace.file_view.view_or_copy import explain_copying

FEW_WORKERS: Final = 32
LARGE_HEARTBEAT_S: Final = 2.0
"""A step with more than `FEW_WORKERS` uses this slower heartbeat. A frozen worker holds only a small share of such a
step, and a killed one closes its link."""
BARRED_S: Final = 30.0
"""Initial bar, doubled on each repeat for the same peer and step. Shorter fails more items; longer idles a device
that was fixed."""

BORROWED_ITEMS_MIN: Final = 3
"""In a smaller step, all that a lender computes would be recomputed."""


class GiveUpItems(Protocol):
    """Callback for items abandoned because their peers were lost mid-run, each with its error."""

    def __call__(self, step: StepRun, faults: dict[int, TaskFault]) -> None: ...


class Dispatcher:
    """Distributes the steps of one job.

    Args:
        effects: the leader's list, to which effects are appended.
        owners: the local controller of each activity.
        journal_effects: records intents for items that must not run twice.
        give_up: called with items abandoned when a peer is lost.

    Attributes:
        steps: running steps by number.
        workers: peers by id.
        names: names of all peers that ever joined.
        recovered: batches held for the previous leader.
    """

    def __init__(
        self,
        effects: list[Effect],
        owners: Mapping[str, ControllerVersion],
        journal_effects: JournalEffects,
        give_up: GiveUpItems,
    ) -> None:
        self.steps: dict[int, StepRun] = {}
        self.workers: dict[PeerId, WorkerPeer] = {}
        self.names: dict[PeerId, str] = {}
        self.recovered = RecoveredWork()
        self.demand = WorkerDemand()
        self._journal_effects = journal_effects
        self._give_up = give_up
        self._pending_intents = PendingIntents()
        self._barred = BarredPeers()
        self._effects = effects
        self._owners = owners
        self._activities: dict[int, Sequence[Activity]] = {}
        self._calls: Counter[PeerId] = Counter()
        """Open single calls by the peer that has them."""
        self.on_open: Callable[[StepRun], None] = lambda _: None
        self.on_close: Callable[[StepRun], None] = lambda _: None
        self.on_lost: Callable[[StepRun, PeerId, float], None] = lambda *_: None
        """Called with the time when a member is lost while it runs items that will start again."""
        self.on_lost_claims: Callable[[StepRun, list[int], float], None] = lambda *_: None
        """Called with those of them that had connected."""
        self.paused = False
        self.has_borrowed = False
        self.caller: CallerPresence | None = None
        """Set for a stored map."""
        self._dropped_parties: set[str] = set()

    # --- steps -------------------------------------------------------------------------------------------------

    def eligible(self, step: StepRun, activities: Sequence[Activity]) -> list[WorkerPeer]:
        """Return the workers that can run a step, best first, and record in the step why the others cannot.

        A single call stays with its current peer. A new one goes to the leader's device if it has a free slot,
        otherwise to the peer with the shortest wait.
        """
        if step.number not in self.steps:
            step.settings = with_programs(step.settings, activities, self.workers.values())
        eligible, step.left_out = eligible_workers(self._willing_workers(step), activities, step.settings, self._owners)
        step.left_out |= {self.names.get(peer, peer): reason for peer, reason in step.refused.items()}
        if not step.single:
            return eligible
        holders = self.recovered.holders(step.path)
        if any(each.home for each in eligible):
            holders = list(step.workers) or holders
        return sorted(
            (each for each in eligible if each.id in holders), key=lambda each: holders.index(each.id)
        ) or self._least_busy(eligible, step.activity)

    def _willing_workers(self, step: StepRun) -> Iterable[WorkerPeer]:
        borrows = not step.is_complete or step.total >= BORROWED_ITEMS_MIN
        return (each for each in self.workers.values() if each.id not in step.refused and (borrows or not each.lender))

    def may_get_workers(self, step: StepRun, activities: Sequence[Activity]) -> bool:
        """True if a cluster could start a peer that runs a step, a search could find one, or one is awaited."""
        owners = [self._owners[each.name] for each in activities if each.name in self._owners]
        restarted = restarted_workers(self.workers.values(), owners)
        due, _ = eligible_workers(restarted, activities, step.settings, self._owners)
        step.away.update(each.id for each in due)  # so that the step also waits while they are gone
        if due or find_awaited_activity(activities, self.workers.values()):
            return True
        return self.demand.may_find(step, activities) or bool(self._name_clusters(step, activities))

    def _name_clusters(self, step: StepRun, activities: Sequence[Activity]) -> list[str]:
        """The clusters that have no peer now, but could start one that runs a step."""
        able, _ = eligible_workers(idle_clusters(self.workers.values()), activities, step.settings, self._owners)
        return [each.name for each in able]

    def why_unrunnable(self, step: StepRun) -> str:
        """Why no present, lost or future peer can run an open step; empty if one can."""
        if step.has_members or step.is_stuck or self.may_get_workers(step, activities := self._activities[step.number]):
            return ""
        if step.refused:
            return explain_refusals(activities, {self.names.get(peer, ""): why for peer, why in step.refused.items()})
        return explain_no_worker(self.workers.values(), activities, step.settings.requires, step.left_out)

    def why_waiting(self) -> str:
        """The `waiting_reason` of the first step that has one."""
        reasons = (
            waiting_reason(step, self.workers, self.names, self._name_clusters(step, activities), activities)
            for step, activities in ((step, self._activities[number]) for number, step in self.steps.items())
        )
        return next(filter(None, reasons), "")

    def _least_busy(self, eligible: Sequence[WorkerPeer], activity: str) -> list[WorkerPeer]:
        """Pick the peer for the next call. If the leader's device is not eligible, return all and let the scheduler
        choose."""
        if not any(each.home for each in eligible):
            return list(eligible)

        def wait(worker: WorkerPeer) -> tuple[bool, bool, float]:
            calls, slots = self._calls[worker.id], max(1, worker.slots)
            is_free = worker.home and calls < slots
            rests = not (worker.slots or worker.home)
            return rests, not is_free, (calls + 1) / slots / max(1e-9, worker.speed_at(activity).per_s)

        return [min(eligible, key=wait)]

    def add_fallback_peer(self, step: StepRun, peer: PeerId, now: float) -> None:
        """Add a fallback for a call whose peer fails or rests: the leader's device, whose failure is final, or any
        peer."""
        failed_at = self.workers.get(peer)
        if failed_at is not None and failed_at.home:
            return
        willing = (each for each in self._willing_workers(step) if each.id not in step.workers)
        others, _ = eligible_workers(willing, self._activities[step.number], step.settings, self._owners)
        if others:
            other = next((each for each in others if each.home), None) or self._least_busy(others, step.activity)[0]
            if other.home:
                step.judge = other.id
            self._join(step, other, now)

    def held_items(self, path: Path, activities: Sequence[Activity], settings: StepSettings) -> set[int]:
        """Items of a future step that eligible peers hold already."""
        settings = with_programs(settings, activities, self.workers.values())
        eligible, _ = eligible_workers(self.workers.values(), activities, settings, self._owners)
        batches = [batch for worker in eligible for batch in self.recovered.batches(path, worker.id)]
        return {number for batch in batches for number in batch.items.numbers}

    def open(self, step: StepRun, activities: Sequence[Activity], workers: Iterable[WorkerPeer], now: float) -> None:
        """Start a step on these workers."""
        self.steps[step.number] = step
        self._activities[step.number] = activities
        if self.caller is not None:  # calls may write files
            step.scheduler.forbid_duplicates()
        self.on_open(step)
        if any(activity.name.startswith("Python.") for activity in activities):
            step.scheduler.await_overdue()  # its calls may be of unrelated functions, and may have any effect
        if step.fault is None:
            for worker in workers:
                self._join(step, worker, now)
            self.apply_effects(step, step.scheduler.start(now), now)
            self.demand.watch(step, activities, now)

    def close(self, step: StepRun, *, cancel: bool) -> None:
        """Drop a step, and notify its workers."""
        self.on_close(step)
        del self.steps[step.number]
        if step.single:
            self._calls.subtract(step.workers.keys())
        del self._activities[step.number]
        self._pending_intents.forget(step.number)
        self._barred.forget(step.number)
        self.demand.forget(step.number)
        for peer in sorted(step.opened):
            self._effects.append(SendToWorker(peer, CloseStep(step.number, cancel)))
        seen = step.scheduler.seen()
        over = StepOver(step.number, step.activity, seen, step.items, step.lengths(), step.idle, step.program)
        self._effects.append(over)

    def pause(self, paused: bool, now: float) -> None:
        """Stop starting tasks, or start them again."""
        self.paused = paused
        for step in list(self.steps.values()):
            self.update_slots(step, now)

    # --- workers -----------------------------------------------------------------------------------------------

    def joined(self, worker: WorkerPeer, now: float) -> None:
        """Add a worker, or update what it can do."""
        if worker.lender and worker.lender.party in self._dropped_parties:
            return
        before = self.workers.get(worker.id)
        self.workers[worker.id] = worker
        self.names[worker.id] = worker.name
        if worker.home:
            self.demand.is_enabled = worker.finds_workers
            for number, step in self.steps.items():
                self.demand.watch(step, self._activities[number], now)
        changed = before is not None and (
            (before.capabilities, before.controllers, before.builds)
            != (worker.capabilities, worker.controllers, worker.builds)
        )
        for step in list(self.steps.values()):
            if before is None and worker.has_survived:
                step.withdraw_losses(worker.id)
            if changed and worker.id not in step.dismissed:
                step.refused.pop(worker.id, None)
            if worker.id in step.workers:
                step.scheduler.path_changed(worker.id, worker.path)
                if before is not None and before.slots != worker.slots:
                    self.granted(step.number, worker.id, worker.slots, now)
                    if step.single and not worker.slots:
                        self.add_fallback_peer(step, worker.id, now)
            elif self._is_eligible(step, worker):
                self._join(step, worker, now)
            self.replace_resting(step, now)

    def _is_eligible(self, step: StepRun, worker: WorkerPeer) -> bool:
        """As `eligible`, which takes time for every worker, and is only needed if they affect each other."""
        activities = self._activities[step.number]
        if step.single or step.settings.peers_max or worker.lender or worker.id in step.refused:
            return worker in self.eligible(step, activities)
        eligible, left_out = eligible_workers([worker], activities, step.settings, self._owners)
        step.left_out = {name: reason for name, reason in step.left_out.items() if name != worker.name} | left_out
        return bool(eligible)

    def replace_resting(self, step: StepRun, now: float) -> None:
        """In a step for a limited number of peers, one that rests gives up its place when its tasks have ended."""
        for peer in list(step.workers) if step.settings.peers_max and not step.single else ():
            if self.workers[peer].slots or step.scheduler.has_batches(peer):
                continue
            if any(w.slots and w.id not in step.workers for w in self.eligible(step, self._activities[step.number])):
                if peer in step.opened:
                    self._effects.append(SendToWorker(peer, CloseStep(step.number, False)))
                self._leave(step, peer, now)

    def left(self, peer: PeerId, now: float) -> None:
        """Remove a worker that is gone."""
        self.workers.pop(peer, None)
        self.recovered.left(peer)
        for step in list(self.steps.values()):
            if peer not in step.dismissed:
                step.refused.pop(peer, None)
            if peer in step.workers:
                step.away.add(peer)
                self.demand.worker_lost(step.number, now)
            self._leave(step, peer, now)

    def refused(self, number: int, peer: PeerId, reason: str, now: float) -> bool:
        """Take a step from a worker that refuses it; False if it did not have the step."""
        step = self.steps.get(number)
        if step is None or peer not in step.workers:
            return False
        step.refused[peer] = step.left_out[self.names.get(peer, peer)] = reason
        step.opened.discard(peer)
        if claimed := step.scheduler.assignments.list_claimed(peer):
            name = self.names.get(peer, peer)
            fault = TaskFault("killed", f"{name} ended it after it had connected, because it {reason}", peer=name)
            effects = step.fail(claimed, fault, now)
            self._give_up(step, dict.fromkeys(claimed, fault))
            self.apply_effects(step, [each for each in effects if not isinstance(each, sched.Drop)], now)
        if step.settings.once and peer not in step.begun_on and peer not in step.done_by:
            self._reclaim(step, peer, step.held_by(peer), now)
        self._leave(step, peer, now)
        return True

    def update_slots(self, step: StepRun, now: float) -> None:
        """Give the scheduler the slots that a step may use now."""
        for peer, slots in list(step.workers.items()):
            self._set_slots(step, peer, slots, now)

    def dismiss(self, step: StepRun, peer: PeerId, reason: str, now: float) -> None:
        """Take a step from a lender for good, and cancel its tasks."""
        step.dismissed.add(peer)
        if peer in step.opened:
            self._effects.append(SendToWorker(peer, CloseStep(step.number, True)))
        self.refused(step.number, peer, reason, now)

    def drop_party(self, party: str, now: float) -> None:
        """Give the lenders of a party no more work in this job."""
        self._dropped_parties.add(party)
        for peer in [each.id for each in self.workers.values() if each.lender and each.lender.party == party]:
            for step in self.steps.values():
                if peer in step.opened:
                    self._effects.append(SendToWorker(peer, CloseStep(step.number, True)))
            self.left(peer, now)

    def granted(self, number: int, peer: PeerId, slots: int, now: float) -> None:
        """Update the slots that a worker grants to a step."""
        step = self.steps.get(number)
        if step is None or peer not in step.workers:
            return
        before, step.workers[peer] = step.workers[peer], slots
        self._set_slots(step, peer, slots, now)
        if step.is_confined:
            self.update_slots(step, now)
        if slots > before and peer in step.opened and (self.paused or not step.scheduler.pending_count):
            self._effects.append(SendToWorker(peer, CancelItems(number, NO_ITEMS)))

    def _set_slots(self, step: StepRun, peer: PeerId, slots: int, now: float) -> None:
        self.apply_effects(
            step, step.scheduler.slots_changed(peer, self._usable_slots(step, peer, slots, now), now), now
        )

    def _usable_slots(self, step: StepRun, peer: PeerId, slots: int, now: float) -> int:
        """Slots of a worker that a step may use now."""
        if self._leaves_too_soon(step, peer, now):
            step.leaving.add(peer)
            return 0
        step.leaving.discard(peer)
        if self.paused or (step.number, peer) in self._barred or peer in step.retiring:
            return 0
        if not step.is_confined:
            return step.slots_of(slots)
        if step.has_home:
            return step.slots_of(slots) if peer == step.judge else 0
        is_chosen = peer == next((each for each, granted in step.workers.items() if granted), None)
        return min(1, slots) if is_chosen else 0

    def _leaves_too_soon(self, step: StepRun, peer: PeerId, now: float) -> bool:
        if (worker := self.workers.get(peer)) is None or worker.ends_at is None:
            return False
        return now + (step.settings.timeout_s or step.scheduler.generous_task_s(peer)) > worker.ends_at

    def bar(self, step: StepRun, errors: Mapping[PeerId, str], now: float) -> bool:
        """Leave peers out of a step for a while: each failed items that others finished, with that error.

        Returns:
            True if one of them was not left out before.
        """
        news = False
        for peer, error in errors.items():
            if peer in step.workers and (step.number, peer) not in self._barred:
                news = True
                seconds = self._barred.bar(step.number, peer, now)
                step.left_out[self.names.get(peer, peer)] = (
                    f"fails items that other devices finish ({error}); it is tried again in {seconds:.0f} s"
                )
                self._set_slots(step, peer, step.workers[peer], now)
        self._keep_one(step, now)
        return news

    def _keep_one(self, step: StepRun, now: float) -> None:
        """Give barred peers another chance if no others remain."""
        if step.workers and all((step.number, peer) in self._barred for peer in step.workers.keys() - step.lenders):
            for peer in list(step.workers):
                self._lift(step, peer, now)

    def _lift(self, step: StepRun, peer: PeerId, now: float) -> None:
        self._barred.lift(step.number, peer)
        step.left_out.pop(self.names.get(peer, peer), None)
        if peer in step.workers:
            self._set_slots(step, peer, step.workers[peer], now)

    def heard(self, peer: PeerId, now: float) -> None:
        """Note a sign of life."""
        for step in list(self.steps.values()):
            if peer in step.workers:
                self.apply_effects(step, step.scheduler.heard(peer, now), now)
                if self._leaves_too_soon(step, peer, now) != (peer in step.leaving):
                    self._set_slots(step, peer, step.workers[peer], now)

    def _offers_view(self, step: StepRun, worker: WorkerPeer) -> bool:
        """A step that asks for programs uses those of its workers."""
        home = next((other.capabilities for other in self.workers.values() if other.home), None) or {}
        if any(condition.name.startswith(PROGRAM) for condition in conditions(step.settings.requires)):
            return False
        is_able = worker.own and FILE_VIEW in home and not explain_copying(worker.capabilities or {}, home.get("arch"))
        return worker.home or (is_able and home.get(OBSTACLE) != TURNED_OFF)

    def _join(self, step: StepRun, worker: WorkerPeer, now: float) -> None:
        peers_max = step.settings.peers_max
        if peers_max and len(step.workers) >= peers_max:
            return
        if step.single and worker.id not in step.workers:
            self._calls[worker.id] += 1
        step.workers[worker.id] = worker.slots
        step.systems[worker.id] = str((worker.capabilities or {}).get("os", ""))
        step.away.discard(worker.id)
        if worker.lender:
            step.lenders[worker.id], self.has_borrowed = worker.lender, True
        if worker.own or worker.home:
            step.builders.add(worker.id)
        if self._offers_view(step, worker):
            step.viewers.add(worker.id)
        if worker.home and (step.settings.runs_programs or self.caller is CallerPresence.PRESENT):
            step.judge = worker.id
        if isinstance(memory := (worker.capabilities or {}).get("memory"), int):
            step.memory_of[worker.id] = memory
        usable = self._usable_slots(step, worker.id, worker.slots, now)
        prior = worker.speed_at(step.program)
        if step.settings.resources.cores >= ALL_CORES and prior.error >= BENCHMARK_ERROR:  # measured for one core
            prior = msgspec.structs.replace(prior, per_s=prior.per_s * max(1, worker.slots))
        held = self.recovered.take_batches(step.path, worker.id)
        # No slots yet if it holds items: else the scheduler would add new ones before those.
        slots = 0 if held else usable
        joined = step.scheduler.peer_joined(worker.id, slots, prior, now, worker.path, is_home=worker.home)
        self.apply_effects(step, joined, now)
        if held:
            self._adopt(step, worker.id, held, now)
            self.apply_effects(step, step.scheduler.slots_changed(worker.id, usable, now), now)

    def _leave(self, step: StepRun, peer: PeerId, now: float) -> None:
        if step.workers.pop(peer, None) is None:
            return
        if step.single:
            self._calls[peer] -= 1
        step.opened.discard(peer)
        step.recalled.pop(peer, None)
        step.retiring.pop(peer, None)
        self._withdraw_intents(step, peer, now)
        self.apply_effects(step, step.scheduler.peer_left(peer, now), now)
        for worker in self.workers.values():  # one beyond the limit may take its place
            missing = (step.settings.peers_max or step.single) and worker.id not in step.workers
            if missing and worker in self.eligible(step, self._activities[step.number]):
                self._join(step, worker, now)
        self._keep_one(step, now)
        if step.is_confined:
            self.update_slots(step, now)

    # --- batches held for the leader before --------------------------------------------------------------------

    def held(self, step: StepRun, peer: PeerId, now: float) -> None:
        """Adopt the batches that a worker holds of a running step, unless it has been given the step already."""
        if peer in step.workers:
            held = self.recovered.take_batches(step.path, peer)
            if held and peer not in step.opened:
                self._adopt(step, peer, held, now)

    def _adopt(self, step: StepRun, peer: PeerId, held: Sequence[RecoveredBatch], now: float) -> None:
        """Let a worker keep the items that no other peer has; it drops the rest."""
        adopted: list[tuple[int, int]] = []
        unwanted: list[int] = []
        for batch in held:
            numbers = [number for number in dict.fromkeys(batch.items.numbers) if step.pending(number)]
            number = step.scheduler.adopt(peer, numbers, batch.begun, now) if numbers else None
            if number is not None:
                adopted.append((batch.batch, number))
                unwanted += set(batch.items.numbers) - set(numbers)
        self._prepare(step, peer, adopted)
        if unwanted:
            self._effects.append(SendToWorker(peer, CancelItems(step.number, span(unwanted))))

    def prepare_ahead(self, step: StepRun) -> None:
        """Give a step without items to those of its workers that use the caller's own software."""
        for peer in sorted(set(step.workers) - step.opened):
            if peer in step.viewers or ((worker := self.workers.get(peer)) and worker.home):
                self._prepare(step, peer, [])

    def _prepare(self, step: StepRun, peer: PeerId, adopted: list[tuple[int, int]]) -> None:
        step.opened.add(peer)
        step.given_to.add(peer)
        if adopted:
            step.begun_on.add(peer)
        worker = self.workers.get(peer)
        programs = worker and left_to_worker(worker, self._activities[step.number], step.settings)
        heartbeat_s = LARGE_HEARTBEAT_S if len(step.workers) > FEW_WORKERS else 0.0
        step.scheduler.expect_silence(heartbeat_s)
        self._effects.append(
            PrepareStep(
                peer=peer,
                step=step.number,
                task=step.task,
                captured=step.captured,
                settings=step.settings,
                path=step.path,
                since=step.since,
                adopted=adopted,
                programs=str(programs or ""),
                plain_results=worker is not None and worker.plain_results,
                has_view=peer in step.viewers,
                heartbeat_s=heartbeat_s,
            )
        )

    # --- reports -----------------------------------------------------------------------------------------------

    def begun(self, number: int, peer: PeerId, batches: Iterable[int], now: float) -> None:
        """Note that a worker began batches."""
        step = self.steps.get(number)
        if step is not None:
            step.begun_on.add(peer)
            for batch in batches:
                self.apply_effects(step, step.scheduler.batch_started(peer, batch, now), now)

    def given_back(self, number: int, peer: PeerId, items: Sequence[int], now: float) -> None:
        """Take back items that a worker had not begun."""
        step = self.steps.get(number)
        if step is not None:
            self.apply_effects(step, step.scheduler.on_taken_back(peer, items, now), now)
            self.replace_resting(step, now)

    def tick(self, now: float) -> None:
        """Run the schedulers that are due, and lift expired bars on peers."""
        if not self.paused:
            self._effects += self.demand.start_rounds(now)
        for number, peer in self._barred.over(now):
            self._lift(self.steps[number], peer, now)
        for step in list(self.steps.values()):
            due = step.scheduler.next_deadline()
            if due is not None and due <= now:
                for peer in self._pending_intents.peers(step.number):  # silent, since nothing was sent to it yet
                    self.apply_effects(step, step.scheduler.heard(peer, now), now)
                self.apply_effects(step, step.scheduler.tick(now), now)

    def next_deadline(self) -> float | None:
        """Time at which `tick` is due."""
        earliest = self._barred.next_end()
        if not self.paused and (search_due := self.demand.next_deadline()) < (earliest or math.inf):
            earliest = search_due
        for step in self.steps.values():
            due = step.scheduler.next_deadline()
            if due is not None and (earliest is None or due < earliest):
                earliest = due
        return earliest

    # --- what schedulers decide --------------------------------------------------------------------------------

    def apply_effects(self, step: StepRun, effects: Sequence[sched.Effect], now: float) -> None:
        """Turn effects of a step's scheduler into the leader's."""
        further: list[sched.Effect] = []  # after the rest: what is set aside may just have been assigned again
        returned: list[tuple[PeerId, list[int]]] = []
        for effect in effects:
            match effect:
                case sched.Assign():
                    self._assign(step, effect)
                case sched.TakeBack(peer=peer, items=numbers):
                    unsent, sent = self._split_unsent(step, peer, numbers)
                    if sent or not unsent:
                        self._effects.append(SendToWorker(peer, ReturnItems(step.number, span(sent))))
                    returned.append((peer, unsent))
                case sched.Drop(peer=peer, items=numbers):
                    unsent, sent = self._split_unsent(step, peer, numbers)
                    if sent or not unsent:
                        self._effects.append(SendToWorker(peer, CancelItems(step.number, span(sent))))
                case sched.Lost(peer=peer):
                    faults, dropped = step.lost(effect, self.names.get(peer, peer), now)
                    if faults:
                        self._give_up(step, faults)
                    elif peer not in step.lenders:  # those come and go, and an item's error names its device
                        self.on_lost(step, peer, now)
                    further += dropped
                case sched.StepDone():
                    pass  # the step counts its outcomes itself
                case _:
                    assert_never(effect)
        if repeated := step.scheduler.take_lost_claims():
            self.on_lost_claims(step, repeated, now)
        for peer, unsent in returned:
            further += step.scheduler.on_taken_back(peer, unsent, now) if unsent else []
        if further:
            self.apply_effects(step, further, now)

    def _assign(self, step: StepRun, decided: sched.Assign) -> None:
        """Send a batch to a worker. If its items must not run twice, record the intent first."""
        if decided.peer not in step.opened:
            self._prepare(step, decided.peer, [])
        items = _pick(step.items, decided.numbers)
        assign = msgspec.structs.replace(decided, step=step.number, items=items)
        if step.settings.once and self._journal_effects.on:
            self._pending_intents.hold(assign)
            self._journal_effects.intended(step.path, step.number, assign.peer, assign.numbers)
        else:
            self._effects.append(assign)

    def intended(self, number: int, peer: PeerId, items: Sequence[int]) -> None:
        """Send the batch whose intent is recorded now, unless all of its items are settled."""
        step = self.steps.get(number)
        assign = self._pending_intents.release(number, peer, items)
        if step is not None and assign is not None and not all(step.settled(item) for item in assign.numbers):
            self._effects.append(assign)

    def _withdraw_intents(self, step: StepRun, peer: PeerId, now: float) -> None:
        """Return batches that were held back for a lost peer to the scheduler: they did not begin there."""
        self._reclaim(step, peer, self._pending_intents.withdraw(step.number, peer), now)

    def _reclaim(self, step: StepRun, peer: PeerId, numbers: Sequence[int], now: float) -> None:
        """Return items that never began on a departing peer to the scheduler."""
        if numbers:
            effects = step.scheduler.slots_changed(peer, 0, now)
            effects += step.scheduler.on_taken_back(peer, numbers, now)
            asked = [each for each in effects if isinstance(each, sched.TakeBack) and each.peer == peer]
            self.apply_effects(step, [each for each in effects if each not in asked], now)

    def _split_unsent(self, step: StepRun, peer: PeerId, numbers: Sequence[int]) -> tuple[list[int], Sequence[int]]:
        """Withdraw the items that were held back for a peer; return those, and the items that were sent."""
        unsent = self._pending_intents.withdraw(step.number, peer, set(numbers)) if step.settings.once else []
        return unsent, [number for number in numbers if number not in unsent] if unsent else numbers


def _pick(items: list[Any], numbers: Sequence[int]) -> list[Any]:
    if isinstance(numbers, range) and numbers.step == 1:
        return items[numbers.start : numbers.stop]
    return [items[number] for number in numbers]


class PendingIntents:
    """Batches that are held back, by step and peer."""

    def __init__(self) -> None:
        self._waiting: dict[int, dict[PeerId, list[Assign]]] = {}

    def hold(self, assign: Assign) -> None:
        """Hold a batch back."""
        self._waiting.setdefault(assign.step, {}).setdefault(assign.peer, []).append(assign)

    def release(self, step: int, peer: PeerId, numbers: Sequence[int]) -> Assign | None:
        """Remove and return the batch of exactly these items; None if it was withdrawn."""
        waiting = self._waiting.get(step, {}).get(peer, [])
        for assign in waiting:
            if list(assign.numbers) == list(numbers):
                waiting.remove(assign)
                return assign
        return None

    def withdraw(self, step: int, peer: PeerId, numbers: Collection[int] | None = None) -> list[int]:
        """Remove a peer's batches that hold any of these items, or all; return the items of those batches."""
        waiting = self._waiting.get(step, {}).get(peer, [])
        found = [each for each in waiting if numbers is None or any(number in numbers for number in each.numbers)]
        for assign in found:
            waiting.remove(assign)
        return [number for assign in found for number in assign.numbers]

    def peers(self, step: int) -> list[PeerId]:
        """Peers with batches of a step that are held back."""
        return [peer for peer, waiting in self._waiting.get(step, {}).items() if waiting]

    def forget(self, step: int) -> None:
        """Drop a step that has ended."""
        self._waiting.pop(step, None)


class BarredPeers:
    """Bars of all steps of one job."""

    def __init__(self) -> None:
        self._until: dict[tuple[int, PeerId], float] = {}
        self._count: dict[tuple[int, PeerId], int] = {}

    def __contains__(self, key: tuple[int, PeerId]) -> bool:
        return key in self._until

    def bar(self, step: int, peer: PeerId, now: float) -> float:
        """Bar a peer from a step; returns for how many seconds."""
        key = (step, peer)
        count = self._count[key] = self._count.get(key, 0) + 1
        seconds = BARRED_S * 2.0 ** min(count - 1, 10)
        self._until[key] = now + seconds
        return seconds

    def lift(self, step: int, peer: PeerId) -> None:
        """Give a peer another chance."""
        self._until.pop((step, peer), None)

    def over(self, now: float) -> list[tuple[int, PeerId]]:
        """Steps and peers whose bar has ended; they stay until `lift`."""
        return [key for key, until in self._until.items() if until <= now]

    def forget(self, step: int) -> None:
        """Drop the bars of a step that has ended."""
        for bars in (self._until, self._count):
            for key in [key for key in bars if key[0] == step]:
                del bars[key]

    def next_end(self) -> float | None:
        """When the next bar ends."""
        return min(self._until.values(), default=None)
