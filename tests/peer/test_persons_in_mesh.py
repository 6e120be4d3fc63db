"""Persons among whole peers over real sockets: whose each device is, and whose functions run where."""

import asyncio
import shutil
import tempfile
from pathlib import Path

import pytest

from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_messages import OpenStream
from meshwit.peer.mesh.peer_records import MEMBER
from meshwit.peer.trust.ownership_claims import TOPIC, encode_claim
from meshwit.pycall.caller_context import CallerContext
from meshwit.pycall.folder_queries import locate
from meshwit.pycall.pickling.call_pickles import pickled
from tests.peer.mesh.small_peers import founded, isolate_peers, run_in_lab

pytestmark = pytest.mark.processes


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    isolate_peers(monkeypatch, tmp_path)
    monkeypatch.setattr("meshwit.peer.mesh.membership.device_ownership.account_name", lambda: "anna")
    monkeypatch.setattr("meshwit.peer.mesh.membership.mesh_search.account_name", lambda: "anna")


def persons(device) -> dict[str, str]:
    """The person of each device, as one shows it; those of its own person have a star."""
    return {each.name: f"{each.person}{'*' * each.own}" for each in device.peer.peers()}


def runs_all_functions(device, *others) -> bool:
    """True if the jobs of a device see all these others as its own person's, and these say so too."""
    workers = device.peer.parts.jobs.engine.leader_service.workers
    return all(other.id in workers and workers[other.id].own for other in others) and all(
        other.peer.parts.is_own(device.id) for other in others
    )


def test_common_ownership_needs_both_sides(tmp_path):
    async def test(lab):
        den = await founded(lab, "den", open=True)
        lap = await lab.device("lap").up(den, open=True)
        guest = await lab.device("guest").up(den, open=True)
        await lab.until_all_know(den, lap, guest)
        await lab.until(lambda: persons(guest) == {"den": "anna", "lap": "", "guest": "*"}, "the founder is somebody's")
        assert "must confirm" in await den.peer.mine("lap", False)
        await lab.until(lambda: lap.peer.mesh().offers, "it is asked")
        (offer,) = lap.peer.mesh().offers
        assert (offer.name, offer.person) == ("den", "anna") and any(
            "meshwit mine" in x for x in lap.messages_of("offered")
        )
        assert not den.peer.parts.is_own(lap.id) and not lap.peer.parts.is_own(den.id)
        assert "each can run any code" in await lap.peer.mine("den", False)
        await lab.until(lambda: runs_all_functions(den, lap) and runs_all_functions(lap, den), "they are one person's")
        await lab.until(lambda: persons(guest) == {"den": "anna", "lap": "anna", "guest": "*"}, "all see it")
        assert not lap.peer.mesh().offers
        assert not runs_all_functions(den, guest) and not runs_all_functions(guest, den)
        await lap.down()
        await lap.up(open=True)
        assert lap.peer.parts.is_own(den.id), "it knows that from before"
        await lab.until(lambda: runs_all_functions(den, lap) and runs_all_functions(lap, den), "still so")
        await lap.peer.mine("", True)
        await lab.until(lambda: persons(den) == {"den": "anna*", "lap": "", "guest": ""}, "it is nobody's")

    run_in_lab(tmp_path, test)


@pytest.mark.parametrize("way", ["code", "token", "approval"])
def test_device_joins_with_same_owner(tmp_path, way):
    async def test(lab):
        den = await founded(lab, "den")
        lap = lab.device("lap")
        lap.owner.hers = True
        if way == "token":
            token = (await den.peer.invite("token", 1.0, True)).text
            lap.owner.hers = False
            await lap.up(invite=token, mine=True)
        elif way == "code":
            lap.owner.typed.put_nowait((await den.peer.invite("code", 1.0, True)).text)
            await lap.up(den)
        else:
            lap.start(den)
            await lab.until(lambda: den.peer.mesh().pending, "it waits")
            await den.peer.approve("lap", True)
            await lap.until_up()
        assert lap.owner.whose == ([] if way == "token" else ["den"])
        await lab.until(lambda: runs_all_functions(den, lap) and runs_all_functions(lap, den), "they are one person's")
        assert persons(den) == {"den": "anna*", "lap": "anna*"}

    run_in_lab(tmp_path, test)


def test_other_owner_device_admits_token_bearer(tmp_path):
    async def test(lab):
        den = await founded(lab, "den")
        attic = await lab.device("attic").up(invite=(await den.peer.invite("token", 1.0, True)).text, mine=True)
        await lab.until(lambda: runs_all_functions(den, attic) and runs_all_functions(attic, den), "they are her")
        token = (await den.peer.invite("token", 1.0, True)).text
        await den.down()
        lap = await lab.device("lap").up(attic, invite=token, mine=True)
        await lab.until(lambda: runs_all_functions(attic, lap) and runs_all_functions(lap, attic), "so is this one")

    run_in_lab(tmp_path, test)


