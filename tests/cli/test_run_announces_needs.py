"""`meshwit run` announces a job's activities to the local peer, and still runs if that fails."""

import pytest

from meshwit.cli.commands.run import run_script
from meshwit.cli.run_options import RunOptions
from meshwit.client.connection import activity_notice
from meshwit.client.errors import ExitCode
from tests.fake_peer import FakePeer, ServedPeer

pytestmark = pytest.mark.processes

SCRIPT = """
Job:Main()
{
    String:text = Text.Join("-", ["a", "b"]);
}

Job:Other()
{
    Int:number = 1 + 2;
}
"""


@pytest.fixture
def run(tmp_path, monkeypatch):
    """`run("Main")` runs that job."""
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(activity_notice, "LIMIT_S", 20.0)  # however slow this machine is
    script = tmp_path / "job.wit"
    script.write_text(SCRIPT)
    options = RunOptions(
        script=str(script),
        job="",
        params=None,
        only=(),
        out=tmp_path,
        as_json=False,
        watch=False,
        quiet=True,
        workers=1,
        roots=(tmp_path,),
        time_limit_s=None,
        memory_limit_bytes=None,
        arguments=(),
    )
    return lambda job: run_script(options._replace(job=job))


def test_local_peer_receives_job_needs(run, tmp_path):
    peer = FakePeer()
    with ServedPeer(tmp_path / "home", peer):
        assert run("Main") is ExitCode.COMPLETED
        assert run("Other") is ExitCode.COMPLETED

    assert peer.asked == ["need Text.Join"]


def test_job_runs_without_peer(run):
    assert run("Main") is ExitCode.COMPLETED


def test_peer_refusal_is_not_fatal(run, tmp_path, monkeypatch):
    peer = FakePeer()

    async def fails(activities):
        raise ZeroDivisionError("as a bug would")

    monkeypatch.setattr(peer, "need", fails)
    with ServedPeer(tmp_path / "home", peer):
        assert run("Main") is ExitCode.COMPLETED
