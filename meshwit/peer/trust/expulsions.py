"""Expulsions: one member removes another, and all members then refuse that peer permanently.

Certificates cannot be revoked, so an expulsion is a signed record, topic `expel:<id>`, that all members store and
relay. It lists the peers admitted through the target that remain members. Any other chain through the target is
refused, so it cannot readmit itself under a new key.

The expulsions in force depend only on the set of records, not their arrival order. **Seniority decides**: records
are ordered by signer (chain length, then certificate date, then id), the founder first. A record is in force unless
one already in force expels its signer. If two members expel each other, the senior stays, and setting a clock back
gains nothing. The trade-off: the thief of a senior device can counter its expulsion on peers that have not received
it yet. Timestamps cannot prevent this, since the thief writes them. If a stolen founder device has issued an
expulsion, create a new mesh.

An expulsion lapses when its signer is expelled. The new record therefore inherits it, unless its signer wants that
member back.
"""

from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from types import MappingProxyType
from typing import Final

import msgspec

from meshwit.model.ids import ID_BYTES, MeshId, PeerId, id_bytes, id_text, is_id
from meshwit.model.signed_records import RECORD_BYTES_MAX, Record, Signer, Verifier, record_error, sign_record
from meshwit.peer.trust.certificates import (
    CertificateKind,
    Chain,
    chain_error,
    decode_chain,
    encode_chain,
    expelled_in,
    name_error,
)

TOPIC: Final = "expel:"
EXPULSIONS_MAX: Final = 512
"""Records stored for one mesh; the most junior ones above it are dropped, so that nobody can fill the memory of all
peers."""


class ExpulsionEntry(msgspec.Struct, frozen=True, array_like=True):
    """The expulsion of one peer, with the peers that stay members.

    Attributes:
        target: the expelled peer.
        name: of the target.
        kept: ids, 20 bytes each, of peers admitted through the target that stay members.
    """

    target: PeerId
    name: str
    kept: bytes


class Expulsion(msgspec.Struct, frozen=True, array_like=True):
    """The payload of an expulsion record.

    Attributes:
        verdict: the expulsion itself.
        at: seconds since 1970 by the signer's clock. Membership does not depend on it; `ownership_table` derives from
            it
            which devices the target vouched for before.
        chain: the signer's certificates, encoded.
        taken_over: earlier expulsions by the target, which would lapse with it.
    """

    verdict: ExpulsionEntry
    at: int
    chain: bytes
    taken_over: tuple[ExpulsionEntry, ...] = ()


_decoder: Final = msgspec.msgpack.Decoder(Expulsion)


def expulsion_record(signer: Signer, expulsion: Expulsion, version: int) -> Record:
    """Signs an expulsion. Raises ValueError if it lists more members than fit into a record."""
    payload = msgspec.msgpack.encode(expulsion)
    if len(payload) > RECORD_BYTES_MAX:
        raise ValueError(f"the expulsion of {expulsion.verdict.name} would have to list too many remaining members")
    return sign_record(signer, f"{TOPIC}{expulsion.verdict.target}", version, payload)


def is_expulsion(topic: str) -> bool:
    """True if records of that topic are expulsions."""
    return topic.startswith(TOPIC)


def read_expulsion(record: Record) -> Expulsion:
    """The content of an expulsion record. Raises ValueError if it has another form; its signer is not checked."""
    try:
        expulsion = _decoder.decode(record.payload)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise ValueError("this is not an expulsion") from None
    for verdict in (expulsion.verdict, *expulsion.taken_over):
        if not is_id(verdict.target) or name_error(verdict.name) or len(verdict.kept) % ID_BYTES:
            raise ValueError("this expulsion is malformed")
    if record.topic != f"{TOPIC}{expulsion.verdict.target}":
        raise ValueError("this expulsion is filed under another topic")
    return expulsion


def expulsion_error(record: Record, mesh: MeshId, verify: Verifier) -> str:
    """Why a record is not a valid expulsion by a member; empty if valid, though not necessarily in force."""
    fault = record_error(record, verify)
    if fault:
        return fault
    if record.expires_at:
        return "an expulsion does not expire"
    try:
        expulsion = read_expulsion(record)
        chain = decode_chain(expulsion.chain)
    except ValueError as error:
        return str(error)
    if record.owner == expulsion.verdict.target:
        return "a peer cannot expel itself"
    # Judged without a clock: a record that is valid today must be valid on every device at all times.
    return chain_error(chain, mesh, record.key, 0, {}, verify=verify)


