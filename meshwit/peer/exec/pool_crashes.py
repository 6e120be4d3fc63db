"""Decides what the death of a worker process costs: which task is charged, and when the next process may start.

The task at fault is charged with one kill and runs again, alone; after as many kills as its step allows it fails. A
task that exceeded a limit, or had connected, fails at once. Tasks that had not run, or whose results had not been
sent, return to the front of the queue without a charge. If processes die one after another without a result in between,
or do not start at all, the next start is delayed, longer each time.
"""

from typing import Final, NamedTuple

from meshwit.peer.exec.messages import TaskFailure
from meshwit.peer.exec.pool_effects import Effect
from meshwit.peer.exec.pool_state import PoolState, RunRecord, Slot, Verdict

KILLS_MAX: Final = 2
"""A task that kills this many worker processes fails."""
LOAD_DEATHS_MAX: Final = 2
"""A step whose loading kills this many worker processes fails."""
START_FAILURES_MAX: Final = 3
"""Failed starts in a row after which all waiting tasks fail, with the stderr of the process."""
BARREN_DEATHS_FREE: Final = 6
"""Deaths in a row without a single result in between, before new starts are delayed."""
BACKOFF_S: Final = 0.1
BACKOFF_MAX_S: Final = 5.0


class Death(NamedTuple):
    """The end of a worker process.

    Attributes:
        cause: a human-readable message: "killed by SIGSEGV".
        detail: the end of its output.
        serial: the run that it worked on, 0 for none; from the progress page, like the next two.
        position: the position that it worked on.
        loading_step: the step whose setup it was loading.
    """

    cause: str
    detail: str = ""
    serial: int = 0
    position: int = 0
    loading_step: int | None = None


class Deaths:
    """Judges deaths by the records of the pool, and counts those in a row."""

    def __init__(self, pool: PoolState) -> None:
        self._pool = pool
        self._start_failures = 0
        self._barren = 0

    def started(self) -> None:
        """A worker process is ready: starting works."""
        self._start_failures = 0

    def answered(self) -> None:
        """A result arrived, so worker processes are not crash-looping."""
        self._barren = 0

    def starting(self, slot: Slot, death: Death, now: float, effects: list[Effect]) -> None:
        """A worker process ended before it was ready."""
        self._start_failures += 1
        slot.not_before = _retry_at(self._start_failures, now)
        if self._start_failures >= START_FAILURES_MAX:
            reason = f"worker processes do not start: {death.cause}"
            self._fail_pending(None, TaskFailure("unstartable", "", reason, death.detail), slot, effects)

    def on_limit_kill(self, slot: Slot, run: RunRecord, verdict: Verdict, effects: list[Effect]) -> None:
        """A worker process that was killed over a limit has ended; its task may have ended just before."""
        if verdict.serial == run.serial and run.done <= verdict.position < run.stop:
            culprit = run.positions[verdict.position]
            self._pool.put_back(run, [p for p in run.rest() if p != culprit], effects)
            self._pool.fail(run.batch_id, (culprit,), verdict.failure, slot.index, effects)
        else:
            self._pool.put_back(run, run.rest(), effects)

    def running(self, slot: Slot, run: RunRecord, death: Death, now: float, effects: list[Effect]) -> None:
        """A worker process with a run died by itself."""
        self._barren += 1
        excess = self._barren - BARREN_DEATHS_FREE
        if excess > 0:
            slot.not_before = _retry_at(excess, now)
        if death.serial == run.serial:
            # It may have sent the result of that task. Then the next one is charged, which limits the cost of processes
            # that die between tasks.
            self._charge(slot, run, max(death.position, run.done), death, effects)
        elif death.loading_step == run.step_id:
            self._loading(slot, run, death, effects)
        elif excess > 0:
            self._charge(slot, run, run.done, death, effects)
        else:  # the process was dead before the run reached it
            self._pool.put_back(run, run.rest(), effects)

    def _charge(self, slot: Slot, run: RunRecord, at_fault: int, death: Death, effects: list[Effect]) -> None:
        """Charge the task at this position of the run, the likely cause of the death."""
        pool = self._pool
        batch = pool.batches.get(run.batch_id)
        if batch is None or not run.done <= at_fault < run.stop or run.positions[at_fault] in batch.dropped:
            pool.put_back(run, run.rest(), effects)
            return
        culprit = run.positions[at_fault]
        kills = batch.kills[culprit] = batch.kills.get(culprit, 0) + 1
        pool.put_back(run, [p for p in run.rest() if p != culprit], effects)
        step = pool.steps.get(run.step_id)
        if culprit in batch.connected or kills >= (KILLS_MAX if step is None else step.kills_max):
            times = "" if kills == 1 else f" {kills} times"
            failure = TaskFailure("killed", "", f"its worker process ended{times}: {death.cause}", death.detail)
            pool.fail(run.batch_id, (culprit,), failure, slot.index, effects)
        else:
            pool.pending.appendleft(pool.new_run(run.step_id, run.batch_id, (culprit,)))

    def _loading(self, slot: Slot, run: RunRecord, death: Death, effects: list[Effect]) -> None:
        step = self._pool.steps.get(run.step_id)
        if step is None:
            return
        step.load_deaths += 1
        self._pool.put_back(run, run.rest(), effects)
        if step.load_deaths >= LOAD_DEATHS_MAX:
            reason = f"loading it ends the worker process: {death.cause}"
            self._fail_pending(run.step_id, TaskFailure("unloadable", "", reason, death.detail), slot, effects)

    def _fail_pending(self, step_id: int | None, failure: TaskFailure, slot: Slot, effects: list[Effect]) -> None:
        pool = self._pool
        for run in [run for run in pool.pending if step_id is None or run.step_id == step_id]:
            pool.pending.remove(run)
            pool.fail(run.batch_id, run.rest(), failure, slot.index, effects)


def _retry_at(failures: int, now: float) -> float:
    return now + min(BACKOFF_S * 2.0 ** min(failures, 10), BACKOFF_MAX_S)
