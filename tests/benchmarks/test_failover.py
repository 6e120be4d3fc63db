"""The benchmark of lost leaders: what is read from notes, what a table says, and one small loss with real peers."""

import time
from pathlib import Path

import msgspec
import pytest

from benchmarks.failover import losses, soak
from benchmarks.failover.__main__ import options_of
from benchmarks.failover.figures import figure, percentile, seconds, table
from benchmarks.failover.notes import Run, begun_after, longest_pause, repeats, runs_of
from meshwit.bench.fingerprint import hardware
from meshwit.bench.score_cache import FILE, History
from meshwit.bench.scores import Measured

LOST_AT = 10.0


def test_killed_run_has_no_end_time(tmp_path: Path):
    file = tmp_path / "notes"
    file.write_text("began 1 m0 7 10.0\nbegan 2 m1 8 9.5\nended 2 m1 8 9.75\nbegan 2 m0 7 11.0\n")
    assert runs_of(file) == [Run(2, "m1", 9.5, 9.75), Run(1, "m0", 10.0), Run(2, "m0", 11.0)]


def test_empty_log_has_no_runs(tmp_path: Path):
    assert runs_of(tmp_path / "none") == []


@pytest.mark.parametrize(
    ("first", "again_at", "expected"),
    [
        (Run(1, "lost", 1.0, 2.0), 11.0, (1, 0, 0)),  # reported long before
        (Run(1, "lost", 9.0, 9.9), 11.0, (0, 1, 0)),  # just done: perhaps nobody else had it
        (Run(1, "lost", 9.0), 11.0, (0, 1, 0)),  # it ran there
        (Run(1, "left", 9.0, 10.1), 11.0, (1, 0, 0)),  # whoever is left still has it
        (Run(1, "left", 9.0, 12.0), 11.0, (0, 0, 1)),  # run beside
        (Run(1, "left", 1.0, 2.0), 3.0, (0, 0, 1)),  # before anything was lost
    ],
)
def test_reruns_are_classified(first: Run, again_at: float, expected: tuple[int, ...]):
    found = repeats([first, Run(1, "left", again_at, again_at + 1)], LOST_AT, ["lost"])
    assert (found.needless, found.lost, found.other) == expected


def test_lost_result_reports_its_age():
    assert repeats([Run(1, "lost", 9.0, 9.75), Run(1, "left", 11.0)], LOST_AT, ["lost"]).oldest_s == 0.25


def test_pause_statistics_cover_only_survivors():
    runs = [Run(item, peer, at) for item, (peer, at) in enumerate([("left", 9.0), ("lost", 10.5), ("left", 12.0)])]
    assert begun_after(runs, LOST_AT) == 10.5
    assert begun_after(runs, LOST_AT, ["lost"]) == 12.0
    assert begun_after(runs, 12.0) is None
    assert longest_pause(runs, LOST_AT, ["lost"]) == 2.0


def test_percentile_is_a_measured_value():
    values = [float(value) for value in range(1, 101)]
    assert percentile(values, 0.99) == 99.0
    assert percentile([3.0, 1.0], 0.99) == 3.0


def test_table_shows_measurement_and_target():
    lines = table([*seconds("killed", "next leader", [1.0, 2.0, 6.0], "2 s", "5 s"), figure("killed", "x", "y")])
    assert lines.splitlines()[1].split() == ["killed", "next", "leader,", "median", "2.000", "s", "2", "s"]
    assert lines.splitlines()[2].split() == ["killed", "next", "leader,", "highest", "6.000", "s", "5", "s"]


def test_growth_is_maximum_over_peers():
    def sample(number: int) -> dict[str, object]:
        peer = dict.fromkeys((*soak.MEMORY, *soak.COUNTS), 1.0)
        grown = {"files": 10.0 + number, "uss": 50.0 + number % 2 + number / 100}
        return {"jobs": 2 * number, "peers": {"m0": peer, "m1": peer | grown}}

    found = {each["what"]: each["measured"] for each in soak.growth([sample(number) for number in range(41)])}
    assert found["growth of files"] == "+33.0, to 50.0"  # of medians at both ends
    assert found["growth of memory of its own in 1,000 jobs"] == "+5.0 MB (m0 +0.0, m1 +5.0), to 50.4 MB"


def test_failed_run_is_reported():
    reported = losses.figures(losses.LOSSES["half"], [{"failed": "TimeoutError: it hangs"}])
    assert reported[0]["measured"] == "0 of 1"
    assert "it hangs" in reported[1]["what"]


@pytest.mark.long
def test_leader_kill_loses_no_result(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    cache = tmp_path / "cache" / "meshwit" / "bench"
    cache.mkdir(parents=True)
    history: History = {
        hardware().fingerprint: [
            Measured(
                single_per_s=350.0,
                all_per_s=700.0,
                memory_gb_s=20.0,
                disk_mb_s=1000.0,
                gpu_tflops=0.0,
                cores=2,
                measured_at=time.time(),
                took_s=1.0,
            )
        ]
    }
    (cache / FILE).write_bytes(msgspec.json.encode(history))  # as if measured: probes would keep the machine busy
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    options = options_of(["--runs", "1", "--peers", "3", "--items", "45", "--item-ms", "30"])
    figures, (run,) = losses.measure(losses.LOSSES["killed"], options)
    assert "failed" not in run, run
    assert figures[0]["measured"] == "1 of 1"
    assert run["needless"] == 0
