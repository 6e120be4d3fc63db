"""Exceptions of futures whose tasks ended without a value, and without an exception of their own."""

from __future__ import annotations

from meshwit.outcome import TaskFault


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
