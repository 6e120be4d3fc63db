"""Derive each device's role from its certificates and the signed changes of admins. Core.

**Certificates.** The founder is an admin. Any other device has the role that its certificate names, but at most that
of its issuer, so a new key gains nothing. The signed form of stored certificates has no field for the role, so it
is encoded as an expiry date that never comes.

**Changes** override this. Each names the changes that its author knew, and the table replays all of them in one order
that depends only on the set: senior authors first, each change after those it knew. A change is void if its author
may not manage at that point, or would not afterwards. So a demoted admin cannot backdate a change, two admins who
demote each other leave the senior one, and no sequence of changes removes the last admin. As with expulsions, a senior
device can counter its demotion by pretending not to know it.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated, Final, NamedTuple

import msgspec

from meshwit.model.ids import MeshId, PeerId
from meshwit.model.signed_records import Record, Verifier, content_topic
from meshwit.peer.policy.roles import MeshRole, Right
from meshwit.peer.trust.certificates import Certificate, CertificateKind, Chain, chain_error, decode_chain, encode_chain

KIND: Final = "role"
WEIGHT_MIN: Final = 0.01
WEIGHT_MAX: Final = 100.0
SLOTS_MAX: Final = 1_000_000
_NEVER: Final = 2**52


class RoleChange(msgspec.Struct, frozen=True, omit_defaults=True):
    """One change by an admin. Settings that are None stay as they are.

    Attributes:
        subjects: the ids of a person's devices, or that of a guest without one.
        slots_max: 0 lifts the limit.
        expulsions: digests of the subjects' expulsions so far, which stay valid.
        chain: the author's certificates.
        parents: topics of the latest changes that the author knew.
        kept: the roles of devices that were admitted through the subjects, and would otherwise change too.
    """

    subjects: tuple[str, ...]
    role: MeshRole | None = None
    weight: Annotated[float, msgspec.Meta(ge=WEIGHT_MIN, le=WEIGHT_MAX)] | None = None
    slots_max: Annotated[int, msgspec.Meta(ge=0, le=SLOTS_MAX)] | None = None
    expulsions: tuple[bytes, ...] = ()
    chain: bytes = b""
    parents: tuple[str, ...] = ()
    kept: dict[str, MeshRole] = {}


class _Signed(NamedTuple):
    change: RoleChange
    author: Chain


def expiry_for(role: MeshRole) -> int:
    """The `expires_at` of a certificate that grants a role."""
    return 0 if role is MeshRole.TRUSTED else _NEVER + role


def valid_until(chain: Chain) -> int:
    """When a temporary membership ends; 0 for a permanent one."""
    return min((each.expires_at for each in chain if 0 < each.expires_at < _NEVER), default=0)


def _certified_role(certificate: Certificate) -> MeshRole:
    if certificate.kind is CertificateKind.SAME_DEVICE:
        return MeshRole.ADMIN
    return next((each for each in MeshRole if certificate.expires_at == expiry_for(each)), MeshRole.TRUSTED)


def role_in(chain: Chain, assigned: Mapping[str, MeshRole]) -> MeshRole:
    """The role of a chain's last device, given the roles that admins have assigned."""
    role = MeshRole.ADMIN
    for index, certificate in enumerate(chain):
        role = assigned.get(certificate.id, min(role, _certified_role(certificate)) if index else role)
    return role


