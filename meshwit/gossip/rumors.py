"""News to pass on: each item is sent a limited number of times, the least sent first; a newer one replaces an older.

Of items sent equally often the newest goes first, since old ones behind a burst of joining members are not urgent.

An item is never sent to a peer that it came from. If it arrives again, that counts as a transmission only for items
that wait for probes: if it always counted, a few percent of a mesh would miss the news.
"""

from typing import Final

from meshwit.gossip.messages import GossipRecord, MemberClaim, VersionNote, encode
from meshwit.model.ids import PeerId

SCAN_MAX: Final = 64
KNOWN_MAX: Final = 64
ITEMS_MAX: Final = 8192

type Key = tuple[str, str]
type Body = MemberClaim | GossipRecord | VersionNote


class Item:
    """One piece of news."""

    __slots__ = ("body", "bytes", "key", "known_by", "pushed", "sent")

    def __init__(self, key: Key, body: Body, pushed: bool) -> None:
        self.key = key
        self.body = body
        self.bytes = len(encode(body))
        self.pushed = pushed
        self.sent = 0
        self.known_by: set[PeerId] = set()


class Picked:
    """News for one message."""

    __slots__ = ("bytes", "claims", "notes", "records")

    def __init__(self) -> None:
        self.claims: list[MemberClaim] = []
        self.records: list[GossipRecord] = []
        self.notes: list[VersionNote] = []
        self.bytes = 0

    def add(self, body: Body, size: int) -> None:
        """Adds an item."""
        self.bytes += size
        if type(body) is MemberClaim:
            self.claims.append(body)
        elif type(body) is GossipRecord:
            self.records.append(body)
        else:
            assert type(body) is VersionNote
            self.notes.append(body)


class Rumors:
    """The items to pass on, by the number of transmissions."""

    def __init__(self) -> None:
        self._items: dict[Key, Item] = {}
        self._levels: list[dict[Key, Item]] = [{}]
        self.pushed = 0
        """Number of items that do not wait for a probe."""

    def __len__(self) -> int:
        return len(self._items)

    def add(self, key: Key, body: Body, pushed: bool, reported_by: PeerId | None = None) -> None:
        """Adds an item; it replaces the one with the same key."""
        self.drop(key)
        if len(self._items) >= ITEMS_MAX:
            level = next(each for each in reversed(self._levels) if each)
            self.drop(next(iter(level)))
        item = Item(key, body, pushed)
        if reported_by is not None:
            item.known_by.add(reported_by)
        self._items[key] = item
        self._levels[0][key] = item
        self.pushed += pushed

    def get(self, key: Key) -> Body | None:
        """The item with that key."""
        item = self._items.get(key)
        return None if item is None else item.body

    def drop(self, key: Key) -> None:
        """Removes an item."""
        item = self._items.pop(key, None)
        if item is not None:
            del self._levels[item.sent][key]
            self.pushed -= item.pushed

    def mark_known(self, key: Key, peer: PeerId) -> None:
        """Records that a peer has the item too."""
        item = self._items.get(key)
        if item is not None and peer not in item.known_by:
            if len(item.known_by) < KNOWN_MAX:
                item.known_by.add(peer)
            if not item.pushed:
                self._raise(item)

    def _raise(self, item: Item) -> None:
        del self._levels[item.sent][item.key]
        item.sent += 1
        if item.sent == len(self._levels):
            self._levels.append({})
        self._levels[item.sent][item.key] = item

    def pick(
        self, peer: PeerId, room: int, transmits: int, quiet_transmits: int, present: int, only_pushed: bool = False
    ) -> Picked | None:
        """News for that peer that fits into `room` bytes, counted as sent; None if there is none."""
        if not self._items:
            return None
        chosen: list[Item] = []
        over: list[Item] = []
        left = room
        scanned = 0
        for level in self._levels[:transmits]:
            for item in reversed(level.values()):
                scanned += 1
                if not item.pushed and item.sent >= quiet_transmits:
                    over.append(item)
                elif peer in item.known_by:
                    if len(item.known_by) >= present:
                        over.append(item)
                elif item.bytes <= left and (item.pushed or not only_pushed):
                    chosen.append(item)
                    left -= item.bytes
                if scanned >= SCAN_MAX:
                    break
            if scanned >= SCAN_MAX or left < 32:
                break
        for level in self._levels[transmits:]:
            over += level.values()
        for item in over:
            self.drop(item.key)
        if not chosen:
            return None
        picked = Picked()
        for item in chosen:
            picked.add(item.body, item.bytes)
            self._raise(item)
            if item.sent >= transmits:
                self.drop(item.key)
        return picked