def merge_expulsions(records: Iterable[Record], more: Iterable[Record]) -> tuple[Record, ...]:
    """The union of two sets: the highest version for each signer and target, at most `EXPULSIONS_MAX`, seniors first.

    Commutative, associative and idempotent. All records must be valid.
    """
    best: dict[tuple[PeerId, str], Record] = {}
    for record in (*records, *more):
        key = (record.owner, record.topic)
        other = best.get(key)
        if other is None or (record.version, record.signature) > (other.version, other.signature):
            best[key] = record
    return tuple(sorted(best.values(), key=_seniority)[:EXPULSIONS_MAX])


def expelled_peers(records: tuple[Record, ...]) -> Mapping[PeerId, frozenset[PeerId]]:
    """The peers expelled by a merged set of records, each with the ids of those that stay members."""
    return _in_force(records)[0]


def expulsion_times(records: tuple[Record, ...]) -> Mapping[PeerId, int]:
    """The peers expelled by a merged set of records, each with the time of its first expulsion, by its signer's
    clock."""
    return _in_force(records)[1]


@lru_cache(maxsize=16)
def _in_force(records: tuple[Record, ...]) -> tuple[Mapping[PeerId, frozenset[PeerId]], Mapping[PeerId, int]]:
    expelled: dict[PeerId, frozenset[PeerId]] = {}
    times: dict[PeerId, int] = {}
    for record in records:
        expulsion = read_expulsion(record)
        if expelled_in(decode_chain(expulsion.chain), expelled) is not None:
            continue
        for verdict in (expulsion.verdict, *expulsion.taken_over):
            before = expelled.get(verdict.target, frozenset())
            expelled[verdict.target] = before | unpack_ids(verdict.kept)
            times[verdict.target] = min(expulsion.at, times.get(verdict.target, expulsion.at))
    return MappingProxyType(expelled), MappingProxyType(times)


def lapsing_expulsions(
    records: tuple[Record, ...], record: Record, free: Collection[PeerId]
) -> tuple[ExpulsionEntry, ...]:
    """Expulsions in force that would lapse with a new record, except of its signer and of the peers in `free`."""
    before, after = expelled_peers(records), expelled_peers(merge_expulsions(records, (record,)))
    names = {v.target: v.name for r in records for e in (read_expulsion(r),) for v in (e.verdict, *e.taken_over)}
    lost = sorted(set(before) - set(after) - {record.owner, *free})
    return tuple(ExpulsionEntry(each, names[each], pack_ids(before[each])) for each in lost)


def next_version(records: Iterable[Record], owner: PeerId, target: PeerId, now: float) -> int:
    """The version of a signer's next record about a peer: the time, but above its last version."""
    versions = (each.version for each in records if each.owner == owner and each.topic == f"{TOPIC}{target}")
    return max(int(now * 1000), max(versions, default=0) + 1)


def members_to_keep(target: PeerId, members: Mapping[PeerId, Chain]) -> frozenset[PeerId]:
    """The members to list in an expulsion so that all `members` stay, except the target and peers on its device.

    For each chain only the first known member after the target is listed: those behind it stay with it.
    """
    staying: set[PeerId] = set()
    for chain in members.values():
        ids = [each.id for each in chain]
        if target not in ids:
            continue
        own_device = True
        for certificate, peer_id in list(zip(chain, ids, strict=True))[ids.index(target) + 1 :]:
            own_device = own_device and certificate.kind is CertificateKind.SAME_DEVICE
            if peer_id in members and not own_device:
                staying.add(peer_id)
                break
    return frozenset(staying)


def expulsion_of(target: PeerId, name: str, kept: Iterable[PeerId]) -> ExpulsionEntry:
    """Makes a `ExpulsionEntry`."""
    return ExpulsionEntry(target, name, pack_ids(kept))


def expulsion_by(
    chain: Chain, verdict: ExpulsionEntry, now: float, taken_over: tuple[ExpulsionEntry, ...] = ()
) -> Expulsion:
    """Makes the expulsion by the member with that chain."""
    return Expulsion(verdict, int(now), encode_chain(chain), taken_over)


def pack_ids(ids: Iterable[PeerId]) -> bytes:
    """The ids in order, 20 bytes each."""
    return b"".join(id_bytes(each) for each in sorted(ids))


def unpack_ids(packed: bytes) -> frozenset[PeerId]:
    """The ids that `pack_ids` wrote; the length must be a multiple of 20."""
    pieces = (packed[at : at + ID_BYTES] for at in range(0, len(packed), ID_BYTES))
    return frozenset(PeerId(id_text(each)) for each in pieces)


def _seniority(record: Record) -> tuple[int, int, str, str]:
    """The sort key that puts senior signers first: length of the chain, age of the certificate, id; then the topic."""
    chain = decode_chain(read_expulsion(record).chain)
    return len(chain), chain[-1].issued_at, record.owner, record.topic
