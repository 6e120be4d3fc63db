"""The mesh's party key, partners, boards and blocks, which are stored on the bulletin.

Under each topic, the latest entry by an author with the right counts. The most senior managing devices sign each entry
again, so that it outlasts its author's role or membership.
"""

import hmac
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Annotated, Final

import msgspec

from meshwit.model.ids import PeerId, is_id
from meshwit.peer.bulletin.replica import BulletinReplica, payload_of
from meshwit.peer.exchange.identity import PartyProof
from meshwit.peer.exchange.views import BoardLimits
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper
from meshwit.peer.people.mesh_policy import DEVICE, MeshPolicy
from meshwit.peer.policy.roles import Right
from meshwit.peer.transport.addresses import Address, normalize_address
from meshwit.peer.trust import role_table
from meshwit.peer.trust.certificates import clean_name, expelled_in
from meshwit.peer.trust.join_tokens import ADDRESSES_MAX
from meshwit.peer.trust.keys import KEY_BYTES, DeviceKey

KIND: Final = "exchange"
BOARDS_MAX: Final = 8
NAME_CHARS: Final = 16
"""A stranger's name is this much of its id: 80 bits, too many to imitate. Blocks are stored under it."""
_LOCAL: Final = f"{KIND}:local"
_COSIGNERS: Final = 3
_AHEAD_MAX_S: Final = 100 * 366 * 86_400
"""Allows for any wrong clock, but leaves later dates free for lifting a block."""

type KeySeed = Annotated[bytes, msgspec.Meta(min_length=KEY_BYTES, max_length=KEY_BYTES)]


