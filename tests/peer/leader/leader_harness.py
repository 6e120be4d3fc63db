"""Fixture for job leaders without peers or processes: a test says what happens, and checks the effects."""

import itertools
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from meshwit import events
from meshwit.lang import compiled_script as ir
from meshwit.lang.check.checker import compile_script
from meshwit.lang.limits import DEFAULT_LIMITS, JobLimits
from meshwit.lang.runtime.task_packing import pack
from meshwit.lang.runtime.task_unpacking import load_task
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.effects import (
    Effect,
    EmitEvent,
    JobEnded,
    PrepareStep,
    RunInline,
    SendToWorker,
    StepOver,
)
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.script.journal import Answer, Journal
from meshwit.peer.leader.steps.item_estimates import ItemEstimates
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.peer.protocol.tasks import CancelItems, CloseStep, ReturnItems
from meshwit.peer.sched.effects import Assign
from meshwit.plugins import Controller, Int, activity, requires_memory
from meshwit.plugins.grid import Grid
from meshwit.plugins.registry import Registry
from meshwit.plugins.special import Parallel, Special, Transform
from meshwit.plugins.variables import Variables

GIB = 2**30
HERE = PeerId("here")


class Lab(Controller):
    """Activities for these tests."""

    @activity
    def Double(self, x: Int) -> Int:
        """Doubles a number."""
        return x * 2

    @activity(work=float)
    def Weigh(self, x: Int) -> Int:
        """Negates a number; the estimated work is the number."""
        return -x

    @activity(local=True)
    def Read(self, x: Int) -> Int:
        """Runs on the leader's device only."""
        return x + 1

    @activity(once=True)
    def Send(self, x: Int) -> Int:
        """Must not run twice."""
        return x

    @requires_memory("8GiB")
    @activity
    def Heavy(self, x: Int) -> Int:
        """Requires memory."""
        return x * 3


REGISTRY = Registry([Variables(), Special(), Parallel(), Transform(), Grid(), Lab()])
OFFER = REGISTRY.offer


def options(strategy: str = "Balanced", **fields: object) -> str:
    """Write `ProcessingOptions` as in a script."""
    named = [f", {name}: {str(value).lower() if isinstance(value, bool) else value}" for name, value in fields.items()]
    return f'ProcessingOptions("{strategy}"{"".join(named)})'


def grid(count: int, call: str = "Lab.Double(x)", **fields: object) -> str:
    """Write a Grid step over 0, 1, ..., in equal shares, whose results are `ys`."""
    return f"IntCollection:ys = Grid.ForEach(x in Int.Range(0, {count}), {options(**fields)}) => {call};"


def peer(name: str, slots: int = 1, **more: Any) -> WorkerPeer:
    """A worker; `here` is the leader's own device."""
    return WorkerPeer(PeerId(name), name, slots, home=name == "here", **more)


class LabEstimates(ItemEstimates):
    """Estimates from the activities."""

    def work(self, call: ir.Invoke, item: Any) -> float | None:
        work = REGISTRY.implementations[call.activity.name, call.form].work
        return None if work is None else work(item)