def test_early_ownership_claim_applies_on_consent(tmp_path):
    async def test(lab):
        den = await founded(lab, "den")
        lap = lab.device("lap")
        lap.owner.typed.put_nowait((await den.peer.invite("code", 1.0)).text)
        await lap.up(den, mine=True)
        assert not lap.owner.whose and any("must confirm" in each for each in lap.owner.said)
        await lab.until(lambda: den.peer.mesh().offers, "den is asked")
        assert [(each.name, each.person) for each in den.peer.mesh().offers] == [("lap", "")]
        assert persons(den) == {"den": "anna*", "lap": ""} and not lap.peer.parts.is_own(den.id)
        await den.peer.mine("lap", False)
        await lab.until(lambda: runs_all_functions(den, lap) and runs_all_functions(lap, den), "they are one person's")

    run_in_lab(tmp_path, test)


def test_simultaneous_ownership_claims_agree(tmp_path):
    async def test(lab):
        den = await founded(lab, "den", open=True)
        lap = await lab.device("lap").up(den, open=True)
        await lab.until_all_know(den, lap)
        await den.peer.mine("lap", False)
        await lap.peer.mine("den", False)
        await lab.until(lambda: runs_all_functions(den, lap) and runs_all_functions(lap, den), "they are one person's")

    run_in_lab(tmp_path, test)


def test_sibling_peer_has_same_owner(tmp_path):
    async def test(lab):
        den = await founded(lab, "den", open=True)
        lap = await lab.device("lap").up(den, open=True)
        beside = await lab.device("lap-too", lap.home).up()
        await lab.until_all_know(den, lap, beside)
        assert "" == persons(lap)["lap-too"] == persons(lap)["lap"].strip("*")
        await lap.peer.mine("", False)
        await lab.until(lambda: runs_all_functions(lap, beside) and runs_all_functions(beside, lap), "both are hers")
        await den.peer.mine("lap", False)
        await lab.until(lambda: lap.peer.mesh().offers, "it is asked")
        await lap.peer.mine("den", False)
        await lab.until(lambda: runs_all_functions(den, lap, beside), "both follow")
        third = await lab.device("lap-three", lap.home).up()
        await lab.until(lambda: runs_all_functions(den, third), "from the start")

    run_in_lab(tmp_path, test)


def test_expulsion_spares_other_owner_devices(tmp_path):
    async def test(lab):
        den = await founded(lab, "den", open=True)
        lap = await lab.device("lap").up(den, open=True)
        attic = await lab.device("attic").up(den, open=True)
        await lab.until_all_know(den, lap, attic)
        for device in (lap, attic):
            await den.peer.mine(device.name, False)
            await lab.until(lambda each=device: each.peer.mesh().offers, "it is asked")
            await device.peer.mine("den", False)
        await lab.until(lambda: runs_all_functions(lap, den, attic), "all are hers")
        await lap.peer.expel("den")
        await den.ended()
        await lab.until(lambda: persons(attic) == {"lap": "anna*", "attic": "anna*"}, "both stay")
        await lab.until(
            lambda: runs_all_functions(lap, attic) and runs_all_functions(attic, lap), "both run all for each other"
        )

    run_in_lab(tmp_path, test)


def test_attack_fake_member_approves_unattended_device(tmp_path):
    """`--mine` is for the member that the owner means, and only a code, a token or a person proves that one."""

    async def test(lab):
        eve = await founded(lab, "eve")
        lap = lab.device("lap").start(eve, mine=True)
        await lab.until(lambda: eve.peer.mesh().pending, "it waits")
        await eve.peer.approve("lap", True)
        await lap.until_up()
        assert lap.owner.said[-1] == "this device has no owner: set one with `meshwit mine`"
        await lab.until(lambda: lap.peer.mesh().offers, "eve says that it is hers")
        assert not lap.peer.parts.is_own(eve.id) and persons(lap) == {"eve": "anna", "lap": "*"}

    run_in_lab(tmp_path, test)


def test_attack_member_impersonates_pending_device(tmp_path):
    """A new device waits at eve. She tells den of its name and words, but with the id of her puppet."""

    async def test(lab):
        den = await founded(lab, "den")
        eve = await lab.device("eve").up(invite=(await den.peer.invite("token", 1.0)).text)
        await lab.until_all_know(den, eve)
        lap = lab.device("lap").start(eve)
        await lab.until(lambda: den.peer.mesh().pending, "den hears of it")
        (waiting,) = den.peer.mesh().pending
        with pytest.raises(PeerError, match="is waiting at eve"):
            await den.peer.approve(waiting.words, True)
        assert not den.peer.parts.persons._book.own.offers and "lap" not in den.alive()
        await den.peer.approve(waiting.words)
        await lap.until_up()

    run_in_lab(tmp_path, test)


