"""The interpreter: a core that runs a checked job, yields commands and is resumed with their results.

It does no I/O and reads no clock. It can be abandoned at any command: a new interpreter with the same parameters and
recorded results, by path, reaches the same point. Result order does not affect what the job computes
(`runtime.frames.BranchGroup`).
"""

import enum
import traceback
from collections import deque
from collections.abc import Sequence
from typing import Any

from meshwit.codec import CodecError
from meshwit.lang import compiled_script as ir
from meshwit.lang.control import Failed, Failure, Signal
from meshwit.lang.limits import DEFAULT_LIMITS, JobLimits
from meshwit.lang.offer import Offer
from meshwit.lang.runtime.commands import (
    CallCommand,
    ItemFailure,
    JobReturn,
    LimitExceeded,
    Path,
    Request,
    SleepCommand,
    StepCommand,
    Tracing,
    Withdrawal,
)
from meshwit.lang.runtime.frames import (
    AwaitTurn,
    Branch,
    BranchGroup,
    Fork,
    Push,
    Strand,
    Waiting,
    YieldTurn,
    job_frame,
)
from meshwit.lang.runtime.limit_meter import Meter
from meshwit.lang.runtime.statement_compiler import StatementCompiler


class InterpreterState(enum.Enum):
    """The state of a job."""

    RUNNING = "running"
    COMPLETED = "completed"
    FAILED = "failed"


