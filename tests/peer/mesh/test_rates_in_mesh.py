"""Rates and scores in a mesh of whole peers: each announces its own, and all benchmark what one of them needs."""

import asyncio
import contextlib
import time

import msgspec
import psutil
import pytest

from meshwit.bench import score_cache
from meshwit.bench.fingerprint import hardware
from meshwit.bench.scores import Measured
from meshwit.client.connection.activity_notice import Notice
from meshwit.client.connection.control_client import ControlClient
from meshwit.files.atomic_write import write_cache
from meshwit.peer.control.api import PeerError, PeerView
from meshwit.peer.control.runtime_file import read
from meshwit.peer.mesh import benchmark_service
from meshwit.peer.monitors import device_watch
from tests.peer.mesh import small_peers
from tests.peer.mesh.small_peers import founded, isolate_peers, run_in_lab

pytestmark = pytest.mark.processes

MEASURABLE = "GustavsonMultiply"


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    isolate_peers(monkeypatch, tmp_path)
    monkeypatch.setattr(benchmark_service, "BUSY_PATIENCE_S", 0.0)
    monkeypatch.setattr(small_peers, "PATIENCE_S", 60.0)


def view(device, name) -> PeerView:
    return next((one for one in device.peer.peers() if one.name == name), PeerView())


def benchmarks():
    """Processes that run benchmarks for this one."""
    found = []
    for process in psutil.Process().children():
        with contextlib.suppress(psutil.Error):
            found += [process] if "meshwit.peer.rates.benchmark_process" in process.cmdline() else []
    return found


def test_all_peers_measure_and_share_needed_rate(tmp_path):
    """A need of one peer becomes a rate of each; on one device only one peer runs the benchmark."""

    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until_all_know(first, second)
        await first.peer.need([MEASURABLE, "NoSuchActivity", "NewGuid"])
        for device in (first, second):
            for name in ("ada", "bob"):
                await lab.until(lambda d=device, n=name: MEASURABLE in view(d, n).rates, f"the rate of {name}")
        rates = view(second, "ada").rates
        assert list(rates) == [MEASURABLE] and rates[MEASURABLE].endswith("work/s")
        assert rates == view(second, "bob").rates, "each measured for itself"

    run_in_lab(tmp_path, test)


def test_command_notice_triggers_measurement(tmp_path):
    """As `meshwit run` requests it, over the control API: the command does not wait for the benchmark."""

    async def test(lab):
        device = await founded(lab, "ada")
        notice = await asyncio.to_thread(Notice, [MEASURABLE], device.home)
        assert notice.is_sent
        await lab.until(lambda: MEASURABLE in view(device, "ada").rates, "it is measured")

    run_in_lab(tmp_path, test)


def test_cached_rate_is_published_at_start(tmp_path):
    """A restarted peer announces the stored results of its device; a request does not measure them again."""

    async def test(lab):
        device = await founded(lab, "ada")
        measured = await device.peer.rate(MEASURABLE, True)
        assert measured.per_s > 0 and measured.unit == "work/s"
        with pytest.raises(PeerError, match="no activity `Nix`"):
            await device.peer.rate("Nix", True)
        await device.down()
        await device.up()
        await lab.until(lambda: MEASURABLE in view(device, "ada").rates, "it is reported")
        assert await device.peer.rate(MEASURABLE, False) == measured

    run_in_lab(tmp_path, test)


def test_late_need_is_honoured(tmp_path):
    """A peer that joins a mesh with a running job learns the needs of that job."""

    async def test(lab):
        first = await founded(lab, "ada", open=True)
        await first.peer.need([MEASURABLE])
        await lab.until(lambda: MEASURABLE in view(first, "ada").rates, "ada has measured")
        await lab.device("bob").up(first, open=True)
        await lab.until(lambda: MEASURABLE in view(first, "bob").rates, "bob too")

    run_in_lab(tmp_path, test)


def test_stop_ends_running_benchmark(tmp_path):
    """No process is left behind."""

    async def test(lab):
        device = await founded(lab, "ada")
        await device.peer.need([MEASURABLE])
        await lab.until(benchmarks, "it measures")
        await device.cancel()
        assert not benchmarks()

    run_in_lab(tmp_path, test)


