"""Peers as people see them: sorted, with shares that add up, whatever the other peers report."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshwit.model.ids import id_text, short_id
from meshwit.peer.control.api import PeerView
from meshwit.peer.control.views import begins_name
from meshwit.peer.mesh.peer_records import LoadProfile, MemberProfile, decode, encode
from meshwit.peer.mesh.peer_views import KnownPeer, match_peers, peer_views
from tests.peer.mesh.test_profile import MEMBERS


def make_id(name: str) -> str:
    return id_text(name.encode().ljust(20, b"."))


def known(name: str, *, score: float = 100.0, cores: int = 4, slots: int = 4, **fields) -> KnownPeer:
    member = MemberProfile(
        name=name, chain=b"", meshwit="1.0", slots=slots, capabilities={"cpu.cores": cores, "memory": 2**33}
    )
    fields = {"member": member, "scores": {"score": score, "single": 50.0}} | fields
    return KnownPeer(id=make_id(name), **fields)


def test_peer_order():
    views = peer_views(
        [
            known("dead", state="dead", score=900.0),
            known("slow", score=10.0),
            known("left", state="left"),
            known("fast", score=500.0),
            known("unsure", state="suspect", score=700.0),
            known("me", me=True, score=1.0),
        ],
        "1.0",
    )
    assert [view.name for view in views] == ["me", "fast", "slow", "unsure", "left", "dead"]


def test_shares_follow_score_and_slots():
    views = {
        view.name: view.share
        for view in peer_views(
            [
                known("whole", me=True),
                known("half", slots=2),
                known("dead", state="dead"),
                known("resting", load=LoadProfile(resting="on battery")),
                known("unmeasured", scores={}),
                known("unsure", state="suspect", score=50.0),
            ],
            "1.0",
        )
    }
    assert views == pytest.approx(
        {"whole": 0.5, "half": 0.25, "unsure": 0.25, "dead": 0, "resting": 0, "unmeasured": 0}
    )


def test_share_is_capped_by_cores():
    views = {view.name: view.share for view in peer_views([known("many", slots=99), known("even")], "1.0")}
    assert views == pytest.approx({"many": 0.5, "even": 0.5})


def test_no_shares_without_scores():
    assert [view.share for view in peer_views([known("a", scores={}), known("b", scores={})], "1.0")] == [0, 0]


def test_name_falls_back_to_address_book():
    (view,) = peer_views([KnownPeer(id=make_id("den"), state="dead", remembered_name="den")], "1.0")
    assert view.name == "den" and view.score == 0
    (view,) = peer_views([KnownPeer(id=make_id("den"), state="dead")], "1.0")
    assert view.name == short_id(make_id("den"))


def test_notes():
    old = MemberProfile(name="old", chain=b"", meshwit="0.9", open=True)
    views = {
        view.name: view.note
        for view in peer_views(
            [known("fine"), known("resting", load=LoadProfile(resting="on battery")), known("old", member=old)], "1.0"
        )
    }
    assert views["fine"] == "" and views["resting"] == "on battery"
    assert "0.9" in views["old"] and "admits any device" in views["old"]


def test_gpus_are_named_with_their_number():
    def gpus(**capabilities):
        member = MemberProfile(name="den", chain=b"", capabilities=capabilities)
        return peer_views([known("den", member=member)], "1.0")[0].gpus

    assert gpus(**{"gpu.name": "H200", "gpu.count": 1}) == ["H200"]
    assert gpus(**{"gpu.name": "H200", "gpu.count": 8}) == ["8 x H200"]
    assert gpus(**{"gpu.name": "H200", "gpu.count": "many"}) == ["H200"]
    assert gpus(**{"gpu.name": 7}) == gpus() == []


@pytest.mark.slow
@given(
    MEMBERS,
    st.sampled_from(["cpu.cores", "memory", "gpu.count", "gpu.name"]),
    st.booleans() | st.integers(-(2**63), 2**63) | st.floats() | st.text(max_size=50),
)
def test_views_serialize_for_any_peer_data(member, name, value):
    """As JSON, in which true is no number and there is no infinity."""
    said = msgspec.structs.replace(member, capabilities={**member.capabilities, name: value})
    reported = decode(encode(said), MemberProfile)
    views = peer_views([known("me", me=True), known("other", member=reported)], "1.0")
    assert msgspec.json.decode(msgspec.json.encode(views), type=list[PeerView]) == views
    assert sum(view.share for view in views) == pytest.approx(1)


# --- names -------------------------------------------------------------------------------------------------------


def views(*names: str) -> list[PeerView]:
    return [PeerView(id=make_id(f"{name}{place}"), name=name) for place, name in enumerate(names)]


def test_exact_name_beats_prefix():
    peers = views("den", "den-2", "eve")
    assert [one.name for one in match_peers("den", peers)] == ["den"]
    assert [one.name for one in match_peers(" DEN ", peers)] == ["den"]
    assert [one.name for one in match_peers("den-", peers)] == ["den-2"]
    assert [one.name for one in match_peers("e", peers)] == ["eve"]
    assert [one.name for one in match_peers("d", peers)] == ["den", "den-2"]
    assert match_peers("adam", peers) == match_peers("", peers) == match_peers("  ", peers) == []


def test_ids_disambiguate_equal_names():
    peers = views("den", "den")
    assert match_peers("den", peers) == peers
    for peer in peers:
        assert match_peers(peer.id, peers) == match_peers(short_id(peer.id).upper(), peers) == [peer]
    first = views("ada", "bob")
    assert match_peers(first[0].id[:20], first) == [first[0]]


def test_name_cannot_shadow_another_id():
    victim, thief = views("den", "eve")
    thief = msgspec.structs.replace(thief, name=short_id(victim.id))
    assert match_peers(short_id(victim.id), [thief, victim]) == [victim]
    thief = msgspec.structs.replace(thief, name=victim.id)
    assert match_peers(victim.id, [thief, victim]) == [victim]


@pytest.mark.parametrize(
    ("name", "start", "means"),
    [
        ("laptop", "lap", True),
        ("Laptop", "laptop", True),
        ("laptop-2", "laptop", False),
        ("laptop-2", "lap", True),
        ("laptop-2", "laptop-2", True),
        ("laptop-anna", "laptop", True),
        ("den", "laptop", False),
    ],
)
def test_name_does_not_match_numbered_namesake(name, start, means):
    assert begins_name(name, start) == means
