"""Gossip that tracks every linked peer, even if its id has no place in a full view. Core.

Jobs need that at both ends of a link: for capabilities, for ownership, and to detect a failure. The handshake has
proved the peer's membership, and its records are verified like all others.
"""

from collections import deque
from functools import cached_property
from typing import Final

from meshwit.gossip.effects import Effect, MemberJoined
from meshwit.gossip.messages import News, VersionNote, WantRecords, raw_of
from meshwit.gossip.swim import Gossip
from meshwit.model.ids import PeerId

NOTIFIED_MAX: Final = 16
"""The latest links that are notified of new records. Higher costs a large job's leader a message per worker."""


class LinkedGossip(Gossip):
    """Differs from `Gossip` only while the view is full."""

    @property
    def is_view_full(self) -> bool:
        """True if the mesh may have members that this peer does not track."""
        return self._state.table.full

    @cached_property
    def _latest_links(self) -> deque[PeerId]:
        return deque(maxlen=NOTIFIED_MAX)

    def link_up(self, peer: PeerId, now: float) -> list[Effect]:
        """Handle a new link, and add its peer to the view."""
        self._latest_links.append(peer)
        if self._state.started and self.is_view_full and peer not in self.members:
            self._adopt(peer, now)
        elif self._state.started and self.is_view_full:  # it may not track this peer, whose first step follows at once
            self._anti_entropy.receive_request(WantRecords([(self._state.raw, "")]), peer, reliable=True)
        return super().link_up(peer, now)

    def publish(self, topic: str, payload: bytes, now: float, expires_at: int = 0) -> list[Effect]:
        """Also notify new links: rumors rarely reach a peer whose neighbours do not track this one."""
        effects, state = super().publish(topic, payload, now, expires_at), self._state
        if self.is_view_full and topic not in state.config.quiet_topics and (record := self.own_records.get(topic)):
            for peer in sorted(self._links.intersection(self._latest_links)):
                state.send(peer, News(notes=[VersionNote(state.raw, topic, record.version)]), reliable=True)
        return effects + state.take()

    def _on_unknown_peer(self, peer: PeerId, now: float, reliable: bool) -> None:
        if self.is_view_full and peer in self._links:  # the view has filled since the link came up
            self._adopt(peer, now)
        else:
            super()._on_unknown_peer(peer, now, reliable)

    def _adopt(self, peer: PeerId, now: float) -> None:
        self._state.table.add(peer, raw_of(peer), 0, now).linked = True
        self._state.emit(MemberJoined(peer))
        self._state.send(peer, WantRecords([(raw_of(peer), "")]), reliable=True)
