"""Exceptions of futures whose tasks ended without a value."""

from __future__ import annotations

import linecache
import re
from typing import Final

from meshwit.outcome import TaskFault

_FRAME: Final = re.compile(r'  File "(.+)", line (\d+)')


class TaskError(Exception):
    """A task ended without a value.

    Attributes:
        message: the reason.
        traceback: its last lines on the peer that ran the task; may be empty.
        kind: `raised` by the activity, `killed`, beyond its `timeout` or `memory` limit, `unencodable` and so on.
        peer: name of the peer that ran the task.
    """

    def __init__(self, message: str, traceback: str = "", kind: str = "raised", peer: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.traceback = traceback
        self.kind = kind
        self.peer = peer

    def __str__(self) -> str:
        return f"{self.message}\n{self.traceback}".rstrip()


def task_error(fault: TaskFault) -> TaskError:
    """The exception for a task that failed without one of its own."""
    return TaskError(fault.message, fault.traceback, fault.kind, fault.peer)


class StreamEndedError(Exception):
    """The stream ended before the task did: it was cancelled, or no peer leads it any more."""


def exception_of(reason: Exception | None, lines: str) -> Exception:
    """The exception of a function, with the end of its traceback; a `TaskError` if it could not be pickled."""
    if reason is None:
        return TaskError(lines.rpartition("\n")[2], lines)
    reason.add_note(f"where it ran:\n{_with_source(lines)}")
    return reason


def _with_source(lines: str) -> str:
    """The traceback with the lines of a notebook or a console, which only this process knows."""
    found: list[str] = []
    given = lines.splitlines()
    for line, following in zip(given, [*given[1:], ""], strict=True):
        found.append(line)
        frame = _FRAME.match(line)
        if frame is not None and not following.startswith("    "):
            source = linecache.getline(frame[1], int(frame[2])).strip()
            found += [f"    {source}"] if source else []
    return "\n".join(found)
