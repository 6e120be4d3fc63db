"""The latest records of each peer, decoded once when they arrive. Pure."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final

from meshwit.bench.scores import decode_scores
from meshwit.model.ids import PeerId
from meshwit.model.network_path import NetworkPath
from meshwit.peer.control.api import PendingView
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.peer_records import LoadProfile, MemberProfile, PendingProfile
from meshwit.peer.mesh.peer_views import KnownPeer
from meshwit.peer.rates.activity_rates import Unit, decode_rates
from meshwit.peer.trust.certificates import Chain, decode_chain

TOPICS: Final = (peer_records.MEMBER, peer_records.LOAD, peer_records.SCORE, peer_records.RATES, peer_records.PENDING)
"""Topics that are kept here. Others are not: their owners may be out of view, so nothing would remove them."""


class PeerRecords:
    """Records of one peer; a missing or unreadable one is None or empty."""

    __slots__ = ("load", "member", "pending", "rates", "scores")

    def __init__(self) -> None:
        self.member: MemberProfile | None = None
        self.load: LoadProfile | None = None
        self.scores: Mapping[str, float] = {}
        self.rates: Mapping[str, tuple[float, Unit]] = {}
        self.pending = PendingProfile()


class Roster:
    """Records of all peers in view, this one included. Follows the gossip core, which says when a peer is forgotten."""

    def __init__(self) -> None:
        self._records: dict[PeerId, PeerRecords] = {}
        self.paths: dict[PeerId, NetworkPath] = {}
        """The measured path to each linked peer at another site."""

    def store(self, peer: PeerId, topic: str, payload: bytes) -> None:
        """Stores the payload of a record; an empty payload withdraws it. Ignores other topics."""
        if topic not in TOPICS:
            return
        records = self._records.setdefault(peer, PeerRecords())
        match topic:
            case peer_records.MEMBER:
                records.member = peer_records.decode(payload, MemberProfile) or records.member
            case peer_records.LOAD:
                records.load = peer_records.decode(payload, LoadProfile)
            case peer_records.SCORE:
                records.scores = decode_scores(payload) if payload else {}
            case peer_records.RATES:
                records.rates = {peer_records.sanitize(name): rate for name, rate in decode_rates(payload).items()}
            case peer_records.PENDING:
                records.pending = peer_records.decode(payload, PendingProfile) or PendingProfile()

    def forget(self, peer: PeerId) -> None:
        """Removes a peer that is out of view."""
        self._records.pop(peer, None)

    def member(self, peer: PeerId) -> MemberProfile | None:
        """The `member` record of a peer."""
        records = self._records.get(peer)
        return records.member if records else None

    def stores_jobs(self, peer: PeerId) -> bool:
        """True if a peer stores other devices' jobs: it takes work, and is not temporary."""
        member = self.member(peer)
        return member is not None and member.when != "never" and peer_records.ENDS_AT not in member.capabilities

    def load(self, peer: PeerId) -> LoadProfile | None:
        """The `load` record of a peer."""
        records = self._records.get(peer)
        return records.load if records else None

    def name(self, peer: PeerId) -> str:
        """The name of a peer; empty if it is not known."""
        member = self.member(peer)
        return member.name if member else ""

    def list_controllers(self) -> set[str]:
        """The references of the controllers that any peer in view can run, whether or not it is online."""
        return {name for records in self._records.values() if records.member for name in records.member.controllers}

    def chains(self) -> dict[PeerId, Chain]:
        """The certificates of all peers with a known profile."""
        found = {}
        for peer, records in self._records.items():
            if records.member is not None:
                with suppress(ValueError):  # already validated by gossip; an error must not abort the whole query
                    found[peer] = decode_chain(records.member.chain)
        return found

    def pending(self) -> Iterator[tuple[PeerId, PendingView]]:
        """Devices that wait for admission, each with the member at which it waits."""
        for peer, records in self._records.items():
            for device_id, name, words in records.pending.waiting:
                yield (
                    peer,
                    PendingView(id=device_id, name=name, words=words, address=f"at {self.name(peer)}", elsewhere=True),
                )

    def known_peer(
        self,
        peer: PeerId,
        *,
        me: bool = False,
        state: str = "alive",
        round_trip_s: float | None = None,
        heard_s: float | None = None,
        address: str = "",
        remembered_name: str = "",
        unlinked_s: float = 0.0,
    ) -> KnownPeer:
        """Everything known of a peer, for a view of it."""
        records = self._records.get(peer) or PeerRecords()
        return KnownPeer(
            id=peer,
            me=me,
            state=state,
            round_trip_s=round_trip_s,
            heard_s=heard_s,
            address=address,
            remembered_name=remembered_name,
            member=records.member,
            load=records.load,
            scores=records.scores,
            rates=records.rates,
            unlinked_s=unlinked_s,
        )
