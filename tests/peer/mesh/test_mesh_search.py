"""A device joins or founds a mesh, and asks no member without its owner's permission."""

import asyncio
import os
import time

import msgspec
import pytest

from meshwit.peer.control.peer_options import UpError, UpOptions
from meshwit.peer.mesh.lan.sightings import Sighting, mesh_hash
from meshwit.peer.mesh.membership import mesh_search
from meshwit.peer.mesh.membership.mesh_search import MeshSearch, enter_open_mesh
from meshwit.peer.trust.certificates import name_error
from tests.patience import PATIENCE_S
from tests.peer.mesh.small_peers import LinkedProfile, Owner, isolate_peers, run_in_mesh, until
from tests.peer.mesh.test_admissions import AdmittingMember


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    isolate_peers(monkeypatch, tmp_path)
    monkeypatch.setattr(mesh_search, "ASK_AGAIN_S", 0.05)


class Newcomer:
    """A device that looks for a mesh, and its owner."""

    def __init__(self, wired: LinkedProfile, *doors: AdmittingMember, **options) -> None:
        self.wired = wired
        self.owner = Owner()
        peers = tuple(each.member.address for each in doors)
        self.search = MeshSearch(
            wired.home, wired.profile, UpOptions(peers=peers, **options), self.owner, wired.links, wired.name
        )

    async def enter(self):
        return await self.search.enter()

    def sight(self, door: AdmittingMember) -> None:
        """Delivers the announcement of a member, as mDNS would."""
        member = door.member
        sighting = Sighting(mesh_hash(member.keeper.mesh), (member.address,), member.port, member.name)
        self.search._discovery._on_sighting(sighting, "")


def run_near_meshes(tmp_path, test, meshes: str = "ada") -> None:
    """Runs `test(bob, *doors)`: a device in no mesh, and a member of each of some meshes."""

    async def main(ada) -> None:
        others = [LinkedProfile(tmp_path, each, founds=True) for each in meshes.split()[1:]]
        bob = LinkedProfile(tmp_path, "bob")
        doors = [AdmittingMember(each) for each in (ada, *others)]
        try:
            for device in others:
                await device.start()
            await test(bob, *doors)
        finally:
            for door in doors:
                door.admissions.close()
            for device in (bob, *others):
                await device.close()

    run_in_mesh(tmp_path, meshes.split()[0], main)


def opened(door: AdmittingMember) -> None:
    """Makes the mesh open: it admits everybody from now on."""
    door.member.keeper.adopt(msgspec.structs.replace(door.member.keeper.membership, open=True))


def test_founds_mesh_when_none_is_found(tmp_path):
    async def test(bob, door):
        found = await Newcomer(bob).enter()
        membership = found.membership
        assert bob.profile.load_membership() == membership and not membership.open
        assert membership.name == "bob" and not name_error(membership.mesh_name) and "@" in membership.mesh_name
        assert membership.mesh_name in found.message and found.contacts == ()
        assert door.events == []

    run_near_meshes(tmp_path, test)


def test_new_mesh_despite_nearby_meshes(tmp_path):
    async def test(bob, door):
        found = await Newcomer(bob, door, new=True, open=True).enter()
        assert found.membership.mesh != door.member.keeper.mesh and found.membership.open
        assert door.events == []

    run_near_meshes(tmp_path, test)


def test_joins_open_mesh_on_request(tmp_path):
    async def test(bob, door):
        opened(door)
        found = await Newcomer(bob, door, open=True).enter()
        assert found.membership.mesh == door.member.keeper.mesh and found.contacts == (door.member.address,)
        assert bob.profile.load_membership() == found.membership

    run_near_meshes(tmp_path, test)


def test_unrequested_open_mesh_is_only_reported(tmp_path):
    async def test(bob, door):
        opened(door)
        newcomer = Newcomer(bob, door)
        searching = asyncio.create_task(newcomer.enter())
        await until(lambda: newcomer.owner.said)
        await asyncio.sleep(0.3)
        assert "--open" in newcomer.owner.said[0] and len(newcomer.owner.said) == 1
        assert door.kinds().count("admitted") == 1
        code, _ = door.admissions.new_code()
        newcomer.owner.typed.put_nowait(code)
        assert (await searching).membership.mesh == door.member.keeper.mesh

    run_near_meshes(tmp_path, test)


def test_approval_needs_local_confirmation(tmp_path):
    async def test(bob, door):
        newcomer = Newcomer(bob, door)
        newcomer.owner.agrees = False
        searching = asyncio.create_task(newcomer.enter())
        await until(door.admissions.pending)
        words = door.admissions.pending()[0].words
        door.admissions.approve(bob.id)
        await until(lambda: newcomer.owner.confirmed)
        assert newcomer.owner.confirmed == [(words, "home")] and bob.profile.load_membership() is None
        newcomer.owner.agrees = True
        await until(lambda: door.admissions.pending() or searching.done())
        door.admissions.approve(bob.id)
        assert (await searching).membership.mesh == door.member.keeper.mesh

    run_near_meshes(tmp_path, test)


