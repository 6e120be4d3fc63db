"""Limits for each remote host: token buckets, and a gate for unproven connections. Core."""

import ipaddress
from collections import Counter, OrderedDict
from collections.abc import Sequence
from typing import Final

HOSTS_MAX: Final = 1024
"""Maximum hosts with a stored bucket; the least recently used is evicted first."""


class TokenBuckets:
    """A token bucket for each host.

    Args:
        per_s: tokens refilled per second.
        burst: capacity, and the tokens of a new host.
    """

    def __init__(self, per_s: float, burst: float) -> None:
        self._per_s = per_s
        self._burst = burst
        self._hosts: OrderedDict[str, tuple[float, float]] = OrderedDict()

    def left(self, host: str, now: float) -> float:
        """Tokens that a host has now."""
        bucket = self._hosts.get(host)
        return self._burst if bucket is None else min(self._burst, bucket[0] + (now - bucket[1]) * self._per_s)

    def spend(self, host: str, now: float) -> bool:
        """Takes one token; False if there is none."""
        left = self.left(host, now)
        if left < 1:
            return False
        self._hosts[host] = (left - 1, now)
        self._hosts.move_to_end(host)
        if len(self._hosts) > HOSTS_MAX:
            self._hosts.popitem(last=False)
        return True


class ConnectionGate:
    """Limits the connections that have not proved anything yet, in total and by host.

    Args:
        total_max: at a time, in total.
        per_host_max: at a time, of one host.
        per_host_s: new ones per second of one host; the burst is four times as many.
    """

    def __init__(self, total_max: int, per_host_max: int, per_host_s: float) -> None:
        self.total = 0
        self._total_max = total_max
        self._per_host_max = per_host_max
        self._inside: dict[str, int] = {}
        self._budget = TokenBuckets(per_host_s, max(1.0, 4 * per_host_s))

    def enter(self, host: str, now: float) -> bool:
        """Counts one more connection, until `leave`; False if it must be rejected."""
        host = host_group(host)
        inside = self._inside.get(host, 0)
        if self.total >= self._total_max or inside >= self._per_host_max or not self._budget.spend(host, now):
            return False
        self.total += 1
        self._inside[host] = inside + 1
        return True

    def leave(self, host: str) -> None:
        """Stop counting a connection that has authenticated or closed."""
        host = host_group(host)
        inside = self._inside.get(host, 0)
        if inside == 0:
            return
        self.total -= 1
        if inside == 1:
            del self._inside[host]
        else:
            self._inside[host] = inside - 1


def host_group(host: str) -> str:
    """The unit that limits apply to: an IPv4 address, or the /64 network of an IPv6 address that is not link-local."""
    if ":" not in host:
        return host
    try:
        ip = ipaddress.IPv6Address(host.partition("%")[0])
    except ValueError:
        return host
    return host if ip.is_link_local else str(ipaddress.IPv6Address(int(ip) >> 64 << 64))


def choose_eviction(hosts: Sequence[str], newcomer: str) -> int | None:
    """The position to free in a full list, which is oldest first; None if the newcomer must wait.

    The host with the most places loses its oldest, so a few hosts cannot lock everyone else out.
    """
    groups = [host_group(host) for host in hosts]
    counts = Counter(groups)
    most = max(counts.values(), default=0)
    own = counts[host_group(newcomer)]
    if own and own + 1 >= most:
        return None
    return next((index for index, group in enumerate(groups) if counts[group] == most), None)
