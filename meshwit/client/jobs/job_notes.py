"""Log what `meshwit run` reports besides results: activity notes, skipped items and suspicious values."""

import logging
from functools import lru_cache
from pathlib import Path
from typing import Final

from meshwit import events
from meshwit.client.jobs.report import build_report
from meshwit.lang.compiled_script import CompiledScript
from meshwit.lang.lines import LineIndex
from meshwit.model.display_text import sanitize
from meshwit.outcome import Outcome
from meshwit.reporting.changed_files import JobFolder
from meshwit.reporting.incidents import JobIncidents
from meshwit.reporting.warning_groups import WarningGroups

PRINTED_MAX: Final = 100
"""Maximum activity messages logged; a job may have millions of items."""
_log = logging.getLogger("meshwit")


def log_warnings(script: CompiledScript) -> None:
    """Log checker warnings, once per script even if it runs repeatedly."""
    lines = LineIndex(script.text if script.warnings else "")
    for warning in script.warnings[:PRINTED_MAX]:
        text = sanitize(": ".join(filter(None, (warning.code, warning.message, warning.help))))
        _warn_once(f"{script.filename}:{lines.locate(warning.span[0])[0]}: {text}", hash(script.text))


@lru_cache(10 * PRINTED_MAX)
def _warn_once(warning: str, _script: int) -> None:
    _log.warning("%s", warning)


class JobNotes:
    """To be called with the events of one job; `root` is its folder, if that is known."""

    def __init__(self, root: Path | None = None) -> None:
        self._folder = None if root is None else JobFolder(root)
        self._incidents = JobIncidents()
        self._printed = 0
        self._warnings = WarningGroups()

    def __call__(self, event: events.JobEvent) -> None:
        """Record an event; log activity output at once."""
        self._incidents.note(event)
        if isinstance(event, events.Printed) and (text := self._warnings.admit(event)):
            self._printed += not event.early  # only a few per second
            if event.early or self._printed <= PRINTED_MAX:
                item = "" if event.item is None else f", item {event.item}"
                peer = f" at {sanitize(event.peer)}" if event.peer and item else ""
                _log.warning("%s%s%s: %s", event.activity or "a job", item, peer, sanitize(text.rstrip()))

    def finish(self, outcome: Outcome, folder: JobFolder | None = None) -> Outcome:
        """Log the job's report and return its outcome. `folder` is that of a job which was submitted earlier."""
        report = build_report(outcome, self._incidents, folder or self._folder)
        for line in (*report.notes(more=""), *report.missing(more="")):
            _log.warning("%s", line)
        if self._printed > PRINTED_MAX:
            _log.warning("%d more messages from activities are not shown", self._printed - PRINTED_MAX)
        return outcome
