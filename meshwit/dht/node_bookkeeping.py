"""Per-node state: round-trip times for timeouts, shunned nodes and request budgets."""

from collections import OrderedDict

from meshwit.dht.routing import Contact
from meshwit.dht.settings import DirectorySettings

KNOWN_MAX = 4096
"""Nodes remembered, with LRU eviction."""


class RoundTrips:
    """Smoothed round trips of each node and of all, as in TCP (RFC 6298)."""

    def __init__(self, settings: DirectorySettings) -> None:
        self._settings = settings
        self._of: OrderedDict[bytes, tuple[float, float]] = OrderedDict()
        self._of_all: tuple[float, float] | None = None

    def record_round_trip(self, node_id: bytes, seconds: float) -> None:
        """Record the response time of a request that was sent only once."""
        self._of[node_id] = _smooth(self._of.pop(node_id, None), seconds)
        self._of_all = _smooth(self._of_all, seconds)
        if len(self._of) > KNOWN_MAX:
            self._of.popitem(last=False)

    def try_s(self, node_id: bytes, attempt: int) -> float:
        """Seconds to wait for an answer to try number `attempt`, from 0: doubled with each try, up to the first guess.

        On a path slower than that guess the limit is four times the round trip.
        """
        settings = self._settings
        measured = self._of.get(node_id) or self._of_all
        if measured is None:
            return settings.try_s
        smoothed, deviation = measured
        wait = max(settings.try_s_min, smoothed + 4 * deviation, 2 * smoothed)
        longest = min(settings.try_s_max, max(settings.try_s, 4 * smoothed))
        return min(longest, wait * float(1 << attempt))


class ShunList:
    """Nodes that did not answer, each at its address: another address of the same node may be tried."""

    def __init__(self, settings: DirectorySettings) -> None:
        self._settings = settings
        self._until: OrderedDict[tuple[bytes, str, int], tuple[float, float]] = OrderedDict()

    def __len__(self) -> int:
        return len(self._until)

    def add(self, node: Contact, now: float) -> None:
        """Adds a node that did not answer."""
        place = (node.id, node.ip, node.port)
        _, last_s = self._until.pop(place, (0.0, self._settings.shun_s / 2))
        pause_s = min(self._settings.shun_s_max, last_s * 2)
        self._until[place] = (now + pause_s, pause_s)
        if len(self._until) > KNOWN_MAX:
            self._until.popitem(last=False)

    def holds(self, node: Contact, now: float) -> bool:
        """True if the node must not be asked now."""
        until, _ = self._until.get((node.id, node.ip, node.port), (0.0, 0.0))
        return now < until

    def heard(self, node: Contact) -> None:
        """Removes a node that has sent something."""
        self._until.pop((node.id, node.ip, node.port), None)


class RequestLimits:
    """Limits the requests of each sender, by a token bucket."""

    def __init__(self, per_s: float, burst: float) -> None:
        self._per_s = per_s
        self._burst = burst
        self._left: OrderedDict[str, tuple[float, float]] = OrderedDict()

    def allows(self, sender: str, now: float, cost: float = 1.0) -> bool:
        """True if a request of that cost may be served; it is then charged."""
        left, at = self._left.pop(sender, (self._burst, now))
        left = min(self._burst, left + (now - at) * self._per_s)
        allowed = left >= cost
        self._left[sender] = (left - cost if allowed else left, now)
        if len(self._left) > KNOWN_MAX:
            self._left.popitem(last=False)
        return allowed


def _smooth(before: tuple[float, float] | None, seconds: float) -> tuple[float, float]:
    if before is None:
        return seconds, seconds / 2
    smoothed, deviation = before
    return 0.875 * smoothed + 0.125 * seconds, 0.75 * deviation + 0.25 * abs(smoothed - seconds)
