"""When a job of runs stops early, and its exit code. Pure."""

import math
import re
from typing import Final

FAILURES_COUNTED: Final = 101
_SHORT_FORMS: Final = {
    "0": "never",
    "1": "soon,fail=1",
    "2": "now,fail=1",
    "-1": "soon,success=1",
    "-2": "now,success=1",
}


class Halting:
    """Counts ended runs against a rule such as `now,fail=3`. Raises ValueError for an invalid rule.

    Attributes:
        when: `never`; `soon` starts no further run; `now` also kills the running ones.
        needs_total: the rule is a percentage.
    """

    def __init__(self, rule: str = "never") -> None:
        found = re.fullmatch(r"never|(now|soon),(fail|success|done)=([1-9]\d{0,9})(%?)", _SHORT_FORMS.get(rule, rule))
        if not found:
            raise ValueError(f"invalid halt rule {rule!r}: examples are now,fail=1, soon,fail=10% and now,success=1")
        self.when, self._counted, self._limit = found[1] or "never", found[2], int(found[3] or 0)
        self.needs_total = bool(found[4])
        self.done = self.failed = 0
        self._code: int | None = None

    @property
    def is_reached(self) -> bool:
        """True if no further run may start."""
        return self._code is not None

    @property
    def exit_code(self) -> int:
        """That of the rule, or else the number of failed runs."""
        return min(self.failed, FAILURES_COUNTED) if self._code is None else self._code

    def count(self, status: int, total: int) -> None:
        """Count a run that ended with this exit code."""
        self.done += 1
        self.failed += bool(status)
        count = {"fail": self.failed, "success": self.done - self.failed, "done": self.done}.get(self._counted)
        if self.is_reached or not count or (100 * count / total if self.needs_total else count) < self._limit:
            return
        if self._counted == "success":
            self._code = 0
        elif self.needs_total:
            self._code = math.ceil(100 * self.failed / total)
        else:
            self._code = status % 256 if self._limit == 1 else self.exit_code