def test_a_device_that_rests_measures_nothing_and_says_why(tmp_path, monkeypatch):
    """Its owner spares it. All see the reason, and no work is planned for it; later it continues."""
    resting = ["it runs on battery (42%)"]
    looks = []

    def may_work(when, load):
        looks.append(load)
        return resting[0] if when == "plugged-in" else ""

    for module in (device_watch, benchmark_service):
        monkeypatch.setattr(module, "may_work", may_work)  # the machine of the test may have no battery
    monkeypatch.setattr(device_watch, "LOOK_EVERY_S", 0.02)

    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True, when="plugged-in")
        await lab.until(lambda: view(first, "bob").note.startswith(resting[0]), "ada knows why bob rests")
        bob = view(first, "bob")
        assert (bob.free_slots, bob.share) == (0, 0.0) and bob.slots > 0
        await lab.until(lambda: view(first, "ada").share == 1.0, "ada does it all")
        await second.peer.need([MEASURABLE])
        await lab.until(lambda: MEASURABLE in view(second, "ada").rates, "ada measures what bob's job needs")
        seen = len(looks)
        await lab.until(lambda: len(looks) > seen + 20, "bob has looked often enough to begin")
        assert not view(second, "bob").rates
        resting[0] = ""
        await lab.until(lambda: MEASURABLE in view(first, "bob").rates, "bob too, once it may")
        await lab.until(lambda: view(first, "bob").free_slots == view(first, "bob").slots, "bob works")
        assert "battery" not in view(first, "bob").note

    run_in_lab(tmp_path, test)


def test_stale_scores_are_remeasured_when_idle(tmp_path, monkeypatch):
    """In the background, and all peers receive the new ones."""
    looked = []

    def scores(folder, refresh):
        looked.append(refresh)
        if refresh:
            write(700.0, time.time())
        return score_cache.scores(folder)

    def write(all_per_s, at):
        measured = Measured(
            single_per_s=350.0,
            all_per_s=all_per_s,
            memory_gb_s=20.0,
            disk_mb_s=1000.0,
            gpu_tflops=0.0,
            cores=2,
            measured_at=at,
            took_s=1.0,
        )
        content = msgspec.json.encode({hardware().fingerprint: [measured]})
        write_cache(score_cache.default_folder() / score_cache.FILE, content)

    monkeypatch.setattr(benchmark_service, "scores", scores)  # which would take seconds of all cores
    monkeypatch.setattr(benchmark_service, "REFRESH_LOOK_EVERY_S", 0.0)
    monkeypatch.setattr(benchmark_service, "IDLE_LOOKS", 1)
    monkeypatch.setattr(benchmark_service, "is_idle", lambda load: True)  # whatever else runs on this machine
    write(400.0, time.time() - 2 * score_cache.REFRESH_AFTER_S)

    async def test(lab):
        first = await founded(lab, "ada", open=True)
        second = await lab.device("bob").up(first, open=True)
        await lab.until(lambda: view(first, "bob").score == view(second, "ada").score == 35.0, "the new scores")
        assert looked.count(True) == 1, "each measured for itself"

    run_in_lab(tmp_path, test)


def test_the_control_api_measures_and_takes_needs(tmp_path):
    """Through HTTP, as the command line uses it."""

    async def test(lab):
        device = await founded(lab, "ada")
        folder = device.home / "peers" / "1"
        runtime = read(folder)
        assert runtime is not None
        client = ControlClient(folder, runtime)
        rate = await asyncio.to_thread(client.rate, MEASURABLE)
        assert rate.activity == MEASURABLE and rate.per_s > 0
        assert await asyncio.to_thread(client.rate, MEASURABLE, refresh=False) == rate
        await asyncio.to_thread(client.need, [MEASURABLE])
        with pytest.raises(PeerError, match="has no benchmark"):
            await asyncio.to_thread(client.rate, "NewGuid")

    run_in_lab(tmp_path, test)
