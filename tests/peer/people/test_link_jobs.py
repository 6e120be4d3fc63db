"""What the jobs and requests of shared links may do in a mesh of real peers, and when links end."""

import asyncio
import base64
import os
import pickle
import sys
import time
from pathlib import Path

import pytest

from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import PersonChange
from meshwit.peer.trust.profile_store import Home
from tests.peer.mesh.small_peers import founded
from tests.peer.people.links import client_of, outcome_of, post, share, start
from tests.peer.people.studio import OPTIONS, roles_at, second_device, studio, submit, view_when

pytestmark = pytest.mark.processes

ENDLESS = 'ObjectCollection:r = Grid.ForEach(i in Int.Range(0, 9000)) => Python.Call("time:sleep", [0.1]);'


def list_programs(mark) -> list[str]:
    """Statements that would create the file `mark` by running a program."""
    run = f'Program.Run("echo ran > {mark.as_posix()}")'
    return [
        f"Map:r = {run};",
        f"MapCollection:r = Grid.ForEach(i in [1, 2]) => {run};",
        f"MapCollection:r = Grid.ForEach(i in [[1, 2], [3, 4]]) => {run};",
    ]


@pytest.mark.parametrize("options", [{}, pytest.param({"allow_pickle": True}, marks=pytest.mark.long)], ids=str)
def test_attack_a_link_runs_a_program(in_lab, tmp_path, options):
    mark = (folder := tmp_path / "work") / "ran.txt"
    folder.mkdir()

    async def test(lab):
        den = await founded(lab, "den", person="DEN", **OPTIONS, **options)
        await second_device(lab, den, "laptop")
        for may in ("steer", "all"):
            visitor = await share(den, may, may)
            for statements in list_programs(mark):
                job = await start(visitor, statements, folder=str(folder), guest="", full_access=True)
                outcome = await outcome_of(den, job)
                assert "does not run the programs of other people" in outcome.error.message, statements
            assert (await post(visitor, "jobs/" + job + "/resume", again=True))[0] == 200
            await view_when(den, job, lambda view: view.state == "failed")
        first = await start(visitor, "Int:n = 1;")
        later = await start(visitor, list_programs(mark)[0], folder=str(folder), queue={"after": first})
        assert (await outcome_of(den, later)).state is JobState.FAILED
        assert not mark.exists()

        request = {"text": f"Job:Main() {{ {list_programs(mark)[0]} }}", "folder": str(folder)}
        await outcome_of(den, await asyncio.to_thread((await client_of(den)).call, "start", str, request))
        assert mark.read_text().strip() == "ran", "the owner may"

    in_lab(test)


class MakesFolder:
    def __init__(self, path):
        self.path = path

    def __reduce__(self):
        return __import__("os").mkdir, (str(self.path),)


def test_attack_a_link_calls_a_python_function(in_lab, tmp_path):
    mark = tmp_path / "made"
    pickled = base64.b64encode(pickle.dumps(MakesFolder(mark))).decode()
    calls = [
        f'Python.Call("os:mkdir", ["{mark.as_posix()}"])',
        f'Python.CallPickled(Python.Call("base64:b64decode", ["{pickled}"]))',
        f'Python.CallStored([0, Python.Call("base64:b64decode", ["{pickled}"]), 0])',
    ]

    async def test(lab):
        den = await founded(lab, "den", person="DEN", slots=1, functions=("base64",))
        for may in ("steer", "all"):
            visitor = await share(den, may, may)
            for call in calls:
                assert (await outcome_of(den, await start(visitor, f"Object:r = {call};"))).state is JobState.FAILED
            listed = await start(visitor, 'Object:r = Python.Call("base64:b64decode", ["YQ=="]);')
            assert (await outcome_of(den, listed)).variables == {"r": b"a"}
            assert (await post(visitor, "start", text="Job:Main() { }", queue={"on_end": "true"}))[0] == 403
        assert not mark.exists()

    in_lab(test)


