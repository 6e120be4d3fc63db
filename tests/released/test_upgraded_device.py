"""Journals, cached runs, detached commands and named maps are still used after an upgrade.

These cannot be stored as fixtures. Journals and deliveries name their files by path, inode and time; a cached run
depends on the device's programs and libraries; and a map holds the bytecode of one Python. So each release's code
makes them here.
"""

import json
from collections.abc import Iterator
from typing import Final, NamedTuple

import pytest

from tests.file_view.user_hosts import desk_of
from tests.jobs.laptop_mesh import OPTIONS, TOMORROW
from tests.mesh.devices import wait_for
from tests.programs.hosts import Shell
from tests.released.releases import TODAY, Release, environment, releases
from tests.selection import skip_as_not_applicable

pytestmark = [pytest.mark.processes, pytest.mark.long]

WITHOUT_JOURNALS: Final = ("2eb2695", "f2d1104", "016adeb")
"""These have neither a run cache nor named maps."""
WITHOUT_CALL_JOURNALS: Final = ("2013aef", "8f16272")
CHANGE_FILES: Final = "'echo new > {}.txt; rm {}.old; echo made > {}.new' ::: a b"
FAIL_FOR_B: Final = "'test {} = a -o -e go && echo x >> {}.log' ::: a b"
RANDOM_RUN: Final = "\"perl -ne 'print; print rand'\" ::: in"
CALLS: Final = """
import pathlib, meshwit

def change(name):
    pathlib.Path(f"{name}.txt").write_text("new")
    pathlib.Path(f"{name}.old").unlink()

list(meshwit.map(change, "ab"))
"""
NAMED_MAP: Final = """
import dataclasses, sys, uuid, meshwit

@dataclasses.dataclass
class Trial:
    n: int

def draw(trial):
    return trial.n, uuid.uuid4().hex

if sys.argv[1] == "fetch":
    print(meshwit.fetch("draws"))
else:
    options = {"keep_results": True} if sys.argv[1] == "keep" else {}
    print(list(meshwit.map(draw, [Trial(1)], name="draws", requires="home", **options)))
"""
"""A class of the main module is pickled through functions of meshwit, so its fingerprint depends on their names."""


class Upgraded(NamedTuple):
    """A device that now runs today's code.

    Attributes:
        shells: a folder for each kind of data.
        printed: by the release, in each of these.
    """

    release: Release
    shells: dict[str, Shell]
    printed: dict[str, str]


FILES: Final = {"a.txt": b"a\n", "b.txt": b"b\n", "a.old": b"a\n", "b.old": b"b\n"}
MAKE_FILES: Final = "for n in a b; do echo $n | tee $n.txt > $n.old; done"
LINES: Final = {
    "map": f"cat > main.py <<'END'{NAMED_MAP}END\npython main.py run",
    "attached": f"{MAKE_FILES}; each --title attached {CHANGE_FILES}",
    "delivered": f"{MAKE_FILES}; meshwit result --wait $(each --title delivered --detach {CHANGE_FILES})",
    "scheduled": f"{MAKE_FILES}; each --detach {TOMORROW} {CHANGE_FILES}",
    "failed": f"meshwit result --wait $(each --detach {FAIL_FOR_B} | tee ../id) || true",
    "calls": f"{MAKE_FILES}; python -c '{CALLS}'",
    "cache": f"echo 1 > in; each --cache {RANDOM_RUN}",
    "cache by content": f"echo 1 > in; MESHWIT_CACHE_IGNORE=times,session each --cache {RANDOM_RUN}",
}


@pytest.fixture(
    scope="module",
    params=[release for release in releases() if release.name not in WITHOUT_JOURNALS],
    ids=lambda release: release.name,
)
def upgraded(request: pytest.FixtureRequest) -> Iterator[Upgraded]:
    def install(desk):
        # An upgrade leaves the variables as they are, and they are an input of cached runs.
        (desk.base / "installed").symlink_to(request.param.unpack(desk.base / "code"))
        for device in desk.devices:
            device.variables |= environment(desk.base / "installed") | {"PYTEST_CURRENT_TEST": ""}
        desk.give(desk.base / "code")  # so that Python compiles it only once

    with desk_of(2, *OPTIONS, prepare=install) as desk:
        device, other = desk.devices
        shells = {name: desk.shell(name) for name in LINES}
        released_version = device.run_ok("--version")
        printed = {}
        for name, line in LINES.items():
            printed[name] = shells[name](line).stdout
            other.stop()  # only the map needs it, because 0.1.3 and 0.1.4 run none on a peer that is alone
        wait_for((shells["delivered"].folder / "b.new").exists, "the files are delivered", device)
        device.stop()
        (desk.base / "installed").unlink()
        (desk.base / "installed").symlink_to(TODAY)
        assert device.run_ok("--version") != released_version
        device.up(*OPTIONS)
        device.wait_until_up()
        yield Upgraded(request.param, shells, printed)


@pytest.mark.parametrize("kind", ["attached", "delivered", "calls"])
def test_undo_restores_the_files(upgraded: Upgraded, kind: str) -> None:
    if kind == "calls" and upgraded.release.name in WITHOUT_CALL_JOURNALS:
        skip_as_not_applicable("it keeps no journal of calls on their own device")
    shell = upgraded.shells[kind]
    assert "a.old" not in shell.files()
    listed = json.loads(shell("meshwit undo --json").stdout)["jobs"]
    (job,) = {row["id"] for row in listed if row["folder"] == str(shell.folder)}
    shell(f"meshwit undo {job}")
    assert shell.files() == FILES


def test_a_scheduled_command_runs_and_delivers(upgraded: Upgraded) -> None:
    shell, job = upgraded.shells["scheduled"], upgraded.printed["scheduled"].strip()
    assert shell.files() == FILES
    shell(f"meshwit resume {job} && meshwit result --wait {job}")
    expected = {"a.txt": b"new\n", "b.txt": b"new\n", "a.new": b"made\n", "b.new": b"made\n"}
    wait_for(lambda: shell.files() == expected, "the files are delivered", shell.device)


def test_a_detached_command_resumes_from_its_records(upgraded: Upgraded) -> None:
    shell = upgraded.shells["failed"]
    assert shell.files() == {"a.log": b"x\n"}
    shell("touch go; meshwit resume $(cat ../id)")
    wait_for((shell.folder / "b.log").exists, "the failed run is repeated", shell.device)
    assert shell("cat a.log b.log").stdout == "x\nx\n"


@pytest.mark.parametrize("kind", ["cache", "cache by content"])
def test_a_cached_run_is_restored_under_its_conditions(upgraded: Upgraded, kind: str) -> None:
    shell, stored = upgraded.shells[kind], upgraded.printed[kind]
    line = LINES[kind].removeprefix("echo 1 > in; ")
    assert shell(line).stdout == stored
    assert (shell(f"touch in; {line}").stdout == stored) == (kind == "cache by content")
    assert shell(f"echo 2 > in; {line}").stdout.startswith("2")


def test_a_named_map_is_fetched_and_its_results_can_be_kept(upgraded: Upgraded) -> None:
    shell = upgraded.shells["map"]
    assert shell("python main.py fetch").stdout == upgraded.printed["map"]
    assert shell("python main.py keep").stdout == upgraded.printed["map"]
