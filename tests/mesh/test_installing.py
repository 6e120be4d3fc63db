"""A package with a controller gets from one device to all others of its person by one command, while peers run."""

import base64
import hashlib
import site
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.mesh.devices import Device, devices, open_mesh, wait_for
from tests.netlab import require_netlab

SCRIPT = """
Job:Main()
{
    IntCollection:drawn = Grid.ForEach(i in Int.Range(0, 40)) => Lottery.Draw(i);
    Return(drawn[3]);
}
"""
SLOW = """
Job:Main()
{
    IntCollection:counted = Grid.ForEach(i in [1], ProcessingOptions(Requires: "peer == \\"d1\\"")) => Lottery.Count();
}
"""
ASKS_TOO_LATE = """
import subprocess, sys, time
from meshwit.client.connection import job_client
from meshwit.client.jobs import job_submission
from meshwit.client.connection.control_client import first_peer
from meshwit.peer.control.job_messages import Submit
from meshwit.codec import Codec

submitting, looking = first_peer(), first_peer()
subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", sys.argv[1]], check=True)
while not submitting.has_stopped():
    time.sleep(0.001)
asked = job_client.make_first_message(
    Submit, text=sys.argv[2], filename="draw.wit", job="Main", arguments=(), codec=Codec()
)
print(job_submission.submit_detached(submitting, asked, Codec()), *looking.peers()[0].controllers)
"""


def create_environment(device: Device) -> None:
    """Gives a device a Python with packages of its own, beside those of the tests."""
    folder = device.folder / "venv"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
    (packages,) = folder.glob("lib/python*/site-packages")
    lines = "".join(f"import site; site.addsitedir({each!r})\n" for each in site.getsitepackages())
    (packages / "beside.pth").write_text(lines)
    device.python = str(folder / "bin" / "python")


def wheel(folder: Path, version: str, prize: int, first_line: str = "") -> Path:
    """A package with the controller `Lottery`, as a builder makes it."""
    file = folder / f"lottery-{version}-py3-none-any.whl"
    about = f"lottery-{version}.dist-info"
    parts = {
        "lottery.py": f"""{first_line}
import time
from meshwit.plugins import Context, Controller, Int, activity


class Lottery(Controller):
    "Draws."

    @activity
    def Draw(self, number: Int) -> Int:
        "A prize."
        time.sleep(0.05)
        return {prize} * number

    @activity
    def Count(self, context: Context) -> Int:
        "Tells how far it is."
        context.progress(0.25)
        time.sleep(1)
        return 1
""",
        f"{about}/METADATA": f"Metadata-Version: 2.1\nName: lottery\nVersion: {version}\n",
        f"{about}/WHEEL": "Wheel-Version: 1.0\nGenerator: tests\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{about}/entry_points.txt": "[meshwit.controllers]\nlottery = lottery:Lottery\n",
    }
    rows = [f"{name},{_hash(text)},{len(text)}\n" for name, text in parts.items()]
    parts[f"{about}/RECORD"] = "".join([*rows, f"{about}/RECORD,,\n"])
    with zipfile.ZipFile(file, "w") as archive:
        for name, text in parts.items():
            archive.writestr(name, text)
    return file


def _hash(text: str) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest())
    return f"sha256={digest.decode().rstrip('=')}"


@pytest.mark.long
@pytest.mark.main_path
def test_job_right_after_install_uses_mesh(tmp_path: Path) -> None:
    require_netlab()
    script = tmp_path / "draw.wit"
    script.write_text(SCRIPT)
    with devices(2, tmp_path) as (_, made):
        for device in made:
            create_environment(device)
        open_mesh(made)
        package = wheel(tmp_path, "1.0", 7)
        for device in made:
            command = [device.python, "-m", "pip", "install", "--quiet", "--no-deps", str(package)]
            with device.popen(command, env=device.environment) as installer:
                assert installer.wait() == 0
        done = made[0].run("run", str(script))
        assert (done.returncode, done.stdout) == (0, "returned = 21\n"), done.stderr
        assert "the job alone" not in done.stderr and "cannot take part" not in done.stderr
        assert "Main  completed" in made[1].run_ok("jobs")


@pytest.mark.long
def test_requests_retry_during_peer_restart(tmp_path: Path) -> None:
    require_netlab()
    with devices(1, tmp_path) as (_, made):
        (device,) = made
        create_environment(device)
        open_mesh(made)
        command = [device.python, "-c", ASKS_TOO_LATE, str(wheel(tmp_path, "1.0", 7)), SCRIPT]
        with device.popen(command, env=device.environment, stdout=subprocess.PIPE, text=True) as program:
            reported = program.communicate(timeout=90)[0].split()
        assert "lottery:Lottery" in reported, device.read_log()
        wait_for(lambda: "Main  completed" in device.run_ok("jobs"), "the job has run", device)
        assert device.run_ok("jobs").count("Main") == 1


@pytest.mark.long
def test_install_and_upgrade_on_all_owner_devices(tmp_path: Path) -> None:
    require_netlab()
    script = tmp_path / "draw.wit"
    script.write_text(SCRIPT)
    with devices(3, tmp_path) as (_, made):
        for device in made:
            create_environment(device)
        open_mesh(made)
        first, second, other = made
        first.run_ok("mine", "d1")
        second.run_ok("mine", "d0")
        wait_for(lambda: first.peers()["d1"]["own"] and second.peers()["d0"]["own"], "d1 is d0's", *made)
        for version, prize in (("1.0", 7), ("1.1", 8), ("1.1", 9)):
            done = first.run("install", str(wheel(tmp_path, version, prize)))
            assert done.returncode == 0, done.stderr + second.read_log()
            assert f"Lottery {version} is ready on d0, d1" in done.stdout, done.stderr
            assert "skipped, since they are not yours: d2" in done.stderr
            for leader in (first, second):
                assert f"returned = {3 * prize}" in leader.run_ok("run", str(script))
        refused = first.run("install", str(wheel(tmp_path, "1.2", 1, "import rivers")))
        assert refused.returncode == 1
        assert "its controller does not work: ModuleNotFoundError: No module named 'rivers'" in refused.stderr
        assert "returned = 27" in first.run_ok("run", str(script)), "the working version is still there"
        jobs = first.run_ok("jobs", "--json")
        assert '"d1"' in jobs, "the second device has worked"
        script.write_text(SLOW)
        wait_for(
            lambda: (
                '"fraction":0.25,"peer":"d1"' in first.run_ok("run", "--watch", "--json", str(script)).replace(" ", "")
            ),
            "d1 tells how far its task is",
            *made,
        )
        script.write_text(SCRIPT)
        refused = other.run("run", str(script))
        assert refused.returncode == 3
        assert "d0 and d1 have the controller Lottery 1.1" in refused.stderr
        second.stop()
        wait_for(lambda: "d1" not in first.alive(), "d1 is gone", *made)
        done = first.run("install", str(wheel(tmp_path, "1.2", 5)))
        assert "Lottery 1.2 is ready on d0\n" in done.stdout, done.stderr
        assert "offline: d1; run this again when they are back" in done.stderr
