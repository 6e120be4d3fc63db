"""Event log: the numbered events of a job, kept for those who follow it later or lost their connection. Core.

Numbers grow over all leaders of a job: their upper part is the leader's epoch. Only the latest progress of a step is
kept, and nothing of the activity of worker processes.
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from meshwit import events
from meshwit.events import EPOCH_BITS
from meshwit.model.activity_warnings import LOG_CODE
from meshwit.peer.protocol.event_encoding import fit_event, shorten_event, text_chars

EVENTS_MAX: Final = 10_000
TEXT_CHARS_MAX: Final = 4 * 1024 * 1024
"""Limits the text that is kept of task output and traces. The oldest events are dropped first."""
PRESERVED_BYTES_MAX: Final = 128 * 1024
"""Limits the total size of the events that outlive the leader."""
LOG_BYTES_MAX: Final = 512 * 1024
"""Logs of programs have this separate limit, so that they cannot displace failures. It fits about 1,500 frames."""
PASSING: Final = (
    events.Progressed,
    events.StatementReached,
    events.FilesMade,
    events.JobWaiting,
    events.ProtectionChanged,
)
"""Events that are irrelevant once the job has finished."""


class EventLog:
    """The events of one job."""

    def __init__(self) -> None:
        self._kept: dict[object, events.JobEvent] = {}
        self._count = 0
        self._chars = 0

    def add(self, event: events.JobEvent, epoch: int) -> events.JobEvent:
        """Number an event and keep it."""
        self._count += 1
        number = (epoch << EPOCH_BITS) + self._count
        event = msgspec.structs.replace(event, number=number)
        if not isinstance(event, events.LanesChanged):
            self._keep(event)
        return event

    def resume(self, earlier: Iterable[events.JobEvent]) -> None:
        """Begin with the events of earlier leaders, under their own numbers."""
        for event in earlier:
            self._keep(event)

    def drop_end(self) -> None:
        """Forget the last event if it says that all is done: more is coming."""
        if self._kept and isinstance(next(reversed(self._kept.values())), events.Completed | events.Cancelled):
            self._kept.popitem()

    def shorten(self) -> None:
        """Keep only persistent events."""
        history = [event for event, _ in self._history_events()]
        self._kept, self._chars = {}, 0
        self.resume(history)

    def _keep(self, event: events.JobEvent) -> None:
        key = ("progress", event.step) if isinstance(event, events.Progressed) else event.number
        if text_chars(event) > TEXT_CHARS_MAX:  # it would push out all others, and itself
            event = shorten_event(event)
        self._kept.pop(key, None)
        self._kept[key] = event
        self._chars += text_chars(event)
        while len(self._kept) > EVENTS_MAX or self._chars > TEXT_CHARS_MAX:
            self._chars -= text_chars(self._kept.pop(next(iter(self._kept))))

    @property
    def last_number(self) -> int:
        """That of the latest kept event; 0 if there is none."""
        return next(reversed(self._kept.values())).number if self._kept else 0

    def after(self, number: int) -> list[events.JobEvent]:
        """The kept events with higher numbers, in their order."""
        return [event for event in self._kept.values() if event.number > number]

    def encode_history(self) -> list[bytes]:
        """The latest events of the job's history, encoded for storage with its outcome."""
        return [encoded for _, encoded in self._history_events()]

    def _history_events(self) -> list[tuple[events.JobEvent, bytes]]:
        found: list[tuple[events.JobEvent, bytes]] = []
        room, log_room = PRESERVED_BYTES_MAX, LOG_BYTES_MAX
        for event in reversed(self._kept.values()):
            if isinstance(event, events.Printed) and event.code == LOG_CODE:
                if log_room > 0:
                    found.append(fit_event(event, PRESERVED_BYTES_MAX))
                    log_room -= len(found[-1][1])
            elif not isinstance(event, PASSING):
                event, encoded = fit_event(event, room // 2)
                room -= len(encoded)
                if room < 0:
                    break
                found.append((event, encoded))
        return found[::-1]
