"""The last run of a job predicts the cost of the next."""

from __future__ import annotations

from meshwit.peer.control.api import JobView
from meshwit.peer.jobs.earlier_runs import expected_line, last_run


def run(started: float, **changed: object) -> JobView:
    reported = {"name": "Main", "file": "/home/ann/film.wit", "state": "completed", "elapsed_s": started, "total": 240}
    return JobView(started=started, **reported | changed)


def test_the_latest_completed_run_of_the_same_job_counts():
    views = [run(100), run(200), run(300, state="failed"), run(400, name="Other"), run(500, file="other.wit")]
    assert last_run(views, "film.wit", "Main") == views[1]
    assert last_run(views[2:], "film.wit", "Main") is None


def test_known_time_and_disk_usage_are_reported():
    line = expected_line(run(200), 42_000_000, 120_000_000_000)
    assert line == "the last run took 3 min 20 s and 42.0 MB of disk for 240 items; 120.0 GB are free on this device"
    assert expected_line(None, 0, 10**9) == (
        "time and disk usage are known once it has run; 1.0 GB are free on this device"
    )
