"""Fixture for takeovers: leaders of one job, one after the other, and peers that carry out their effects.

The records of each leader are cut where a log might end when its peer dies; the next leader starts from all records
before the cuts.
"""

import itertools
import random
import uuid
from collections.abc import Sequence
from typing import Any

from leader_harness import OFFER, LabEstimates

from meshwit.lang.check.checker import compile_script
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.control import Failed
from meshwit.lang.runtime.task_packing import pack
from meshwit.lang.runtime.task_unpacking import load_task
from meshwit.model.ids import PeerId
from meshwit.outcome import TaskFault
from meshwit.peer.leader.effects import (
    Effect,
    EmitEvent,
    JobEnded,
    PrepareStep,
    RecordAnswer,
    RecordConclusion,
    RecordIntent,
    RecordResults,
    RecordSleep,
    RunInline,
    SendToWorker,
    StepOver,
)
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.script.journal import Answer, Journal
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.tasks import CancelItems, CloseStep, HeldBatch, ReturnItems, span
from meshwit.peer.sched.effects import Assign

DEN = PeerId("den")
ACTS_MAX = 5_000


def compile_job(body: str, jobs: str = "") -> CompiledScript:
    """Compile a script of one job, and more."""
    return compile_script(f"Job:Main()\n{{\n{body}\n}}\n{jobs}", OFFER)


def journal_of(kept: Sequence[Any]) -> Journal:
    """Make the journal of these records."""
    journal = Journal()
    for effect in kept:
        match effect:
            case RecordAnswer():
                journal.record(effect.path, effect.answer)
            case RecordResults():
                journal.record_items(effect.path, list(effect.numbers), list(effect.values))
            case RecordConclusion():
                journal.conclude(effect.path, effect.failure)
            case RecordSleep():
                journal.sleep(effect.path, effect.until)
            case RecordIntent():
                journal.intend(effect.path, effect.numbers, effect.peer)
    return journal


