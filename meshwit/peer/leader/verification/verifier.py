"""Decides which results of lenders a job uses. Core.

A result cannot be taken back once it is recorded, written or printed. So a lender's results are held until its step
has nothing else to run and every sampled item has been recomputed. For a sampled item, the member's result is used.
A lender's failures never count: those items run on a member.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from meshwit import events
from meshwit.model.display_text import count_text
from meshwit.model.ids import PeerId
from meshwit.model.outsiders import is_outsider
from meshwit.peer.leader.effects import BlockLender, CreditLender, Effect, EmitEvent, ItemResult, ReleaseResults
from meshwit.peer.leader.steps.dispatcher import Dispatcher
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.leader.verification.loans import BorrowingStep, Check, Comparison, IncomparableError, Loan
from meshwit.peer.leader.verification.sampling import draw, sampling_chance
from meshwit.peer.sched.ledger import ItemState

CONFIRMING_RUNS_MIN: Final = 3
CONFIRMING_RUNS_MAX: Final = 200
CONFIRMING_S: Final = 15.0
"""A mismatch is confirmed when members agree for this long. A few runs of a random yes or no often agree."""
MATCHES_MIN: Final = 2
"""Before any result of a loan is used. A lender can predict only the first."""
VARIED_MIN: Final = 3
"""This many samples that vary at home take the place of the matches."""
FAILURES_MAX: Final = 3
"""A lender leaves the step when its failures exceed its results by this many."""
HELD_BYTES_MAX: Final = 1 << 30
"""In memory, divided among the lenders of a step. One that exceeds its part leaves."""
PATIENCE_TASKS: Final = 3
PATIENCE_MIN_S: Final = 30.0
PATIENCE_UNMEASURED_S: Final = 600.0
"""Idle members wait for lenders for a few of their own tasks, or this long if no task has ended."""


class ResultVerifier:
    """Verifies the borrowed work of one job.

    Args:
        effects: the leader's list, to which effects are appended.
        elapsed: seconds since the job started, at a time.

    Attributes:
        grace_s: how long an idle step waits for further items before it releases results.
        due: when `advance` is needed without a report.
        failure: why the job must fail; empty while it need not.
    """

    def __init__(self, dispatcher: Dispatcher, effects: list[Effect], elapsed: Callable[[float], float]) -> None:
        self.grace_s = 0.0
        self.due: float | None = None
        self.failure = ""
        self._dispatcher, self._effects, self._elapsed = dispatcher, effects, elapsed
        self._steps: dict[int, BorrowingStep] = {}
        self._records: Counter[str] = Counter()
        self._names: dict[str, str] = {}
        self._used_unverified: Counter[str] = Counter()

    # --- reports ---------------------------------------------------------------------------------------------------

    def lender_reported(
        self, run: StepRun, peer: PeerId, results: Sequence[ItemResult], error: str, failed: Collection[int], size: int,
        comparison: Comparison, now: float,
    ) -> tuple[list[int], list[float]]:  # fmt: skip
        """Hold or sample a lender's results, which take `size` bytes. Returns their items and durations.

        `error` is that of one of the `failed` items.
        """
        if peer not in run.workers:
            return [], []
        step, ledger = self._step(run), run.scheduler.ledger
        loan = step.loans.setdefault(peer, Loan(peer, run.lenders[peer]))
        given = {each.number: each for each in results if ledger.is_held_by(each.number, peer)}
        shapes = {item: comparison.shape(each.value) for item, each in given.items() if item not in failed}
        good = [given[item] for item, shape in shapes.items() if shape is not None and item not in step.at_home]
        items = [each.number for each in good]
        unused = sorted(given.keys() - items)
        seconds = run.scheduler.observed_s(peer, items, [each.seconds for each in good], now)
        effects = run.scheduler.finished(peer, items, seconds, now) if items else []
        effects += run.scheduler.failed(peer, unused, False, now) if unused else []
        self._dispatcher.carry_out(run, effects, now)
        for item in unused:
            loan.failed += shapes.get(item) is None
            step.recompute(item)
        for each, took in zip(good, seconds, strict=True):
            loan.held[each.number] = each._replace(seconds=took), (shape := shapes[each.number])
            if self._is_sampled(run, loan, each.number) or shape not in loan.shapes:
                step.sample(loan, each.number)
            loan.shapes.add(shape)
        loan.received += len(good)
        loan.held_bytes += size
        if loan.failed >= loan.received + FAILURES_MAX:
            self._dismiss(run, peer, f"failed {count_text(loan.failed, 'item')}: {error}".removesuffix(": "), now)
        elif loan.held_bytes > HELD_BYTES_MAX / len(step.loans):
            self._dismiss(run, peer, "has sent as many results as can be held for verification", now)
        return items, seconds

    def recompute(self, run: StepRun, items: Iterable[int]) -> None:
        """Replace released results whose files could not be written."""
        for item in items:
            self._step(run).recompute(item)

    def _is_sampled(self, run: StepRun, loan: Loan, item: int) -> bool:
        lender = loan.lender
        record = max(lender.record, self._records[lender.party])
        self._records[lender.party] = record + 1
        return lender.verify_all or draw(lender.secret, run.number, item) < sampling_chance(record)

    def member_reported(
        self, run: StepRun, peer: PeerId, results: Sequence[ItemResult], comparison: Comparison, now: float
    ) -> set[int]:
        """Compare a member's results with the sampled ones. Returns the items whose results must not be used yet."""
        step, withheld = self._step(run), set()
        for each in results:
            if not run.scheduler.ledger.is_held_by(each.number, peer):
                if each.number in step.checks or any(each.number in loan.held for loan in step.loans.values()):
                    withheld.add(each.number)  # a duplicate run that the lender won
            elif (check := step.checks.get(each.number)) and self._needs_rerun(
                step, check, peer, each, comparison, now
            ):
                withheld.add(each.number)
                self._dispatcher.carry_out(run, run.scheduler.finished(peer, [each.number], [each.seconds], now), now)
                step.waiting.appendleft(each.number)
        return withheld

    def _needs_rerun(
        self, step: BorrowingStep, check: Check, peer: PeerId, own: ItemResult, comparison: Comparison, now: float
    ) -> bool:
        loan, shape = check.loan, comparison.shape(own.value)
        if shape is None:
            return False
        try:
            varies = bool(check.members and comparison.difference(check.first, own.value))
            difference = "" if varies else comparison.difference(own.value, check.claimed)
        except IncomparableError as reason:
            self.reject(loan.lender.party, f"sent results that cannot be compared: {reason}", now)
            return False
        if not difference:
            del step.checks[own.number]
            step.own_shapes.add(shape)
            step.varies |= varies
            loan.matched += not varies
            loan.varied += varies
            loan.confirming_s = 0.0 if varies else loan.confirming_s
            loan.unreported.update(items=1, verified=not varies, not_reproducible=varies)
            loan.own_s[peer] = loan.own_s.get(peer, 0.0) + own.seconds
            return False
        check.first = check.first if check.members else own.value
        check.members.append(peer)
        loan.confirming_s += own.seconds
        if (runs := len(check.members)) < (
            CONFIRMING_RUNS_MAX if loan.confirming_s < CONFIRMING_S else CONFIRMING_RUNS_MIN
        ):
            return True
        devices = count_text(len(set(check.members)), "device")
        mismatch = f"sent a result for item {own.number} that differs from {runs} equal runs on {devices} of this mesh"
        if not step.varies:
            self._block(loan, mismatch)  # all members can read this reason, so it quotes no result
        self.reject(loan.lender.party, f"{mismatch} ({difference})", now, blocked=not step.varies)
        return False

    # --- consequences ----------------------------------------------------------------------------------------------

    def _block(self, loan: Loan, reason: str) -> None:
        self._effects.append(BlockLender(loan.lender.party, reason))
        if used := self._used_unverified[loan.lender.party]:
            self.failure = (
                f"the lender {loan.lender.name} is blocked ({reason}), and this job has already used "
                f"{count_text(used, 'unverified result')} from it. Run all of the job again; resuming would keep them"
            )

    def reject(self, party: str, reason: str, now: float, *, blocked: bool = False) -> None:
        """Recompute the unverified results of all devices of a party, and give them no more work."""
        self._dispatcher.drop_party(party, now)
        if used := self._used_unverified.pop(party, 0):
            reason += f", after the job had used {count_text(used, 'unverified result')} from it"
            event = events.Borrowed(self._names[party], reason=reason, blocked=blocked, at=self._elapsed(now))
            self._effects.append(EmitEvent(event))
        for step in self._steps.values():
            for loan in [each for each in step.loans.values() if each.lender.party == party]:
                del step.loans[loan.peer]
                sampled = [item for item, check in step.checks.items() if check.loan is loan]
                for item in sampled:
                    del step.checks[item]
                for item in loan.held:
                    step.recompute(item)
                loan.unreported.update(items=(count := len(sampled) + len(loan.held)), discarded=count)
                self._report(step.run, loan, now, reason, blocked)

    def _dismiss(self, run: StepRun, peer: PeerId, reason: str, now: float) -> None:
        self._dispatcher.dismiss(run, peer, reason, now)
        peers = {self._dispatcher.names[peer]: reason}
        self._effects.append(EmitEvent(events.PeersLeftOut(run.activity, peers, at=self._elapsed(now))))

    def _report(self, run: StepRun, loan: Loan, now: float, reason: str = "", blocked: bool = False) -> None:
        counts = {name: run.shown(int(count)) for name, count in loan.unreported.items()}
        event = events.Borrowed(loan.lender.name, reason=reason, blocked=blocked, at=self._elapsed(now), **counts)
        self._effects.append(EmitEvent(event))
        loan.unreported.clear()

    # --- progress --------------------------------------------------------------------------------------------------

    def _step(self, run: StepRun) -> BorrowingStep:
        if run.number not in self._steps:
            self._steps[run.number] = BorrowingStep(run)
        return self._steps[run.number]

    def advance(self, now: float) -> None:
        """Assign recomputations, drop late lenders and release results. Call it after every event."""
        self.due = None
        if not self._dispatcher.has_borrowed:
            return
        running = [run for run in self._dispatcher.steps.values() if run.lenders and run.fault is None]
        self._steps = {run.number: self._step(run) for run in running}
        for step in self._steps.values():
            while step.waiting and step.run.settled(step.waiting[0]):
                step.waiting.popleft()
            if step.waiting or step.run.scheduler.unsettled:
                step.drained_at = None
            else:
                self._conclude(step, now)
        for step in self._steps.values():
            self._assign(step, now)
            self._limit_waiting(step, now)
            step.run.held = {peer: len(loan.held) for peer, loan in step.loans.items() if loan.held}

    def _assign(self, step: BorrowingStep, now: float) -> None:
        run, waiting = step.run, step.waiting
        while waiting:
            check = step.checks.get(waiting[0])
            if (room := run.scheduler.room_for_repeats(run.lenders, check.members if check else ())) is None:
                return
            peer, count = room
            taken = dict.fromkeys(waiting.popleft() for _ in range(min(count, len(waiting))))
            states = run.scheduler.ledger.states
            if items := [item for item in taken if states[item] >= ItemState.FINISHED and not run.settled(item)]:
                self._dispatcher.carry_out(run, run.scheduler.repeat(peer, items, now), now)

    def _limit_waiting(self, step: BorrowingStep, now: float) -> None:
        """A lender could keep its items forever, and still send heartbeats."""
        run, scheduler = step.run, step.run.scheduler
        busy = [peer for peer in run.workers if scheduler.has_batches(peer)]
        if not (busy and all(map(is_outsider, busy)) and scheduler.has_other(run.lenders.keys())):
            step.idle_since = None
            return
        if step.idle_since is None or step.idle_since[1] != run.total:
            step.idle_since = now, run.total
        task_s = min(scheduler.generous_task_s(peer) for peer in run.workers if not is_outsider(peer))
        patience_s = max(PATIENCE_MIN_S, PATIENCE_TASKS * task_s) if task_s else PATIENCE_UNMEASURED_S
        if self._is_due(step.idle_since[0] + patience_s, now):
            step.idle_since = None
            for peer in busy:
                self._dismiss(run, peer, f"still had items when this mesh had been idle for {patience_s:.0f} s", now)

    def _is_due(self, at: float, now: float) -> bool:
        if at > now:
            self.due = min(at, self.due or at)
        return at <= now

    def _conclude(self, step: BorrowingStep, now: float) -> None:
        """Release the held results of an idle step, unless more must be sampled first."""
        while step.checks:
            item, check = next(iter(step.checks.items()))
            self.reject(check.loan.lender.party, f"sent a result for item {item}, which failed in this mesh", now)
        if step.drained_at is None:
            step.drained_at = now
        if any(loan.held for loan in step.loans.values()) and not self._is_due(step.drained_at + self.grace_s, now):
            return
        for loan in step.loans.values():
            self._complete_sample(step, loan)
        if step.waiting:
            return
        step.at_home.clear()
        for loan in step.loans.values():
            if loan.held or loan.unreported:
                self._release(step.run, loan, now)

    def _complete_sample(self, step: BorrowingStep, loan: Loan) -> None:
        """Sample all results of shapes that no member has produced, and otherwise one more if there are too few."""
        items = [item for item, (_, shape) in loan.held.items() if shape not in step.own_shapes]
        if loan.held and not items and loan.matched < MATCHES_MIN and loan.varied < VARIED_MIN:
            items = [min(loan.held, key=lambda item: draw(loan.lender.secret, step.run.number, item))]
        for item in items:
            step.sample(loan, item)

    def _release(self, run: StepRun, loan: Loan, now: float) -> None:
        results = [each for each, _ in loan.held.values()]
        loan.held, loan.held_bytes = {}, 0
        self._names[loan.lender.party] = loan.lender.name
        self._used_unverified[loan.lender.party] += len(results)
        loan.unreported["items"] += len(results)
        count = loan.unreported["items"]
        own_s = {peer: seconds * count / (loan.matched + loan.varied) for peer, seconds in loan.own_s.items()}
        self._effects.append(CreditLender(loan.peer, run.number, count, own_s, run.settings.resources.cores))
        self._report(run, loan, now)
        if results:
            self._effects.append(ReleaseResults(run.number, loan.peer, results))