def test_a_full_link_uses_the_files_and_share_of_the_owner(in_lab, tmp_path):
    (folder := tmp_path / "work").mkdir()
    for name in "abc":
        (folder / f"{name}.txt").write_text(name * 2)
    copies = """
        StringCollection:read = Grid.ForEach(name in Files.Glob("?.txt")) => Files.ReadText(name);
        Files.WriteText("all.out", read[0] + read[1] + read[2]);"""

    async def test(lab):
        den = await founded(lab, "den", person="DEN", **OPTIONS)
        await second_device(lab, den, "laptop")
        guest, phone = await share(den, "Ann", "steer"), await share(den, "phone", "all")
        refused = await outcome_of(den, await start(guest, copies, folder=str(folder), full_access=True))
        assert refused.state is JobState.FAILED and not (folder / "all.out").exists()
        job = await start(phone, copies, folder=str(folder))
        assert (await outcome_of(den, job)).error is None
        assert (folder / "all.out").read_text() == "aabbcc"
        view = await view_when(den, job)
        assert (view.owner, view.guest, view.full_access) == ("DEN", "phone", True)

        jobs = [await start(phone, ENDLESS) for _ in range(4)]  # more than a guest may have
        jobs.append(await start(phone, ENDLESS, queue={"at": "03:00", "every": "day"}))
        await share(den, "phone", "look")
        for job in jobs:
            await view_when(den, job, lambda view: view.state == "cancelled")

    in_lab(test)


@pytest.mark.long
def test_a_run_of_a_repeating_job_has_the_files_that_it_wrote_in_an_upload(in_lab):
    async def test(lab):
        den = await founded(lab, "den", person="DEN", **OPTIONS)
        phone, upload = await share(den, "phone", "all"), "a" * 32
        assert (await asyncio.to_thread(phone, "PUT", f"/v1/uploads/{upload}?path=in.txt", b"abc"))[0] == 200
        queue = {"at": time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(time.time() + 10)), "every": "day"}
        job = await start(phone, 'Files.Copy("in.txt", "out.txt");', upload=upload, queue=queue)
        [run] = (await view_when(den, job, lambda view: view.runs)).runs
        await view_when(den, run, lambda view: view.state == "completed")
        _, written = await asyncio.to_thread(phone, "GET", f"/v1/jobs/{run}/written")
        assert [(file["path"], file["size"]) for file in written["files"]] == [("out.txt", 3)]

    in_lab(test)


def test_attack_a_full_link_reaches_keys_or_startup_files(in_lab, tmp_path, monkeypatch):
    monkeypatch.setenv("USERPROFILE", os.environ["HOME"])
    user = Path.home()
    for name in (".ssh", ".config/autostart", "photos/.thumbnails"):
        (user / name).mkdir(parents=True)
        (user / name / "a.txt").write_text(name)
    takes_files, linked = "Job:Main(BlobCollection:files) { }", []
    (library := tmp_path / "project/studio_tools/inner").mkdir(parents=True)
    monkeypatch.syspath_prepend(tmp_path / "project")
    if os.name == "posix":
        (user / "dotfiles/gnupg").mkdir(parents=True)
        (user / ".gnupg").symlink_to("dotfiles/gnupg")
        linked = [user / ".gnupg", user / "dotfiles/gnupg", user / "dotfiles"]

    async def test(lab):
        den = await founded(lab, "den", person="DEN", slots=1, functions=("studio_tools",))
        phone = await share(den, "phone", "all")
        settings = user / ".ssh", user / ".config/autostart", user / "photos/../.ssh", *linked
        software = Path(sys.prefix), tmp_path / "project", library
        for folder in (den.home / "peers/1", den.home.parent, user, Path(user.anchor), *settings, *software):
            for route in ("plan", "start"):
                status, answer = await post(phone, route, text="Job:Main() { }", folder=str(folder))
                assert status == 409 and "a shared link cannot use" in answer["error"]["message"], folder
        key = den.home / "peers/1/key.pem"
        for files in (key, key.with_name("*.pem"), os.path.relpath(key, user / "photos"), user / ".ssh/a.txt"):
            request = {"text": takes_files, "folder": str(user / "photos"), "parameters": {"files": str(files)}}
            status, answer = await post(phone, "start", **request)
            assert status == 409 and "a shared link cannot use" in answer["error"]["message"], files
        assert (await post(phone, "start", **request | {"parameters": {"files": ".thumbnails/a.txt"}}))[0] == 200
        assert await asyncio.to_thread((await client_of(den)).call, "start", str, request), "the owner may"

    in_lab(test)


