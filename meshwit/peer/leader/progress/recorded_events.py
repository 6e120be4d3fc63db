"""Events recorded to survive a takeover: output, traces and item incidents. Core."""

from collections import Counter, deque
from collections.abc import Iterable
from typing import Final

from meshwit import events
from meshwit.peer.leader.progress.event_log import EVENTS_MAX, TEXT_CHARS_MAX
from meshwit.peer.protocol.event_encoding import decode_event, encode_printable, text_chars

RECORDED_BYTES_MAX: Final = 16 * 1024 * 1024
"""One leader records events up to this total size. Its successor lacks the later ones."""


class RecordedEvents:
    """The events of one leader that wait for its next record, and the traces of the leaders before it."""

    def __init__(self) -> None:
        self._news: deque[events.JobEvent] = deque()
        self._news_chars = 0
        self._recorded_bytes = 0
        self._traced: Counter[tuple[int, str]] = Counter()

    def add(self, event: events.JobEvent) -> None:
        """Queue a numbered event for the next record, unless later leaders would emit it themselves."""
        if self._recorded_bytes < RECORDED_BYTES_MAX and _is_for_successors(event):
            self._news.append(event)
            self._news_chars += text_chars(event)
            while len(self._news) > EVENTS_MAX or self._news_chars > TEXT_CHARS_MAX:
                self._news_chars -= text_chars(self._news.popleft())

    def news(self) -> list[bytes]:
        """The latest events since the last call, encoded."""
        found = [encode_printable(event) for event in self._news]
        self._recorded_bytes += sum(map(len, found))
        self._news.clear()
        self._news_chars = 0
        return found

    def resume(self, earlier: Iterable[events.JobEvent]) -> None:
        """Take note of the events of earlier leaders."""
        self._traced.update((each.line, each.text) for each in earlier if isinstance(each, events.Traced))

    def repeats(self, event: events.JobEvent) -> bool:
        """True, once for each, for a trace of an earlier leader: the script runs again from its beginning."""
        if not (self._traced and isinstance(event, events.Traced)) or not self._traced[event.line, event.text]:
            return False
        self._traced[event.line, event.text] -= 1
        return True


def recorded_events(news: Iterable[bytes]) -> list[events.JobEvent]:
    """The events in records, as `RecordedEvents.news` gave them."""
    return [event for event in map(decode_event, news) if event is not None and _is_for_successors(event)]


def _is_for_successors(event: events.JobEvent) -> bool:
    if isinstance(event, events.ItemFailed):
        return event.retried
    return isinstance(
        event, events.Printed | events.Traced | events.WorkerDied | events.LeaderChanged | events.Borrowed
    )
