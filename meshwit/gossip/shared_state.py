"""State shared by the parts of the gossip core: member table, news, timers, and the effects of the current call."""

from collections.abc import Callable
from typing import Final

from meshwit.gossip.config import GossipConfig
from meshwit.gossip.effects import Effect, Misbehaved, SendGossip
from meshwit.gossip.members import KnownMember, MemberTable
from meshwit.gossip.messages import MemberClaim, Message, encode
from meshwit.gossip.random_source import RandomSource
from meshwit.gossip.rumors import Rumors
from meshwit.gossip.timers import Timers
from meshwit.model.ids import PeerId, id_bytes

SECOND_MS: Final = 1000
FEW_MEMBERS: Final = 16
"""False alarms count only in a mesh with more members. There, the traffic that late replies cause can itself keep the
mesh overloaded."""
LOST_BEFORE_LINK: Final = 3
"""Consecutive probes answered only over the link, after which the link replaces datagrams."""


def loses_datagrams(member: KnownMember) -> bool:
    """True if messages to that member should use the link in place of datagrams."""
    return member.datagrams_lost >= LOST_BEFORE_LINK and member.linked


class SharedState:
    """State that several parts read; each field is changed by one of them.

    Attributes:
        incarnation: of this peer; raised to refute claims that it is not alive.
        awareness: Lifeguard's local health, 0 if all is well: how little this peer trusts its own probes.
        left: this peer has said goodbye.
        mesh_size: estimated number of peers in the mesh, as of the last comparison of digests.
        returned: members that were considered dead and are back, not yet compared with.
    """

    def __init__(self, me: PeerId, config: GossipConfig, rng: RandomSource, epoch_ms: int) -> None:
        self.me = me
        self.raw = id_bytes(me)
        self.config = config
        self.rng = rng
        self.table = MemberTable(me, rng, config.view_max, config.tombstones_max)
        self.rumors = Rumors()
        self.timers = Timers()
        self.incarnation = epoch_ms
        self.awareness = 0
        self.ack_age_s: Callable[[PeerId], float | None] = lambda _: None
        self.left = False
        self.mesh_size = 1
        self.returned: dict[PeerId, None] = {}
        self._out: list[Effect] = []
        self._false_alarms = self._counted_at = 0.0
        self._epoch_ms = epoch_ms
        self._started_at: float | None = None

    def start_clock(self, now: float) -> None:
        """Sets the start of monotonic time, which `wall_ms` relates to the epoch."""
        self._started_at = now

    @property
    def started(self) -> bool:
        """True after `start`, until `leave`."""
        return self._started_at is not None and not self.left

    @property
    def wall_ms_at_start(self) -> int:
        """Milliseconds since 1970 at the start."""
        return self._epoch_ms

    def wall_ms(self, now: float) -> int:
        """Milliseconds since 1970, by this peer's clock at the start."""
        started_at = now if self._started_at is None else self._started_at
        return self._epoch_ms + int((now - started_at) * SECOND_MS)

    def emit(self, effect: Effect) -> None:
        """Adds an effect of the current call."""
        self._out.append(effect)

    def send(self, peer: PeerId, message: Message, reliable: bool) -> None:
        """Sends a message; over the link if datagrams to that peer are known to get lost."""
        if not reliable:
            member = self.table.members.get(peer)
            reliable = member is not None and loses_datagrams(member)
        self._out.append(SendGossip(peer, encode(message), reliable))

    def send_exactly(self, peer: PeerId, message: Message, reliable: bool) -> None:
        """Sends a message exactly as asked, whatever is known of the path."""
        self._out.append(SendGossip(peer, encode(message), reliable))

    def misbehaved(self, peer: PeerId, why: str) -> None:
        """Reports a peer that broke the rules."""
        self._out.append(Misbehaved(peer, why))

    def take(self) -> list[Effect]:
        """Returns the effects of the call that ends, and clears them."""
        effects, self._out = self._out, []
        return effects

    def timeout_s(self, peer: PeerId) -> float:
        """Longest wait for an answer of that peer: three round trips, and some time for a busy device."""
        config, member = self.config, self.table.members.get(peer)
        round_trip_s = None if member is None else member.round_trip_s
        usual = config.ping_timeout_s if round_trip_s is None else 3 * round_trip_s + 0.05
        return min(config.ping_timeout_max_s, max(config.ping_timeout_s, usual)) * self.patience

    def own_claim(self, state: int) -> MemberClaim:
        """A claim of this peer about itself."""
        return MemberClaim(self.raw, state, self.incarnation)

    @property
    def patience(self) -> float:
        """The factor for this peer's own time-outs."""
        return 1.0 + max(self.awareness, self.caution)

    @property
    def caution(self) -> float:
        """Above 0 while suspicions keep proving false. Unlike `awareness`, a single answer does not lower it."""
        return max(0.0, self._false_alarms - self.config.false_alarms_ignored)

    def count_false_alarms(self, count: int, now: float) -> None:
        """Add some, and let the earlier ones fade."""
        config = self.config
        faded = self._false_alarms * 0.5 ** (max(0.0, now - self._counted_at) / config.false_alarm_half_life_s)
        most = config.false_alarms_ignored + config.caution_max if len(self.table) > FEW_MEMBERS else 0.0
        self._false_alarms, self._counted_at = min(most, faded + count), now

    def transmits(self) -> int:
        """The number of transmissions of an item of news."""
        return self.config.transmits(max(self.mesh_size, len(self.table) + 1))

    def period_s(self) -> float:
        """Seconds between two probes."""
        return self.config.period_s(len(self.table) + 1)
