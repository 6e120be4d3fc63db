"""The outcome of a job: its state, its results and its error."""

import enum
from typing import Any

import msgspec

from meshwit.attempts.causes import Discard
from meshwit.lang.control import Failure


class JobState(enum.StrEnum):
    """A job's state; compares equal to its name as a string."""

    RUNNING = "running"
    COMPLETED = "completed"
    FAILED = "failed"
    CANCELLED = "cancelled"
    HELD = "held"


class JobError(msgspec.Struct, frozen=True):
    """Why a job failed.

    Attributes:
        message: human-readable description.
        line: 1-based script line; 0 if unknown.
        failure: all details: activity, item, peer, worker process, remote traceback, output.
        filename: name of the script.
    """

    message: str
    line: int
    failure: Failure
    filename: str = ""

    def __str__(self) -> str:
        failure = self.failure
        lines = [f"{self.filename}:{self.line}: {self.message}" if self.line else self.message]
        if failure.item is not None:
            lines.append(f"  item {failure.item}: {failure.item_text}")
        lines += [f"  called in line {line}" for line in failure.called_in[:10]]
        where = [f"activity {failure.activity}" if failure.activity else ""]
        where += [f"worker {failure.worker}" if failure.worker is not None else ""]
        where += [f"peer {failure.peer}" if failure.peer else ""]
        if any(where):
            lines.append("  in " + ", ".join(part for part in where if part))
        return "\n".join(lines)


class Outcome(msgspec.Struct, frozen=True):
    """The state, results and error of a job.

    Attributes:
        state: `completed`, `failed` or `cancelled`; `held` if the job has stopped with a question, which is its error.
        variables: variables of the job's outer block, by name; None without a value.
        returned: values passed to `Return`.
        trace: strings passed to `Trace`, in order.
        error: the reason of the failure.
        partial: results of unfinished Grid steps: variable (or line) -> item -> value.
    """

    state: JobState
    variables: dict[str, Any]
    returned: list[Any]
    trace: list[str]
    error: JobError | None = None
    partial: dict[str, dict[int, Any]] = {}


class TaskFault(msgspec.Struct, frozen=True):
    """The reason why a task has no value, as its worker process reports it.

    Attributes:
        pickled: the exception itself, for the Python caller that made the call; may be empty.
        span, called_in: the place in a job of the script that the task ran, see `Failure`.
        discard, has_connected, is_about_null: see `TaskFailure`.
    """

    kind: str
    message: str
    traceback: str = ""
    output: str = ""
    worker: int = -1
    peer: str = ""
    pickled: bytes = b""
    span: tuple[int, int] = (0, 0)
    called_in: tuple[int, ...] = ()
    discard: Discard | None = None
    has_connected: bool = False
    is_about_null: bool = False


class PickledError(Exception):
    """A task's exception with its pickle, for delivery to the caller."""

    def __init__(self, reason: BaseException, pickled: bytes) -> None:
        super().__init__(reason, pickled)
        self.reason = reason
        self.pickled = pickled
