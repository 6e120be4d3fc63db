"""Commands: a running job's requests, each with its path.

A path is the chain of sites and counters leading to a call. It is the same on every replay.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Protocol

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.control import Failed, Failure
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.syntax.tree import Span

type Path = tuple[int, ...]


class CallCommand(msgspec.Struct, frozen=True):
    """Run one activity with these arguments."""

    path: Path
    call: ir.Invoke
    arguments: tuple[Any, ...]
    span: Span
    takes_columns: bool = False
    """The result may be sent and recorded by column."""
    options: Any = None
    """The `ProcessingOptions` of the split Grid step that it belongs to."""


class Grouping(msgspec.Struct, frozen=True):
    """Each item of a step is a list; its result is the sum for that list, with the positions that failed.

    Attributes:
        count: the script's items in all lists; 0 for a step that only merges totals, which is not shown.
        skips: a failed position does not fail the task.
        is_last: the sum is returned as a value, however large.
    """

    count: int = 0
    skips: bool = False
    is_last: bool = False


class StepPaths(Protocol):
    """See `task_files.ItemPaths`."""

    write_call: ir.Invoke | None

    def read_by(self, items: Iterable[Any]) -> list[str]: ...
    def program_arguments(self, item: Any) -> list[Any]: ...
    def find_dependence(self, items: Sequence[Any]) -> str: ...
    def written_by(self, items: Iterable[Any]) -> list[str]: ...


class StepCommand(msgspec.Struct, frozen=True):
    """Apply a task to every item, on any peer; returns the results in order."""

    path: Path
    task: ir.Expression
    items: list[Any]
    captured: list[Any]
    options: Any
    type: str
    """The script type of the list of results."""
    span: Span
    paths: StepPaths | None = None
    """Set if the task uses files that can be sent with its items."""
    grouping: Grouping | None = None
    encoded_items_max: int = 0
    """Results may be `EncodedItem`s, with this many items in all."""


class SleepCommand(msgspec.Struct, frozen=True):
    """Wait for `duration_ms`; with `since`, measured from the end of the command at that path."""

    path: Path
    duration_ms: int
    text: str
    since: Path | None
    span: Span


class Tracing(msgspec.Struct, frozen=True):
    """A message for the job's watchers; has no result. A replay resends it under the same path."""

    path: Path
    text: str
    span: Span


class ItemFailure(msgspec.Struct, frozen=True):
    """A Grid item run at the leader failed and is skipped or `retried`; has no result."""

    path: Path
    failure: Failure
    retried: bool


class Withdrawal(msgspec.Struct, frozen=True):
    """The command at that path is no longer needed and must not receive a result."""

    path: Path


ScriptCommand = CallCommand | StepCommand | SleepCommand
type Request = ScriptCommand | Tracing | ItemFailure | Withdrawal | Diagnostic
"""A diagnostic is a runtime warning; it has no result."""


class JobReturn(BaseException):
    """`Return` ends the job with its values."""

    def __init__(self, values: tuple[Any, ...]) -> None:
        super().__init__()
        self.values = values


class LimitExceeded(BaseException):
    """A limit of the job was reached. `Try` cannot catch it."""

    def __init__(self, message: str, span: Span) -> None:
        super().__init__(message)
        self.failure = Failure(message, span)


def add_call_site(reason: Failed, line: int) -> Failed:
    """The failure of a job that a line of the script called."""
    lines = (*reason.failure.called_in, line)
    return Failed(msgspec.structs.replace(reason.failure, called_in=lines))


def failure_at(span: Span, message: str, activity: str = "", *, is_about_null: bool = False) -> Failed:
    """Create a failure at a script location."""
    return Failed(Failure(message, span, activity, is_about_null=is_about_null))
