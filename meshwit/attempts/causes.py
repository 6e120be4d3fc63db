"""The reasons for which an attempt may not count."""

import enum
from collections.abc import Sequence
from typing import Final, NamedTuple


class DiscardReason(enum.Enum):
    """Why an attempt does not count. The values complete "it ..." in a summary."""

    UNSENT = "needed more files"
    OUTSIDE = "used a path outside the folder"
    SPELLING = "needed absolute paths as they were typed"
    PROGRAM = "lacked a program"
    CONFLICT = "used a file that changed meanwhile"
    DELETION = "deleted a file on another device"
    CLEANED = "deleted old files or met a cleaner"
    SPECIAL = "made a change that only works in place"
    MARKS = "may have needed the attributes of a file"
    FAILURE = "failed in a way that had to be checked here"
    UNUSABLE = "returned changes that could not be applied"
    PRIVATE = "needed a private file"
    SERVICE = "used a service of this device"
    LOCKED = "opened a file that another program had locked"
    MEMORY = "used this device's /dev/shm"
    SERVING = "lost access to files"
    RECALLED = "waited for files for too long"
    NO_VIEW = "needed something that a view lacks"
    PROCESSOR = "used an instruction that another processor lacks"
    SOFTWARE = "could not use the shared software"
    PRIVILEGES = "needed privileges"
    SHARED = "coordinated with other tasks through a file"
    OVERTAKEN = "was overtaken by another attempt"


class Discard(NamedTuple):
    """Why an attempt may not count.

    Attributes:
        detail: completes "it ...".
        paths: the files concerned.
        is_unconfirmed: nothing is known to be wrong, and only a repeat could tell.
    """

    reason: DiscardReason
    detail: str
    paths: Sequence[bytes] = ()
    is_unconfirmed: bool = False


OVERTAKEN: Final = Discard(DiscardReason.OVERTAKEN, DiscardReason.OVERTAKEN.value)
UNCHECKED_FAILURE: Final = Discard(DiscardReason.FAILURE, DiscardReason.FAILURE.value, is_unconfirmed=True)
"""A task has failed, and its device may be the cause."""


class DiscardError(BaseException):
    """Ends an attempt from within. It is no `Exception`, which the task's own code might handle."""

    def __init__(self, discard: Discard) -> None:
        super().__init__(discard)
        self.discard = discard

    def __str__(self) -> str:
        return f"it {self.discard.detail}"
