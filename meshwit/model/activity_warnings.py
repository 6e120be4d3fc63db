"""Warnings that activities raise while they run.

A warning states a fact: data was dropped, changed or overwritten. The caller of the activity collects them: a worker
process for its tasks, the interpreter for inline calls. `reporting.warning_groups` groups them by code.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

import msgspec

WARNINGS_MAX: Final = 50
"""Warnings kept for one task or inline call."""
LOG_CODE: Final = "program-log"
"""Marks no warning, but a program's routine output. It goes to the job's log, and is not shown unasked."""
LOST_CODE: Final = "device-lost"
PARTIAL_CODE: Final = "file-unfinished"
_CHARS_MAX: Final = 1000


class ActivityWarning(msgspec.Struct, frozen=True, array_like=True):
    """One warning.

    Attributes:
        code: its kind, such as `rows-skipped`; the manual lists the built-in ones.
        message: what happened.
        location: where in the data, such as `sales.csv, line 3`; may be empty.
    """

    code: str
    message: str
    location: str = ""

    def __str__(self) -> str:
        return f"{self.location}: {self.message}" if self.location else self.message


_collected: Final[ContextVar[list[ActivityWarning] | None]] = ContextVar("warnings", default=None)


def warn(code: str, message: str, location: str = "") -> None:
    """Raise a warning for the running activity. It is printed if nothing in this thread collects warnings."""
    parts = (str(part)[:_CHARS_MAX].encode(errors="backslashreplace").decode() for part in (code, message, location))
    warning, collected = ActivityWarning(*parts), _collected.get()
    if collected is None:
        print(warning)
    elif len(collected) < WARNINGS_MAX and warning not in collected:
        collected.append(warning)


@contextmanager
def collect_warnings() -> Iterator[list[ActivityWarning]]:
    """Collect the warnings that this thread raises within the block."""
    collected: list[ActivityWarning] = []
    token = _collected.set(collected)
    try:
        yield collected
    finally:
        _collected.reset(token)
