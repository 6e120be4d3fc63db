"""Homes that each release has left on disk open whole: identity, members, jobs, results, blobs and scores."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest

from tests.mesh.devices import wait_for
from tests.netlab import require_netlab
from tests.released.members import Member, members
from tests.released.releases import HOME, TODAY, releases
from tests.released.stored_home import EXPERIENCE, KEPT_DAYS, NAMES, PORT, SCORES, files, restore_homes, without_paths

pytestmark = pytest.mark.processes

DAY_S = 24 * 3600


class Homes(NamedTuple):
    """Devices that have the stored homes. The peer of `studio` runs.

    Attributes:
        expected: ids and results that have to be in them.
        experience: speeds and durations that `studio` had seen in jobs.
        days: that their clocks are ahead.
    """

    studio: Member
    attic: Member
    garage: Member
    expected: dict[str, Any]
    experience: dict[str, dict[str, Any]]
    days: int

    @property
    def jobs(self) -> dict[str, dict[str, Any]]:
        """Jobs that must still be there: results are kept for a limited time."""
        are_kept = time.time() + self.days * DAY_S < self.expected["made_at"] + (KEPT_DAYS - 1) * DAY_S
        return {id: job for id, job in self.expected["jobs"].items() if are_kept or "result" not in job}


LATER = """
import time
real = time.time
time.time = lambda: real() + {seconds}
"""
"""A `sitecustomize.py` that sets the clock of all processes forward."""


@pytest.fixture(
    scope="module",
    params=[
        pytest.param((release, days), marks=[pytest.mark.long] if days else [], id=f"{release.name}-{days}-days-later")
        for release in releases()
        for days in (0, KEPT_DAYS)
    ],
)
def homes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Homes]:
    require_netlab()
    folder = tmp_path_factory.mktemp("homes")
    release, days = request.param
    clock = folder / "clock"
    clock.mkdir()
    if days:
        (clock / "sitecustomize.py").write_text(LATER.format(seconds=days * DAY_S))
    with members(folder, dict.fromkeys(NAMES, TODAY), clock) as devices:
        expected = restore_homes(release.folder / HOME, folder / "stored", devices)
        studio, attic, garage = devices
        experience = msgspec.msgpack.decode((studio.folder / EXPERIENCE).read_bytes())
        studio.run_ok("up", "--background")
        yield Homes(studio, attic, garage, expected, experience, days)


def test_identity_is_preserved(homes: Homes) -> None:
    mesh = homes.studio.asked("peers")["mesh"]
    assert {key: mesh[key] for key in homes.expected["mesh"]} == homes.expected["mesh"]
    assert mesh["me"]["id"] == homes.expected["members"]["studio"]
    assert (mesh["me"]["name"], mesh["port"]) == ("studio", PORT)


def test_scores_are_preserved(homes: Homes) -> None:
    ((stored,),) = json.loads((homes.studio.folder / SCORES).read_bytes()).values()
    known = homes.studio.asked("bench", "--cached")
    values = [each["value"] for each in known["classes"].values()]
    assert values == pytest.approx(list(stored.values())[: len(values)], rel=0.001)
    assert known["measured_at"] == stored["measured_at"]


def test_jobs_have_their_results_and_blobs(homes: Homes, tmp_path: Path) -> None:
    states = {each["id"]: (each["name"], each["state"]) for each in homes.studio.asked("jobs")["jobs"]}
    assert states == {id: (job["name"], job["state_after"]) for id, job in homes.jobs.items()}
    for id, job in homes.jobs.items():
        if "result" not in job:
            continue
        found = homes.studio.asked("result", id, "--out", str(tmp_path / id))["variables"]
        assert without_paths(found) == job["result"]
        assert all(Path(each["file"]).stat().st_size == each["size"] for each in files(found))


@pytest.mark.sample(1)
def test_members_meet_again_and_the_paused_job_ends(homes: Homes) -> None:
    both = homes.expected["members"]
    homes.attic.run_ok("up", "--background", "--peer", f"{homes.studio.host.address}:{PORT}")
    homes.studio.wait_until_alive(both)
    homes.attic.wait_until_alive(both)
    homes.garage.run_ok("up", "--background", "--peer", f"{homes.studio.host.address}:{PORT}")
    log = homes.garage.home / "peers" / "1" / "peer.log"
    wait_for(lambda: "garage was expelled" in log.read_text(), "the expelled member is refused", homes.garage)
    assert homes.studio.alive() == set(both)

    ((id, job),) = ((id, job) for id, job in homes.jobs.items() if "resumed" in job)
    homes.studio.run_ok("resume", id)
    assert homes.studio.asked("result", id, "--wait")["variables"] == job["resumed"]


def test_learned_estimates_are_preserved(homes: Homes) -> None:
    """Runs last: it stops the peer."""
    homes.studio.down()
    file = homes.studio.folder / EXPERIENCE
    known = msgspec.msgpack.decode(file.read_bytes())
    for kind, values in homes.experience.items():
        assert set(values) <= set(known[kind])
