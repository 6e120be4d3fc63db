"""Logs what `meshwit run` tells beside the results of a job: notes of activities, skipped items, doubtful values."""

from __future__ import annotations

import logging
from typing import Final

from meshwit import events
from meshwit.incidents import JobIncidents
from meshwit.shown_texts import harmless

PRINTED_MAX: Final = 100
"""Texts of activities that are logged; a job may have millions of items."""
_log = logging.getLogger("meshwit")


class JobNotes:
    """To be called with the events of one job."""

    def __init__(self) -> None:
        self._incidents = JobIncidents()
        self._printed = 0

    def __call__(self, event: events.JobEvent) -> None:
        """Log a note at once, and the incidents at the end of the job."""
        self._incidents.note(event)
        if isinstance(event, events.Printed):
            self._printed += not event.early  # these are few in a second
            if event.early or self._printed <= PRINTED_MAX:
                item = "" if event.item is None else f", item {event.item}"
                peer = f" at {harmless(event.peer)}" if event.peer and item else ""
                _log.warning("%s%s%s: %s", event.activity or "a job", item, peer, harmless(event.text.rstrip()))
        elif isinstance(event, events.Completed | events.JobFailed | events.Cancelled):
            error = event.failure if isinstance(event, events.JobFailed) else None
            for line in (*self._incidents.lines(), *self._incidents.missing(error, more="")):
                _log.warning("%s", line)
            if self._printed > PRINTED_MAX:
                _log.warning("%d more notes of activities are not shown", self._printed - PRINTED_MAX)
