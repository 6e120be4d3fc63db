"""Chooses how watchdog learns of the changes in a folder: by the system's notifications, including those of losses."""

import logging
import sys
from typing import Any, Final, cast

from watchdog import events
from watchdog.observers.api import BaseObserver

from meshwit.lazy import lazy_module

WRITE_EVENT: Final = events.FileModifiedEvent if sys.platform in ("win32", "darwin") else events.FileClosedEvent
"""Linux would report every `write`, and a program with an unbuffered log would overflow its queue. The closing of a
file that was open for writing comes once, but also if nothing was written."""
_GATHERING_S: Final = 0.01
"""On Windows, watchdog holds notifications back for this long. Every run waits for them."""


def make_observer() -> BaseObserver:
    """Return an observer that has not started. Raises OSError.

    Watchdog's own choice falls back to polling, also on Android. That would miss a file which exists briefly.
    """
    logging.getLogger("watchdog").setLevel(logging.CRITICAL)  # losses also arrive as events
    observer: Any
    try:
        if sys.platform == "win32":
            api = lazy_module("watchdog.observers.winapi")
            names = api.FILE_NOTIFY_CHANGE_FILE_NAME | api.FILE_NOTIFY_CHANGE_DIR_NAME
            wanted = names | api.FILE_NOTIFY_CHANGE_LAST_WRITE
            module = lazy_module("watchdog.observers.read_directory_changes")
            observer = module.WindowsApiObserver(timeout=_GATHERING_S, notify_filter=wanted)
        elif sys.platform == "darwin":
            observer = BaseObserver(_make_macos_emitter())
        else:
            observer = lazy_module("watchdog.observers.inotify").InotifyObserver()
    except (ImportError, lazy_module("watchdog.utils").UnsupportedLibcError) as reason:
        raise OSError(f"this system has no notifications: {reason}") from None
    return cast("BaseObserver", observer)


def _make_macos_emitter() -> Any:
    """Watchdog reports lost notifications on Linux and Windows, but ignores the flag with which macOS reports them."""

    class Emitter(lazy_module("watchdog.observers.fsevents").FSEventsEmitter):  # type: ignore[misc]
        def queue_events(self, timeout: float, native: list[Any]) -> None:
            if any(event.must_scan_subdirs for event in native):
                self.queue_event(events.EventsLostEvent(self.watch.path))
            super().queue_events(timeout, native)

    return Emitter