class Interpreter:
    """Runs one job.

    Attributes:
        state: running, completed or failed.
        returned: the values of `Return`.
        failure: the cause, if the job failed.
    """

    def __init__(
        self,
        script: ir.CompiledScript,
        job: str,
        arguments: Sequence[Any],
        offer: Offer | None = None,
        limits: JobLimits = DEFAULT_LIMITS,
    ) -> None:
        self.job = script.jobs[job]
        self.state = InterpreterState.RUNNING
        self.returned: tuple[Any, ...] = ()
        self._last_variables: dict[str, Any] | None = None
        self.failure: Failure | None = None
        self._limits = limits
        self._meter = Meter(limits)
        self._requests: list[Request] = []
        compiler = StatementCompiler(script, offer or script.offer, self._meter, lambda it: self._requests.append(it))
        self._frame = job_frame(self.job, list(arguments), (), None, 0)
        self._waiting: dict[Path, Strand] = {}
        self._meter.held.add(self._frame.slots)
        code = compiler.main(job)
        root = code.run(self._frame) if code.waits else _run_plain(code.run, self._frame)
        self._root = Strand(root, None)
        self._ready: deque[tuple[Strand, Any, BaseException | None]] = deque([(self._root, None, None)])

    # --- driving -----------------------------------------------------------------------------------------------

    @property
    def ready(self) -> bool:
        """True if `advance` has something to do."""
        return self.state is InterpreterState.RUNNING and bool(self._ready)

    @property
    def has_yielded(self) -> bool:
        """True if the last `advance` stopped only to yield to other jobs."""
        return self._meter.steps >= self._meter.yield_at

    def advance(self) -> list[Request]:
        """Run until everything waits or it is time to yield; return the new requests in order."""
        self._meter.yield_at = self._meter.steps + self._limits.steps_per_turn
        while self._ready and self.state is InterpreterState.RUNNING and self._meter.steps < self._meter.yield_at:
            strand, value, error = self._ready.popleft()
            self._resume(strand, value, error)
        requests, self._requests = self._requests, []
        return requests

    def resolve(self, path: Path, value: Any) -> None:
        """Deliver a command's result. Ignored if the command was withdrawn."""
        strand = self._waiting.pop(path, None)
        if strand is not None:
            strand.waits_for = None
            self._ready.append((strand, value, None))

    def fail(self, path: Path, failure: Failure) -> None:
        """Fail a command; the script can catch this with `Try`."""
        strand = self._waiting.pop(path, None)
        if strand is not None:
            strand.waits_for = None
            self._ready.append((strand, None, Failed(failure)))

    def answer(self, path: Path, value: Any, failure: Failure | None) -> None:
        """Complete a command with the failure, or else the value."""
        if failure is not None:
            self.fail(path, failure)
        else:
            self.resolve(path, value)

    def waiting(self) -> list[Path]:
        """The paths of pending commands."""
        return list(self._waiting)

    def variables(self) -> dict[str, Any]:
        """The variables of the job's outer block; None for those without a value."""
        if self._last_variables is not None:
            return dict(self._last_variables)
        slots = self._frame.slots
        found = {name: None if slots[slot] is ir.UNSET else slots[slot] for name, slot, _ in self.job.results}
        if self.state is not InterpreterState.RUNNING:  # several ask at the end, and a long script has thousands
            self._last_variables = dict(found)
        return found

    def release(self) -> None:
        """Forgets the values of a job that has ended."""
        self._frame.slots[:] = [ir.UNSET] * len(self._frame.slots)
        self.returned, self._last_variables = (), None

    def check(self) -> None:
        """Check the invariant: a running job has work ready or a pending command."""
        if self.state is InterpreterState.RUNNING:
            assert self._ready or self._waiting, "the job waits for nothing"
        for path, strand in self._waiting.items():
            assert strand.waits_for == path

    # --- strands -----------------------------------------------------------------------------------------------

    def _resume(self, strand: Strand, value: Any, error: BaseException | None) -> None:
        while True:
            generator = strand.stack[-1]
            try:
                asked = generator.send(value) if error is None else generator.throw(error)
            except StopIteration as stop:
                strand.stack.pop()
                value, error = stop.value, None
            except LimitExceeded as exceeded:
                self._end(InterpreterState.FAILED, failure=exceeded.failure)
                return
            except (Failed, JobReturn) as reason:
                strand.stack.pop()
                value, error = None, reason.with_traceback(None)  # the cycle would keep all values alive
            except RecursionError:
                strand.stack.pop()
                value, error = None, Failed(Failure("the script is nested too deeply to run"))
            except CodecError as reason:
                self._end(InterpreterState.FAILED, failure=Failure(f"a worker sent a damaged result: {reason}"))
                return
            except Exception as bug:  # whatever is wrong here, nobody should wait for the job for ever
                message = f"bug in meshwit: {type(bug).__name__}: {bug}"
                self._end(InterpreterState.FAILED, failure=Failure(message, traceback=traceback.format_exc()))
                return
            else:
                value, error = None, None
                match asked:
                    case CallCommand() | StepCommand() | SleepCommand():
                        strand.waits_for = asked.path
                        self._waiting[asked.path] = strand
                        self._requests.append(asked)
                        return
                    case Tracing() | ItemFailure():
                        self._requests.append(asked)
                    case Push():
                        strand.stack.append(asked.generator)
                    case YieldTurn():
                        self._ready.append((strand, None, None))
                        return
                    case AwaitTurn(branch=branch):
                        if branch.index > branch.group.turn:
                            branch.group.waiting.setdefault(branch.index, []).append(strand)
                            return
                    case Fork(group=group):
                        self._fork(strand, group)
                        return
                continue
            if not strand.stack:
                self._on_strand_end(strand, value, error)
                return

    def _fork(self, strand: Strand, group: BranchGroup) -> None:
        strand.group = group
        group.strand = strand
        if group.limit == 0:
            self._join(group)
            return
        self._start_branches(group)

    def _start_branches(self, group: BranchGroup) -> None:
        while group.started < group.limit and len(group.strands) < self._limits.branches:
            index = group.started
            group.started += 1
            assert group.strand is not None
            child = Strand(group.start(index), Branch(group, index, group.strand.branch))
            group.strands[index] = child
            self._ready.append((child, None, None))

    def _on_strand_end(self, strand: Strand, value: Any, error: BaseException | None) -> None:
        if strand is self._root:
            self._on_root_end(error)
            return
        assert strand.branch is not None
        group, index = strand.branch.group, strand.branch.index
        if group.strands.pop(index, None) is None:
            return
        group.outcomes[index] = value if error is None else error
        group.ended += 1
        if group.is_exit(group.outcomes[index]):
            self._drop_branches(group, index + 1)
        self._pass_turn(group)
        self._start_branches(group)
        if group.turn >= group.limit:
            self._join(group)

    def _pass_turn(self, group: BranchGroup) -> None:
        while group.turn < group.limit and group.outcomes[group.turn] is not ir.UNSET:
            group.turn += 1
        # Several strands of one branch may wait: parallel blocks inside it have strands of their own.
        for strand in group.waiting.pop(group.turn, []):
            if strand.stack:  # otherwise it was stopped while it waited
                self._ready.append((strand, None, None))

    def _drop_branches(self, group: BranchGroup, limit: int) -> None:
        """Drops the branches from `limit` on, as if they had never run."""
        group.limit = min(group.limit, limit)
        for index in [index for index in group.strands if index >= group.limit]:
            self._stop(group.strands.pop(index))
        for index in [index for index in group.waiting if index >= group.limit]:
            del group.waiting[index]
        for index, slots, slot, value in group.saved:
            if index >= group.limit:
                slots[slot] = value

    def _stop(self, strand: Strand) -> None:
        if strand.waits_for is not None:
            self._waiting.pop(strand.waits_for, None)
            self._requests.append(Withdrawal(strand.waits_for))
        if strand.group is not None:
            self._drop_branches(strand.group, 0)
        self._ready = deque(entry for entry in self._ready if entry[0] is not strand)
        for generator in reversed(strand.stack):
            generator.close()
        strand.stack.clear()

    def _join(self, group: BranchGroup) -> None:
        strand = group.strand
        assert strand is not None
        strand.group = None
        outcomes = group.outcomes[: group.limit]
        last = outcomes[-1] if outcomes else None
        if isinstance(last, BaseException):
            self._ready.append((strand, None, last))
        else:
            self._ready.append((strand, outcomes, None))

    # --- the end -----------------------------------------------------------------------------------------------

    def _on_root_end(self, error: BaseException | None) -> None:
        match error:
            case None:
                self._end(InterpreterState.COMPLETED)
            case JobReturn(values=values):
                self.returned = values
                self._end(InterpreterState.COMPLETED)
            case Failed(failure=failure):
                self._end(InterpreterState.FAILED, failure=failure)
            case _:
                raise error

    def _end(self, state: InterpreterState, failure: Failure | None = None) -> None:
        self.state = state
        self.failure = failure
        self._requests += [Withdrawal(path) for path in self._waiting]
        self._waiting.clear()
        self._ready.clear()


def _run_plain(run: Any, frame: Any) -> Waiting:
    signal: Signal | None = run(frame)
    return signal
    yield