def test_mistyped_code_keeps_request_pending(tmp_path):
    async def test(bob, door):
        newcomer = Newcomer(bob, door)
        searching = asyncio.create_task(newcomer.enter())
        await until(door.admissions.pending)
        words = door.admissions.pending()[0].words
        newcomer.owner.typed.put_nowait("what?")
        await until(lambda: newcomer.owner.wrong)
        assert door.admissions.pending()[0].words == words
        door.admissions.approve(bob.id)
        await searching

    run_near_meshes(tmp_path, test)


def test_code_reaches_its_issuer(tmp_path):
    """Another mesh may be nearer, and may show a code with the same number."""

    async def test(bob, strangers, door):
        code, _ = door.admissions.new_code()
        number = code.partition("-")[0]
        for _ in range(8):
            other, _ = strangers.admissions.new_code()
            if other.startswith(f"{number}-"):
                break
        newcomer = Newcomer(bob, strangers, door)
        newcomer.owner.typed.put_nowait(code)
        found = await newcomer.enter()
        assert found.membership.mesh == door.member.keeper.mesh
        assert not newcomer.owner.wrong

    run_near_meshes(tmp_path, test, "ada den")


@pytest.mark.parametrize("issuer", [0, 1])
def test_code_reaches_members_that_share_an_address(tmp_path, issuer):
    async def test(bob, *doors):
        newcomer = Newcomer(bob)
        newcomer.search._named = [[doors[0].member.address, each.member.address] for each in doors]
        newcomer.owner.typed.put_nowait(doors[issuer].admissions.new_code()[0])
        assert (await newcomer.enter()).membership.mesh == doors[issuer].member.keeper.mesh

    run_near_meshes(tmp_path, test, "ada den")


def test_wrong_code_counts_once_at_a_member_with_several_addresses(tmp_path):
    """Three wrong attempts would block its codes."""

    async def test(bob, door):
        newcomer = Newcomer(bob, door)
        host, port = door.member.address
        newcomer.search._named = [[(each, port)] for each in ("localhost", f"::ffff:{host}", "LOCALHOST")]
        code, _ = door.admissions.new_code()
        number, first, second = code.split("-")
        newcomer.owner.typed.put_nowait(f"{number}-{first}-{'otter' if second != 'otter' else 'violin'}")
        searching = asyncio.create_task(newcomer.enter())
        await until(lambda: newcomer.owner.wrong)
        assert door.kinds().count("refused") == 1
        newcomer.owner.typed.put_nowait(code)
        await searching

    run_near_meshes(tmp_path, test)


def test_request_is_repeated_when_member_returns(tmp_path):
    async def test(bob, door):
        newcomer = Newcomer(bob, door)
        searching = asyncio.create_task(newcomer.enter())
        await until(door.admissions.pending)
        for request in door.admissions._waiting.values():
            request.conversation.close()
        await until(lambda: not door.admissions.pending())
        await until(door.admissions.pending)
        door.admissions.approve(bob.id)
        await searching

    run_near_meshes(tmp_path, test)


def test_invite_joins_only_its_mesh_unattended(tmp_path):
    async def test(bob, strangers, door):
        opened(strangers)
        token = door.admissions.new_token(1.0, [strangers.member.address, door.member.address])
        newcomer = Newcomer(bob, invite=token)
        found = await newcomer.enter()
        assert found.membership.mesh == door.member.keeper.mesh
        assert not newcomer.owner.asked and "admitted" not in strangers.kinds()

    run_near_meshes(tmp_path, test, "ada den")


@pytest.mark.parametrize("text", ["nonsense", "meshwit1", "meshwit1AAAA", " "])
def test_invalid_invite_fails_immediately(tmp_path, text):
    async def test(bob, door):
        with pytest.raises(UpError) as raised:
            await Newcomer(bob, door, invite=text).enter()
        assert "meshwit invite --token" in raised.value.hint

    run_near_meshes(tmp_path, test)


def test_invite_to_unreachable_mesh_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(mesh_search, "INVITE_TRIES_S", 0.2)

    async def test(bob, door):
        token = door.admissions.new_token(1.0, [])
        with pytest.raises(UpError, match="home") as raised:
            await Newcomer(bob, invite=token).enter()
        assert "meshwit doctor" in raised.value.hint

    run_near_meshes(tmp_path, test)


def test_expelled_device_stops_retrying(tmp_path):
    async def test(bob, door):
        door.member.keeper.expel(bob.id, {})
        with pytest.raises(UpError, match="expelled") as raised:
            await Newcomer(bob, door).enter()
        assert "meshwit leave" in raised.value.hint

    run_near_meshes(tmp_path, test)


@pytest.mark.parametrize("found", ["named", "together", "later"])
def test_expulsion_from_one_mesh_leaves_the_others(tmp_path, found):
    async def test(bob, former, door):
        former.member.keeper.expel(bob.id, {})
        newcomer = Newcomer(bob, *[former, door] * (found == "named"))
        if found == "named":
            searching = asyncio.create_task(newcomer.enter())
        else:
            newcomer.sight(former)
            searching = asyncio.create_task(newcomer.search._request_admission())
            if found == "later":
                newcomer.search._browsed_at = time.monotonic() + PATIENCE_S
                await until(lambda: newcomer.owner.said or searching.done())
            newcomer.sight(door)
        await until(lambda: (door.admissions.pending() and newcomer.owner.said) or searching.done())
        assert "expelled" in newcomer.owner.said[0]
        door.admissions.approve(bob.id)
        assert (await searching).membership.mesh == door.member.keeper.mesh

    run_near_meshes(tmp_path, test, "ada den")


