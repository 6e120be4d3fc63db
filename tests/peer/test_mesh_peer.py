"""Whole peers over real sockets: they join in every way, know each other, leave, and come back."""

import asyncio
import shutil
import time

import msgspec
import pytest

from meshwit.peer.control.api import PeerError, PeerView
from meshwit.peer.control.peer_options import UpError
from meshwit.peer.mesh import member_contact
from meshwit.peer.mesh.lan.sightings import Sighting, mesh_hash
from meshwit.peer.mesh.peer_records import encode
from meshwit.peer.mesh.saved_state import load_state
from tests.peer.mesh.small_peers import founded, isolate_peers, run_in_lab

pytestmark = pytest.mark.processes


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    isolate_peers(monkeypatch, tmp_path)


def test_two_open_devices_know_each_other_by_name_and_score(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until_all_know(first, second)
        await lab.until(lambda: all(each.score > 0 for each in first.peer.peers()), "scores")
        me, other = first.peer.peers()
        assert me.me and me.name == "ada" and other.name == "bob"
        assert me.share == pytest.approx(0.5) and other.share == pytest.approx(0.5)
        assert other.address == f"127.0.0.1:{second.port}" and other.slots and other.memory
        assert second.peer.mesh().id == first.peer.mesh().id and first.peer.mesh().peers_alive == 2
        assert first.peer.mesh().open

    run_in_lab(tmp_path, test)


def test_only_right_code_admits_one_device(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada")
        code = (await first.peer.invite("code", 0)).text
        second = lab.device("bob").start(first)
        number = code.partition("-")[0]
        for wrong in ("no code at all", f"{(int(number) + 1) % 90 + 10}-otter-violin"):
            second.owner.typed.put_nowait(wrong)
        await lab.until(lambda: len(second.owner.wrong) == 2, "both are wrong")
        second.owner.typed.put_nowait(f"  {code.upper().replace('-', ' ')} ")
        await second.until_up()
        await lab.until_all_know(first, second)
        third = lab.device("cid").start(first)
        third.owner.typed.put_nowait(code)
        await lab.until(lambda: third.owner.wrong, "it was for one device")
        assert first.states() == {"bob": "alive"}

    run_in_lab(tmp_path, test)


def test_join_by_approval(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada")
        second = lab.device("bob").start(first)
        await lab.until(lambda: first.peer.mesh().pending, "it waits")
        (pending,) = first.peer.mesh().pending
        await lab.until(lambda: second.owner.shown, "it shows words too")
        mesh = first.peer.mesh().name
        assert second.owner.shown == [(pending.words, mesh)] and second.owner.meshes == [mesh]
        assert pending.name == "bob" and pending.address == "127.0.0.1"
        with pytest.raises(PeerError, match="no device named eve") as raised:
            await first.peer.approve("eve")
        assert "bob" in raised.value.hint
        assert "bob" in await first.peer.approve("bob")
        await second.until_up()
        await lab.until_all_know(first, second)
        assert first.peer.mesh().pending == []
        with pytest.raises(PeerError):
            await first.peer.approve("bob")

    run_in_lab(tmp_path, test)


def test_any_member_can_approve(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until_all_know(first, second)
        await first.down()
        await first.up()  # the door of this one is closed now
        await lab.until_all_know(first, second)
        third = lab.device("cid").start(first)
        await lab.until(lambda: second.peer.mesh().pending, "it is told everywhere")
        (pending,) = second.peer.mesh().pending
        assert (pending.name, pending.address) == ("cid", "at ada")
        assert "ada" in await second.peer.approve(pending.words)
        await third.until_up()
        await lab.until_all_know(first, second, third)
        await lab.until(lambda: not second.peer.mesh().pending, "it waits no longer")
        assert any("cid" in text for text in second.messages_of("pending"))

    run_in_lab(tmp_path, test)


def test_token_admits_many_unattended(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada")
        token = (await first.peer.invite("token", 1)).text
        others = [lab.device(name).start(invite=token) for name in ("bob", "cid")]
        await asyncio.gather(*(each.until_up() for each in others))
        await lab.until_all_know(first, *others)
        assert all(not each.owner.asked for each in others)

    run_in_lab(tmp_path, test)


def test_two_devices_of_one_name_get_two_names(tmp_path):
    async def test(lab):
        first = await founded(lab, "den", open=True)
        second = await lab.device("den", tmp_path / "other").up(first, open=True)
        await lab.until(lambda: first.alive() == second.alive() == {"den", "den-2"}, "two names")
        await second.down()
        await second.up(open=True)
        await lab.until(lambda: first.alive() == second.alive() == {"den", "den-2"}, "still two names")

    run_in_lab(tmp_path, test)


def test_a_second_peer_of_the_same_home_joins_by_itself(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada")
        second = await lab.device("bob", first.home).up()
        await lab.until_all_know(first, second)
        assert first.peer.parts.port != second.port
        devices = {each.parts.roster.member(each.parts.me).device for each in (first.peer, second.peer)}
        assert len(devices) == 1 and devices != {""}

    run_in_lab(tmp_path, test)


def test_peer_leaves_and_returns_without_prompt(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until_all_know(first, second)
        await second.down()
        await lab.until(lambda: first.states() == {"bob": "left"}, "it said goodbye")
        second.owner.asked = 0
        await second.up()
        await lab.until_all_know(first, second)
        assert second.owner.asked == 0
        assert not second.peer.mesh().open, "a door once open is closed when nobody asks for it any more"

    run_in_lab(tmp_path, test)


def test_resting_device_stays_but_offers_no_slots(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until_all_know(first, second)

        def bob() -> PeerView:
            return next(each for each in first.peer.peers() if each.name == "bob")

        await lab.until(lambda: bob().free_slots > 0, "it offers itself")
        assert "until" in await second.peer.rest(3600)
        await lab.until(lambda: bob().free_slots == 0 and "reserved for its owner until" in bob().note, "it rests")
        assert bob().state == "alive" and bob().share == 0
        await second.down()
        await second.up()
        await lab.until(lambda: "reserved for its owner" in second.peer.peers()[0].note, "it rests on after a restart")
        assert "works for others again" in await second.peer.rest(0)
        await lab.until(lambda: bob().free_slots > 0 and "owner" not in bob().note, "it offers itself again")

    run_in_lab(tmp_path, test)


def test_allowed_functions_survive_restart(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", functions=("math",))
        for options, allowed in (({}, "math"), ({"functions": ()}, None), ({}, None)):
            await first.down()
            await first.up(**options)
            assert first.peer.peers()[0].capabilities.get("python.functions") == allowed

    run_in_lab(tmp_path, test)


def test_absent_members_survive_restart(tmp_path, monkeypatch):
    monkeypatch.setattr(member_contact, "PRESENCE_EVERY_S", 0.05)

    async def test(lab):
        first = await founded(lab, "ada", open=True)
        others = [await lab.device(name).up(first, open=True) for name in ("bob", "cid")]
        await lab.until_all_know(first, *others)
        await lab.until(lambda: {each.id for each in others} <= first.linked(), "they are linked")
        met = time.time()
        book = first.peer.parts.book
        await lab.until(lambda: all(book.peers[each.id].heard_at > met for each in others), "they are seen later")
        for device in (first, *others):
            await device.down()
        parted = time.time()

        await first.up()
        before, (_, *away), after = time.time(), first.peer.peers(), time.time()
        assert {each.name for each in away} == {"bob", "cid"}
        assert all(before - parted <= each.seen_s <= after - met for each in away)
        assert not first.peer.parts.contact.most_are_online(), "one of three leads no interrupted job on"
        await others[0].up(first)
        await lab.until(first.peer.parts.contact.most_are_online, "two of three do")
        await others[0].down()
        await lab.until(lambda: not first.peer.parts.contact.most_are_online(), "it is alone again")
        await first.peer.expel("cid")
        assert first.peer.parts.contact.most_are_online(), "nobody waits for an expelled device"

    run_in_lab(tmp_path, test)


def test_copied_home_is_detected_by_all_parties(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await second.down()
        shutil.copytree(second.home, tmp_path / "copy")
        await second.up(first)
        await lab.until_all_know(first, second)
        copy = await lab.device("bob", tmp_path / "copy").up(first)
        own = "identity: another device runs with a copy of this one's files"
        for device, what in ((second, own), (copy, own), (first, "identity: two devices run with the files of bob")):
            await lab.until(lambda d=device, w=what: w in [each.what for each in d.peer.mesh().notices], what)

        assert "meshwit leave, then meshwit up" in copy.peer.mesh().notices[0].do
        await copy.peer.leave()
        await copy.ended()
        await copy.up(first, open=True)
        assert copy.id != second.id, "the advice helps"

    run_in_lab(tmp_path, test)


def test_ctrl_c_is_a_goodbye_too(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until_all_know(first, second)
        await second.cancel()
        await lab.until(lambda: first.states() == {"bob": "left"}, "it said goodbye")

    run_in_lab(tmp_path, test)


def test_an_expelled_peer_stops_and_does_not_come_back(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        third = await lab.device("cid").up(first, open=True)
        await lab.until_all_know(first, second, third)
        assert "cid" in await second.peer.expel("cid")
        fault = await third.ended()
        assert "expelled" in fault.message and "meshwit leave" in fault.hint
        await lab.until_all_know(first, second)
        assert "cid" not in first.states() | second.states()
        with pytest.raises(UpError, match="expelled"):
            await third.up(open=True)
        await lab.until(
            lambda: first.peer.parts.keeper.membership.secrets[0] == second.peer.parts.keeper.membership.secrets[0],
            "both have the new secret",
        )
        assert not first.peer.parts.keeper.secret_is_stale
        assert any("cid" in text for text in first.messages_of("expelled"))

    run_in_lab(tmp_path, test)


@pytest.mark.parametrize("forgotten", [False, True])
def test_absent_invitee_of_expelled_stays_or_is_notified(tmp_path, forgotten):
    """The expelling peer was restarted since it saw the device, and knows it from its address book only."""

    async def test(lab):
        attic = await founded(lab, "attic", open=True)
        den = await lab.device("den").up(attic, open=True)
        await lab.until_all_know(attic, den)
        await attic.down()  # nobody but den can let it in
        laptop = await lab.device("laptop").up(den, open=True)
        await attic.up(den, laptop)
        await lab.until_all_know(attic, den, laptop)
        assert [each.name for each in laptop.peer.parts.keeper.membership.chain] == ["attic", "den", "laptop"]
        await laptop.down()
        await lab.until(lambda: attic.states()["laptop"] == "left", "the goodbye is heard")
        await attic.down()
        await den.down()
        await attic.up()
        assert attic.states() == {"den": "dead", "laptop": "left"}, "it shows who was here before"
        if forgotten:
            await attic.peer.forget("laptop")
        await attic.peer.expel("den")
        assert attic.states() == ({} if forgotten else {"laptop": "left"})
        await laptop.up(attic)
        if forgotten:
            await lab.until(lambda: laptop.peer.mesh().notices, "its owner is told")
            (notice,) = laptop.peer.mesh().notices
            assert "refuses this device" in notice.what and "meshwit leave" in notice.do
            assert notice in await laptop.peer.doctor()
        else:
            await lab.until_all_know(attic, laptop)
            assert not laptop.peer.mesh().notices

    run_in_lab(tmp_path, test)


def test_expulsion_includes_sibling_peer(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        beside = await lab.device("bob-too", second.home).up()
        await lab.until_all_know(first, second, beside)
        await lab.until(lambda: second.id in first.linked() and beside.id in first.linked(), "all are linked")
        secret = first.peer.parts.keeper.membership.secrets[0].id
        await first.peer.expel("bob")
        assert await second.ended() is not None
        assert await beside.ended() is not None
        await lab.until(lambda: first.alive() == {"ada"}, "both are gone")
        after = first.peer.parts.keeper.membership.secrets[0].id
        assert after != secret
        for profile in ("1", "2"):
            membership = (second.home / "peers" / profile / "membership.msgpack").read_bytes()
            assert after not in membership, "who is out learns no new secret"

    run_in_lab(tmp_path, test)


def test_leaving_forgets_the_mesh_and_the_name_is_free_again(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until_all_know(first, second)
        assert first.peer.mesh().name in await second.peer.leave()
        assert await second.ended() is None
        assert not list(second.home.glob("peers/*/membership.msgpack"))
        await lab.until(lambda: first.states() == {"bob": "left"}, "it said goodbye")
        await second.up(first, open=True)
        await lab.until_all_know(first, second)
        assert second.peer.parts.keeper.membership.name == "bob"

    run_in_lab(tmp_path, test)


def test_only_absent_peer_can_be_forgotten(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until_all_know(first, second)
        with pytest.raises(PeerError, match="alive"):
            await first.peer.forget("bob")
        for name in ("ada", "nobody"):
            with pytest.raises(PeerError):
                await first.peer.forget(name)
        await second.down()
        await lab.until(lambda: first.states() == {"bob": "left"}, "it said goodbye")
        await first.peer.forget("bob")
        assert first.states() == {} and not first.peer.parts.book.peers
        await second.up()
        await lab.until_all_know(first, second)

    run_in_lab(tmp_path, test)


def test_reinstalled_device_regains_forgotten_name(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("eve").up(first, open=True)
        old = await lab.device("mac").up(first, open=True)
        await lab.until_all_know(first, second, old)
        await old.down()
        new = await lab.device("mac", tmp_path / "reinstalled").up(first, open=True)
        both = {"eve": "alive", "mac": "left", "mac-2": "alive"}
        await lab.until(lambda: first.states() == both and len(new.states()) == 2, "it is there beside the old one")
        await second.peer.forget("mac")
        await lab.until(lambda: set(first.states()) == {"eve", "mac-2"}, "it is forgotten everywhere")
        await lab.until(lambda: load_state(new.peer.parts.keeper.folder).freed_name, "the new device has heard of it")
        await new.down()
        await new.up(first)
        await lab.until(lambda: first.states() == {"eve": "alive", "mac": "alive"}, "it has its name")

    run_in_lab(tmp_path, test)


def test_stopped_peer_refuses_requests(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada")
        peer = first.peer
        await first.down()
        for asked in (peer.mesh, peer.peers):
            with pytest.raises(PeerError, match="starting or stopping"):
                asked()
        with pytest.raises(PeerError):
            await peer.invite("code", 0)
        assert [event async for event in peer.subscribe()] == []

    run_in_lab(tmp_path, test)


def test_a_member_is_not_let_into_another_mesh_by_an_invite(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada")
        second = await founded(lab, "bob")
        token = (await first.peer.invite("token", 1)).text
        await second.down()
        with pytest.raises(UpError, match="the invite is for") as raised:
            await second.up(invite=token)
        assert "meshwit leave" in raised.value.hint
        with pytest.raises(UpError, match="in the mesh"):
            await second.up(new=True)

    run_in_lab(tmp_path, test)


def test_two_lone_open_meshes_merge(tmp_path):
    """Two devices that start at the same moment each found a mesh before they see each other."""

    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await founded(lab, "bob", open=True)
        assert first.peer.mesh().id != second.peer.mesh().id
        sighting = _sighting_of(first)
        _see(second, sighting)
        _see(first, _sighting_of(second))
        names = {"ada", "bob"}
        await lab.until(lambda: first.alive() == names and second.alive() == names, "one mesh")
        assert first.peer.mesh().id == second.peer.mesh().id
        assert first.runs and second.runs

    run_in_lab(tmp_path, test)


def test_explicitly_created_mesh_does_not_merge(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True, new=True)
        second = await founded(lab, "bob", open=True, new=True)
        meshes = {each.peer.mesh().id for each in (first, second)}
        _see(second, _sighting_of(first))
        _see(first, _sighting_of(second))
        await lab.until(lambda: first.peer.mesh().other_meshes and second.peer.mesh().other_meshes, "they are seen")
        await asyncio.sleep(0.2)
        assert {each.peer.mesh().id for each in (first, second)} == meshes

    run_in_lab(tmp_path, test)


def test_malformed_profile_is_harmless(tmp_path):
    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until_all_know(first, second)
        gossip_service = second.peer.parts.gossip_service
        nonsense = msgspec.structs.replace(
            second.peer.parts.roster.member(second.id),
            addresses=("no address", "999.1.2.3", "", "::::"),
            port=0,
            capabilities={"cpu.cores": True, "memory": -1, "weight": float("nan")},
        )
        gossip_service.publish("member", encode(nonsense))
        for topic in ("load", "score", "rates", "pending", "need", "jobs"):
            gossip_service.publish(topic, b"\xc1 nonsense")
        await lab.until(lambda: first.peer.parts.roster.member(second.id).port == 0, "it has arrived")
        third = await lab.device("cid").up(first, open=True)
        await lab.until_all_know(first, second, third)
        shown = first.peer.peers()
        assert msgspec.json.decode(msgspec.json.encode(shown), type=list[PeerView]) == shown
        await second.peer.down()
        await second.ended()
        await lab.until(lambda: first.states()["bob"] == "left", "its goodbye is heard")

    run_in_lab(tmp_path, test)


def _sighting_of(device):
    address = ("127.0.0.1", device.port)
    return Sighting(mesh_hash(device.peer.parts.keeper.mesh), (address,), device.port, device.name * 8)


def _see(device, sighting) -> None:
    """Report a sighting to a peer, as mDNS would."""
    device.peer.parts.discovery._on_found(sighting)
