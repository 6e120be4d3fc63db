"""Lending between real peers: the terms, giving way, and the order of borrowers."""

import asyncio
import datetime
import json
import os
import shutil
import sys
import zipfile

import pytest
from PIL import Image

from meshwit.bench.cores import ALL_CORES
from meshwit.blob import Blob
from meshwit.client.render.package_setup import set_up_blender
from meshwit.lang.check.checker import compile_script
from meshwit.model.outsiders import outsider_id
from meshwit.peer.control.api import PeerError
from meshwit.peer.protocol.tasks import ItemsReturned, SlotsGranted, StepRefused, TaskResults
from meshwit.plugins.blender.installations import call_blender, close_blender
from meshwit.plugins.blender.scene_types import SceneSettingsValue
from meshwit.plugins.blender.scenes import Scenes
from meshwit.plugins.context import Context
from meshwit.system import SYSTEM
from tests.exchange.borrowers import ITEM, PROGRAMS, ScriptedBorrower, constant, invoke, lend, lending_pair, sleepers
from tests.exchange.meshes import contacts, find_lenders, member, meshes, use_board
from tests.sandboxes import sandbox_of

pytestmark = pytest.mark.processes


def views(device):
    return device.peer.exchange.lender.views()


def stored(lender, borrower):
    return list(
        lender.peer.exchange.job_routes.routes[outsider_id(borrower.device.id)].blobs().store.folder.glob("??/*")
    )


async def command(device, *words, code=0) -> str:
    pipe = asyncio.subprocess.PIPE
    words = ["-m", "meshwit", *words, "--home", str(device.home)]
    process = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=pipe, stderr=pipe)
    output, errors = await process.communicate()
    assert process.returncode == code, errors
    return (errors if code else output).decode()


def test_a_stop_ends_the_tasks_and_deletes_the_files(in_lab, caplog):
    caplog.set_level("INFO", "meshwit.peer.exchange.lending")

    async def test(lab):
        lender, borrower = await lending_pair(lab, kinds=PROGRAMS)
        blob = borrower.engine.blobs.put(os.urandom(600_000))
        step = borrower.start("echo $MESHWIT_IN_SANDBOX", "sleep 600", "true", blobs=[(blob.hash, blob.size)])
        assert await borrower.output(step) == f"{sandbox_of('').tier}\n"
        await lab.until(sleepers, "the task runs")
        assert list(views(lender)[0].borrowers.values()) == [1] and stored(lender, borrower)
        engine = lender.peer.parts.jobs.engine
        assert "sandbox" not in engine.capabilities and engine.services.free_slots == 1

        await lend(lender, enabled=False)
        assert not sleepers() and not stored(lender, borrower)
        assert list((await borrower.take(step, ItemsReturned))[0].items.numbers) == [1, 2]
        assert "stopped" in (await borrower.outcome(step)).why
        assert caplog.text.count("runs tasks for the borrower") == caplog.text.count("no more tasks of the") == 1
        assert "does not lend" in (await borrower.run(ITEM)).why

    in_lab(test)


@pytest.mark.long
def test_the_mesh_and_the_owner_come_first(in_lab, monkeypatch):
    async def test(lab):
        idle_s = [9999.0]
        monkeypatch.setattr(type(SYSTEM), "input_idle_s", lambda _: idle_s[0])
        lender, borrower = await lending_pair(lab, kinds=PROGRAMS, when="idle")
        engine, step = lender.peer.parts.jobs.engine, borrower.start()

        async def start():
            await lab.until(lambda: not views(lender)[0].note, "it lends")
            borrower.assign(step, borrower.request("sleep 600"))
            await lab.until(sleepers, "the task runs")

        async def gives_way():
            assert list((await borrower.take(step, ItemsReturned))[0].items.numbers) == [0]
            await lab.until(lambda: not sleepers(), "the task is killed")

        await start()
        idle_s[0] = 0.0
        await gives_way()
        idle_s[0] = 9999.0
        await start()
        idle_s[0] = None
        await gives_way()
        idle_s[0] = 9999.0
        await start()
        await lend(lender, hours=f"{datetime.date.today() + datetime.timedelta(3):%a}")
        await gives_way()
        await lab.until(lambda: contacts(borrower.device).lenders[borrower.lender][1].slots == 0, "the offer is empty")
        await lend(lender, hours="always")
        await start()
        lender.peer.parts.device_watch.rest(600)
        await gives_way()
        lender.peer.parts.device_watch.rest(0)
        await start()
        script = "Job:Own() { DoubleCollection:roots = Grid.ForEach(each in [4.0]) => Math.Sqrt(each); }"
        engine.start(compile_script(script, engine.registry.offer), "Own", [], None)
        await gives_way()
        await start()
        await command(lender, "lend", "--block", *views(lender)[0].borrowers)
        await lab.until(lambda: not sleepers(), "the block kills the task")
        assert not borrower.messages(step, TaskResults)

    in_lab(test)


