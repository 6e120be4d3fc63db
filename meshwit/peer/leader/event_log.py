"""Event log: the numbered events of a job, kept for those who follow it later or lost their connection. Core.

Numbers grow over all leaders of a job: their upper part is the leader's epoch. Only the latest progress of a step is
kept, and nothing of the activity of worker processes.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable
from typing import Final

import msgspec

from meshwit import events
from meshwit.events import EPOCH_BITS
from meshwit.peer.protocol.event_encoding import decode_event, encode_printable

EVENTS_MAX: Final = 10_000
TEXT_CHARS_MAX: Final = 4 * 1024 * 1024
"""For what tasks printed and the script traced; the oldest events go first."""
LASTING_BYTES_MAX: Final = 128 * 1024
"""For events that outlive the leader."""
RECORDED_BYTES_MAX: Final = 16 * 1024 * 1024
"""For the events that one leader gives to the records; a successor lacks later ones."""
PASSING: Final = (events.Progressed, events.StatementReached, events.FilesMade)
"""Events that say nothing more once the job has ended."""


class EventLog:
    """The events of one job."""

    def __init__(self) -> None:
        self._kept: dict[object, events.JobEvent] = {}
        self._count = 0
        self._chars = 0
        self._news: deque[events.JobEvent] = deque()
        self._news_chars = 0
        self._recorded_bytes = 0
        self._traced: Counter[tuple[int, str]] = Counter()

    def repeats(self, event: events.JobEvent) -> bool:
        """True, once for each, for a trace of an earlier leader: the script runs again from its beginning."""
        if not (self._traced and isinstance(event, events.Traced)) or not self._traced[event.line, event.text]:
            return False
        self._traced[event.line, event.text] -= 1
        return True

    def add(self, event: events.JobEvent, epoch: int) -> events.JobEvent:
        """Number an event and keep it."""
        self._count += 1
        number = (epoch << EPOCH_BITS) + self._count
        event = msgspec.structs.replace(event, number=number)
        if not isinstance(event, events.LanesChanged):
            self._keep(event)
        if epoch and self._recorded_bytes < RECORDED_BYTES_MAX and _is_for_successors(event):
            self._news.append(event)
            self._news_chars += _chars(event)
            while len(self._news) > EVENTS_MAX or self._news_chars > TEXT_CHARS_MAX:
                self._news_chars -= _chars(self._news.popleft())
        return event

    def news(self) -> list[bytes]:
        """The latest events since the last call that later leaders keep as they are, encoded, for the records."""
        found = [encode_printable(event) for event in self._news]
        self._recorded_bytes += sum(map(len, found))
        self._news.clear()
        self._news_chars = 0
        return found

    def resume(self, earlier: Iterable[bytes]) -> None:
        """Begin with the news of earlier leaders."""
        for event in map(decode_event, earlier):
            if event is not None and _is_for_successors(event):
                self._keep(event)
                if isinstance(event, events.Traced):
                    self._traced[event.line, event.text] += 1

    def drop_end(self) -> None:
        """Forget the last event if it says that all is done: more is coming."""
        if self._kept and isinstance(next(reversed(self._kept.values())), events.Completed | events.Cancelled):
            self._kept.popitem()

    def shorten(self) -> None:
        """Keep only the lasting events."""
        lasting = self.lasting()
        self._kept, self._chars = {}, 0
        for event in filter(None, map(decode_event, lasting)):
            self._keep(event)

    def _keep(self, event: events.JobEvent) -> None:
        key = ("progress", event.step) if isinstance(event, events.Progressed) else event.number
        self._kept.pop(key, None)
        self._kept[key] = event
        self._chars += _chars(event)
        while len(self._kept) > EVENTS_MAX or self._chars > TEXT_CHARS_MAX:
            self._chars -= _chars(self._kept.pop(next(iter(self._kept))))

    def after(self, number: int) -> list[events.JobEvent]:
        """The kept events with higher numbers, in their order."""
        return [event for event in self._kept.values() if event.number > number]

    def lasting(self) -> list[bytes]:
        """The latest events that say what befell the job, encoded, as they are kept with its end."""
        found: list[bytes] = []
        room = LASTING_BYTES_MAX
        for event in reversed(self._kept.values()):
            if not isinstance(event, PASSING):
                encoded = encode_printable(event)
                room -= len(encoded)
                if room < 0:
                    break
                found.append(encoded)
        return found[::-1]


def _is_for_successors(event: events.JobEvent) -> bool:
    if isinstance(event, events.ItemFailed):
        return event.retried
    return isinstance(event, events.Printed | events.Traced | events.WorkerDied | events.LeaderChanged)


def _chars(event: events.JobEvent) -> int:
    return len(event.text) if isinstance(event, events.Printed | events.Traced) else 0
