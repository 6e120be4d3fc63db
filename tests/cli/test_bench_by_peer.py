"""`meshwit bench` with a running peer: the peer measures and publishes, and the output is the same."""

import json

import msgspec
import pytest
from click.testing import CliRunner

from meshwit.bench import score_cache
from meshwit.bench.fingerprint import hardware
from meshwit.bench.scores import CLASSES, Measured
from meshwit.cli.commands import bench as module
from meshwit.client.errors import CommandError
from meshwit.files.atomic_write import write_cache
from meshwit.peer.control.api import PeerError, PeerView
from tests.fake_peer import DEN, FakePeer, ServedPeer

KNOWN = Measured(
    single_per_s=500.0,
    all_per_s=1000.0,
    memory_gb_s=20.0,
    disk_mb_s=1000.0,
    gpu_tflops=0.0,
    cores=4,
    measured_at=1.7e9,
    took_s=2.0,
)
BETTER = msgspec.structs.replace(KNOWN, all_per_s=2000.0, measured_at=1.7e9 + 60)


class Measuring(FakePeer):
    """Writes what it measures into the cache, as a peer of this user does."""

    def __init__(self, folder) -> None:
        super().__init__()
        self.folder = folder
        self.fails = ""

    async def bench(self) -> PeerView:
        self.asked.append("bench")
        if self.fails:
            raise PeerError(self.fails, "try later")
        if self.folder is not None:
            write(self.folder, KNOWN, BETTER)
        return DEN


def write(folder, *history):
    write_cache(folder / score_cache.FILE, msgspec.json.encode({hardware().fingerprint: list(history)}))


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """A cache in which this device was measured before; measuring here instead fails the test."""
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(module, "default_folder", lambda: tmp_path)
    write(tmp_path, KNOWN)
    return tmp_path


@pytest.fixture
def peer(folder):
    running = Measuring(folder)
    with ServedPeer(folder / "home", running):
        yield running


def bench(*arguments):
    return CliRunner().invoke(module.app.build(), arguments)


def test_peer_measurement_prints_usual_output(peer):
    done = bench()

    assert peer.asked == ["bench"]
    assert "score 100:" in done.stdout
    assert done.stderr.splitlines() == [f"measured {name}" for name in CLASSES]


def test_json_matches_local_measurement(peer):
    found = json.loads(bench("--json").stdout)

    assert (found["score"], found["cached"], found["measured_at"]) == (100.0, False, BETTER.measured_at)


def test_cached_scores_need_no_peer(peer):
    assert json.loads(bench("--cached", "--json").stdout)["score"] == 50.0
    assert peer.asked == []


def test_peer_measures_missing_scores(peer, folder):
    (folder / score_cache.FILE).unlink()

    assert json.loads(bench("--cached", "--json").stdout)["score"] == 100.0
    assert peer.asked == ["bench"]


def test_measures_locally_if_peer_has_other_cache(peer, folder, monkeypatch):
    """It was started in another environment."""
    peer.folder = None
    monkeypatch.setattr(module, "scores", lambda folder, refresh, live, *, fingerprint: score_cache.scores(folder))

    assert json.loads(bench("--json").stdout)["score"] == 50.0


def test_peer_refusal_is_reported(peer):
    peer.fails = "the peer is stopping"
    error = bench().exception

    assert isinstance(error, CommandError)
    assert (error.message, error.hint) == ("the peer is stopping", "try later")


def test_peer_measures_activity_rate(peer):
    done = bench("--activity", "GustavsonMultiply", "--json")

    assert json.loads(done.stdout) == {
        "activity": "GustavsonMultiply",
        "rate": 520.5,
        "unit": "work/s",
        "version": "0.1.0",
        "measured_at": 1.7e9,
    }
    assert bench("--activity", "GustavsonMultiply").stdout == "GustavsonMultiply  520 work/s  by one worker process\n"
    assert peer.asked == ["rate GustavsonMultiply now"] * 2


def test_missing_rate_is_explained(peer, monkeypatch):
    async def fails(activity, refresh):
        raise PeerError("the benchmark took too long")

    monkeypatch.setattr(peer, "rate", fails)
    error = bench("--activity", "GustavsonMultiply").exception

    assert isinstance(error, CommandError)
    assert error.message == "the benchmark took too long"
