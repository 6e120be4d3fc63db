"""What meshwit says about a job of programs: its command, and the devices that it does not use."""

import json

import pytest

from tests.mesh.devices import wait_until_all_know

pytestmark = pytest.mark.processes

SECRET = "swordfish"
COMMAND = f"echo {'-' * 60} {SECRET}"
"""The secret comes after the part that becomes the job's name, which is public."""
VISITOR = """
import ssl, sys, urllib.parse, urllib.request
link = urllib.parse.urlsplit(sys.argv[1])
headers = {"Content-Type": "application/json", "Authorization": "Bearer " + link.fragment.removeprefix("code=")}
opener = urllib.request.build_opener(
    urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=ssl._create_unverified_context())
)
for route, body in ("jobs", None), ("find", b'{"like": "%s"}' % sys.argv[2].encode()):
    print(opener.open(urllib.request.Request(f"https://{link.netloc}/v1/{route}", body, headers)).read().decode())
"""


def run_attached(shell, line):
    """Run a command line, and return the id of its job."""
    shell(line)
    return shell.device.get("jobs")[0]["id"]


@pytest.mark.sample(1)
@pytest.mark.parametrize("line", [f"each '{COMMAND}' ::: 1", f"meshwit exec {COMMAND}"], ids=["each", "exec"])
def test_status_shows_an_attached_command(elsewhere, line):
    status = elsewhere.device.run_ok("status", run_attached(elsewhere, line))
    assert COMMAND in status and str(elsewhere.folder) in status


@pytest.mark.long
def test_the_command_survives_a_restart_and_stays_private(elsewhere, pair):
    caller, other = pair
    job = run_attached(elsewhere, f"each '{COMMAND}' ::: 1")
    link = json.loads(caller.run_ok("dashboard", "--share", "visitor", "--json"))["address"]
    (elsewhere.folder / "visitor.py").write_text(VISITOR)

    def check():
        assert COMMAND in caller.run_ok("status", job)
        listed, found = elsewhere(f"python visitor.py '{link}' {job}").stdout.splitlines()
        for seen in listed, found, other.run_ok("status", job, "--json"):
            assert job in seen and SECRET not in seen and str(elsewhere.folder) not in seen

    check()
    caller.stop()
    caller.up()
    wait_until_all_know(pair)
    check()


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "line",
    [
        "meshwit each --requires 'not home' echo ::: 1",
        "meshwit exec --requires home echo 1",
        "meshwit run --requires 'not home' job.wit",
        "meshwit run --requires 'peer == \"d1\"' job.wit",
    ],
)
def test_a_device_that_the_user_excludes_causes_no_warning(elsewhere, line):
    step = 'Grid.ForEach(n in [1, 2]) => Program.Run("echo {}", n)'
    (elsewhere.folder / "job.wit").write_text(f"Job:Main() {{ MapCollection:runs = {step}; }}")
    assert "left out" not in elsewhere(line).stderr