@pytest.mark.long
def test_attack_a_borrower_exceeds_the_terms(in_lab):
    async def test(lab):
        terms = {"cores": 1, "memory_bytes": 300 << 20, "disk_bytes": 128 << 20}
        lender, borrower = await lending_pair(lab, slots=2, kinds=PROGRAMS, **terms)
        assert "1 of its cores" in (await borrower.run(ITEM, cores=2)).why
        assert "of memory" in (await borrower.run(ITEM, memory_bytes=1 << 30)).why
        assert "of disk" in (await borrower.run(ITEM, blobs=[("0" * 64, 65 << 20)])).why
        assert "except as files" in (await borrower.run(ITEM, bytes(65 << 20))).why

        python = f"{sys.executable} -c 'import os, time; "
        step = borrower.start(
            python + "os.sched_setaffinity(0, range(64)); print(len(os.sched_getaffinity(0)))'",
            python + "held = bytes([1]) * 400_000_000; time.sleep(600)'",
            "for each in a b c; do head -c 30000000 /dev/zero > $each; done; sleep 600",
            "echo last",
            once=True,
        )
        assert await borrower.output(step) == "1\n"
        assert (await borrower.outcome(step)).kind == "memory"
        assert "of disk" in (await borrower.outcome(step)).message
        assert await borrower.output(step) == "last\n"
        for _ in range(4):
            borrower.assign(step, borrower.request("head -c 17000000 /dev/urandom"))
            assert (await borrower.outcome(step))[1][0].path.stat().st_size == 17_000_000
        assert len(stored(lender, borrower)) == 3

        for _ in range(1100):
            borrower.assign(step, borrower.request("sleep 600"))
        assert "waiting work" in (await borrower.outcome(step)).why

    in_lab(test)


@pytest.mark.long
def test_files_pass_both_ways_under_a_bandwidth_limit(in_lab):
    async def test(lab):
        lender, borrower = await lending_pair(lab, kinds=PROGRAMS, mbit=10)
        blob = borrower.engine.blobs.put(os.urandom(1_000_000))
        step = borrower.start("head -c 1500000 /dev/urandom", blobs=[(blob.hash, blob.size)])
        assert (await borrower.outcome(step))[1][0].path.stat().st_size == 1_500_000
        (route,) = lender.peer.exchange.job_routes.routes.values()
        assert [round(each.relayed_bytes, -5) for each in route.link.budgets] == [1_500_000, 1_000_000]

    in_lab(test)


@pytest.mark.long
def test_attack_new_identities_get_only_leftover_time(in_lab):
    async def test(lab):
        sandbox_of("")
        lender, *others = await meshes(lab, "lender friend first second")
        await use_board(lender, lender, *others)
        await lend(others[0], to="anybody")
        await find_lenders(lender, others[0])
        assert await ScriptedBorrower(lender, others[0]).run(invoke("Math.Sqrt"), 9.0) == 3.0
        ((helper, _),) = contacts(lender).lenders.values()
        credit = lender.peer.exchange.credit
        credit.acknowledge(helper, 1, 1800.0)
        await lab.until(lambda: credit.standing(helper.party), "the receipt is signed")
        (balance,) = json.loads(await command(others[0], "usage", "--json"))["balances"]
        assert (balance["balance_hours"], balance["lent_items"]) == (0.5, 1) and balance["metered_hours"] > 0
        await lend(others[0], enabled=False)

        await lend(lender, to="anybody", kinds=PROGRAMS)
        for device in others:
            await find_lenders(device, lender)
        friend, first, second = (ScriptedBorrower(each, lender) for each in others)
        long = first.start("sleep 600")
        await lab.until(sleepers, "the stranger's task runs")
        later = second.start("echo second", priority=1_000_000)
        assert (await second.take(later, SlotsGranted))[0].slots == 0 and sleepers()
        assert await friend.output(friend.start("echo friend")) == "friend\n"
        await first.take(long, ItemsReturned)
        assert await second.output(later) == "second\n"
        await lend(lender, to="partners")
        await second.take(later, StepRefused)

        await lender.down()
        await lender.up()
        desk = await member(lab, lender, "desk")
        await lab.until(lambda: desk.peer.exchange.credit.items_from(helper.party) == 1, "the mesh has the receipt")
        assert "-0.500" in await command(desk, "usage")

    in_lab(test)