class LeaderHarness:
    """A job and its leader; every method checks the leader's invariants.

    Attributes:
        events: all events so far.
        ended_steps: (step, cancelled) for each `CloseStep`.
        prepared: the latest `PrepareStep` by step.
        openings: (peer, step) for each `PrepareStep`.
        items: values by step and number.
        given: assigned batches that `takes` has not returned yet, in order.
        held: unsettled items by peer and step.
        asked: (peer, message) for each `ReturnItems` without an answer yet.
        dropped: (peer, item) for each `CancelItems`.
    """

    def __init__(
        self,
        body: str,
        *,
        slots: int = 2,
        workers: Mapping[str, int] | Sequence[WorkerPeer] | None = None,
        journal: Journal | None = None,
        limits: JobLimits = DEFAULT_LIMITS,
        defaults: StepSettings = StepSettings(),  # noqa: B008 - frozen
        owners: Mapping[str, ControllerVersion] | None = None,
        jobs: str = "",
    ) -> None:
        text = f"Job:Main()\n{{\n{body}\n}}\n{jobs}"
        self.program = compile_script(text, OFFER)
        self.now = 0.0
        self.events: list[events.JobEvent] = []
        self.prepared: dict[int, PrepareStep] = {}
        self.openings: list[tuple[str, int]] = []
        self.items: dict[tuple[int, int], Any] = {}
        self.given: list[Assign] = []
        self.held: dict[tuple[str, int], dict[int, int]] = {}
        self.asked: list[tuple[PeerId, ReturnItems]] = []
        self.dropped: list[tuple[str, int]] = []
        self.ended_steps: list[tuple[int, bool]] = []
        self.over_steps: list[StepOver] = []
        self.inline: list[RunInline] = []
        self.over = False
        if not isinstance(workers, Sequence):
            workers = [peer(name, count) for name, count in (workers or {"here": slots}).items()]
        self.leader = JobLeader(
            self.program,
            "Main",
            [],
            workers=workers,
            numbers=itertools.count(1),
            peer="here",
            limits=limits,
            defaults=defaults,
            journal=journal,
            estimates=LabEstimates(),
            owners=owners,
        )
        self.apply(self.leader.start(0.0))

    def apply(self, effects: list[Effect]) -> None:
        """Apply the leader's effects."""
        self.leader.check()
        for effect in effects:
            assert not self.over, "nothing is asked for after the end"
            match effect:
                case EmitEvent(event=event):
                    assert event.at == self.now
                    self.events.append(event)
                case PrepareStep(peer=who, step=step):
                    self.prepared[step] = effect
                    self.openings.append((who, step))
                    self.held[who, step] = {}
                case Assign(peer=who, step=step, batch=batch, numbers=numbers):
                    self.items |= {(step, number): item for number, item in zip(numbers, effect.items, strict=True)}
                    self.held[who, step].update(dict.fromkeys(numbers, batch))
                    self.given.append(effect)
                case SendToWorker(peer=who, message=ReturnItems() as message):
                    self.asked.append((who, message))
                case SendToWorker(peer=who, message=CancelItems(step=step, items=items)):
                    for number in items.numbers:
                        self.dropped.append((who, number))
                        self.held.get((who, step), {}).pop(number, None)
                case SendToWorker(peer=who, message=CloseStep(step=step, cancel=cancel)):
                    del self.held[who, step]
                    self.ended_steps.append((step, cancel))
                case StepOver():
                    self.over_steps.append(effect)
                    self.given = [each for each in self.given if each.step != effect.step]
                case RunInline():
                    self.inline.append(effect)
                case JobEnded():
                    self.over = True

    # --- what happens ----------------------------------------------------------------------------------------

    def takes(self, *peers: str) -> list[Assign]:
        """Batches assigned since the last call, to these peers or to all."""
        taken = [each for each in self.given if not peers or each.peer in peers]
        self.given = [each for each in self.given if each not in taken]
        return taken

    def begins(self, *batches: Assign) -> None:
        """Begin batches."""
        for batch in batches:
            self.apply(self.leader.begun(batch.step, batch.peer, [batch.batch], self.now))

    def returns(self, *batches: Assign, only: slice = slice(None), **how: Any) -> None:
        """Begin and end batches, or a part of each, one message for each."""
        for batch in batches:
            self.begins(batch)
            self.ends(*batch.numbers[only], at=batch.peer, step=batch.step, **how)

    def ends(
        self,
        *numbers: int,
        at: str = "here",
        step: int = 1,
        failing: dict[int, str] | None = None,
        kind: str = "raised",
        seconds: float = 0.001,
        printed: dict[int, str] | None = None,
    ) -> None:
        """Report outcomes of items in one message from a peer; `failing` gives messages by item number."""
        faults = {n: TaskFault(kind, why, "Traceback", "", 1) for n, why in (failing or {}).items() if n in numbers}
        values = [None if n in faults else self.value(step, n) for n in numbers]
        took = [seconds] * len(values)
        who = PeerId(at)
        for number in numbers:
            self.held.get((at, step), {}).pop(number, None)
        self.apply(
            self.leader.results(
                number=step,
                peer=who,
                numbers=numbers,
                values=values,
                seconds=took,
                faults=faults,
                outputs=printed or {},
                worker=1,
                now=self.now,
            )
        )

    def value(self, step: int, number: int) -> Any:
        """Result of an item."""
        return self.function(step)(self.items[step, number])

    def function(self, step: int) -> Callable[[Any], Any]:
        """The function that a worker process would run for a step."""
        prepared = self.prepared[step]
        return load_task(pack(prepared.task), prepared.captured, OFFER, OFFER.implementation)

    def works(self, *peers: str) -> LeaderHarness:
        """Let peers run what they hold, in turn, and answer the leader, until nothing is left."""
        while True:
            self.answers()
            holding = [each for each, items in self.held.items() if items and (not peers or each[0] in peers)]
            if not holding:
                return self
            for who, step in holding:
                held = self.held.get((who, step))
                if held:
                    number, batch = next(iter(held.items()))
                    self.apply(self.leader.begun(step, PeerId(who), [batch], self.now))
                    self.ends(number, at=who, step=step)

    def answers(self, begun: Mapping[str, Sequence[int]] | None = None) -> None:
        """Let peers return the items that they were asked for, except those in `begun`."""
        asked, self.asked = self.asked, []
        for who, message in asked:
            held = self.held.get((who, message.step))
            if held is None:
                continue
            numbers = message.items.numbers
            back = [each for each in numbers if each in held and each not in (begun or {}).get(who, ())]
            for number in back:
                del held[number]
            self.given = [each for each in self.given if each.peer != who or not set(each.numbers) <= set(back)]
            self.apply(self.leader.given_back(message.step, who, back, self.now))

    def joins(self, name: str, slots: int = 1, **more: Any) -> None:
        """Add a worker, or change what it offers."""
        self.apply(self.leader.worker_joined(peer(name, slots, **more), self.now))

    def leaves(self, name: str) -> None:
        """Lose a worker and its batches."""
        self.held = {key: items for key, items in self.held.items() if key[0] != name}
        self.given = [each for each in self.given if each.peer != name]
        self.asked = [each for each in self.asked if each[0] != name]
        self.apply(self.leader.worker_left(PeerId(name), self.now))

    def refuses(self, name: str, why: str, step: int = 1) -> None:
        """Let a worker refuse a step."""
        self.held.pop((name, step), None)
        self.given = [each for each in self.given if (each.peer, each.step) != (name, step)]
        self.apply(self.leader.refused(step, PeerId(name), why, self.now))

    def beats(self, *names: str, until: float) -> None:
        """Let time pass while only these peers send heartbeats, ten times a second."""
        while self.now < until:
            self.at(min(until, self.now + 0.1))
            for name in names:
                self.apply(self.leader.heard(PeerId(name), self.now))

    def at(self, now: float) -> LeaderHarness:
        """Set the clock, and call the leader if its deadline has passed."""
        self.now = now
        deadline = self.leader.next_deadline()
        if deadline is not None and deadline <= now:
            self.apply(self.leader.tick(now))
        return self

    def run_timers(self) -> LeaderHarness:
        """Go from deadline to deadline until there is none."""
        while (deadline := self.leader.next_deadline()) is not None:
            self.at(deadline)
        return self

    def pauses(self) -> None:
        self.apply(self.leader.pause(self.now))

    def resumes(self) -> None:
        self.apply(self.leader.resume(self.now))

    def cancels(self) -> None:
        self.apply(self.leader.cancel(self.now))

    def answers_inline(self, value: object) -> None:
        effect = self.inline.pop(0)
        self.apply(self.leader.on_inline_result(effect.path, Answer(value), self.now))

    # --- what is to be seen ----------------------------------------------------------------------------------

    @property
    def state(self) -> str:
        return self.leader.state.value

    @property
    def variables(self) -> dict[str, Any]:
        return self.leader.variables()

    def events_of(self, *kinds: type) -> list[Any]:
        """Events of these kinds, in order."""
        return [event for event in self.events if isinstance(event, kinds)]

    def holds(self, name: str, step: int = 1) -> list[int]:
        """Unsettled items of a peer."""
        return sorted(self.held.get((name, step), ()))
