"""Hosts, and the conditions on the paths between them. Data without events.

A host is one device with at most one process that listens.
"""

from collections.abc import Iterable
from enum import Enum
from typing import Final, Protocol

import msgspec


class Conditions(msgspec.Struct, frozen=True):
    """Conditions on the path between two hosts.

    Attributes:
        delay_s: least delay in one direction.
        jitter_s: mean of the additional delay, which is exponentially distributed.
        loss: share of packets lost, for each direction.
        duplication: share of datagrams that arrive twice.
        reordering: share of datagrams that arrive late by up to `reordering_s`.
        reordering_s: greatest additional delay of these datagrams.
        bytes_per_s: bandwidth of a sending host; 0 for no limit.
    """

    delay_s: float = 0.0005
    jitter_s: float = 0.0005
    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0
    reordering_s: float = 0.05
    bytes_per_s: float = 0.0


LAN: Final = Conditions()
WIFI: Final = Conditions(
    delay_s=0.002, jitter_s=0.004, loss=0.005, duplication=0.001, reordering=0.01, reordering_s=0.03
)
WAN: Final = Conditions(delay_s=0.03, jitter_s=0.01, loss=0.005, reordering=0.005, bytes_per_s=2_000_000)


class Traffic(msgspec.Struct):
    """Traffic of a host, headers included."""

    datagrams_out: int = 0
    datagrams_in: int = 0
    messages_out: int = 0
    messages_in: int = 0
    dials: int = 0
    bytes_out: int = 0
    bytes_in: int = 0


class DialFailure(Enum):
    """Reason why a dial failed."""

    REFUSED = "refused"
    UNREACHABLE = "unreachable"


class End(Protocol):
    """One end of a stream, for the process that holds it."""

    @property
    def host(self) -> Host:
        """Host of this end."""

    @property
    def other(self) -> End:
        """The end on the other side."""

    @property
    def open(self) -> bool:
        """True until this side has closed it, or has heard that the other side did."""

    def send(self, payload: bytes, size: int | None = None) -> bool:
        """Send one message; False if the stream is closed or full."""

    def close(self, reason: str = "closed") -> None:
        """Close the stream after all that was sent; the other side hears of it if it can be reached."""

    def drop(self) -> None:
        """Forget the stream on this side only."""


class Process(Protocol):
    """Process on a host, which receives the events of the network."""

    def datagram_received(self, source: Host, payload: bytes) -> None:
        """A datagram has arrived."""

    def stream_accepted(self, end: End) -> None:
        """Another host has opened a stream."""

    def stream_received(self, end: End, payload: bytes) -> None:
        """A message has arrived, in order."""

    def stream_closed(self, end: End, reason: str) -> None:
        """The other side has closed the stream, or it stalled for too long."""


class Host:
    """One device on the network.

    Attributes:
        process: the process that listens, or None.
        plugged: false while its network cable is pulled.
        frozen_until: time until which its process is frozen and arriving data waits.
        loss: share of packets that this host loses, besides the loss on the paths.
    """

    __slots__ = ("busy_until", "ends", "frozen_until", "index", "loss", "name", "plugged", "process", "site", "traffic")

    def __init__(self, name: str, index: int, site: str = "") -> None:
        self.name = name
        self.index = index
        self.site = site
        self.process: Process | None = None
        self.plugged = True
        self.frozen_until = 0.0
        self.busy_until = 0.0
        self.loss = 0.0
        self.ends: dict[End, None] = {}
        """Open ends of streams. A dict, since a set has no fixed order."""
        self.traffic = Traffic()

    def __repr__(self) -> str:
        return f"<host {self.name}>"


class Cut:
    """Cut between two groups of hosts: nothing gets from `left` to `right`, and unless `one_way` nothing gets back."""

    __slots__ = ("left", "one_way", "right")

    def __init__(self, left: Iterable[Host], right: Iterable[Host], one_way: bool) -> None:
        self.left = frozenset(host.index for host in left)
        self.right = frozenset(host.index for host in right)
        self.one_way = one_way

    def blocks(self, source: Host, target: Host) -> bool:
        """True if this direction is cut."""
        if source.index in self.left and target.index in self.right:
            return True
        return not self.one_way and source.index in self.right and target.index in self.left
