"""Retry requests for missing records with other holders, and finally over the link.

Requests and responses can be lost like any datagram. Peers that announce the same record meanwhile are remembered as
holders. After a limited number of tries a request is dropped, and anti-entropy finds the record.
"""

from typing import Final

from meshwit.gossip.messages import WantRecords, raw_of
from meshwit.gossip.record_store import RecordStore
from meshwit.gossip.shared_state import SharedState
from meshwit.gossip.timers import Due
from meshwit.model.ids import PeerId

REQUESTS_MAX: Final = 2048
TRIES_MAX: Final = 4
HOLDERS_MAX: Final = 3
ITEMS_BY_DATAGRAM: Final = 24
ITEMS_BY_LINK: Final = 256

Item = tuple[PeerId, str, int]
"""Owner, topic (empty for all of them), version."""


class RecordRequest:
    """One requested record.

    Attributes:
        batch: number of the last message batch that included it.
        asked: the peer asked last.
        holders: other peers that have the record.
    """

    __slots__ = ("asked", "batch", "holders", "tries", "version")

    def __init__(self, version: int, asked: PeerId) -> None:
        self.version = version
        self.asked = asked
        self.holders: list[PeerId] = []
        self.tries = 0
        self.batch = 0


class RecordRequests:
    """Requests records until they arrive."""

    def __init__(self, state: SharedState, record_store: RecordStore) -> None:
        self.state = state
        self.record_store = record_store
        self.requests: dict[tuple[PeerId, str], RecordRequest] = {}
        self._batches: dict[int, list[tuple[PeerId, str]]] = {}
        self._batch = 0

    def request(self, peer: PeerId, items: list[Item], now: float, reliable: bool) -> None:
        """Requests records from a peer, except those already requested from another that may still send them."""
        fresh: list[tuple[PeerId, str]] = []
        for owner, topic, version in items:
            key = owner, topic
            request = self.requests.get(key)
            if request is None or request.version < version:
                self.requests.pop(key, None)
                self.requests[key] = RecordRequest(version, peer)
                fresh.append(key)
            elif peer != request.asked and peer not in request.holders and len(request.holders) < HOLDERS_MAX:
                request.holders.append(peer)
        while len(self.requests) > REQUESTS_MAX:
            del self.requests[next(iter(self.requests))]
        fresh = [each for each in fresh if each in self.requests]
        if fresh:
            self._send(peer, fresh, now, reliable)

    def _send(self, peer: PeerId, keys: list[tuple[PeerId, str]], now: float, reliable: bool) -> None:
        self._batch += 1
        tries = 0
        for key in keys:
            request = self.requests[key]
            request.batch = self._batch
            request.tries += 1
            tries = max(tries, request.tries)
        self._batches[self._batch] = keys
        if len(self._batches) > REQUESTS_MAX:
            del self._batches[next(iter(self._batches))]
        per_message = ITEMS_BY_LINK if reliable else ITEMS_BY_DATAGRAM
        for first in range(0, len(keys), per_message):
            wanted = [(raw_of(owner), topic) for owner, topic in keys[first : first + per_message]]
            self.state.send(peer, WantRecords(wanted), reliable)
        timeout_s = self.state.config.ping_timeout_max_s if reliable else self.state.timeout_s(peer)
        self.state.timers.at(now + timeout_s * 2**tries, Due.ASK_AGAIN, self._batch)

    def retry(self, batch: int, now: float) -> None:
        """Handles a late answer: requests the missing records from another holder."""
        by_holder: dict[tuple[PeerId, bool], list[tuple[PeerId, str]]] = {}
        for key in self._batches.pop(batch, ()):
            request = self.requests.get(key)
            if request is None or request.batch != batch:
                continue
            if request.tries >= TRIES_MAX or not self._lacks(key, request.version):
                del self.requests[key]
                continue
            reliable = not request.holders
            if request.holders:
                request.asked = request.holders.pop(0)
            by_holder.setdefault((request.asked, reliable), []).append(key)
        for (holder, reliable), keys in by_holder.items():
            self._send(holder, keys, now, reliable)

    def _lacks(self, key: tuple[PeerId, str], version: int) -> bool:
        owner, topic = key
        if topic:
            return self.record_store.lacks(owner, raw_of(owner), topic, version)
        return owner not in self.state.table.members and self.state.table.wants(raw_of(owner))
