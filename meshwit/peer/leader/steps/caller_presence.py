"""Decides which failures of a stored map's calls count while the caller's device is away. Core."""

import enum

import msgspec

from meshwit.outcome import TaskFault
from meshwit.peer.leader.steps.retries import NEEDS_SUBMITTER


class CallerPresence(enum.Enum):
    """Whether the leader of stored Python calls has their caller's files and packages."""

    PRESENT = enum.auto()
    ABSENT = enum.auto()


def defer_to_caller(fault: TaskFault) -> TaskFault:
    """Let an item wait unless its function has raised an exception of its own, or run out of time."""
    if fault.pickled or fault.has_connected or fault.kind in ("environment", "timeout"):
        return fault
    reason = fault.discard.detail if fault.discard else f"failed: {fault.message}"
    return msgspec.structs.replace(fault, kind=NEEDS_SUBMITTER, message=reason)
