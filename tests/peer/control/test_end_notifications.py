"""The owner is notified once of a job's end, even across a restart of the peer."""

import asyncio
import json
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import msgspec
import pytest

from meshwit.peer.control.api import PeerError
from meshwit.peer.control.job_notifications import FILE_NAME, send_notification
from meshwit.peer.control.views import JobView
from tests.fake_jobs import FakeJobs, ServedJobs

pytestmark = pytest.mark.processes

JOB = "a1b2c3"


class Hook(BaseHTTPRequestHandler):
    """Takes requests, and refuses the first."""

    notifications: list[dict[str, str]] = []

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.notifications.append(json.loads(body))
        self.send_response(503 if len(self.notifications) == 1 else 200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Print nothing."""


@pytest.fixture
def hook() -> Iterator[str]:
    """The address of a server on this device."""
    Hook.notifications = []
    with HTTPServer(("127.0.0.1", 0), Hook) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/ended?key=1"
        server.shutdown()


def wait_for(true: Callable[[], object]) -> None:
    limit = time.monotonic() + 40
    while not true():
        assert time.monotonic() < limit
        time.sleep(0.05)


def ask(served: ServedJobs, tell: str) -> None:
    served.client._post(f"jobs/{JOB}/on-end", {"tell": tell}, object)


def set_state(jobs: FakeJobs, state: str) -> None:
    """The job is in that state from now on."""
    jobs.known = [msgspec.structs.replace(one, state=state) if one.id == JOB else one for one in jobs.known]


@pytest.mark.skipif(sys.platform == "win32", reason="the command is written for a POSIX shell")
def test_command_hook_survives_restart(tmp_path: Path) -> None:
    """It sees the job in its environment, and runs once for each of: held, ended."""
    jobs, reported = FakeJobs(tmp_path / "blobs"), tmp_path / "notifications"
    with ServedJobs(tmp_path, jobs) as served:
        ask(served, f'echo "$MESHWIT_JOB_ID $MESHWIT_JOB_STATE $MESHWIT_JOB_TEXT" >> "{reported}"')
        set_state(jobs, "held")
        wait_for(reported.exists)
    file = tmp_path / "peers" / "1" / FILE_NAME
    assert file.stat().st_mode & 0o077 == 0
    set_state(jobs, "completed")
    with ServedJobs(tmp_path, jobs):
        wait_for(lambda: file.read_text() == "[]" and reported.read_text().count("\n") == 2)
    assert reported.read_text().splitlines() == [
        f"{JOB} held Main is held: ",
        f"{JOB} completed Main completed after 4 s",
    ]


def test_webhook_retries_until_accepted(tmp_path: Path, hook: str) -> None:
    jobs = FakeJobs(tmp_path / "blobs")
    with ServedJobs(tmp_path, jobs) as served:
        ask(served, hook)
        set_state(jobs, "failed")
        wait_for(lambda: len(Hook.notifications) == 2)
    assert Hook.notifications[0] == Hook.notifications[1]
    assert (Hook.notifications[0]["id"], Hook.notifications[0]["state"]) == (JOB, "failed")


def test_a_device_without_notifications_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "linux")
    monkeypatch.setenv("PATH", os.devnull)
    with ServedJobs(tmp_path, FakeJobs(tmp_path / "blobs")) as served, pytest.raises(PeerError, match="notifications"):
        ask(served, "notify")


def test_a_command_runs_in_the_folder_of_its_job(tmp_path: Path) -> None:
    asyncio.run(send_notification("echo x > notifications", JobView(id=JOB, state="completed"), str(tmp_path)))
    assert (tmp_path / "notifications").read_text().strip() == "x"


@pytest.mark.skipif(sys.platform == "win32", reason="the command is written for a POSIX shell")
def test_the_log_says_why_a_command_has_failed(caplog: pytest.LogCaptureFixture) -> None:
    asyncio.run(
        send_notification("echo first >&2; echo no mail server >&2; exit 3", JobView(id=JOB, state="completed"))
    )
    assert "exit code 3: no mail server" in caplog.text


@pytest.mark.skipif(sys.platform == "win32", reason="the command is written for a POSIX shell")
def test_resumed_job_notifies_too(tmp_path: Path):
    jobs, reported = FakeJobs(tmp_path / "blobs"), tmp_path / "notifications"
    with ServedJobs(tmp_path, jobs) as served:
        ask(served, f'echo $MESHWIT_JOB_STATE >> "{reported}"')
        set_state(jobs, "failed")
        wait_for(reported.exists)
        set_state(jobs, "completed")
        served.client.resume_job(JOB)
        wait_for(lambda: reported.read_text().split() == ["failed", "completed"])


def test_each_run_of_a_repeating_job_is_reported_once(tmp_path: Path, hook: str) -> None:
    """Also those that ended while the peer was off. A missed run has an id, but no job."""
    jobs = FakeJobs(tmp_path / "blobs")

    def list_runs(**states: str) -> None:
        runs = [JobView(id=run, state=state) for run, state in states.items() if state]
        jobs.known = [JobView(id=JOB, state="scheduled", runs=list(states)), *runs]

    def read_reports() -> list[tuple[str, str]]:
        return sorted((each["id"], each["state"]) for each in Hook.notifications[1:])

    Hook.notifications.append({})  # so that it refuses none
    list_runs(mon="failed")
    with ServedJobs(tmp_path, jobs) as served:
        ask(served, hook)
        wait_for(read_reports)
    list_runs(mon="failed", tue="completed", wed="", thu="completed")
    with ServedJobs(tmp_path, jobs):
        wait_for(lambda: len(read_reports()) >= 3)
    assert read_reports() == [("mon", "failed"), ("thu", "completed"), ("tue", "completed")]
    assert "wed" not in [each["job"] for each in json.loads((tmp_path / "peers" / "1" / FILE_NAME).read_text())]
