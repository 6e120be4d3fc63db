"""The members in view, with their states; in a large mesh also the choice of those to keep.

Two rules choose, both without memory, so that the view is stable: the nearest ids by XOR (the neighbourhood, which
neighbours share), and the ids with the smallest product with a secret number of this peer (an even sample of the mesh,
since ids are hashes). Linked peers stay in view.
"""

from bisect import bisect_left, insort
from enum import IntEnum
from typing import Final

from meshwit.gossip.random_source import RandomSource
from meshwit.model.ids import PeerId, id_bytes
from meshwit.model.signed_records import Record

NEVER: Final = float("-inf")
ID_SPACE: Final = 2**160
SALTED_MAX: Final = 2**64 - 1


class MemberState(IntEnum):
    """The state of a member. At equal incarnations a later one in this list overrides an earlier one."""

    ALIVE = 1
    SUSPECT = 2
    DEAD = 3
    LEFT = 4


class KnownMember:
    """One member and its records.

    Attributes:
        heard_at: time of the last message from it, monotonic seconds.
        answered_at: time of its last answer, which shows that it also receives.
        round_trip_s: smoothed, of datagrams; None before the first.
        linked: a link to it is up.
        vouched: its link is watched separately, so it counts as alive while that is up.
        late_since: start of the first probe that only its operating system answered, since it was last heard.
        closed_at: time at which its link closed without goodbye.
        died_at: time at which it was declared dead or left.
        datagrams_lost: consecutive probes that only its link answered.
    """

    __slots__ = (
        "answered_at",
        "closed_at",
        "connect_at",
        "datagrams_lost",
        "died_at",
        "digest",
        "distance",
        "heard_at",
        "id",
        "incarnation",
        "late_since",
        "linked",
        "raw",
        "records",
        "round_trip_s",
        "salted",
        "state",
        "vouched",
    )

    def __init__(self, peer: PeerId, raw: bytes, incarnation: int, now: float) -> None:
        self.id = peer
        self.raw = raw
        self.state = MemberState.ALIVE
        self.incarnation = incarnation
        self.records: dict[str, Record] = {}
        self.heard_at = now
        self.answered_at = NEVER
        self.round_trip_s: float | None = None
        self.linked = False
        self.vouched = False
        self.closed_at = NEVER
        self.late_since = NEVER
        self.connect_at = NEVER
        self.died_at = NEVER
        self.datagrams_lost = 0
        self.digest: bytes | None = None
        self.distance = 0
        self.salted = 0

    @property
    def present(self) -> bool:
        """True if the member is alive or only suspected."""
        return self.state <= MemberState.SUSPECT

    def __repr__(self) -> str:
        return f"<{self.id[:8]} {self.state.name} {self.incarnation}>"


class PeerPool:
    """A set of peers that allows random draws in constant time."""

    def __init__(self) -> None:
        self._list: list[PeerId] = []
        self._place: dict[PeerId, int] = {}

    def add(self, peer: PeerId) -> None:
        """Adds a peer."""
        if peer not in self._place:
            self._place[peer] = len(self._list)
            self._list.append(peer)

    def discard(self, peer: PeerId) -> None:
        """Removes a peer."""
        place = self._place.pop(peer, None)
        if place is None:
            return
        last = self._list.pop()
        if last != peer:
            self._list[place] = last
            self._place[last] = place

    def draw(self, rng: RandomSource, count: int, but: PeerId | None = None) -> list[PeerId]:
        """Up to `count` different peers, without `but`."""
        size = len(self._list)
        if size <= count + 1:
            drawn = [each for each in self._list if each != but]
            rng.shuffle(drawn)
            return drawn[:count]
        drawn = []
        for _ in range(count * 3 + 3):
            peer = self._list[int(rng.random() * size)]
            if peer != but and peer not in drawn:
                drawn.append(peer)
                if len(drawn) == count:
                    break
        return drawn

    def __contains__(self, peer: object) -> bool:
        return peer in self._place

    def __len__(self) -> int:
        return len(self._list)

    def listed(self) -> list[PeerId]:
        """All peers, in no particular order."""
        return self._list


