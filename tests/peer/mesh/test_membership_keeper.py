"""The membership of a running peer: current, saved, and reported to all parts that depend on it."""

import os
import time

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from meshwit.model.signed_records import sign_record
from meshwit.peer.mesh.membership.membership_keeper import MembershipKeeper, hash_of_mesh
from meshwit.peer.mesh.peer_records import MemberProfile, encode
from meshwit.peer.trust.certificates import encode_chain, issue
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.keys import verify
from meshwit.peer.trust.membership import create_mesh, with_expulsion
from meshwit.peer.trust.profile_store import Home
from tests.peer.trust.small_mesh import admitted, device


@pytest.fixture
def profile(tmp_path):
    with Home(tmp_path).profile() as found:
        yield found


@pytest.fixture
def keeper(profile):
    membership = create_mesh(profile.key, "home", time.time(), os.urandom, device_name="ada")
    profile.save_membership(membership)
    return MembershipKeeper(profile, membership)


def chain_of(keeper, name: str, *, by=None):
    membership = keeper.membership
    certificate = issue(by or keeper.signer, membership.mesh, device(name).public_key, name, time.time())
    return (*membership.chain, certificate)


def member_record(chain, name: str = "bob") -> bytes:
    return encode(MemberProfile(name=name, chain=encode_chain(chain)))


def test_no_members_or_events_outside_mesh(profile):
    keeper = MembershipKeeper(profile, None)
    assert keeper.chain == b"" and keeper.mesh_hash(b"salt") == b"\0" * 32
    assert keeper.admits(b"", b"x" * 32) and not keeper.is_expelled(device("bob").id)
    for asked in (lambda: keeper.membership, lambda: keeper.mesh, keeper.secrets, keeper.secrets_for_members):
        with pytest.raises(TrustError, match="not in a mesh"):
            asked()


def test_members_are_admitted_by_chain_and_key(keeper):
    chain = chain_of(keeper, "bob")
    raw = encode_chain(chain)
    assert keeper.admits(raw, device("bob").public_key) == ""
    assert "another device" in keeper.admits(raw, device("eve").public_key)
    assert keeper.admits(b"garbage", device("bob").public_key)
    assert keeper.admits(b"", device("bob").public_key)


def test_profile_admits_only_its_owner(keeper):
    chain = chain_of(keeper, "bob")
    assert keeper.admits_profile(device("bob").id, member_record(chain)) == ""
    assert "another device" in keeper.admits_profile(device("eve").id, member_record(chain))
    assert keeper.admits_profile(device("bob").id, member_record(chain_of(keeper, "bob", by=device("eve"))))
    assert keeper.admits_profile(device("bob").id, member_record(()))
    assert "malformed" in keeper.admits_profile(device("bob").id, b"")


@given(st.binary(max_size=300))
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture], max_examples=50)
def test_arbitrary_profile_never_raises(keeper, raw):
    assert keeper.admits_profile(device("bob").id, raw)
    assert keeper.admits_profile(device("bob").id, encode(MemberProfile(name="bob", chain=raw)))


def test_expulsion_is_persisted_and_reported_once(keeper, profile):
    reported = []
    on_disk = []
    keeper.on_change.append(reported.append)
    keeper.on_change.append(lambda after: on_disk.append(profile.load_membership() == after))
    bob = chain_of(keeper, "bob")
    before = keeper.secrets()[0]
    record = keeper.expel(device("bob").id, {device("bob").id: bob})
    assert keeper.is_expelled(device("bob").id)
    assert "expelled" in keeper.admits(encode_chain(bob), device("bob").public_key)
    assert keeper.admits_profile(device("bob").id, member_record(bob))
    assert reported == [keeper.membership] and on_disk == [True]
    assert keeper.secrets()[0] != before and before in keeper.secrets(), "what is on its way is still read"
    assert not keeper.secret_is_stale
    assert not keeper.add_expulsions([record, record]) and len(reported) == 1


def test_invitees_of_expelled_are_removed_unless_kept(keeper):
    bob = chain_of(keeper, "bob")
    cid = admitted(bob, "bob", "cid")
    eve = admitted(bob, "bob", "eve")
    keeper.expel(device("bob").id, {device("bob").id: bob, device("cid").id: cid})
    assert keeper.admits(encode_chain(cid), device("cid").public_key) == ""
    assert keeper.admits(encode_chain(eve), device("eve").public_key)


def test_invalid_expulsions_are_ignored(keeper):
    reported = []
    keeper.on_change.append(reported.append)
    stranger = sign_record(device("eve"), f"expel:{device('bob').id}", 1, b"\x93garbage")
    assert not keeper.add_expulsions([stranger, msgspec.structs.replace(stranger, signature=b"\0" * 64)])
    assert not keeper.add_expulsions([])
    assert not reported and not keeper.is_expelled(device("bob").id)


def test_remote_expulsion_marks_secret_stale(keeper, tmp_path):
    with Home(tmp_path / "other").profile() as profile:
        chain = (
            *keeper.membership.chain,
            issue(keeper.signer, keeper.mesh, profile.key.public_key, "bob", time.time()),
        )
        other = MembershipKeeper(profile, msgspec.structs.replace(keeper.membership, chain=chain))
        cid = chain_of(keeper, "cid")
        record = other.expel(device("cid").id, {device("cid").id: cid})
        assert keeper.add_expulsions([record]) and keeper.is_expelled(device("cid").id) and keeper.secret_is_stale
        assert keeper.add_secrets(other.secrets_for_members()) and not keeper.secret_is_stale
        assert not keeper.add_secrets(other.secrets_for_members())
        assert keeper.secrets()[0] == other.secrets()[0]
        assert keeper.membership.expelled == with_expulsion(keeper.membership, record, verify).expelled


def test_invalid_secrets_are_refused(keeper):
    before = keeper.membership
    for raw in (b"", b"garbage", msgspec.msgpack.encode([1, 2]), msgspec.msgpack.encode([(b"x", 1, b"y")])):
        with pytest.raises(ValueError, match="not valid mesh secrets"):
            keeper.add_secrets(raw)
    assert keeper.membership == before


def test_expulsion_applies_despite_full_disk(keeper, profile):
    reported = []
    keeper.on_change.append(reported.append)
    profile.release()
    with pytest.raises(TrustError):
        keeper.expel(device("bob").id, {})
    assert keeper.is_expelled(device("bob").id) and len(reported) == 1


def test_cannot_expel_self(keeper):
    with pytest.raises(TrustError, match="leave"):
        keeper.expel(keeper.signer.id, {})


def test_outsiders_see_a_salted_hash_of_the_mesh(keeper):
    assert keeper.mesh_hash(b"one") == hash_of_mesh(keeper.mesh, b"one") != keeper.mesh_hash(b"two")
    assert len(keeper.mesh_hash(b"one")) == 32 and keeper.mesh.encode() not in keeper.mesh_hash(b"one")
