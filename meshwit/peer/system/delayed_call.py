"""A call that is made a moment after it was asked for, once for all who asked meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class DelayedCall:
    """See the module."""

    def __init__(self, delay_s: float, call: Callable[[], None]) -> None:
        self._delay_s = delay_s
        self._call = call
        self._due: asyncio.TimerHandle | None = None
        self._closed = False

    def request(self) -> None:
        """Make the call after the delay, unless it is due already. To be called on the running loop."""
        if self._due is None and not self._closed:
            self._due = asyncio.get_running_loop().call_later(self._delay_s, self._make)

    def close(self) -> None:
        """Make no more calls, not even the one that is due."""
        self._closed = True
        if self._due is not None:
            self._due.cancel()

    def _make(self) -> None:
        self._due = None
        self._call()