class RoleTable:
    """The roles, weights and slot limits in force.

    Attributes:
        assigned: roles set by changes, by device.
        expulsions: see `RoleChange.expulsions`.
        applied: topics of the changes that are not void, in their order.
    """

    def __init__(self, mesh: MeshId, verify: Verifier) -> None:
        self._mesh = mesh
        self._verify = verify
        self._changes: dict[str, _Signed] = {}
        self._replay()

    def learn(self, records: Iterable[Record]) -> None:
        """Add records whose signatures are verified; invalid ones are ignored."""
        for record in records:
            try:
                change = msgspec.msgpack.decode(record.payload, type=RoleChange)
                author = decode_chain(change.chain)
            except ValueError, msgspec.MsgspecError, RecursionError:
                continue
            is_permanent = record.topic == content_topic(KIND, record.payload) and not record.expires_at
            if is_permanent and not chain_error(author, self._mesh, record.key, 0, {}, verify=self._verify):
                self._changes[record.topic] = _Signed(change, author)
        self._replay()

    def role_of(self, chain: Chain) -> MeshRole:
        """The role of the device with this valid chain."""
        return role_in(chain, self.assigned)

    def share_of(self, subjects: Iterable[str]) -> tuple[float, int]:
        """The latest weight and slot limit that were set for any of a person's devices."""
        weight, slots_max = (-1, 1.0), (-1, 0)
        for subject in subjects:
            weight = max(weight, self._weights.get(subject, weight))
            slots_max = max(slots_max, self._slots.get(subject, slots_max))
        return weight[1], slots_max[1]

    def propose(self, change: RoleChange, author: Chain, known: Mapping[PeerId, Chain]) -> tuple[str, bytes]:
        """Complete a change; return the topic and payload to publish. Other `known` devices keep their roles."""
        after = self._roles_after(change)
        kept: dict[str, MeshRole] = {
            device: self.role_of(chain)
            for device, chain in sorted({**known, author[-1].id: author}.items())
            if device not in change.subjects and role_in(chain, after) != self.role_of(chain)
        }
        cited = {parent for each in self.applied for parent in self._changes[each].change.parents}
        parents = tuple(each for each in self.applied if each not in cited)
        complete = msgspec.structs.replace(change, chain=encode_chain(author), parents=parents, kept=kept)
        payload = msgspec.msgpack.encode(complete)
        return content_topic(KIND, payload), payload

    def _roles_after(self, change: RoleChange) -> dict[str, MeshRole]:
        changed = {} if change.role is None else dict.fromkeys(change.subjects, change.role)
        return change.kept | self.assigned | changed

    def _replay(self) -> None:
        self.assigned: dict[str, MeshRole] = {}
        self.expulsions: set[bytes] = set()
        self.applied: list[str] = []
        self._weights: dict[str, tuple[int, float]] = {}
        self._slots: dict[str, tuple[int, int]] = {}
        for position, topic in enumerate(_replay_order(self._changes)):
            change, author = self._changes[topic]
            after = self._roles_after(change)
            if not (self.role_of(author).may(Right.MANAGE) and role_in(author, after).may(Right.MANAGE)):
                continue
            self.assigned = after
            self.applied.append(topic)
            self.expulsions.update(change.expulsions)
            if change.weight is not None:
                self._weights |= dict.fromkeys(change.subjects, (position, change.weight))
            if change.slots_max is not None:
                self._slots |= dict.fromkeys(change.subjects, (position, change.slots_max))


def _replay_order(changes: Mapping[str, _Signed]) -> list[str]:
    """Order the changes whose ancestors are all known. Sets of changes are bit masks, with seniors in the low bits."""
    depths = _depths(changes)

    def seniority(topic: str) -> tuple[int, int, str, int, str]:
        author = changes[topic].author
        return len(author), author[-1].issued_at, author[-1].id, depths[topic], topic

    ranked = sorted(depths, key=seniority)
    bits = {topic: 1 << rank for rank, topic in enumerate(ranked)}
    ancestors = dict.fromkeys(depths, 0)
    for topic in depths:
        for parent in changes[topic].change.parents:
            ancestors[topic] |= ancestors[parent] | bits[parent]
    order: list[str] = []
    done = 0
    stack = ranked[::-1]
    while stack:
        if missing := ancestors[stack[-1]] & ~done:
            stack.append(ranked[(missing & -missing).bit_length() - 1])
        elif not done & bits[topic := stack.pop()]:
            done |= bits[topic]
            order.append(topic)
    return order


def _depths(changes: Mapping[str, _Signed]) -> dict[str, int]:
    """The length of each change's longest line of ancestors, parents first; omits changes with a missing ancestor."""
    children: dict[str, list[str]] = {}
    for topic, (change, _) in changes.items():
        for parent in change.parents:
            children.setdefault(parent, []).append(topic)
    depths: dict[str, int] = {}
    candidates = list(changes)
    while candidates:
        topic = candidates.pop()
        parents = changes[topic].change.parents
        if topic not in depths and all(each in depths for each in parents):
            depths[topic] = 1 + max((depths[each] for each in parents), default=0)
            candidates += children.get(topic, ())
    return depths