class BoardAddress(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Topic `exchange:board:ID`: the device that hosts a board, and where it listens."""

    id: PeerId
    addresses: Annotated[tuple[Address, ...], msgspec.Meta(min_length=1, max_length=ADDRESSES_MAX)]

    def __post_init__(self) -> None:
        if not is_id(self.id):
            raise ValueError("a board's id is invalid")
        for address in self.addresses:
            normalize_address(*address)


class Partner(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Topic `exchange:partner:PARTY`: the name that a partner gave itself, and the boards of the pairing token."""

    name: str
    boards: Annotated[tuple[BoardAddress, ...], msgspec.Meta(max_length=BOARDS_MAX + 1)]


class PartyBlock(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Topic `exchange:block:NAME`."""

    reason: str


class PartySeed(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Topic `exchange:key:`: the private party key."""

    seed: KeySeed


type _Value = BoardAddress | Partner | PartyBlock | PartySeed | None


class _Entry(msgspec.Struct, frozen=True):
    at: Annotated[float, msgspec.Meta(ge=0)]
    value: _Value


class OpenToken(msgspec.Struct, frozen=True):
    """An unused pairing token. Only its public key is stored, so readers of the bulletin cannot use it."""

    key: bytes
    expires_at: int
    board: BoardAddress


class _Local(msgspec.Struct, frozen=True):
    hosting: BoardLimits | None = None
    tokens: tuple[OpenToken, ...] = ()


class ExchangeSettings:
    """The settings in force. Changes raise ValueError if the bulletin is full.

    Attributes:
        key: None until the mesh first pairs or adds a board.
        boards: those added for meeting strangers.
    """

    def __init__(self, replica: BulletinReplica, policy: MeshPolicy, keeper: MembershipKeeper) -> None:
        self.key: DeviceKey | None = None
        self.partners: dict[str, Partner] = {}
        self.boards: dict[str, BoardAddress] = {}
        self.blocks: dict[str, PartyBlock] = {}
        self.on_change: list[Callable[[], None]] = []
        self._replica = replica
        self._policy = policy
        self._keeper = keeper
        self._entries: dict[str, _Entry] = {}
        self._local = _Local()
        self._is_cosigning = False
        for kind in (KIND, DEVICE, role_table.KIND):
            replica.subscribe(kind, lambda _: self._load())
        keeper.on_change.append(lambda _: self._load())

    @property
    def hosting(self) -> BoardLimits | None:
        """The limits of this device's public board, if it has one."""
        return self._local.hosting

    @property
    def tokens(self) -> list[OpenToken]:
        """This device's tokens that can still be used."""
        me = self._replica.me
        return [each for each in self._local.tokens if time.time() < each.expires_at and self._may(me, Right.MANAGE)]

    def token_of(self, proof: PartyProof) -> OpenToken | None:
        """The token that a party holds."""
        return next((each for each in self.tokens if proof.holds_token(each.key)), None)

    def is_blocked(self, party: str) -> bool:
        """True if the mesh neither lends to a party nor borrows from it."""
        return party[:NAME_CHARS] in self.blocks

    def name_of(self, party: str) -> str:
        """A party's name for display. Only partners have a say in it."""
        partner = self.partners.get(party)
        return f"{clean_name(partner.name)}-{party[:8]}" if partner else party[:NAME_CHARS]

    def ensure_key(self) -> DeviceKey:
        """The party key. The first is derived from the mesh's secret, so devices that create it at once agree."""
        if self.key is None:
            seed = hmac.digest(self._keeper.membership.secrets[0].key, b"meshwit party key 1", "sha256")
            self._replica.publish(f"{KIND}:key:", _Entry(0, PartySeed(seed)), time.time())
            return DeviceKey(seed)
        return self.key

    def put(self, section: str, name: str, value: _Value) -> None:
        """Set an entry for the whole mesh; None removes it."""
        topic, now = f"{KIND}:{section}:{name}", time.time()
        before = self._entries.get(topic)
        self._replica.publish(topic, _Entry(max(now, before.at + 0.001 if before else 0), value), now)

    def set_hosting(self, limits: BoardLimits | None) -> None:
        """Open or close this device's public board."""
        self._replica.publish(_LOCAL, _Local(limits, self._local.tokens), time.time())

    def set_tokens(self, tokens: list[OpenToken]) -> None:
        """Replace this device's unused tokens."""
        self._replica.publish(_LOCAL, _Local(self.hosting, tuple(tokens)), time.time())

    def _may(self, device: PeerId, right: Right) -> bool:
        expelled = self._keeper.membership.expelled
        return self._policy.may(device, right) and expelled_in(self._policy.chains[device], expelled) is None

    def _is_authorized(self, author: PeerId, topic: str, entry: _Entry) -> bool:
        """Members may block, because their jobs find cheating lenders. A guest's block holds on its own device."""
        if topic.startswith(f"{KIND}:block:") and isinstance(entry.value, PartyBlock):
            may_block = author == self._replica.me or self._may(author, Right.STAND_BY)
            if may_block and entry.at < time.time() + _AHEAD_MAX_S:
                return True
        return self._may(author, Right.MANAGE)

    def _load(self) -> None:
        if self._is_cosigning:
            return
        valid = [
            (entry.at, record.payload, record.topic, entry)
            for record in self._replica.records(KIND)
            if (entry := payload_of(record, _Entry)) and self._is_authorized(record.owner, record.topic, entry)
        ]
        before = self._entries, self._local
        self._entries = {topic: entry for _, _, topic, entry in sorted(valid, key=lambda each: each[:2])}
        self._local = self._replica.read(_LOCAL, _Local).get(self._replica.me, _Local())
        if self._entries:
            self._cosign()
        if before != (self._entries, self._local):
            seed = self._section("key", PartySeed).get("")
            self.key = DeviceKey(seed.seed) if seed else None
            self.partners = self._section("partner", Partner)
            self.boards = self._section("board", BoardAddress)
            self.blocks = self._section("block", PartyBlock)
            for notify in self.on_change:
                notify()

    def _section[T](self, section: str, form: type[T]) -> dict[str, T]:
        prefix = f"{KIND}:{section}:"
        return {
            topic.removeprefix(prefix): entry.value
            for topic, entry in self._entries.items()
            if topic.startswith(prefix) and isinstance(entry.value, form)
        }

    def _cosign(self) -> None:
        me, chains = self._replica.me, self._policy.chains
        present = (device for device, record in self._policy.devices.items() if not record.has_left)
        managers = (each for each in present if self._may(each, Right.MANAGE))
        if me not in sorted(managers, key=lambda each: (chains[each][-1].issued_at, each))[:_COSIGNERS]:
            return
        self._is_cosigning = True
        with suppress(ValueError):
            for topic, entry in self._entries.items():
                if self._replica.read(topic, _Entry).get(me) != entry:
                    self._replica.publish(topic, entry, time.time())
        self._is_cosigning = False
