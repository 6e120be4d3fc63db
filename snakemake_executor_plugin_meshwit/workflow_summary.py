"""Sums up where the jobs of a workflow have run, and which work was wasted."""

import itertools
import secrets
from collections import Counter

from meshwit.model.display_text import count_text, list_shares
from meshwit.workspace.attempt_log import WORKFLOW_VARIABLE, read_attempts
from meshwit.workspace.wasted_work import WastedWork


class WorkflowSummary:
    """Each job is a process of its own, so they all add their attempts to one log."""

    def __init__(self) -> None:
        self._log, self._numbers = secrets.token_hex(6), itertools.count(1)

    def add_job(self) -> dict[str, str]:
        """Return the variables for the process of a further job."""
        return {WORKFLOW_VARIABLE: f"{self._log}:{next(self._numbers)}"}

    def take_lines(self) -> list[str]:
        """Return the summary of the jobs since the last call."""
        log, self._log = self._log, secrets.token_hex(6)
        devices = Counter(attempt.device for attempt in read_attempts(log) if not attempt.repeated_because)
        lines = [f"{count_text(devices.total(), 'job')}: {list_shares(devices)}"] if devices else []
        if waste := WastedWork(read_attempts(log), "--meshwit-cache-by").summarize("job"):
            lines += [*waste, f"for details: meshwit explain {log}"]
        return lines
