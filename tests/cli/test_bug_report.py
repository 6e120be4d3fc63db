"""`meshwit doctor --bundle` collects what a bug report needs, without secrets."""

from __future__ import annotations

import zipfile

import click
import pytest

from meshwit.cli.commands.doctor import doctor
from meshwit.client.errors import CommandError
from tests.fake_jobs import FakeJobs, ServedJobs
from tests.file_view.user_hosts import desk_of


@pytest.fixture
def served(tmp_path):
    with ServedJobs(tmp_path, FakeJobs(tmp_path / "blobs")) as peer:
        (peer.folder / "peer.log").write_text("otter is here\n")
        (peer.folder / "key.pem").write_text("PRIVATE")
        yield peer


def test_report_has_log_mesh_and_jobs_but_no_secrets(served, tmp_path, capsys):
    bundle = tmp_path / "report.zip"
    doctor(bundle=bundle, yes=True, home=tmp_path)
    with zipfile.ZipFile(bundle) as packed:
        texts = {name: packed.read(name).decode() for name in packed.namelist()}

    assert texts.keys() == {"about.json", "findings.json", "mesh.json", "peers.json", "jobs.json", "1/peer.log"}
    assert texts["1/peer.log"] == "otter is here\n" and "otter" in texts["peers.json"]
    assert not any(secret in text for text in texts.values() for secret in (served.client.runtime.token, "PRIVATE"))
    assert "1/peer.log" in capsys.readouterr().err


def test_report_is_previewed_and_never_overwrites(served, tmp_path, monkeypatch, capsys):
    bundle = tmp_path / "report.zip"
    monkeypatch.setattr(click, "confirm", lambda question, err: False)
    with pytest.raises(CommandError, match="nothing was done"):
        doctor(bundle=bundle, home=tmp_path)
    assert not bundle.exists() and "jobs.json" in capsys.readouterr().err

    bundle.write_text("mine")
    with pytest.raises(CommandError, match="cannot write"):
        doctor(bundle=bundle, yes=True, home=tmp_path)
    assert bundle.read_text() == "mine"


@pytest.mark.long
def test_a_report_shows_what_a_run_did_without_its_contents_or_variables():
    token = "0f3a9c7e51b2" * 8
    with desk_of(1, variables={"MESHWIT_DEBUG": "1", "API_TOKEN": token}) as desk:
        (shell := desk.shell("job"))("echo confidential > input")
        shell("each true $API_TOKEN ::: 1; each --cache --title copy cp {} output ::: input")
        shell("meshwit doctor --report --job copy", code=None)
        with zipfile.ZipFile(next(shell.folder.glob("meshwit-report-*.zip"))) as packed:
            parts = {name: packed.read(name).decode() for name in packed.namelist()}
    for expected in ("name=b'output'", "PUT b'output'", "commits at", "job_cache: storing"):
        assert expected in parts["debug.log"]
    assert "output" in parts["job.txt"] and '"file_view": true' in parts["about.json"]
    assert "true $API_TOKEN" in parts["jobs.json"]
    assert not any(secret in part for part in parts.values() for secret in (token[:8], "confidential"))