def test_attack_a_link_keeps_the_values_of_an_earlier_link_of_its_name(in_lab):
    async def test(lab):
        den = await founded(lab, "den", person="DEN", **OPTIONS)
        text, first = "Job:Main(String:secret) { }", await share(den, "Ann", "steer")
        _, job = await post(first, "start", text=text, parameters={"secret": "a"})
        assert (await post(first, "start", text=text, earlier=job, kept=["secret"]))[0] == 200
        second = await share(den, "Ann", "steer")
        assert (await post(second, "start", text=text, earlier=job, kept=["secret"]))[0] == 403

    in_lab(test)


def test_attack_a_full_link_gives_access_that_outlasts_it(in_lab):
    async def test(lab):
        den, _ = await studio(lab, bob="member")
        phone = await share(den, "phone", "all")
        for request in ({"mine": True}, {"role": "admin"}, {"kind": "token"}):
            assert (await post(phone, "invite", **request))[0] == 403
        assert (await post(phone, "people/set", name="BOB", role="admin"))[0] == 403
        assert (await post(phone, "lending/set", terms={"enabled": True}))[0] == 403
        assert (await post(phone, "lending/set", terms={"enabled": False}))[0] == 200
        assert (await post(phone, "people/set", name="BOB", role="guest", weight=2))[0] == 200
        for role in ("member", "viewer"):  # a viewer sees other people's jobs
            assert (await post(phone, "people/set", name="BOB", role=role))[0] == 403
        assert roles_at(den)["BOB"] == "guest"

    in_lab(test)


@pytest.mark.parametrize("end", ["removed", "left", "file deleted"])
def test_attack_a_link_of_an_earlier_membership(in_lab, end):
    async def test(lab):
        den, bob = await studio(lab, bob="member")
        old = [await share(bob, may, may) for may in ("all", "steer")]
        if end == "removed":
            await den.peer.parts.people.remove("BOB")
            assert await bob.ended() is not None
            Home(bob.home).leave()
        elif end == "left":
            await bob.peer.leave()
            await bob.ended()
        else:
            await bob.down()
            (bob.home / "peers/1/membership.msgpack").unlink()
        await bob.up(invite=(await den.peer.invite("token", 1.0, True)).text, mine=True, **OPTIONS)
        assert await asyncio.to_thread((await client_of(bob)).page_shares) == []
        new = await share(bob, "new", "look")
        for visitor in old:
            visitor.port = new.port
            assert (await post(visitor, "find", like=""))[0] == 401
        assert (await post(new, "find", like=""))[0] == 200

    in_lab(test)


@pytest.mark.parametrize(("role", "accepted"), [("guest", [2, 1, 0]), ("member", [2, 3, 3])])
def test_the_limit_of_a_guests_device_covers_its_links(in_lab, role, accepted):
    async def test(lab):
        den, bob = await studio(lab, bob=role)
        started = []
        for name, tries in (("one", 2), ("two", 4), ("three", 3)):
            visitor = await share(bob, name, "steer")
            answers = [await post(visitor, "start", text=f"Job:Main() {{ {ENDLESS} }}") for _ in range(tries)]
            started.append(sum(status == 200 for status, _ in answers))
        assert started == accepted
        if role == "guest":
            assert (await post(await share(bob, "phone", "all"), "start", text="Job:Main() { }"))[0] == 409
            with pytest.raises(PeerError, match="this device and all its links"):
                await submit(bob)
            await den.peer.parts.people.change(PersonChange("BOB", "member"))
            await lab.until(lambda: roles_at(bob)["BOB"] == "member", "it knows its role")
        await submit(bob)

    in_lab(test)
