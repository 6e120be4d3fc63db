"""`meshwit jobs` and `meshwit explain`."""

import json

import msgspec
import pytest

from meshwit.cli.commands.explain import explain
from meshwit.cli.commands.jobs import format_peers
from meshwit.cli.commands.jobs import jobs as jobs_command
from meshwit.cli.job_names import pick_job
from meshwit.client.errors import CommandError
from meshwit.peer.control.api import JobView
from tests.fake_jobs import FakeJobs, ServedJobs


@pytest.fixture
def served(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    with ServedJobs(tmp_path / "home", FakeJobs(tmp_path / "blobs")) as peer:
        yield peer


def test_table_shows_progress(served, capsys):
    jobs_command()
    header, first, second = capsys.readouterr().out.splitlines()

    assert header.split() == ["id", "job", "state", "done", "time", "started", "leader", "peers", "file"]
    for text in ("a1b2c3", "Main", "running", "3/8", "4.5 s", "den 2, otter 1", "job.wit"):
        assert text in first
    assert "completed" in second and "1 min 10 s" in second


def test_list_counts_omitted_jobs_with_hint(served, capsys):
    served.jobs.known[-1] = msgspec.structs.replace(served.jobs.known[-1], older=1234)
    jobs_command()
    assert "1,234 that ended earlier: `meshwit jobs JOB`" in capsys.readouterr().err
    jobs_command(as_json=True)
    assert json.loads(capsys.readouterr().out)["older"] == 1234

    jobs_command("a1b")
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == ["id", "a1b2c3"]
    jobs_command("Mein")
    assert "no job has the name `Mein`" in capsys.readouterr().err


def test_empty_job_list(served, capsys):
    served.jobs.known = []
    jobs_command()

    assert "no job has run" in capsys.readouterr().err


def test_jobs_as_json(served, capsys):
    jobs_command(as_json=True)

    first, second = json.loads(capsys.readouterr().out)["jobs"]
    assert (first["id"], first["peers"], second["state"]) == ("a1b2c3", {"den": 2, "otter": 1}, "completed")


def test_explain_by_name_or_id_prefix(served, capsys):
    explain("main", 4)
    explain("a1f", as_json=True)

    *text, record = capsys.readouterr().out.splitlines()
    assert text == ["a1b2c3 item 4", "on den, the fastest that is free"]
    assert json.loads(record)["job"] == "a1ff00"


def test_unknown_job_as_json(served, capsys):
    with pytest.raises(CommandError, match="there is no job `Mein`"):
        explain("Mein", as_json=True)

    assert "Main" in json.loads(capsys.readouterr().out)["error"]["hint"]


def test_job_lookup(capsys):
    known = [
        JobView(id="aa11", name="Main", state="running"),
        JobView(id="aa22", name="Main", state="completed"),
        JobView(id="bb33", name="Other", state="completed", started=5.0),
        JobView(id="bb44", name="Other", state="failed", started=7.0),
        JobView(id="bb22", name="Other", state="completed", started=6.0),
        JobView(id="cc1", name="Twice", state="running"),
        JobView(id="cc2", name="Twice", state="paused"),
    ]
    assert pick_job("Main", known).id == "aa11"  # the one that runs
    assert pick_job("bb3", known).id == "bb33"
    assert pick_job("AA22", known).id == "aa22"
    assert pick_job("Other", known).id == "bb44"  # the one that began last
    mine = JobView(id="dd1", name="Other", state="completed", started=1.0, submitter="den")
    assert pick_job("Other", [*known, mine], "den").id == "dd1"  # one of this device before later ones of others
    assert "this is dd1 of den; bb44 of" in capsys.readouterr().err
    for ambiguous in ("Twice", "aa"):
        with pytest.raises(CommandError, match="may be any of 2 jobs"):
            pick_job(ambiguous, known)
    with pytest.raises(CommandError, match="no job"):
        pick_job("", known)


def test_work_shares_by_device():
    assert format_peers({"den": 80, "otter": 1200}) == "otter 1,200, den 80"
    assert format_peers(dict.fromkeys("abcdef", 1)) == "a 1, b 1, c 1, d 1, 2 more"
