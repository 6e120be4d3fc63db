"""Two devices on one network become a mesh, by each of the ways, with the real command line on both."""

import re

import pytest

from tests.mesh.devices import devices, open_mesh, wait_for, wait_until_all_know
from tests.netlab import require_netlab

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("needs_netlab")]


@pytest.fixture(scope="module")
def needs_netlab():
    require_netlab()


def test_join_by_code_and_reconnect(tmp_path):
    with devices(2, tmp_path) as (_, (first, second)):
        first.up()
        first.wait_until_up()
        code = re.search(r"\d+-[a-z]+-[a-z]+", first.run_ok("invite"))[0]
        second.up(typed=True)
        wait_for(lambda: "code" in second.read_log(), "it asks for a code", second)
        second.type("12-wrong-words")
        wait_for(lambda: "wrong code" in second.read_log(), "it says so", second)
        second.type(code.upper().replace("-", " "))
        wait_for(lambda: "your name" in second.read_log(), "it asks for a name", second)
        second.type("")
        wait_until_all_know([first, second])
        second.stop()
        wait_for(lambda: first.peers()["d1"]["state"] == "left", "it said goodbye")
        second.up()
        wait_until_all_know([first, second])


def test_join_by_approval(tmp_path):
    with devices(2, tmp_path) as (_, (first, second)):
        first.up()
        first.wait_until_up()
        second.up()
        words = wait_for(lambda: re.search(r"d1 .*?: ([a-z]+ [a-z]+)", first.read_log()), "the member shows words")[1]
        wait_for(lambda: words in second.read_log(), f"both show {words}", second)
        assert first.run("approve", "nobody").returncode != 0
        first.run_ok("approve", "d1")
        wait_until_all_know([first, second])


@pytest.mark.long
def test_simultaneous_open_meshes_merge(tmp_path):
    with devices(3, tmp_path) as (_, made):
        for device in made:
            device.up("--open")
        wait_until_all_know(made)
        assert "OPEN" in made[0].read_log()


@pytest.mark.long
def test_second_local_peer_joins_automatically(tmp_path):
    with devices(1, tmp_path) as (lab, (first,)):
        first.up()
        first.wait_until_up()
        other = type(first)(lab.host(0), tmp_path / "other", "other")
        other.user_home = first.user_home
        try:
            other.up()
            wait_for(
                lambda: '"other"' in first.run("peers", "--json", "--on", "d0").stdout, "both are there", first, other
            )
        finally:
            other.stop()


@pytest.mark.long
def test_join_by_address_without_multicast(tmp_path):
    with devices(2, tmp_path) as (lab, (first, second)):
        lab.block_multicast(0)
        lab.block_multicast(1)
        first.up("--open")
        first.wait_until_up()
        second.up("--open", "--peer", first.host.address)
        wait_until_all_know([first, second])


def test_expelled_device_stays_out(tmp_path):
    with devices(3, tmp_path) as (_, made):
        open_mesh(made)
        made[0].run_ok("expel", "d2", "--yes")
        wait_until_all_know(made[:2])
        wait_for(lambda: "expelled" in made[2].read_log(), "it is reported", made[2])
        made[2].stop()
        made[2].up("--open")
        wait_for(lambda: made[2].peer.poll() is not None, "it ends")
        assert "meshwit leave" in made[2].read_log()
        wait_until_all_know(made[:2])


@pytest.mark.long
def test_leaving_forgets_the_mesh(tmp_path):
    with devices(2, tmp_path) as (_, made):
        open_mesh(made)
        made[1].run_ok("leave", "--yes")
        wait_for(lambda: made[1].peer.poll() is not None, "it ends")
        wait_for(lambda: made[0].peers()["d1"]["state"] == "left", "it is gone")
        made[0].run_ok("forget", "d1")
        assert set(made[0].peers()) == {"d0"}


@pytest.mark.long
def test_refused_device_reports_running_alone(tmp_path):
    (tmp_path / "job.wit").write_text("Job:Main() { Return(1); }")
    with devices(2, tmp_path) as (_, (first, second)):
        open_mesh([first, second])
        second.stop()
        first.run_ok("expel", "d1", "--yes")
        second.up()
        wait_for(lambda: "run here alone" in second.run("peers").stderr, "the refusal", second)
        assert "run here alone" in second.run("run", str(tmp_path / "job.wit")).stderr