def test_expulsion_from_all_nearby_meshes_ends_the_search(tmp_path):
    async def test(bob, *doors):
        newcomer = Newcomer(bob)
        for door in doors:
            door.member.keeper.expel(bob.id, {})
            newcomer.sight(door)
        with pytest.raises(UpError, match="expelled"):
            await newcomer.search._request_admission()

    run_near_meshes(tmp_path, test, "ada den")


def test_open_mesh_nearby_replaces_a_stopped_host_on_request(tmp_path):
    async def test(bob, nearby, stopped):
        newcomer = Newcomer(bob, open=True)
        await newcomer.search._name_members([stopped.member.address])
        await stopped.member.links.close()
        opened(nearby)
        newcomer.sight(nearby)
        assert (await newcomer.search._request_admission()).membership.mesh == nearby.member.keeper.mesh

    run_near_meshes(tmp_path, test, "ada den")


def test_stopped_host_is_not_replaced_by_a_nearby_mesh_except_for_a_code(tmp_path):
    async def test(bob, nearby, stopped):
        newcomer = Newcomer(bob)
        await newcomer.search._name_members([stopped.member.address])
        await stopped.member.links.close()
        newcomer.sight(nearby)
        searching = asyncio.create_task(newcomer.search._request_admission())
        await until(lambda: newcomer.owner.said or newcomer.owner.shown)
        assert not nearby.events and str(stopped.member.port) in newcomer.owner.said[0]
        newcomer.owner.typed.put_nowait(nearby.admissions.new_code()[0])
        assert (await searching).membership.mesh == nearby.member.keeper.mesh

    run_near_meshes(tmp_path, test, "ada den")


def test_cancel_withdraws_request(tmp_path):
    async def test(bob, door):
        newcomer = Newcomer(bob, door)
        searching = asyncio.create_task(newcomer.enter())
        await until(door.admissions.pending)
        searching.cancel()
        await asyncio.gather(searching, return_exceptions=True)
        await until(lambda: not door.admissions.pending())
        assert bob.profile.load_membership() is None and searching.cancelled()

    run_near_meshes(tmp_path, test)


def test_cancel_during_code_exchange(tmp_path):
    """At any moment of the attempt."""

    async def test(bob, door):
        for turns in (0, 1, 2, 3, 5, 8, 13, 21, 34, 55):
            newcomer = Newcomer(bob, door)
            searching = asyncio.create_task(newcomer.enter())
            await until(door.admissions.pending)
            newcomer.owner.typed.put_nowait("99-otter-violin")
            for _ in range(turns):
                await asyncio.sleep(0)
            searching.cancel()
            async with asyncio.timeout(5):
                await asyncio.gather(searching, return_exceptions=True)
            assert searching.cancelled()
            await until(lambda: not door.admissions._waiting)

    run_near_meshes(tmp_path, test)


def test_unknown_host_is_reported(tmp_path):
    async def test(bob, door):
        newcomer = Newcomer(bob)
        newcomer.search._options = UpOptions(peers=(("no-such-host.invalid", 0),))
        with pytest.raises(UpError, match="no-such-host"):
            await newcomer.enter()
        assert any("no-such-host" in text for text in newcomer.owner.said)

    run_near_meshes(tmp_path, test)


def test_later_mesh_is_joined_only_if_open(tmp_path):
    async def test(bob, door):
        entered = await enter_open_mesh(bob.links.open_join, bob.key, "bob", [door.member.address])
        assert entered is None
        await until(lambda: not door.admissions._waiting)
        opened(door)
        nobody = ("127.0.0.1", 9)
        entered = await enter_open_mesh(bob.links.open_join, bob.key, "bob", [nobody, door.member.address])
        assert entered.membership.mesh == door.member.keeper.mesh
        assert await enter_open_mesh(bob.links.open_join, bob.key, "bob", [nobody]) is None
        assert await enter_open_mesh(bob.links.open_join, bob.key, "bob", []) is None

    run_near_meshes(tmp_path, test)


def test_second_profile_joins_without_prompt(tmp_path):
    async def test(bob, door):
        membership = (await Newcomer(bob, new=True).enter()).membership
        with bob.home.profile() as second:
            search = MeshSearch(bob.home, second, UpOptions(), Owner(), bob.links, "bob-too")
            found = await search.enter()
        assert found.membership.mesh == membership.mesh and found.membership.name == "bob-too"
        assert found.membership.chain[:-1] == membership.chain and found.membership.id != membership.id
        assert time.time() - found.membership.chain[-1].issued_at < 60 and os.listdir(bob.home.folder / "peers")

    run_near_meshes(tmp_path, test)