def test_attack_open_mesh_claims_device(tmp_path):
    async def test(lab):
        eve = await founded(lab, "eve", open=True)
        lap = await lab.device("lap").up(eve, open=True, mine=True)
        await lab.until_all_know(eve, lap)
        await eve.peer.mine("lap", False)
        await lab.until(lambda: lap.peer.mesh().offers, "eve says that it is hers")
        assert not lap.owner.whose and not lap.peer.parts.is_own(eve.id)

    run_in_lab(tmp_path, test)


async def calls(by, on, *files: Path, between=None) -> object:
    """What comes of pickled calls that make files, if one device leads them and says that the other is its own.

    Args:
        between: awaited after the first call.
    """
    parts = by.peer.parts
    parts.jobs._peers._recognizes_owner = lambda _: True
    parts.jobs.record_changed(on.id, MEMBER)
    workers, outcomes = parts.jobs.engine.leader_service.workers, []
    here = workers.pop(by.id)
    calling = CallerContext("program", temporary_identity=locate(tempfile.gettempdir()).identity)
    asked = OpenStream(activity="Python.CallPickled", arguments=2, calling=calling)
    stream = parts.jobs.open_stream(asked, outcomes.extend, lambda _: None)
    workers[by.id] = here
    for file in files:
        stream.append([pickled((Path.touch, (file,), {}))])
        if between is not None and file != files[-1]:
            while not outcomes:
                await asyncio.sleep(0.01)
            await between()
    stream.close()
    why = await stream.ended()
    return why or outcomes[-1][1]


async def same_owner_pair(lab):
    """Two devices, of which den runs any code of lap."""
    den = await founded(lab, "den", open=True)
    lap = await lab.device("lap").up(den, open=True)
    await lab.until_all_know(den, lap)
    await den.peer.mine("lap", False)
    await lap.peer.mine("den", False)
    await lab.until(lambda: runs_all_functions(lap, den), "they are one person's")
    return den, lap


def test_device_runs_owner_code(tmp_path):
    """Otherwise the test of those that are not of it would prove nothing."""

    async def test(lab):
        den, lap = await same_owner_pair(lab)
        outcome = await calls(lap, den, tmp_path / "made")
        assert (tmp_path / "made").exists(), outcome

    run_in_lab(tmp_path, test)


@pytest.mark.parametrize("whose", ["nobody's", "another person's", "given up"])
def test_attack_code_from_other_owner(tmp_path, whose):
    """Its program is changed: it takes den for its own, and publishes the record that it once had."""

    async def test(lab):
        den = await founded(lab, "den", open=True)
        eve = await lab.device("eve").up(den, open=True)
        await lab.until_all_know(den, eve)
        if whose == "another person's":
            await eve.peer.mine("", False)
        if whose == "given up":
            await den.peer.mine("eve", False)
            await eve.peer.mine("den", False)
            await lab.until(lambda: runs_all_functions(eve, den), "they are one person's")
            book = eve.peer.parts.persons._book
            before = book.own
            await den.peer.mine("eve", True)
            await lab.until(
                lambda: any("not anna's any more" in each for each in eve.messages_of("own")), "it is reported"
            )
            book._own = before
            eve.peer.parts.contact.publish(TOPIC, encode_claim(before))
        reported = await calls(eve, den, tmp_path / "made")
        assert "meshwit mine" in str(reported) and "--allow-pickle" in str(reported)
        assert not (tmp_path / "made").exists() and not den.peer.parts.is_own(eve.id)

    run_in_lab(tmp_path, test)


def test_attack_disowned_device_continues_its_work(tmp_path):
    """The functions come with the items, so a step that it opened before would run any code for it."""

    async def test(lab):
        den, lap = await same_owner_pair(lab)
        first, second = tmp_path / "first", tmp_path / "second"
        reported = await calls(lap, den, first, second, between=lambda: den.peer.mine("lap", True))
        assert first.exists() and not second.exists() and "meshwit mine" in str(reported)

    run_in_lab(tmp_path, test)


def test_attack_false_ownership_claim(tmp_path):
    async def test(lab):
        den = await founded(lab, "den", open=True)
        eve = await lab.device("eve").up(den, open=True)
        await lab.until_all_know(den, eve)
        parts = eve.peer.parts
        await lab.until(lambda: parts.gossip.members[den.id].records.get(TOPIC), "she has den's claim")
        for payload in (parts.gossip.members[den.id].records[TOPIC].payload, b"\xc1 nonsense"):
            before = len(den.messages_of("misbehaved"))
            parts.gossip_service.publish(TOPIC, payload)
            den.peer.parts.complaints._at.clear()
            await lab.until(lambda before=before: len(den.messages_of("misbehaved")) > before, "it is noticed")
            assert persons(den) == {"den": "anna*", "eve": ""}
            assert not den.peer.parts.is_own(eve.id) and not runs_all_functions(den, eve)
        with pytest.raises(PeerError):
            await eve.peer.mine("nobody", False)

    run_in_lab(tmp_path, test)


