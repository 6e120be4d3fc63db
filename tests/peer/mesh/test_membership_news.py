"""News of the membership: they reach all over links, secrets reach members only, and malformed ones are dropped."""

from itertools import pairwise

import msgspec
import pytest

from meshwit.peer.mesh.membership import membership_sync
from meshwit.peer.mesh.membership.membership_sync import Approve, MembershipNews, Standing
from meshwit.peer.transport.frames import Channel
from meshwit.peer.trust.certificates import CertificateKind, issue
from tests.peer.mesh.small_peers import LinkedProfile, run_in_mesh, until
from tests.peer.trust.small_mesh import device


class NewsHarness:
    """The news of one member, and their effects."""

    def __init__(self, member: LinkedProfile) -> None:
        self.approved: list[tuple] = []
        self.complaints: list[tuple] = []
        self.news = MembershipNews(
            member.keeper,
            member.links,
            lambda waiting, by: self.approved.append((waiting, by)),
            lambda peer, why: self.complaints.append((peer, why)),
        )
        member.links.report_to(self)
        member.to_close.append(self.news.close)

    def link_up(self, link) -> None:
        self.news.greet(link)

    def link_down(self, peer, end) -> None:
        """Does nothing."""


async def line(*members: LinkedProfile) -> list[NewsHarness]:
    """Each linked to the next one only."""
    reported = [NewsHarness(each) for each in members]
    for one, other in pairwise(members):
        await one.links.connect(other.id, [other.address])
        await until(lambda one=one, other=other: one.id in other.links.links)
    return reported


def chains(*members: LinkedProfile) -> dict:
    return {each.id: each.keeper.membership.chain for each in members}


def secret(member: LinkedProfile):
    return member.keeper.membership.secrets[0]


def test_expulsion_and_new_secret_propagate(tmp_path):
    async def test(ada, bob, cid):
        reported = await line(ada, bob, cid)
        before = secret(ada)
        ada.keeper.expel(device("eve").id, chains(ada, bob, cid))
        await until(lambda: cid.keeper.is_expelled(device("eve").id) and secret(cid) == secret(ada))
        assert secret(ada) != before and not cid.keeper.secret_is_stale
        assert not any(each.complaints for each in reported)

    run_in_mesh(tmp_path, "ada bob cid", test)


def test_absent_peer_catches_up(tmp_path):
    async def test(ada, bob, cid):
        ada.keeper.expel(device("eve").id, chains(ada, bob, cid))
        await line(cid, bob, ada)
        await until(lambda: cid.keeper.is_expelled(device("eve").id) and secret(cid) == secret(ada))

    run_in_mesh(tmp_path, "ada bob cid", test)


def test_many_expulsions_arrive_in_one_change(tmp_path):
    async def test(ada, bob):
        for number in range(20):
            ada.keeper.expel(device(f"eve{number}").id, chains(ada, bob))
        changes = []
        bob.keeper.on_change.append(changes.append)
        await line(ada, bob)
        await until(lambda: len(bob.keeper.membership.expelled) == 20 and secret(bob) == secret(ada))
        assert len(changes) <= 2

    run_in_mesh(tmp_path, "ada bob", test)


@pytest.mark.parametrize("kind", [CertificateKind.MEMBER, CertificateKind.SAME_DEVICE])
def test_expelled_and_its_invitees_get_no_secret(tmp_path, kind):
    async def test(ada, bob):
        eve = LinkedProfile(tmp_path, "eve", bob)
        other = bob.keeper.membership
        certificate = issue(bob.key, other.mesh, eve.key.public_key, "eve", other.chain[0].issued_at, kind=kind)
        eve.keeper.adopt(msgspec.structs.replace(other, chain=(*other.chain, certificate)))
        await eve.start()
        try:
            await line(ada, bob)
            NewsHarness(eve)
            await ada.links.connect(eve.id, [eve.address])
            before = secret(eve)
            ada.keeper.expel(bob.id, chains(ada, bob))
            await until(lambda: eve.keeper.is_expelled(bob.id) and bob.keeper.is_expelled(bob.id))
            assert secret(eve) == secret(bob) == before != secret(ada)
        finally:
            await eve.close()

    run_in_mesh(tmp_path, "ada bob", test)


def test_messages_from_expelled_are_ignored(tmp_path):
    async def test(ada, bob):
        reported, _ = await line(ada, bob)
        ada.keeper.expel(bob.id, chains(ada, bob))
        mine = secret(ada)
        bob.keeper.renew_secret()
        bob.keeper.renew_secret()
        link = bob.links.links[ada.id]
        link.send(Channel.MEMBERSHIP, msgspec.msgpack.encode(Standing(bob.keeper.secrets_for_members())))
        link.send(Channel.MEMBERSHIP, msgspec.msgpack.encode(Approve("somebody")))
        link.send(Channel.MEMBERSHIP, b"last")
        await until(lambda: reported.complaints)
        assert secret(ada) == mine and not reported.approved

    run_in_mesh(tmp_path, "ada bob", test)


def test_approval_is_forwarded_to_admitting_member(tmp_path):
    async def test(ada, bob):
        reported, other = await line(ada, bob)
        assert other.news.ask_to_approve(ada.id, "waiting")
        await until(lambda: reported.approved)
        assert reported.approved == [("waiting", bob.id)]
        assert not other.news.ask_to_approve(device("nobody").id, "waiting")

    run_in_mesh(tmp_path, "ada bob", test)


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"\xc1",
        b"garbage",
        msgspec.msgpack.encode({"type": "coup"}),
        msgspec.msgpack.encode([1]),
        msgspec.msgpack.encode({"type": "standing", "secrets": "text"}),
        b"\x81" * 2000,
        msgspec.msgpack.encode({"type": "standing", "secrets": b"none"}),
    ],
    ids=["empty", "invalid", "text", "unknown", "list", "wrong kind", "nested", "not valid mesh secrets"],
)
def test_malformed_message_is_only_reported(tmp_path, raw):
    async def test(ada, bob):
        reported, _ = await line(ada, bob)
        before = ada.keeper.membership
        bob.links.links[ada.id].send(Channel.MEMBERSHIP, raw)
        await until(lambda: reported.complaints)
        assert reported.complaints[0][0] == bob.id
        assert ada.keeper.membership == before and bob.id in ada.links.links

    run_in_mesh(tmp_path, "ada bob", test)


def test_compromised_secret_is_rotated(tmp_path, monkeypatch):
    """Two members expel two others at the same time: each sent its new secret to one of the expelled."""
    monkeypatch.setattr(membership_sync, "RENEW_AFTER_S", (0.01, 0.05))

    async def test(ada, bob):
        ada.keeper.expel(device("eve").id, chains(ada, bob))
        bob.keeper.expel(device("mal").id, chains(ada, bob))
        await line(ada, bob)
        await until(lambda: not ada.keeper.secret_is_stale and secret(ada) == secret(bob))
        assert set(ada.keeper.membership.expelled) == {device("eve").id, device("mal").id}

    run_in_mesh(tmp_path, "ada bob", test)


def test_no_rotation_after_close(tmp_path):
    async def test(ada, bob):
        reported = NewsHarness(ada)
        reported.news.close()
        record = bob.keeper.expel(device("eve").id, chains(ada, bob))
        ada.keeper.add_expulsions([record])
        assert ada.keeper.secret_is_stale  # and no timer is left, which is checked at the end

    run_in_mesh(tmp_path, "ada bob", test)