@pytest.mark.long
def test_group_lending_terms_survive_restart(in_lab, monkeypatch):
    async def test(lab):
        sandbox_of("")
        (desk,) = await meshes(lab, "desk", person="owner")
        token = desk.peer.parts.admissions.new_token(1.0, [("127.0.0.1", desk.port)], own=True)
        rack = await lab.device("rack").up(invite=token, mine=True, slots=1, properties={"site": "cellar"})
        guest = await member(lab, desk, "guest", role="guest")
        await lab.until(lambda: len(views(desk)) == len(views(rack)) == 2, "both have one owner")
        await lab.until_all_know(desk, rack, guest)
        await command(desk, "lend", "--requires", "site == 'cellar'", "--disk", "1GiB", "--bandwidth", "50")
        await lab.until(lambda: views(desk)[1].applied, "it is confirmed")
        assert [each.terms.enabled for each in views(desk)] == [False, True]

        before = views(desk)
        for asked, message in [
            ({"hours": "soon"}, "soon"),
            ({"mbit": 1}, "at least 5"),
            ({"disk_bytes": 0}, "at least"),
            ({"kinds": []}, "one kind"),
            ({"kinds": ["all"]}, "invalid"),
            ({"colour": 1}, "no term"),
            ({"kinds": ["blender"]}, "no Blender"),
            ({"names": ["rack", "guest"]}, "only the owner"),
            ({"names": ["nobody"]}, "no devices"),
            ({"where": "gpu.count > 99"}, "none of"),
        ]:
            with pytest.raises(PeerError, match=message):
                await lend(desk, **asked)
        with pytest.raises(PeerError, match="a guest may not"):
            await lend(guest)
        await guest.peer.parts.bulletin.publish(f"lend:{desk.id}", {"terms": {"enabled": True}, "changed_at": 9e9})
        await lab.until(lambda: desk.peer.parts.bulletin.replica.has(f"lend:{desk.id}"), "the record arrives")
        assert views(desk) == before

        await rack.down()
        monkeypatch.setenv("MESHWIT_SANDBOX", "none")
        await rack.up()
        assert views(rack)[0].terms == before[1].terms
        await lab.until(lambda: "no sandbox" in views(desk)[1].note, "the problem is reported")
        assert "no sandbox" in await command(rack, "lend", code=1)
        await command(desk, "lend", "--stop")
        await lab.until(lambda: not views(rack)[0].terms.enabled, "it has stopped")

    in_lab(test)


@pytest.mark.long
@pytest.mark.also_in("bpy")
@pytest.mark.parametrize("tier", ["bubblewrap", "landlock"])
def test_blender_renders_the_same_pixels_and_runs_no_scripts(in_lab, monkeypatch, tmp_path, tier):
    blender = os.environ.get("MESHWIT_TEST_BLENDER") or shutil.which("blender") or pytest.skip("needs Blender")
    monkeypatch.setenv("MESHWIT_BLENDER", blender)
    set_up_blender()
    monkeypatch.setenv("MESHWIT_SANDBOX", tier)
    call_blender(
        None, "demo.build_demo_scene", path=str(tmp_path / "a.blend"), frames=2, width=32, height=18, samples=2
    )

    async def test(lab):
        _, borrower = await lending_pair(lab, tier, kinds=["blender"])
        scene = borrower.engine.blobs.put_file(tmp_path / "a.blend")
        task = invoke("Render.SceneShot", constant(scene), constant(1), ITEM, constant([]))
        step = borrower.open(task, SceneSettingsValue(), SceneSettingsValue(scripts=True), cores=ALL_CORES)
        shot = await borrower.outcome(step)
        assert isinstance(shot, Blob), shot.message
        assert "only on devices of its owner" in (await borrower.outcome(step)).message
        assert "does not lend for activities" in (await borrower.run(ITEM)).why
        if tier == "bubblewrap":
            first, rest = [constant(scene), constant(1)], [*map(constant, (SceneSettingsValue(), [], False))]
            step = borrower.open(invoke("Render.ScenePart", *first, ITEM, constant(2), *rest), 0, 1)
            parts = [await borrower.outcome(step) for _ in range(2)]
            assert zipfile.is_zipfile(
                (await borrower.run(invoke("Render.ShotOfParts", *first, ITEM, *rest), parts)).path
            )
        at_home = await asyncio.to_thread(Scenes().SceneShot, Context(borrower.engine.blobs, [], tmp_path), scene, 1)
        with Image.open(shot.path) as borrowed, Image.open(at_home.path) as expected:
            assert borrowed.tobytes() == expected.tobytes() and os.environ["HOME"] not in str(borrowed.info)

    try:
        in_lab(test)
    finally:
        close_blender()
