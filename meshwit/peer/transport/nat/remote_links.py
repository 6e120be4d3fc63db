"""Ping the links to other sites, and end those that fall silent. Shell."""

import asyncio
from collections.abc import Callable

from meshwit.model.ids import PeerId
from meshwit.peer.transport.link import Link
from meshwit.peer.transport.nat.path_monitor import PING_EVERY_S, PathMonitor


class RemoteLinks:
    """Runs a `PathMonitor` for each link that is not local, or that still reads from the path which it has left.

    Args:
        measured: called every `PING_EVERY_S` for each such link that is alive; with None once it is fully local.
    """

    def __init__(self, measured: Callable[[Link, PathMonitor | None], None]) -> None:
        self.monitors: dict[PeerId, PathMonitor] = {}
        self._measured = measured
        self._loop = asyncio.get_running_loop()
        self._timers: dict[PeerId, asyncio.TimerHandle] = {}

    def watch(self, link: Link) -> None:
        """Start over with a link that is new or has a new route."""
        self.unwatch(link.peer)
        if _needs_monitor(link):
            monitor = self.monitors[link.peer] = PathMonitor(self._loop.time())
            link.on_pong = lambda seconds, delivered: monitor.record_pong(seconds, delivered, self._loop.time())
            self._ping(link, monitor)

    def unwatch(self, peer: PeerId) -> None:
        """Stop watching a link."""
        if self.monitors.pop(peer, None) is not None:
            self._timers.pop(peer).cancel()

    def _ping(self, link: Link, monitor: PathMonitor) -> None:
        self._timers[link.peer] = self._loop.call_later(PING_EVERY_S, self._check, link, monitor)
        link.ping()

    def _check(self, link: Link, monitor: PathMonitor) -> None:
        if not _needs_monitor(link):
            self.unwatch(link.peer)
            self._measured(link, None)
        elif monitor.is_silent(link.stats.bytes_in, self._loop.time()):
            link.close(f"nothing arrived for {monitor.patience_s:.0f} s", goodbye=False)
        else:
            self._measured(link, monitor)
            self._ping(link, monitor)


def _needs_monitor(link: Link) -> bool:
    return link.route != "local" or link.is_switching
