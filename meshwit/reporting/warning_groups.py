"""Decides which warnings are shown, while a job runs and in its summary."""

from collections import Counter
from typing import Final

from meshwit import events
from meshwit.model.activity_warnings import LOG_CODE

_GROUPS_MAX: Final = 10_000


class WarningGroups:
    """Groups warnings by code, so that one which every file of a folder raises does not bury the others."""

    def __init__(self) -> None:
        self._shown: Counter[tuple[str, ...]] = Counter()

    def admit(self, event: events.Printed, repeats_max: int = 3) -> str:
        """Count an event and return the text to show; empty if its group is full. Plain output always passes.

        One message is shown `repeats_max` times, at any location, and one code three times as often.
        """
        if event.code == LOG_CODE:
            return ""
        if not event.code or len(self._shown) > _GROUPS_MAX:
            return event.text
        group = event.activity, event.code
        message = *group, event.text.removeprefix(event.location)
        room = min(3 * repeats_max - self._shown[group], repeats_max - self._shown[message])
        if room <= 0:
            return ""
        self._shown.update((group, message))
        return event.text if room > 1 else f"{event.text.rstrip()}; further such warnings ({event.code}) are not shown"
