"""A delayed call that coalesces all requests made during the delay."""

import asyncio
from collections.abc import Callable


class DelayedCall:
    """Coalesces requests into one delayed call."""

    def __init__(self, delay_s: float, call: Callable[[], None]) -> None:
        self._delay_s = delay_s
        self._call = call
        self._due: asyncio.TimerHandle | None = None
        self._closed = False

    def request(self) -> None:
        """Schedule the call unless it is already pending. Call this on the running loop."""
        if self._due is None and not self._closed:
            self._due = asyncio.get_running_loop().call_later(self._delay_s, self._make)

    def close(self) -> None:
        """Cancel the pending call and ignore further requests."""
        self._closed = True
        if self._due is not None:
            self._due.cancel()

    def _make(self) -> None:
        self._due = None
        self._call()