class LeaderTerm:
    """One leader and its peers, which carry out its effects in order.

    Attributes:
        kept: records of this leader, in order.
        work: unfinished items by peer and step, then batch.
        begun: (peer, step, batch) that worker processes have.
        ran: (path, item) in the order of computation.
        intents: those that are not durable yet.
        events: the events.
    """

    def __init__(
        self,
        program: CompiledScript,
        arguments: Sequence[Any] = (),
        *,
        offer: Any = OFFER,
        home: str = "here",
        others: Sequence[str] = ("den",),
        view: Sequence[Any] = (),
        journal: Journal | None = None,
        now: float = 0.0,
        **more: Any,
    ) -> None:
        self.program, self.arguments, self.offer = program, arguments, offer
        self.now = now
        self.home = home
        self.view = list(view)
        self.kept: list[Any] = []
        self.answered: set[tuple[int, ...]] = set()
        self.functions: dict[int, Any] = {}
        self.work: dict[tuple[str, int], dict[int, dict[int, Any]]] = {}
        self.prepared: dict[int, PrepareStep] = {}
        self.openings: list[PrepareStep] = []
        self.begun: set[tuple[str, int, int]] = set()
        self.held: dict[tuple[str, tuple[int, ...], int], dict[int, Any]] = {}
        self.ran: list[tuple[tuple[int, ...], int]] = []
        self.asked_inline: list[tuple[int, ...]] = []
        self.intents: list[RecordIntent] = []
        self.sent: list[Assign] = []
        self.ended: list[CloseStep] = []
        self.dropped: list[tuple[str, list[int]]] = []
        self.events: list[Any] = []
        self.over = False
        self.known_records = self.view
        self.leader = JobLeader(
            program,
            next(iter(program.jobs)),
            arguments,
            numbers=itertools.count(1),
            peer=home,
            estimates=LabEstimates(),
            workers=[WorkerPeer(PeerId(name), name, 2, home=name == home) for name in (home, *others)],
            journal=journal_of(view) if journal is None else journal,
            replicated=True,
            **more,
        )

    def starts(self, elapsed: float = 0.0) -> LeaderTerm:
        self.apply(self.leader.start(self.now, elapsed))
        return self

    def apply(self, effects: list[Effect]) -> None:
        """Apply the leader's effects."""
        pending = list(effects)
        while pending:
            effect = pending.pop(0)
            assert not self.over, "nothing is asked for after the end"
            match effect:
                case PrepareStep(peer=who, step=step, path=path, adopted=adopted):
                    self.prepared[step] = effect
                    self.openings.append(effect)
                    work = self.work.setdefault((who, step), {})
                    for old, new in adopted:
                        work[new] = self.held.pop((who, path, old))
                case Assign(peer=who, step=step, batch=batch):
                    self.sent.append(effect)
                    items = dict(zip(effect.numbers, effect.items, strict=True))
                    self.work[who, step].setdefault(batch, {}).update(items)
                case SendToWorker(peer=who, message=ReturnItems(step=step, items=items)):
                    pending += self._gives_back(who, step, items.numbers)
                case SendToWorker(peer=who, message=CancelItems(step=step, items=items)):
                    self.dropped.append((who, list(items.numbers)))
                    self._takes(who, step, items.numbers)
                case SendToWorker(peer=who, message=CloseStep(step=step) as message):
                    self.ended.append(message)
                    self.work.pop((who, step))
                case RunInline(path=path):
                    self.asked_inline.append(path)
                    known = Answer(evaluate_inline(effect))
                    pending += self.leader.on_inline_result(path, known, self.now)
                case RecordIntent():
                    self.kept.append(effect)
                    self.intents.append(effect)
                case RecordAnswer() | RecordResults() | RecordConclusion() | RecordSleep():
                    self._note(effect)
                case EmitEvent(event=event):
                    self.events.append(event)
                case JobEnded():
                    self.over = True
                case StepOver():
                    pass
        self.leader.check()

    def _note(self, effect: Any) -> None:
        assert 0 <= effect.since <= len(self.answered)
        assert effect.path not in self.answered, "results come before the conclusion, and answers once"
        if isinstance(effect, RecordAnswer | RecordConclusion):
            self.answered.add(effect.path)
        self.kept.append(effect)

    def _gives_back(self, who: str, step: int, numbers: Sequence[int]) -> list[Effect]:
        back = []
        for batch, items in self.work.get((who, step), {}).items():
            if (who, step, batch) not in self.begun:
                back += [number for number in numbers if number in items]
        self._takes(who, step, back)
        return self.leader.given_back(step, PeerId(who), back, self.now)

    def _takes(self, who: str, step: int, numbers: Sequence[int]) -> None:
        for items in self.work.get((who, step), {}).values():
            for number in numbers:
                items.pop(number, None)

    # --- what happens ----------------------------------------------------------------------------------------

    def finishes(self, who: str, step: int, batch: int, number: int) -> None:
        """End one item at a peer."""
        if (who, step, batch) not in self.begun:
            self.begun.add((who, step, batch))
            self.apply(self.leader.begun(step, PeerId(who), [batch], self.now))
        item = self.work[who, step][batch].pop(number)
        prepared = self.prepared[step]
        self.ran.append((prepared.path, number))
        if step not in self.functions:
            task = pack(prepared.task)
            self.functions[step] = load_task(task, prepared.captured, self.offer, self.offer.implementation)
        faults, value = {}, None
        try:
            value = self.functions[step](item)
        except (ValueError, Failed) as reason:
            faults = {number: TaskFault("raised", str(reason))}
        self.apply(
            self.leader.results(
                number=step,
                peer=PeerId(who),
                numbers=[number],
                values=[value],
                seconds=[0.01],
                faults=faults,
                outputs={},
                worker=0,
                now=self.now,
            )
        )

    def durable(self) -> None:
        """Make all intents durable."""
        intents, self.intents = self.intents, []
        for intent in intents:
            self.apply(self.leader.intended(intent.step, intent.peer, intent.numbers, self.now))

    def unfinished(self) -> list[tuple[str, int, int, int]]:
        """Unfinished items of all peers."""
        return [
            (who, step, batch, number)
            for (who, step), batches in self.work.items()
            for batch, items in batches.items()
            for number in items
        ]

    def act_randomly(self, rng: random.Random) -> bool:
        """Let something random happen; False if nothing can."""
        self.durable()
        while self.leader.wants_turn:
            self.apply(self.leader.turn(self.now))
        due = self.leader.next_deadline()
        could = self.unfinished()
        if could and (due is None or rng.random() < 0.8):
            _, step, _, _ = rng.choice(could)  # the first of its items, so that the same one fails first in every run
            self.finishes(*min((each for each in could if each[1] == step), key=lambda each: each[3]))
        elif due is not None:
            self.advance(due - self.now)
        return not self.over and (due is not None or bool(could))

    def advance(self, seconds: float) -> None:
        """Let time pass while all peers send heartbeats."""
        self.now += max(0.0, seconds)
        for name in list(self.leader.names):
            self.apply(self.leader.heard(name, self.now))
        self.apply(self.leader.tick(self.now))

    def loses(self, name: str) -> None:
        """Lose a peer."""
        self.work = {key: batches for key, batches in self.work.items() if key[0] != name}
        self.apply(self.leader.worker_left(PeerId(name), self.now))

    def ends(self, rng: random.Random | None = None) -> LeaderTerm:
        """Run the job to its end."""
        rng = rng or random.Random(0)
        for _ in range(ACTS_MAX):
            if self.over or not self.act_randomly(rng):
                return self
        raise AssertionError(f"the job does not end: {self.unfinished()}, {self.leader.next_deadline()} at {self.now}")

    # --- what is left ----------------------------------------------------------------------------------------

    def fail_over(self, home: str, *, cut: int | None = None, now: float = 0.0, **more: Any) -> LeaderTerm:
        """Let this leader's peer die, and start the next leader from its first `cut` records."""
        view = self.view + (self.kept if cut is None else self.kept[:cut])
        others = [name for name in self.leader.names if name not in (home, self.home)]
        return LeaderTerm(
            self.program, self.arguments, offer=self.offer, home=home, others=others, view=view, now=now, **more
        )

    def hand_over(self, successor: LeaderTerm) -> None:
        """Let the peers tell the next leader which batches they hold."""
        for (who, step), batches in self.work.items():
            path = self.prepared[step].path
            held = []
            for batch, items in batches.items():
                if items and who != self.home:
                    held.append(HeldBatch(batch, span(list(items)), (who, step, batch) in self.begun))
                    successor.held[who, path, batch] = dict(items)
            successor.apply(successor.leader.held(PeerId(who), path, held, successor.now))

    @property
    def elapsed(self) -> float:
        return self.leader.elapsed(self.now)

    def events_of(self, kind: type) -> list[Any]:
        """Events of a kind, in order."""
        return [event for event in self.events if isinstance(event, kind)]

    def ending(self) -> tuple[Any, ...]:
        """Outcome of the job."""
        it = self.leader
        return it.state.value, it.variables(), it.returned, it.failure.message if it.failure is not None else None


