"""Decides which results of lenders a job uses. Core.

A result cannot be taken back once it is recorded, written or printed. So a lender's results are held in batches, and
a batch is released when its sample has been recomputed. For a sampled item, the member's result is used. Every part
of a result on which runs on members agree must match. A lender's failures never count: those items run on a member.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence, Set
from itertools import islice
from typing import Any, Final

from meshwit import events
from meshwit.model.display_text import count_text, one_line
from meshwit.model.ids import PeerId
from meshwit.model.outsiders import is_outsider
from meshwit.peer.leader.effects import BlockLender, CreditLender, Effect, EmitEvent, ItemResult, ReleaseResults
from meshwit.peer.leader.steps.dispatcher import Dispatcher
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.leader.verification.loans import (
    Batch,
    BorrowingStep,
    Check,
    Comparison,
    IncomparableError,
    Loan,
    ResultPart,
)
from meshwit.peer.leader.verification.sampling import draw, sampling_chance
from meshwit.peer.sched.assignments import ItemState

CONFIRMING_RUNS_MIN: Final = 3
CONFIRMING_RUNS_MAX: Final = 200
CONFIRMING_S: Final = 15.0
"""A mismatch is confirmed when members agree for this long. A few runs of a random yes or no often agree."""
MATCHES_MIN: Final = 2
"""Before any result of a loan is used. A lender can predict only the first."""
VARIED_MIN: Final = 3
"""This many samples that vary at home take the place of the matches."""
BATCH_ITEMS_MIN: Final = 8
BATCH_ITEMS_MAX: Final = 100
BATCH_SHARE: Final = 0.2
BATCH_MIN_S: Final = 2.0
"""A batch closes when it is this old and has this share of the lender's results, within these limits. Smaller batches
need more recomputation, since each has a sample; larger ones lose more work when a job is cancelled."""
UNCHECKED_SHOWN_MAX: Final = 5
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
        self,
        run: StepRun,
        peer: PeerId,
        results: Sequence[ItemResult],
        error: str,
        failed: Collection[int],
        size: int,
        comparison: Comparison,
        now: float,
    ) -> tuple[list[int], list[float]]:
        """Hold or sample a lender's results, which take `size` bytes. Returns their items and durations.

        `error` is that of one of the `failed` items.
        """
        if peer not in run.workers:
            return [], []
        step, assignments = self._step(run), run.scheduler.assignments
        loan = step.loans.setdefault(peer, Loan(peer, run.lenders[peer]))
        self._names[loan.lender.party] = loan.lender.name
        given = {each.number: each for each in results if assignments.is_held_by(each.number, peer)}
        shapes = {item: comparison.shape(each.value) for item, each in given.items() if item not in failed}
        good = [given[item] for item, shape in shapes.items() if shape is not None and item not in step.at_home]
        items = [each.number for each in good]
        unused = sorted(given.keys() - items)
        seconds = run.scheduler.observed_s(peer, items, [each.seconds for each in good], now)
        effects = run.scheduler.finished(peer, items, seconds, now) if items else []
        effects += run.scheduler.failed(peer, unused, False, now) if unused else []
        self._dispatcher.apply_effects(run, effects, now)
        for item in unused:
            loan.failed += shapes.get(item) is None
            step.recompute(item)
        batch = loan.open
        for result, took in zip(good, seconds, strict=True):
            batch.held[result.number] = result._replace(seconds=took), (shape := shapes[result.number])
            if self._is_sampled(run, loan, result.number) or shape not in loan.shapes:
                step.sample(loan, batch, result.number)
            loan.shapes.add(shape)
            batch.opened_at = min(batch.opened_at, now)
        loan.received += len(good)
        batch.items += items
        batch.size_bytes += size if good else 0
        if loan.failed >= loan.received + FAILURES_MAX:
            self._dismiss(run, peer, f"failed {count_text(loan.failed, 'item')}: {error}".removesuffix(": "), now)
        elif sum(held.size_bytes for held in loan.batches) > HELD_BYTES_MAX / len(step.loans):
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
        for result in results:
            if not run.scheduler.assignments.is_held_by(result.number, peer):
                if step.awaits(result.number):
                    withheld.add(result.number)  # a duplicate run that the lender won
            elif (check := step.checks.get(result.number)) and self._needs_rerun(
                step, check, peer, result, comparison, now
            ):
                withheld.add(result.number)
                self._dispatcher.apply_effects(
                    run, run.scheduler.finished(peer, [result.number], [result.seconds], now), now
                )
                step.waiting.appendleft(result.number)
        return withheld

    def _needs_rerun(
        self, step: BorrowingStep, check: Check, peer: PeerId, own: ItemResult, comparison: Comparison, now: float
    ) -> bool:
        loan, shape = check.loan, comparison.shape(own.value)
        if shape is None:
            return False
        was_disputed = bool(check.disputed)
        try:
            check.add_run(peer, own.value, comparison)
        except IncomparableError as reason:
            self.reject(loan.lender.party, f"sent results that cannot be compared: {reason}", now)
            return False
        step.varying_kinds |= {part.kind for part in check.varying}
        if not check.disputed:
            loan.confirming_s = 0.0 if was_disputed else loan.confirming_s
            loan.own_s[peer] = loan.own_s.get(peer, 0.0) + own.seconds
            step.own_shapes.add(shape)
            self._pass(step, own.number, check.is_conclusive(comparison), now)
            return False
        loan.confirming_s += own.seconds
        if len(check.members) < (CONFIRMING_RUNS_MAX if loan.confirming_s < CONFIRMING_S else CONFIRMING_RUNS_MIN):
            return True
        self._confirm_mismatch(step, check, own.number, comparison.files(own.value), now)
        return False

    # --- consequences ----------------------------------------------------------------------------------------------

    def _pass(self, step: BorrowingStep, item: int, is_conclusive: bool, now: float) -> None:
        """End a check that found no mismatch."""
        check = step.checks.pop(item)
        loan = check.loan
        check.batch.pending.remove(item)
        check.batch.passed += 1
        if is_conclusive:
            loan.matched += 1
        else:
            loan.varied += 1
        loan.unreported.update(items=1, verified=is_conclusive, not_reproducible=not is_conclusive)
        varying = {part.kind: part.name for part in sorted(check.varying, key=lambda part: part.name)}
        if is_conclusive or loan.lender.keep_unchecked:
            loan.unchecked = varying | loan.unchecked
            return
        reason = (
            "cannot be checked, because runs in this mesh differ from each other "
            f"in {_format_names(varying.values())}; "
            "--keep-unchecked would use its results anyway"
        )
        self._dismiss(step.run, loan.peer, reason, now)
        self._discard(step, loan, reason, now)

    def _confirm_mismatch(
        self, step: BorrowingStep, check: Check, item: int, files: Set[ResultPart], now: float
    ) -> None:
        lender = check.loan.lender
        runs, devices = len(check.members), count_text(len(set(check.members)), "device")
        mismatch = f"sent a result for item {item} that differs from {runs} equal runs on {devices} of this mesh"
        certain = [text for part, text in check.disputed.items() if part.kind not in step.varying_kinds]
        difference = next(iter(certain or check.disputed.values()))
        if blocked := bool(certain) and not lender.is_partner:
            self._effects.append(BlockLender(lender.party, mismatch))  # all members can read it, so it quotes no result
        if (certain or check.disputed.keys() & files) and (used := self._used_unverified[lender.party]):
            self.failure = (
                f"the lender {lender.name} {mismatch} ({difference}), and this job has already used "
                f"{count_text(used, 'unverified result')} from it. Run all of the job again; resuming would keep them"
            )
        self.reject(lender.party, f"{mismatch} ({difference})", now, blocked=blocked, differed=True)

    def reject(self, party: str, reason: str, now: float, *, blocked: bool = False, differed: bool = False) -> None:
        """Recompute the unverified results of all devices of a party, and give them no more work in this job."""
        self._dispatcher.drop_party(party, now)
        if used := self._used_unverified.pop(party, 0):
            reason += f", after the job had used {count_text(used, 'unverified result')} from it"
        if party in self._names:
            at = self._elapsed(now)
            event = events.Borrowed(self._names[party], reason=reason, blocked=blocked, differed=differed, at=at)
            self._effects.append(EmitEvent(event))
        for step in self._steps.values():
            for loan in [loan for loan in step.loans.values() if loan.lender.party == party]:
                self._discard(step, loan, "", now)

    def _discard(self, step: BorrowingStep, loan: Loan, reason: str, now: float) -> None:
        del step.loans[loan.peer]
        loan.unreported.update(items=loan.awaiting_count, discarded=loan.awaiting_count)
        for batch in loan.batches:
            for item in batch.pending:
                del step.checks[item]
            for item in batch.held:
                step.recompute(item)
        self._report(step.run, loan, now, reason)

    def _dismiss(self, run: StepRun, peer: PeerId, reason: str, now: float) -> None:
        self._dispatcher.dismiss(run, peer, reason, now)
        peers = {self._dispatcher.names[peer]: reason}
        self._effects.append(EmitEvent(events.PeersLeftOut(run.activity, peers, at=self._elapsed(now))))

    def _report(self, run: StepRun, loan: Loan, now: float, reason: str = "") -> None:
        counts: dict[str, Any] = {name: run.shown(int(count)) for name, count in loan.unreported.items()}
        unchecked = _format_names(loan.unchecked.values())
        event = events.Borrowed(loan.lender.name, reason=reason, unchecked=unchecked, at=self._elapsed(now), **counts)
        self._effects.append(EmitEvent(event))
        loan.unreported.clear()
        loan.unchecked.clear()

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
            self._reject_hidden_failures(step, now)
            is_drained = self._is_drained(step, now)
            for loan in step.loans.values():
                self._advance_batches(step, loan, is_drained, now)
            if is_drained and not step.waiting:
                step.at_home.clear()
        for step in self._steps.values():
            self._assign(step, now)
            self._limit_waiting(step, now)
            step.run.awaiting_count = sum(loan.awaiting_count for loan in step.loans.values())

    def _assign(self, step: BorrowingStep, now: float) -> None:
        run, waiting = step.run, step.waiting
        while waiting:
            check = step.checks.get(waiting[0])
            if (room := run.scheduler.room_for_repeats(run.lenders, check.members if check else ())) is None:
                return
            peer, count = room
            taken = dict.fromkeys(waiting.popleft() for _ in range(min(count, len(waiting))))
            states = run.scheduler.assignments.states
            if items := [item for item in taken if states[item] >= ItemState.FINISHED and not run.settled(item)]:
                self._dispatcher.apply_effects(run, run.scheduler.repeat(peer, items, now), now)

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

    def _reject_hidden_failures(self, step: BorrowingStep, now: float) -> None:
        """A sampled item that ended without a verdict has failed on the members."""
        is_idle = not (step.waiting or step.run.scheduler.unsettled)
        closed = [item for loan in step.loans.values() if loan.closed for item in islice(loan.closed.pending, 1)]
        for item in list(step.checks) if is_idle else filter(step.run.settled, closed):
            if check := step.checks.get(item):
                self.reject(check.loan.lender.party, f"sent a result for item {item}, which failed in this mesh", now)

    def _is_drained(self, step: BorrowingStep, now: float) -> bool:
        """True if a step has had nothing to run for `grace_s`, so that no batch can grow."""
        if step.waiting or step.run.scheduler.unsettled:
            step.drained_at = None
            return False
        if step.drained_at is None:
            step.drained_at = now
        holds = any(batch.held for loan in step.loans.values() for batch in loan.batches)
        return not holds or self._is_due(step.drained_at + self.grace_s, now)

    def _advance_batches(self, step: BorrowingStep, loan: Loan, is_drained: bool, now: float) -> None:
        """Close, sample and release a lender's batches, as far as possible."""
        while loan.closed or (loan.open.items and (is_drained or self._is_full(step, loan, now))):
            if loan.closed is None:
                loan.closed, loan.open = loan.open, Batch()
            if not loan.closed.pending:
                self._complete_sample(step, loan, loan.closed)
            if loan.closed.pending or self._is_disputed(step, loan.lender.party):
                return
            self._release(step.run, loan, loan.closed, now)
            loan.closed = None

    def _is_full(self, step: BorrowingStep, loan: Loan, now: float) -> bool:
        batch = loan.open
        if batch.size_bytes > HELD_BYTES_MAX / len(step.loans) / 4:
            return True
        count = min(max(BATCH_ITEMS_MIN, BATCH_SHARE * loan.received), BATCH_ITEMS_MAX)
        has_left = loan.peer not in step.run.workers
        return (has_left or len(batch.items) >= count) and self._is_due(batch.opened_at + BATCH_MIN_S, now)

    def _is_disputed(self, step: BorrowingStep, party: str) -> bool:
        """True while members repeat an item for which the party sent something else."""
        return any(check.disputed and check.loan.lender.party == party for check in step.checks.values())

    def _complete_sample(self, step: BorrowingStep, loan: Loan, batch: Batch) -> None:
        """Sample all results of shapes that no member has produced, and otherwise one more if there are too few."""
        items = [item for item, (_, shape) in batch.held.items() if shape not in step.own_shapes]
        has_enough = batch.passed and (loan.matched >= MATCHES_MIN or loan.varied >= VARIED_MIN)
        if batch.held and not (items or has_enough):
            items = [min(batch.held, key=lambda item: draw(loan.lender.secret, step.run.number, item))]
        for item in items:
            step.sample(loan, batch, item)

    def _release(self, run: StepRun, loan: Loan, batch: Batch, now: float) -> None:
        results = [result for result, _ in batch.held.values()]
        self._used_unverified[loan.lender.party] += len(results)
        loan.unreported["items"] += len(results)
        if not (count := loan.unreported["items"]):
            return
        own_s = {peer: seconds * count / (loan.matched + loan.varied) for peer, seconds in loan.own_s.items()}
        cores = run.settings.resources.cores
        self._effects.append(CreditLender(loan.peer, run.number, count, own_s, cores, batch.items))
        self._report(run, loan, now)
        if results:
            self._effects.append(ReleaseResults(run.number, loan.peer, results))


def _format_names(names: Iterable[str]) -> str:
    return ", ".join(one_line(name, 60) for name in islice(names, UNCHECKED_SHOWN_MAX))
