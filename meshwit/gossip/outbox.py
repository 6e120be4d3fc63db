"""Builds messages: adds news to pings and answers, and pushes news that cannot wait for them."""

import math
from typing import Final

from meshwit.gossip.members import KnownMember
from meshwit.gossip.messages import Ack, GossipRecord, MemberClaim, News, Ping, PingReq, VersionNote
from meshwit.gossip.rumors import Picked
from meshwit.gossip.shared_state import FEW_MEMBERS, SharedState
from meshwit.gossip.timers import Due
from meshwit.model.ids import PeerId

HEAD_BYTES: Final = 48
"""Largest size of a message without its news."""
type Digests = tuple[bytes, bytes]
"""Digests of the records held of a member, and of the shared records."""
QUIET_TRANSMITS: Final = 2
"""Transmissions of an item that only travels on probes, in a small mesh."""
FRAME_BYTES_MAX: Final = 128 * 1024
"""Approximate size of the news in one reliable message; a frame may have twice as much."""


class Outbox:
    """Adds news to messages, and pushes it."""

    def __init__(self, state: SharedState) -> None:
        self.state = state
        self._room = state.config.datagram_bytes_max - HEAD_BYTES
        self._pushing = False
        self._paced_at = -math.inf
        self._budget = 0.0
        self._budget_at = 0.0

    def _pick(self, peer: PeerId, used: int = 0, only_pushed: bool = False) -> Picked | None:
        state = self.state
        if not state.rumors:
            return None
        transmits, present = state.transmits(), len(state.table)
        # In a small mesh every peer is soon pinged, and its answer has its own news: that is cheaper.
        quiet = QUIET_TRANSMITS if present < state.config.large else transmits
        return state.rumors.pick(peer, self._room - used, transmits, quiet, present, only_pushed)

    def ping(
        self, member: KnownMember, seq: int, digests: Digests, reliable: bool, claim: MemberClaim | None = None
    ) -> None:
        """Pings a member; `claim` is included in any case."""
        member_digest, shared_digest = digests
        picked = self._pick(member.id, 40 if claim else 0)
        claims = [claim] if claim else []
        if picked is None:
            self.state.send_exactly(member.id, Ping(seq, member_digest, shared_digest, claims), reliable)
        else:
            message = Ping(seq, member_digest, shared_digest, claims + picked.claims, picked.records, picked.notes)
            self.state.send_exactly(member.id, message, reliable)

    def request_ping(self, helper: PeerId, seq: int, target: bytes, within_s: float) -> None:
        """Asks another peer to ping the target."""
        picked = self._pick(helper, 32) or Picked()
        within_ms = int(within_s * 1000)
        message = PingReq(seq, target, within_ms, picked.claims, picked.records, picked.notes)
        self.state.send(helper, message, reliable=False)

    def ack(
        self,
        peer: PeerId,
        seq: int,
        reliable: bool,
        claims: list[MemberClaim],
        records: list[GossipRecord],
        notes: list[VersionNote],
        used: int,
    ) -> None:
        """Ack a ping over the same transport, with news and what the sender lacks (`used` bytes)."""
        picked = self._pick(peer, used)
        if picked is None:
            self.state.send_exactly(peer, Ack(seq, claims, records, notes), reliable)
        else:
            message = Ack(seq, claims + picked.claims, records + picked.records, notes + picked.notes)
            self.state.send_exactly(peer, message, reliable)

    def send_claims(self, peer: PeerId, claims: list[MemberClaim], reliable: bool = False) -> None:
        """Sends claims to a peer at once."""
        self.state.send(peer, News(claims), reliable)

    # --- pushes ----------------------------------------------------------------------------------------------------

    def start_pushing(self, now: float) -> None:
        """Starts pushing: now, and again until all urgent news has been sent often enough."""
        if not self._pushing:
            self._pushing = True
            self.state.timers.at(max(now, self._paced_at), Due.PUSH)

    def push(self, now: float) -> None:
        """Sends news to some members."""
        state, config = self.state, self.state.config
        self._pushing = False
        since_s, self._budget_at = now - self._budget_at, now
        self._budget = min(config.gossip_bytes_per_s, self._budget + since_s * config.gossip_bytes_per_s)
        if len(state.table) > FEW_MEMBERS:
            pause_s = config.push_pause_s * (2 if state.caution else 1)
            self._paced_at = max(self._paced_at, now - config.push_burst * config.push_pause_s) + pause_s
        for peer in state.table.present.draw(state.rng, config.fanout):
            if self._budget <= 0:
                break
            picked = self._pick(peer, only_pushed=True)
            if picked is not None:
                state.send(peer, News(picked.claims, picked.records, picked.notes), reliable=False)
                self._budget -= picked.bytes + HEAD_BYTES
        if state.rumors.pushed and len(state.table):
            self._pushing = True
            state.timers.at(max(now + config.gossip_period_s, self._paced_at), Due.PUSH)

    # --- larger messages -------------------------------------------------------------------------------------------

    def send_all(
        self,
        peer: PeerId,
        claims: list[MemberClaim],
        records: list[GossipRecord],
        notes: list[VersionNote],
        compare: bool,
        reliable: bool,
        datagrams_max: int = 4,
    ) -> None:
        """Sends all of this: as a few datagrams if it fits and `reliable` is false, else over the link."""
        sized: list[tuple[MemberClaim | GossipRecord | VersionNote, int]] = []
        sized += [(each, 36 + len(each.by)) for each in claims]
        sized += [(each, 136 + len(each.topic) + len(each.payload)) for each in records]
        sized += [(each, 36 + len(each.topic)) for each in notes]
        if not sized:
            return
        total = sum(size for _, size in sized)
        largest = max(size for _, size in sized)
        reliable = reliable or largest > self._room or total > self._room * datagrams_max
        room = FRAME_BYTES_MAX if reliable else self._room
        parts = [Picked()]
        for body, size in sized:
            if parts[-1].bytes + size > room and parts[-1].bytes:
                parts.append(Picked())
            parts[-1].add(body, size)
        for part in parts:
            self.state.send(peer, News(part.claims, part.records, part.notes, compare), reliable)
