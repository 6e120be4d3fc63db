"""Wishes: the requests of a running job, each with its path.

A path is the chain of sites and counters that leads to a call. It is the same on every replay, whatever happened
meanwhile.
"""

from __future__ import annotations

from typing import Any, TypeAlias

import msgspec

from meshwit.lang import program as ir
from meshwit.lang.control import Failed, Failure
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.syntax.tree import Span

Path: TypeAlias = tuple[int, ...]


class CallWish(msgspec.Struct, frozen=True):
    """Run one activity with these arguments."""

    path: Path
    call: ir.Invoke
    arguments: tuple[Any, ...]
    span: Span


class StepWish(msgspec.Struct, frozen=True):
    """Apply a task to every item, on any peer; answered with the list of results in order."""

    path: Path
    task: ir.Expression
    items: list[Any]
    captured: list[Any]
    options: Any
    type: str
    """The script type of the list of results."""
    span: Span


class SleepWish(msgspec.Struct, frozen=True):
    """Wait for `duration_ms`; with `since`, counted from the end of the wish with that path."""

    path: Path
    duration_ms: int
    text: str
    since: Path | None
    span: Span


class Tracing(msgspec.Struct, frozen=True):
    """A text for the watchers of the job; not answered. A replay sends it again under the same path."""

    path: Path
    text: str
    span: Span


class ItemFailure(msgspec.Struct, frozen=True):
    """An item of a Grid step that runs at the leader failed and is skipped, or `retried`; not answered."""

    path: Path
    failure: Failure
    retried: bool


class Withdrawal(msgspec.Struct, frozen=True):
    """The wish with that path is no longer needed, and must not be answered."""

    path: Path


Wish: TypeAlias = CallWish | StepWish | SleepWish
Request: TypeAlias = Wish | Tracing | ItemFailure | Withdrawal | Diagnostic
"""A diagnostic is a warning that the run gave; not answered."""


class Leaving(BaseException):
    """`Return` ends the job with its values."""

    def __init__(self, values: tuple[Any, ...]) -> None:
        super().__init__()
        self.values = values


class Exceeded(BaseException):
    """A limit of the job was reached. `Try` cannot catch it."""

    def __init__(self, message: str, span: Span) -> None:
        super().__init__(message)
        self.failure = Failure(message, span)


def called_in(reason: Failed, line: int) -> Failed:
    """The failure of a job that a line of the script called."""
    lines = (*reason.failure.called_in, line)
    return Failed(msgspec.structs.replace(reason.failure, called_in=lines))


def failed_at(span: Span, message: str, activity: str = "") -> Failed:
    """The failure at a place of the script."""
    return Failed(Failure(message, span, activity))