def evaluate_inline(effect: RunInline) -> Any:
    """Random values of inline activities, as a function of the place in the script."""
    name, function = effect.call.activity.name, OFFER.implementation(effect.call.activity.name, effect.call.form)
    if name == "NewGuid":
        return uuid.uuid5(uuid.NAMESPACE_OID, str(effect.path))
    return function(*effect.arguments)


def recorded(kept: Sequence[Any]) -> set[tuple[tuple[int, ...], int]]:
    """Items that need not run any more; a call counts as item 0."""
    found = {(each.path, number) for each in kept if isinstance(each, RecordResults) for number in each.numbers}
    return found | {(each.path, 0) for each in kept if isinstance(each, RecordAnswer)}


def run_with_takeovers(
    program: CompiledScript, arguments: Sequence[Any], offer: Any, rng: random.Random, terms: int
) -> LeaderTerm:
    """Run a job under so many leaders, each of which dies at some point; recorded items never run again."""
    term = LeaderTerm(program, arguments, offer=offer, home="p0", others=["p1", "p2", "p3"]).starts()
    for number in range(1, terms):
        for _ in range(rng.choice((0, 1, 3, 10, 30))):
            if term.over or not term.act_randomly(rng):
                break
        cut = rng.randint(0, len(term.kept))
        elapsed = term.elapsed
        after = term.fail_over(f"p{number}", cut=cut, now=rng.choice((0.0, 1000.0)))
        reported = list(after.view)
        for effect in term.kept[cut:]:  # retained by a worker, or replicated to another peer
            if isinstance(effect, RecordResults) and rng.random() < 0.5:
                reported.append(effect)
                after.apply(after.leader.learned(effect.path, effect.numbers, effect.values, after.now))
        if rng.random() < 0.7:
            term.hand_over(after)
        term = after.starts(elapsed + rng.choice((0.0, 0.5)))
        term.known_records = reported
    term.ends(rng)
    return term


def assert_nothing_repeated(term: LeaderTerm) -> None:
    assert not set(term.ran) & recorded(term.known_records)
    answered = {each.path for each in term.view if isinstance(each, RecordAnswer)}
    assert not set(term.asked_inline) & answered
    own = {each.path for each in term.kept if isinstance(each, RecordAnswer | RecordConclusion)}
    assert not own & {each.path for each in term.view if isinstance(each, RecordAnswer | RecordConclusion)}
