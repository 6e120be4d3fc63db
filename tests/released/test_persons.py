"""Persons on separate hosts, beside a peer of each release that knows of none and still accepts everybody."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.mesh.devices import wait_for, wait_until_all_know
from tests.netlab import require_netlab
from tests.released.members import Member, members
from tests.released.releases import TODAY
from tests.selection import skip_as_not_applicable

PROGRAM = """
import os, pathlib, sys, time
import meshwit

folder, names = pathlib.Path(sys.argv[1]), sys.argv[2:]

def meet(_):
    (folder / os.environ["HOSTNAME"]).mkdir(exist_ok=True)
    while not all((folder / name).exists() for name in names):
        time.sleep(0.02)
    return os.environ["HOSTNAME"]

print(*sorted(set(meshwit.map(meet, range(8)))))
"""
"""Prints the names of the devices that run its function; none returns before all that are expected have begun."""


def calls(device: Member, folder: Path, *names: str) -> tuple[list[str], str]:
    """The devices that run the functions of a program on this one, which waits until these do, and its messages."""
    folder.mkdir()
    program = folder / "program.py"
    program.write_text(PROGRAM)
    arguments = [sys.executable, str(program), str(folder), *names]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with device.popen(arguments, text=True, **pipes) as process:
        try:
            printed, messages = process.communicate(timeout=90)
        finally:
            process.kill()
        return printed.split(), messages


def own(device: Member) -> set[str]:
    """The devices that one holds for its person's."""
    return {name for name, each in device.peers().items() if each.get("own")}


@pytest.mark.long
def test_older_members_gain_common_owner(released: Path, tmp_path: Path) -> None:
    if released.name != "2eb2695":
        skip_as_not_applicable("later releases give the founder an owner")
    require_netlab()
    with members(tmp_path, {"old": released, "den": TODAY, "lap": TODAY}) as (old, den, lap):
        old.up("--new", "--slots", "1", "--allow-pickle")
        old.wait_until_up()
        den.up("--slots", "1", "--invite", old.asked("invite", "--token")["text"])
        wait_until_all_know([old, den])
        assert {each["person"] for each in den.peers().values()} == {""}, "nobody has said whose they are"
        den.run_ok("mine")
        token = den.asked("invite", "--token", "--mine")["text"]
        den.stop()

        lap.up("--slots", "1", "--invite", token, "--mine")  # the old peer lets it in
        wait_until_all_know([old, lap])
        den.up("--slots", "1")
        wait_until_all_know([old, den, lap])
        wait_for(lambda: den.asked("peers")["mesh"]["offers"], "the maker of the token is asked", den, lap)
        assert own(den) == {"den"} and own(lap) == {"lap"}
        found, messages = calls(lap, tmp_path / "alone", "lap")
        assert found == ["lap"], "pickles of other people's devices are not loaded"
        assert "do not help: each has a different owner" in messages and "`meshwit mine NAME`" in messages
        den.run_ok("mine", "lap")
        wait_for(lambda: own(den) == own(lap) == {"den", "lap"}, "both are one person's", den, lap)
        assert calls(lap, tmp_path / "both", "den", "lap") == (["den", "lap"], "")
        assert not any(each["own"] for name, each in den.peers().items() if name == "old")
        wait_until_all_know([old, den, lap])
        old.run_ok("expel", "den", "--yes")
        wait_for(lambda: own(lap) == {"lap"}, "it is its person's last device", lap)
        assert lap.peers()["lap"]["person"], "the device that vouched for it is gone, and it is still hers"


@pytest.mark.long
def test_an_older_peer_joins_with_a_role_and_is_held_to_it(released: Path, tmp_path: Path) -> None:
    require_netlab()
    script = tmp_path / "roots.wit"
    script.write_text('Job:Roots() { Return(Python.Call("math:sqrt", [9])); }')
    with members(tmp_path, {"den": TODAY, "old": released}) as (den, old):
        den.up("--new", "--slots", "1", "--functions", "math")
        den.wait_until_up()
        old.up("--slots", "1", "--invite", den.asked("invite", "--token", "--role", "member")["text"])
        wait_until_all_know([den, old])
        _, person = den.asked("people")["people"]
        knows_roles = (released / "meshwit/cli/commands/people.py").exists()
        assert (person["role"], person["devices"][0]["enforces"]) == ("member", knows_roles)
        assert "3" in old.run_ok("run", str(script))
        assert den.asked("jobs")["jobs"][0]["owner"] == "old"
        den.run_ok("people", "set", "old", "--role", "viewer")
        assert "a viewer may not submit jobs" in old.run("run", str(script)).stderr
        assert bool(old.run("expel", "den", "--yes").returncode) is knows_roles
        assert den.asked("people")["people"][0]["role"] == "admin"


THROUGH_LINK = """
import json, ssl, sys, urllib.request

address, _, key = sys.argv[1].partition("/page/#code=")
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json"}
request = urllib.request.Request(f"{address}/v1/start", sys.argv[2].encode(), headers)
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
print(json.load(opener.open(request)))
"""


@pytest.mark.long
def test_an_older_peer_works_for_a_link_but_runs_no_program_of_it(released: Path, tmp_path: Path) -> None:
    if released.name == "2eb2695":
        skip_as_not_applicable("it knows neither owners nor programs")
    require_netlab()
    (folder := tmp_path / "work").mkdir()
    mark = tmp_path / "ran.txt"
    with members(tmp_path, {"den": TODAY, "old": released}) as (den, old):
        den.up("--new", "--slots", "1")
        den.wait_until_up()
        token = den.asked("invite", "--token", "--mine")["text"]
        old.up("--slots", "1", "--functions", "math", "--mine", "--invite", token)
        wait_for(lambda: own(den) == own(old) == {"den", "old"}, "both are one person's", den, old)
        link = den.asked("dashboard", "--share", "phone", "--may", "all")["address"]

        def run(call: str) -> str:
            text = f"Job:Main() {{ Return(Grid.ForEach(i in [1, 4, 9]) => {call}); }}"
            arguments = [sys.executable, "-c", THROUGH_LINK, link, json.dumps({"text": text, "folder": str(folder)})]
            with den.popen(arguments, stdout=subprocess.PIPE, text=True) as request:
                job = request.communicate(timeout=90)[0].strip()
            wait_for(lambda: den.job(job)["state"] in ("completed", "failed"), "the job has ended", den, old)
            return den.job(job)["state"]

        assert run('Python.Call("math:sqrt", [i])') == "completed", "only the older peer allows that package"
        assert run(f'Program.Run("echo ran > {mark}")') == "failed"
        assert not mark.exists()
