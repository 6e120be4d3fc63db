"""Timer of `Leadership`: wakes it when a heartbeat or a takeover is due, and reports times in which this process or its
device did not run. Shell."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from meshwit.peer.replication.effects import Effect
from meshwit.peer.replication.leadership import Leadership
from meshwit.peer.replication.settings import SILENCE_S
from meshwit.peer.system.sleep_detection import SleepDetector


class WakeUpTimer:
    """Wakes `Leadership` at its deadlines. Create it on the running loop.

    Args:
        perform: performs effects of the core.
        wall: seconds since 1970.
    """

    def __init__(
        self, core: Leadership, perform: Callable[[Sequence[Effect]], None], wall: Callable[[], float]
    ) -> None:
        self._core = core
        self._perform = perform
        self._loop = asyncio.get_running_loop()
        self._sleeps = SleepDetector(wall)
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False

    def arm(self) -> None:
        """Reset the timer: the next deadline may have changed."""
        if self._sleeps.suspended():
            self._core.overslept(self._loop.time(), suspended=True)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        deadline = self._core.next_deadline()
        if deadline is not None and not self._closed:
            self._timer = self._loop.call_at(deadline, self._tick)

    def close(self) -> None:
        """Stop the timer for good."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()

    def _tick(self) -> None:
        assert self._timer is not None
        due, self._timer = self._timer.when(), None
        # On Windows the loop's clock keeps running during suspend.
        suspended = self._sleeps.suspended() or self._loop.time() - due > SILENCE_S
        if suspended or self._sleeps.overslept(due):
            self._core.overslept(self._loop.time(), suspended=suspended)
        self._perform(self._core.tick(self._loop.time()))
