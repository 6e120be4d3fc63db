"""Sign and verify offers. Boards and borrowers apply the same checks. Core; `now` is seconds since 1970."""

import math
from typing import Final, NamedTuple

import msgspec

from meshwit.model.outsiders import LendingOffer
from meshwit.model.signed_records import Record, Signer, record_error, sign_record
from meshwit.peer.bulletin.replica import payload_of
from meshwit.peer.exchange.identity import read_proof
from meshwit.peer.trust.certificates import CLOCK_TOLERANCE_S
from meshwit.peer.trust.keys import verify
from meshwit.requirements.conditions import Requirement
from meshwit.requirements.parser import parse_requirement

RENEW_S: Final = 300
LIFETIME_S: Final = RENEW_S + CLOCK_TOLERANCE_S
POSTING_BYTES_MAX: Final = 8 * 1024
"""A full search result then fits into one frame."""
SLOTS_MAX: Final = 1024
REQUIREMENT_CHARS_MAX: Final = 300
"""Bounds the work of a search."""
_ENTRIES_MAX: Final = 256
_STRING_CHARS_MAX: Final = 256
_TOPIC: Final = "offer"


class _Payload(msgspec.Struct, frozen=True):
    proof: bytes
    offer: LendingOffer | None


class Posting(NamedTuple):
    """A verified record. A lender that serves only partners posts no `offer`; they get it over a link."""

    record: Record
    party: str
    offer: LendingOffer | None
    origin: int = 0
    """The lender's network, according to the board."""


def sign_offer(device: Signer, proof: bytes, offer: LendingOffer | None, now: float) -> Record:
    """The record to post. Raises ValueError if it is too large."""
    payload = msgspec.msgpack.encode(_Payload(proof, offer and msgspec.structs.replace(offer, controllers={})))
    return sign_record(device, _TOPIC, int(now * 1e6), payload, int(now + LIFETIME_S))


def read_offer(record: Record, now: float) -> Posting:
    """Verify a record. Raises ValueError."""
    if len(record.payload) > POSTING_BYTES_MAX:
        raise ValueError(f"an offer has at most {POSTING_BYTES_MAX} bytes")
    if not now < record.expires_at <= now + LIFETIME_S + CLOCK_TOLERANCE_S:
        raise ValueError("the offer has expired or lasts too long: check the clocks")
    if error := record_error(record, verify):
        raise ValueError(error)
    payload = payload_of(record, _Payload)
    if record.topic != _TOPIC or payload is None or (payload.offer and not is_well_formed(payload.offer)):
        raise ValueError("the offer is malformed")
    if (proof := read_proof(payload.proof, record.key)) is None:
        raise ValueError("the proof of the offer's mesh is invalid")
    return Posting(record, proof.party, payload.offer)


def is_well_formed(offer: LendingOffer) -> bool:
    """True if an offer's numbers are in range, and its strings are short and printable."""
    parts = offer.kinds, offer.capabilities, offer.capabilities.values(), offer.controllers, offer.controllers.values()
    return (
        0 <= offer.slots <= SLOTS_MAX
        and all(len(part) <= _ENTRIES_MAX for part in parts)
        and all(_is_plain(each) for part in (*parts, [offer.hours]) for each in part)
    )


def parse_search(text: str) -> Requirement:
    """The requirement of a search. Raises ValueError."""
    if len(text) > REQUIREMENT_CHARS_MAX:
        raise ValueError(f"a search has at most {REQUIREMENT_CHARS_MAX} characters, this one has {len(text):,}")
    return parse_requirement(text)


def matches(offer: LendingOffer | None, requirement: Requirement) -> bool:
    """True if an offer meets a requirement, which can also use `slots` and `lends.KIND`."""
    if offer is None:
        return False
    return requirement.met_by({**offer.capabilities, "slots": offer.slots, **{f"lends.{k}": True for k in offer.kinds}})


def _is_plain(value: str | float) -> bool:
    return len(value) <= _STRING_CHARS_MAX and value.isprintable() if isinstance(value, str) else math.isfinite(value)
