"""The latest records of peers: decoded once, replaced by newer ones, removed with the peer."""

import hashlib

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from meshwit.bench.scores import Measured, encode_scores, scores_of
from meshwit.model.ids import id_text
from meshwit.peer.mesh import peer_records
from meshwit.peer.mesh.peer_records import LoadProfile, MemberProfile, PendingProfile, encode
from meshwit.peer.mesh.roster import TOPICS, Roster
from meshwit.peer.trust.certificates import encode_chain
from tests.peer.trust.small_mesh import founded

DEN = id_text(b"den".ljust(20, b"."))
EVE = id_text(b"eve".ljust(20, b"."))
SCORES = encode_scores(
    scores_of(
        Measured(
            single_per_s=350.0,
            all_per_s=700.0,
            memory_gb_s=20.0,
            disk_mb_s=1000.0,
            gpu_tflops=0.0,
            cores=2,
            measured_at=0.0,
            took_s=1.0,
        ),
        "",
    )
)


def encode_profile(**fields) -> bytes:
    return encode(MemberProfile(**{"name": "den", "chain": b""} | fields))


def test_stores_received_records():
    roster = Roster()
    roster.store(DEN, peer_records.MEMBER, encode_profile(slots=4))
    roster.store(DEN, peer_records.LOAD, encode(LoadProfile(free_slots=3)))
    roster.store(DEN, peer_records.SCORE, SCORES)
    known = roster.known_peer(DEN, state="suspect", heard_s=2.0)
    assert (known.member.name, known.member.slots, known.load.free_slots) == ("den", 4, 3)
    assert known.scores["score"] > 0 and known.state == "suspect" and known.heard_s == 2.0
    assert roster.name(DEN) == "den" and roster.member(DEN) == known.member


def test_stranger_is_unknown():
    roster = Roster()
    assert roster.name(DEN) == "" and roster.member(DEN) is None
    assert roster.known_peer(DEN, remembered_name="den").remembered_name == "den"
    assert list(roster.pending()) == [] and roster.chains() == {}


def test_withdrawal_keeps_identity():
    roster = Roster()
    roster.store(DEN, peer_records.MEMBER, encode_profile())
    roster.store(DEN, peer_records.LOAD, encode(LoadProfile(free_slots=3)))
    roster.store(DEN, peer_records.SCORE, SCORES)
    roster.store(DEN, peer_records.PENDING, encode(PendingProfile((("id", "bob", "otter violin"),))))
    for topic in TOPICS:
        roster.store(DEN, topic, b"")
    known = roster.known_peer(DEN)
    assert known.load is None and known.scores == {} and known.rates == {} and not list(roster.pending())
    assert roster.name(DEN) == "den"


def test_forgotten_peer_is_unknown():
    roster = Roster()
    roster.store(DEN, peer_records.MEMBER, encode_profile())
    roster.forget(DEN)
    roster.forget(DEN)
    assert roster.name(DEN) == "" and roster.known_peer(DEN).member is None


def test_unrelated_topics_are_ignored():
    """Their owners may be out of view, so nothing would ever remove them."""
    roster = Roster()
    for topic in ("jobs", "mesh:news", "expel:abc", ""):
        roster.store(DEN, topic, b"whatever")
    assert roster._records == {}


@given(st.sampled_from(TOPICS), st.binary(max_size=200))
def test_arbitrary_records_never_raise(topic, payload):
    roster = Roster()
    roster.store(DEN, peer_records.MEMBER, encode_profile())
    roster.store(DEN, topic, payload)
    assert roster.name(DEN)
    list(roster.pending())
    roster.chains()
    msgspec.json.encode(roster.known_peer(DEN))


def test_pending_devices_list_their_member():
    roster = Roster()
    roster.store(DEN, peer_records.MEMBER, encode_profile())
    roster.store(DEN, peer_records.PENDING, encode(PendingProfile((("id", "bob", "otter violin"),))))
    ((holder, pending),) = roster.pending()
    assert holder == DEN
    assert (pending.id, pending.name, pending.words, pending.address) == ("id", "bob", "otter violin", "at den")


def test_only_valid_chains_are_kept():
    membership = founded("ada")
    roster = Roster()
    roster.store(membership.id, peer_records.MEMBER, encode_profile(chain=encode_chain(membership.chain)))
    roster.store(EVE, peer_records.MEMBER, encode_profile(chain=hashlib.sha256(b"no chain").digest()))
    assert roster.chains() == {membership.id: membership.chain}
