"""Developing a controller beside a running peer: its errors are reported and affect nothing else."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mesh.job_sites import WORK, Site, install, wait_for_exit
from tests.netlab import Netlab, require_netlab

pytestmark = pytest.mark.processes


@pytest.fixture
def site(tmp_path) -> Iterator[Site]:
    """A device alone on its network, whose peer is not started yet."""
    require_netlab()
    with Netlab(1) as lab:
        made = Site(lab.host(0), tmp_path / "ash", "ash", install(tmp_path / "installed"))
        try:
            yield made
        finally:
            made.stop()


def register(site: Site, module: str, controller: str) -> Path:
    """Note a controller as installed. Gives the folder where its module belongs."""
    assert site.installed is not None
    about = site.installed / f"{module}-0.1.0.dist-info"
    about.mkdir()
    (about / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {module}\nVersion: 0.1.0\n")
    (about / "entry_points.txt").write_text(f"[meshwit.controllers]\n{module} = {module}:{controller}\n")
    return site.installed


@pytest.mark.long
def test_controller_tests_use_local_code(site, tmp_path):
    site.run_ok("new", "controller", "Primes", "--out", str(tmp_path))
    package = tmp_path / "meshwit-primes"
    shutil.copytree(package / "meshwit_primes", register(site, "meshwit_primes", "Primes") / "meshwit_primes")
    site.up()
    site.wait_until_up()
    assert "meshwit_primes:Primes" in site.peers()["ash"]["controllers"]
    module = package / "meshwit_primes" / "__init__.py"
    module.write_text(module.read_text().replace("number > 1 and", "number > 2 and"))

    tests = site.popen(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(package)],
        env=site.environment,
        cwd=site.folder,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    code, out, err = wait_for_exit(tests, site)

    assert code == 1, out + err
    assert "assert [24, 21, 16] == [25, 21, 16]" in out
    assert json.loads(site.run_ok("jobs", "--json"))["jobs"] == []


BROKEN = {
    "needs_what_is_missing": ("import no_such_module", "No module named 'no_such_module'"),
    "ends_python": ("raise SystemExit('not today')", "not today"),
    "lacks_annotation": (
        "@activity\n    def Two(self, x) -> Int: return 2",
        "parameter `x` has no annotation",
    ),
    "claims_a_name": (
        "@activity(name='Text.Decode')\n    def Two(self) -> Int: return 2",
        "`Text.Decode` is claimed by two controllers",
    ),
}


def test_peer_tolerates_and_reports_broken_controllers(site, tmp_path):
    for module, (body, _) in BROKEN.items():
        source = f"from meshwit.plugins import Controller, Int, activity\nclass Broken(Controller):\n    {body}\n"
        (register(site, module, "Broken") / f"{module}.py").write_text(source)
    (tmp_path / "work.wit").write_text(WORK)

    site.up()
    site.wait_until_up()
    words = ["--notes", str(tmp_path / "notes"), "--count", "2", "--seconds", "0", "--json"]
    code, out, err = wait_for_exit(site.start(str(tmp_path / "work.wit"), *words), site)

    assert code == 0, err
    assert json.loads(out)["variables"]["places"] == ["ash:0", "ash:1"]
    assert [each["state"] for each in json.loads(site.run_ok("jobs", "--json"))["jobs"]] == ["completed"]
    for module, (_, reason) in BROKEN.items():
        warnings = [
            line for line in site.read_log().splitlines() if f"the controller {module}:Broken is disabled" in line
        ]
        assert warnings and reason in warnings[0], site.read_log()
