"""Saves listing the interfaces again while the system reports no change. Adapter."""

import contextlib
import math
import time
from typing import Final

from meshwit.system import SYSTEM

TRUSTED_S: Final = 30.0
"""Some sandboxes and emulators accept the subscription, and then report nothing."""


class NetworkChanges:
    """Reports whether the network interfaces may have changed. It serves one reader, which must `close` it."""

    def __init__(self) -> None:
        self._events, self._reported_at = None, -math.inf
        with contextlib.suppress(OSError):  # Android denies it
            if (events := SYSTEM.open_network_events()) is not None:
                events.setblocking(False)
                self._events = events

    def poll(self) -> bool:
        """Whether the network may have changed since the last call."""
        has_changed = self._events is None or time.monotonic() > self._reported_at + TRUSTED_S
        try:
            while self._events is not None and self._events.recv(1):
                has_changed = True
        except OSError as error:
            has_changed |= not isinstance(error, BlockingIOError)
        if has_changed:
            self._reported_at = time.monotonic()
        return has_changed

    def close(self) -> None:
        """Release the subscription."""
        if self._events is not None:
            self._events.close()
