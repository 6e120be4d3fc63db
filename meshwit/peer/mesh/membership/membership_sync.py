"""Exchanges expulsions, secrets and approvals between members, over links only.

On every new link each side sends all it has. A peer that learns something new passes it on over all its links, so it
reaches every connected peer within a round trip per hop; a peer that was away learns it on return. Gossip does not
carry it: a secret must not travel in datagrams that it is to seal, and an expulsion must not depend on records that are
forgotten together with their owner.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import Final, assert_never

import msgspec

from meshwit.model.ids import PeerId
from meshwit.model.signed_records import Record
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.transport.frames import Channel
from meshwit.peer.transport.links import Link, Links
from meshwit.peer.trust.expulsions import EXPULSIONS_MAX
from meshwit.peer.trust.membership import Membership

RENEW_AFTER_S: Final = (1.0, 3.0)
"""A secret that an expelled peer may know is replaced after a random time in this range: mostly by one member."""
PIECE_BYTES: Final = 512 * 1024
"""Bytes of expulsions in one message; a frame may have twice as many."""
_RECORD_OVERHEAD_BYTES: Final = 256


class Standing(msgspec.Struct, frozen=True, tag="standing", tag_field="type"):
    """Expulsions and the newest secret: all of them, or the new ones."""

    secrets: bytes = b""
    expulsions: tuple[Record, ...] = ()


class Approve(msgspec.Struct, frozen=True, tag="approve", tag_field="type"):
    """Asks a member to admit the device with that id, which waits there."""

    waiting: str


type Message = Standing | Approve
_DECODER: Final = msgspec.msgpack.Decoder(Message)


class MembershipNews:
    """Keeps the expulsions and secrets of this peer and its linked peers the same.

    Args:
        approve: admits a waiting device by its id, when another member asks for it.
        misbehaved: called with a peer that broke the rules, and how.
    """

    def __init__(
        self,
        keeper: MembershipKeeper,
        links: Links,
        approve: Callable[[str, PeerId], None],
        misbehaved: Callable[[PeerId, str], None],
    ) -> None:
        self._keeper = keeper
        self._links = links
        self._approve = approve
        self._misbehaved = misbehaved
        self._renewing: asyncio.TimerHandle | None = None
        self._closed = False
        links.on_message(Channel.MEMBERSHIP, self._receive)
        keeper.on_change.append(self._on_change)

    def greet(self, link: Link) -> None:
        """Sends everything over a new link."""
        for raw in _messages(self._keeper.secrets_for_members(), self._keeper.membership.expulsions):
            link.send(Channel.MEMBERSHIP, raw)

    def ask_to_approve(self, holder: PeerId, waiting: str) -> bool:
        """Asks the member at which a device waits to admit it; False if there is no link to that member."""
        link = self._links.links.get(holder)
        return link is not None and link.send(Channel.MEMBERSHIP, msgspec.msgpack.encode(Approve(waiting)))

    def close(self) -> None:
        """Stops."""
        self._closed = True
        if self._renewing is not None:
            self._renewing.cancel()

    def _receive(self, link: Link, raw: bytes) -> None:
        try:
            message = _DECODER.decode(raw)
        except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
            self._misbehaved(link.peer, "it sent malformed news of the membership")
            return
        match message:
            case Standing(secrets=secrets, expulsions=expulsions):
                if len(expulsions) > EXPULSIONS_MAX:
                    self._misbehaved(link.peer, f"it sent {len(expulsions)} expulsions at once")
                self._keeper.add_expulsions(expulsions[:EXPULSIONS_MAX])
                if secrets and self._is_member(link):
                    try:
                        self._keeper.add_secrets(secrets)
                    except ValueError as error:
                        self._misbehaved(link.peer, str(error))
            case Approve(waiting=waiting):
                if self._is_member(link):
                    self._approve(waiting, link.peer)
            case _:
                assert_never(message)

    def _on_change(self, membership: Membership) -> None:
        """Passes changes on. A peer that has just been expelled is sent that expulsion, but no secret."""
        to_members = _messages(self._keeper.secrets_for_members(), membership.expulsions)
        to_expelled = _messages(b"", membership.expulsions)
        for link in list(self._links.links.values()):
            for raw in to_members if self._is_member(link) else to_expelled:
                link.send(Channel.MEMBERSHIP, raw)
        if self._keeper.secret_is_stale and self._renewing is None and not self._closed:
            delay = random.uniform(*RENEW_AFTER_S)
            self._renewing = asyncio.get_running_loop().call_later(delay, self._renew)

    def _is_member(self, link: Link) -> bool:
        """True if a link's peer is still a member. Uses the chain from the handshake: even a peer that publishes no
        record has one, and it may pass through an expelled peer."""
        return not self._keeper.admits(link.info.chain, link.info.key)

    def _renew(self) -> None:
        self._renewing = None
        if self._keeper.secret_is_stale:
            self._keeper.renew_secret()


def _messages(secrets: bytes, expulsions: Sequence[Record]) -> list[bytes]:
    """Split the data into frame-sized chunks. The secret goes in the last, after all expulsions."""
    pieces: list[list[Record]] = [[]]
    room = PIECE_BYTES
    for record in expulsions:
        size = len(record.payload) + _RECORD_OVERHEAD_BYTES
        if size > room:
            pieces.append([])
            room = PIECE_BYTES
        pieces[-1].append(record)
        room -= size
    *first, last = pieces
    standings = [*(Standing(expulsions=tuple(each)) for each in first), Standing(secrets, tuple(last))]
    return [msgspec.msgpack.encode(each) for each in standings]