class MemberTable:
    """The members in view, without this peer.

    Args:
        view_max: present members that are kept, not counting linked ones.
        tombstones_max: dead and departed members that are remembered.

    Attributes:
        salt: odd, and known to no other peer.
    """

    def __init__(self, me: PeerId, rng: RandomSource, view_max: int, tombstones_max: int) -> None:
        self.me = me
        self.members: dict[PeerId, KnownMember] = {}
        self.present = PeerPool()
        self.absent = PeerPool()
        self.dead = PeerPool()
        self._view_max = view_max
        self._tombstones_max = tombstones_max
        self._rng = rng
        self.salt = rng.getrandbits(64) | 1
        self._number = int.from_bytes(id_bytes(me))
        self._order: list[PeerId] = []
        self._at = 0
        self._by_distance: list[tuple[int, PeerId]] = []
        self._by_salt: list[tuple[int, int, PeerId]] = []
        self._edge: tuple[int, int] | None = None

    def __len__(self) -> int:
        return len(self.present)

    @property
    def full(self) -> bool:
        """True if a new member is only kept in place of another."""
        return len(self.present) >= self._view_max

    def distance(self, raw: bytes) -> int:
        """XOR distance from this peer."""
        return int.from_bytes(raw) ^ self._number

    def salted_position(self, raw: bytes) -> int:
        """The position of an id in an order that only this peer knows."""
        return int.from_bytes(raw[:8]) * self.salt & SALTED_MAX

    def _edges(self) -> tuple[int, int]:
        """The limits of distance and of salted position within which an id is in a full view."""
        if self._edge is None:
            half = self._view_max // 2
            border = self._by_distance[self._view_max - half - 1][0]
            sample = [salted for salted, distance, _ in self._by_salt if distance > border][:half]
            self._edge = border, sample[-1] if sample else 0
        return self._edge

    def wants(self, raw: bytes) -> bool:
        """True if a new member with that id would be kept."""
        if not self.full:
            return True
        border, sample = self._edges()
        return self.distance(raw) < border or self.salted_position(raw) < sample

    def add(self, peer: PeerId, raw: bytes, incarnation: int, now: float) -> KnownMember:
        """Adds a member, alive. `crowded_out` then returns those that exceed the view."""
        member = KnownMember(peer, raw, incarnation, now)
        member.distance = self.distance(raw)
        member.salted = self.salted_position(raw)
        self.members[peer] = member
        self._enter(member)
        return member

    def excess_members(self) -> list[KnownMember]:
        """The present members that exceed the view; none while it has room."""
        if len(self.present) <= self._view_max:
            return []
        border, sample = self._edges()
        excess = [
            self.members[peer] for salted, distance, peer in self._by_salt if distance > border and salted > sample
        ]
        return [each for each in excess if not each.linked]

    def oldest_tombstones(self) -> list[KnownMember]:
        """The absent members above the limit."""
        excess = len(self.absent) - self._tombstones_max
        if excess <= 0:
            return []
        return sorted((self.members[each] for each in self.absent.listed()), key=lambda each: each.died_at)[:excess]

    def set_state(self, member: KnownMember, state: MemberState) -> None:
        """Changes the state of a member."""
        was, member.state = member.present, state
        if member.present and not was:
            self.absent.discard(member.id)
            self.dead.discard(member.id)
            self._enter(member)
        elif was and not member.present:
            self._exit(member)
            self.absent.add(member.id)
        if state is MemberState.DEAD:
            self.dead.add(member.id)
        elif state is MemberState.LEFT:
            self.dead.discard(member.id)

    def remove(self, peer: PeerId) -> None:
        """Removes a member."""
        member = self.members.pop(peer, None)
        if member is None:
            return
        if member.present:
            self._exit(member)
        self.absent.discard(peer)
        self.dead.discard(peer)

    def _enter(self, member: KnownMember) -> None:
        self._edge = None
        self.present.add(member.id)
        insort(self._by_distance, (member.distance, member.id))
        insort(self._by_salt, (member.salted, member.distance, member.id))
        place = self._at + self._rng.randrange(len(self._order) - self._at + 1)
        self._order.insert(place, member.id)

    def _exit(self, member: KnownMember) -> None:
        self._edge = None
        self.present.discard(member.id)
        del self._by_distance[bisect_left(self._by_distance, (member.distance, member.id))]
        del self._by_salt[bisect_left(self._by_salt, (member.salted, member.distance, member.id))]

    def next_to_probe(self) -> KnownMember | None:
        """The next member, round robin. Each round has a new random order, so nobody waits longer than two rounds."""
        for _ in range(2):
            while self._at < len(self._order):
                peer = self._order[self._at]
                self._at += 1
                member = self.members.get(peer)
                if member is not None and member.present:
                    return member
            self._order = list(self.present.listed())
            self._rng.shuffle(self._order)
            self._at = 0
        return None

    def nearest(self, raw: bytes, count: int) -> list[KnownMember]:
        """The present members nearest to an id by XOR."""
        target = int.from_bytes(raw)
        there = [self.members[each] for each in self.present.listed()]
        return sorted(there, key=lambda each: int.from_bytes(each.raw) ^ target)[:count]

    def known_count(self) -> int:
        """The estimated number of members in the mesh, this peer included.

        Exact while the view has room. After that it follows from the distance of the nearest half, since ids are evenly
        dense.
        """
        if not self.full:
            return len(self.present) + 1
        half = self._view_max // 2
        return max(len(self.present) + 1, round((half - 1) * ID_SPACE / max(1, self._by_distance[half - 1][0])) + 1)