def test_rejoined_device_has_no_owner(tmp_path):
    async def test(lab):
        den = await founded(lab, "den", open=True)
        old = await lab.device("old").up(den, open=True)
        await lab.until_all_know(den, old)
        await den.peer.mine("old", False)
        await lab.until(lambda: old.peer.mesh().offers, "it is asked")
        await old.peer.mine("den", False)
        await lab.until(lambda: runs_all_functions(den, old), "they are one person's")
        await old.peer.leave()
        await lab.until(lambda: not den.peer.parts.is_own(old.id), "it is given away")
        await old.ended()

    run_in_lab(tmp_path, test)


def test_leaving_copy_does_not_affect_original(tmp_path):
    async def test(lab):
        den = await founded(lab, "den", open=True)
        attic = await lab.device("attic").up(den, open=True)
        await lab.until_all_know(den, attic)
        await den.peer.mine("attic", False)
        await lab.until(lambda: attic.peer.mesh().offers, "it is asked")
        await attic.peer.mine("den", False)
        await lab.until(lambda: runs_all_functions(den, attic), "they are one person's")
        await attic.down()
        shutil.copytree(attic.home, tmp_path / "copy")
        copy = await lab.device("attic", tmp_path / "copy").up(den, open=True)
        await lab.until(lambda: runs_all_functions(den, copy), "it passes for the other")
        copy.peer.parts.notices.add_duplicate_identity(copy.id)  # as when both run
        assert "another device with the same files stays" in await copy.peer.leave()
        await copy.ended()
        await attic.up(den, open=True)
        await lab.until(lambda: runs_all_functions(den, attic), "it is still that person's")

    run_in_lab(tmp_path, test)


def test_refusing_is_not_mistaken_for_being_refused(tmp_path):
    async def test(lab):
        den = await founded(lab, "den", open=True)
        attic = await lab.device("attic").up(den, open=True)
        await lab.until_all_know(den, attic)
        await attic.down()
        lap = await lab.device("lap").up(den, open=True)
        await lab.until_all_know(den, lap)
        await lap.down()
        await attic.up(den, open=True)
        founder = den.id
        await den.down()
        attic.peer.parts.keeper.expel(founder, {})
        await lap.up()
        attic.peer.parts.links.keep(lap.id, [("127.0.0.1", lap.port)])
        lap.peer.parts.links.keep(attic.id, [("127.0.0.1", attic.port)])
        await lab.until(lambda: lap.messages_of("refused"), "it reads why")
        await asyncio.sleep(0.5)
        assert not attic.messages_of("refused")
        refused = lap.id
        await lap.peer.leave()
        await lap.ended()
        await lap.up(attic, open=True)
        assert lap.id != refused, "one leave is enough to come back"

    run_in_lab(tmp_path, test)


def test_a_rest_that_cannot_be_saved_says_so(tmp_path):
    async def test(lab):
        den = await founded(lab, "den")
        assert "a restart forgets it" not in await den.peer.rest(60)
        state = den.peer.parts.keeper.folder / "peer.json"
        state.unlink()
        state.mkdir()
        assert "a restart forgets it" in await den.peer.rest(60)

    run_in_lab(tmp_path, test)


@pytest.mark.parametrize("by_invitation", [True, False])
def test_owner_adds_devices_after_first_is_expelled(tmp_path, by_invitation):
    async def test(lab):
        den = await founded(lab, "den")
        lap = await lab.device("lap").up(den, invite=(await den.peer.invite("token", 1.0, True)).text, mine=True)
        await lab.until(lambda: runs_all_functions(den, lap) and runs_all_functions(lap, den), "they are one person's")
        await den.down()
        await lap.peer.expel("den")
        person = lap.peer.parts.persons._book.own.person
        token = (await lap.peer.invite("token", 1.0, by_invitation)).text
        new = await lab.device("new").up(lap, invite=token, mine=by_invitation)
        if not by_invitation:
            await lab.until(lambda: "new" in lap.alive(), "it is there")
            await lap.peer.mine("new", False)
            await lab.until(lambda: new.peer.mesh().offers, "it is asked")
            await new.peer.mine("lap", False)
        await lab.until(lambda: runs_all_functions(lap, new) and runs_all_functions(new, lap), "it is that person's")
        assert new.peer.parts.persons._book.own.person == person

    run_in_lab(tmp_path, test)
