"""A job borrows from honest lenders, and from lenders that falsify results."""

from __future__ import annotations

from typing import Final

from meshwit.outcome import JobState
from simulations.borrowing_job import BorrowingJob, ModelWorker, square
from simulations.scenario import Figure, Run, Scenario

BORROWED: Final = 1000
LONG_RECORD: Final = 100_000


def play_verification(run: Run) -> None:
    """Each job has the same number of borrowed items: its lenders leave after them."""
    for name, parties in (("one honest lender", 1), ("two honest lenders", 2)):
        job, wrong, repeated = _borrow(run, 0.0, parties=parties)
        run.expect(not (wrong or job.blocked), "honest work was refused or changed")
        run.sample(f"recomputed, {name}", 100 * repeated / BORROWED)
    run.sample("false results used, all falsified", _borrow(run, 1.0, record=LONG_RECORD)[1] + _borrow(run, 1.0)[1])
    for name, share, record in (("10 %", 0.1, 0), ("10 %, long record", 0.1, LONG_RECORD), ("1 %", 0.01, 0)):
        job, wrong, _ = _borrow(run, share, record=record)
        run.expect(not (job.blocked and wrong), "a blocked lender's result was used")
        run.sample(f"caught falsifying {name}", 100.0 * bool(job.blocked))


def _borrow(run: Run, false_share: float, *, parties: int = 1, record: int = 0) -> tuple[BorrowingJob, int, int]:
    """The finished job, its number of wrong results, and the number of tasks beyond one per item."""
    rng, count = run.simulation.rng(f"lender {run.simulation.now}"), BORROWED * 3 // 2

    def compute(item: int) -> int:
        return square(item) + (rng.random() < false_share)

    workers = [ModelWorker(f"member{at}") for at in range(run.size)]
    slots, items = 8 * run.size // parties, BORROWED // parties
    for name in (f"lender{at}" for at in range(parties)):
        workers.append(ModelWorker(name, name, compute, slots, record=record, leaves_after=items))
    job = BorrowingJob(run.simulation, workers, count)
    wrong = sum(value != square(item) for item, value in enumerate(job.finish()))
    run.expect(job.leader.state is JobState.COMPLETED, "the job did not complete")
    run.expect(bool(job.blocked) or sum(each.done for each in workers if each.party) == BORROWED, "too few borrowed")
    return job, wrong, sum(each.done for each in workers) - count


VERIFICATION: Final = Scenario(
    "verification",
    "Jobs borrow 1,000 items from lenders that falsify none, some or all of them.",
    play_verification,
    (
        Figure("recomputed, one honest lender", "mean", "%", 10.0),
        Figure("recomputed, one honest lender", "max", "%"),
        Figure("recomputed, two honest lenders", "mean", "%", 10.0),
        Figure("false results used, all falsified", "sum", "", 0),
        Figure("caught falsifying 10 %", "mean", "%", 99.0, at_least=True),
        Figure("caught falsifying 10 %, long record", "mean", "%", 99.0, at_least=True),
        Figure("caught falsifying 1 %", "mean", "%"),
    ),
    sizes=(2,),
    long_seeds=200,
)
