"""Which jobs keep `meshwit install` from replacing a package, and what it says about each device at its end."""

from pathlib import Path

import msgspec
import pytest

from meshwit.client.device import controller_install
from meshwit.client.device.blocking_jobs import list_dependent_jobs, plan_installation
from meshwit.peer.control.api import JobView, PeerView
from meshwit.peer.jobs.installation.messages import DependentJob, PackageReport
from meshwit.plugins.packages import ControllerPackage
from tests.fake_peer import DEN, FakePeer, ServedPeer


def package(version: str, build: str = "new") -> dict[str, ControllerPackage]:
    return {"lottery": ControllerPackage("lottery", version, build=build)}


def view(name: str, version: str, build: str = "old", started: int = 1, system: str = "linux") -> PeerView:
    return msgspec.structs.replace(
        DEN,
        id=name,
        name=name,
        me=name == "den",
        route="local",
        capabilities={"peer.started": started, "os": system},
        controllers={"lottery:Lottery": version} if version else {},
        builds={"lottery": build} if build else {},
    )


def job(state: str, version: str = "1.0", build: str = "old") -> DependentJob:
    return DependentJob("j1", "Main", state, "den", {"lottery": version}, {"lottery": build} if build else {})


@pytest.mark.parametrize(
    ("unfinished", "new", "blocks"),
    [
        *((job(state), package("1.1"), True) for state in ("running", "paused", "held", "interrupted")),
        (job("running"), package("1.0"), True),
        (job("running", build=""), package("1.0"), True),
        (job("interrupted"), package("1.0", "old"), False),
        (job("running", "2.0"), package("3.0"), False),
        (job("running", build="another"), package("1.1"), False),
        (job("scheduled", build=""), package("1.0"), False),
        (job("scheduled", build=""), package("1.1"), False),
        (job("scheduled", build=""), package("2.0"), True),
        (job("scheduled", build=""), package("0.9"), True),
    ],
)
@pytest.mark.parametrize("version", ["1.0", ""], ids=["runs it", "only submits"])
def test_a_job_blocks_what_would_break_it(unfinished, new, blocks, version):
    if not version and unfinished.software["lottery"] == "2.0":
        unfinished = job("running", "2.0", "newer")  # such a device advertises only its build
    assert plan_installation(new, [view("den", version)], [unfinished])[1] == [unfinished] * blocks


def test_a_device_catches_up_while_the_others_work():
    stale, empty = view("stale", "1.0"), view("empty", "", "")
    devices = [view("den", "1.0", "new"), view("silent", "1.0", ""), stale, empty]
    assert plan_installation(package("1.0"), devices, [job("running", build="new")]) == ([stale, empty], [])
    assert plan_installation(package("1.0"), devices, []) == (devices, [])


def test_scripts_of_a_leader_that_does_not_report_count_as_using_all_that_it_has():
    reports = {"den": PackageReport([job("running")]), "otter": PackageReport([job("running")])}
    peers = [view("den", "1.0"), view("otter", "1.0"), view("silent", "0.9", "")]
    views = [
        JobView(id="j1", state="paused", leader="den"),
        JobView(id="j2", leader="den"),
        JobView(id="j3", leader="silent"),
        JobView(id="j4", leader="silent", state="completed"),
        JobView(id="j5", leader="silent", kind="render"),
    ]
    found = [(each.id, each.state, each.software) for each in list_dependent_jobs(reports, peers, views)]
    assert found == [("j1", "paused", {"lottery": "1.0"}), ("j3", "running", {"lottery": "0.9"})]


def test_unready_devices_are_listed_with_reasons(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    busy, pc = view("busy", "1.1"), view("pc", "1.0", system="windows")
    before = [view("den", "1.0"), view("otter", "1.0"), busy, view("gone", "1.0"), pc]
    after = [view("den", "1.1", "new", 2), view("otter", "", "", 2), busy, pc]
    with ServedPeer(tmp_path, FakePeer(*after)) as served:
        lacking = controller_install.find_unready_peers(served.client, before, ["lottery:Lottery"], package("1.1"))

    assert lacking == ["otter", "gone", "pc"]
    out, err = capsys.readouterr()
    assert out == "Lottery 1.1 is ready on den\n"
    assert err.splitlines() == [
        "otter cannot load Lottery: it lacks a program or a module",
        "busy is busy: its peer will restart when idle",
        "gone has not come back: look at its `meshwit up`",
        "pc has a peer that does not use it yet: restart it",
    ]
