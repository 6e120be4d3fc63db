"""A job borrows from honest lenders, and from lenders that falsify results."""

from typing import Final

from meshwit.outcome import JobState
from simulations.borrowing_job import BorrowingJob, ModelWorker, square
from simulations.scenario import Figure, Run, Scenario

BORROWED: Final = 1000
COUNT: Final = BORROWED * 3 // 2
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
        has_failed = job.leader.state is JobState.FAILED
        run.expect(not (job.blocked and wrong) or has_failed, "a job passed with a result of a lender that was caught")
        run.sample(f"caught falsifying {name}", 100.0 * bool(job.blocked))
        run.sample(f"job failed, falsifying {name}", 100.0 * has_failed)
    job = _start(run, 0.0, parties=1, record=0)
    run.simulation.run_until(lambda: sum(worker.done for worker in job.lenders) >= BORROWED // 2, 3600.0, 0.1)
    job.perform(job.leader.cancel(run.simulation.now))
    kept = job.incidents.borrowed.lenders["lender0"]["items"]
    run.sample("kept after cancelling halfway", 100 * kept / sum(worker.done for worker in job.lenders))


def _start(run: Run, false_share: float, *, parties: int, record: int) -> BorrowingJob:
    rng = run.simulation.rng(f"lender {run.simulation.now}")

    def compute(item: int) -> int:
        return square(item) + (rng.random() < false_share)

    workers = [ModelWorker(f"member{at}") for at in range(run.size)]
    slots, items = 8 * run.size // parties, BORROWED // parties
    for name in (f"lender{at}" for at in range(parties)):
        workers.append(ModelWorker(name, name, compute, slots, record=record, leaves_after=items))
    return BorrowingJob(run.simulation, workers, COUNT)


def _borrow(run: Run, false_share: float, *, parties: int = 1, record: int = 0) -> tuple[BorrowingJob, int, int]:
    """The finished job, the number of wrong results that it used, and the number of tasks beyond one per item."""
    job = _start(run, false_share, parties=parties, record=record)
    results = job.finish()
    wrong = sum(result.value != square(result.number) for result in job.released)
    if job.leader.state is JobState.COMPLETED:
        run.expect(sum(value != square(item) for item, value in enumerate(results)) == wrong, "a result was changed")
    else:
        run.expect(bool(job.blocked and job.released), "the job did not complete")
    run.expect(bool(job.blocked) or sum(worker.done for worker in job.lenders) == BORROWED, "too few borrowed")
    return job, wrong, sum(worker.done for worker in job.workers) - COUNT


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
        Figure("job failed, falsifying 10 %", "mean", "%"),
        Figure("job failed, falsifying 10 %, long record", "mean", "%"),
        Figure("job failed, falsifying 1 %", "mean", "%"),
        Figure("kept after cancelling halfway", "mean", "%", 50.0, at_least=True),
    ),
    sizes=(2,),
    long_seeds=200,
)
