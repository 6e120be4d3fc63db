"""Decides what becomes of an attempt that has ended."""

import enum

from meshwit.attempts.causes import Discard, DiscardReason


class AttemptVerdict(enum.Enum):
    """What becomes of an attempt."""

    COUNTS = enum.auto()
    """Its result, which may be a failure of its own, is that of its item."""
    REPEATS = enum.auto()
    FAILS = enum.auto()
    """Its item fails, with an error that names the cause."""


def judge(discard: Discard | None, *, has_connected: bool) -> AttemptVerdict:
    """Judge an attempt by what was found wrong with it."""
    if discard is None or (has_connected and discard.is_unconfirmed):
        return AttemptVerdict.COUNTS
    return AttemptVerdict.FAILS if has_connected else AttemptVerdict.REPEATS


def describe_final_failure(discard: Discard) -> str:
    """Return the error of an attempt that fails because it has connected."""
    return f"it {discard.detail}, and is not repeated, because it had connected to another program"


def confines_job(discard: Discard) -> bool:
    """Whether further tasks would probably fail for the same cause, unless they run on the caller's device."""
    return discard.reason not in (DiscardReason.SERVING, DiscardReason.OVERTAKEN, DiscardReason.RECALLED)
