"""`meshwit doctor --bundle` collects what a bug report needs, without secrets."""

import asyncio
import json
import re
import sys
import zipfile

import click
import pytest

from meshwit.cli.commands.doctor import doctor
from meshwit.cli.hosting.json_log import JsonLog
from meshwit.cli.redaction import Redactor
from meshwit.client.errors import CommandError
from meshwit.peer.control.job_notifications import send_notification
from meshwit.peer.control.views import JobView
from tests.fake_jobs import FakeJobs, ServedJobs
from tests.file_view.user_hosts import desk_of

pytestmark = pytest.mark.processes


def read_report(path):
    with zipfile.ZipFile(path) as packed:
        return {name: packed.read(name).decode() for name in packed.namelist()}


@pytest.fixture
def served(tmp_path):
    with ServedJobs(tmp_path, FakeJobs(tmp_path / "blobs")) as peer:
        (peer.folder / "peer.log").write_text("otter is here\n")
        (peer.folder / "key.pem").write_text("PRIVATE")
        yield peer


def test_report_has_log_mesh_and_jobs_but_no_secrets(served, tmp_path, capsys):
    bundle = tmp_path / "report.zip"
    doctor(bundle=bundle, yes=True, home=tmp_path)
    texts = read_report(bundle)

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


def test_the_output_of_a_notification_stays_in_the_local_log(served, tmp_path):
    command = f'"{sys.executable}" -c "raise SystemExit(\'wrong password: hunter2\')"'
    log = JsonLog(served.folder)
    log.begin()
    try:
        asyncio.run(send_notification(command, JobView(id="a1")))
    finally:
        log.end()
    assert "hunter2" in (served.folder / "events.jsonl").read_text()
    with (served.folder / "events.jsonl").open("a") as file:
        file.write('{"text": "uv failed: hunter2')

    doctor(bundle=tmp_path / "report.zip", yes=True, home=tmp_path)
    events = read_report(tmp_path / "report.zip")["1/events.jsonl"]
    assert "hunter2" not in events
    assert any("exit code 1" in json.loads(line)["text"] for line in events.splitlines())


@pytest.mark.parametrize(
    ("message", "kept"),
    [
        ("run `meshwit approve meshwit-reply-hunter2hunter2hunter2` there", "` there"),
        ("cannot use meshwit1hunter2hunter2hunter2: expired", ": expired"),
        ("cannot open https://den:8443/#hunter2 now", " now"),
        ("uv failed: no solution\n  the index refuses hunter2", "uv failed"),
        ("  without den: fails items that other devices finish (bad key hunter2); it is tried again", "without den"),
        ("2027-01-02 10:00:00  each login hunter2, job a1b2: missed\nden joined", "job a1b2: missed\nden joined"),
        ("waiting behind each login hunter2 of research", "waiting behind"),
        ("wrote /data/hunter2-key/out", "/data/$KEY/out"),
    ],
)
def test_a_message_loses_only_its_private_part(message, kept):
    redacted = Redactor({"KEY": "hunter2-key", "SHORT": "den"}).redact(message)
    assert "hunter2" not in redacted and kept in redacted


@pytest.mark.long
def test_a_report_shows_what_runs_did_without_the_secrets_of_another_shell():
    with desk_of(1, variables={"MESHWIT_DEBUG": "1"}) as desk:
        shell = desk.shell("job")
        shell("echo confidential > input")
        shell("PIN=hunter2 meshwit each --env PIN --cache --title copy 'cp input output; echo {} $PIN' ::: swordfish")
        assert "--env takes a name" in shell("each --env PIN=hunter2 true hunter2 ::: 1").stderr
        shell("meshwit exec echo hunter2")
        first = shell("each --detach 'sleep {}; echo hunter2' ::: 600").stdout.strip()
        second = shell(f"each --detach --after {first} echo hunter2 ::: 1").stdout.strip()
        invitations = [shell(f"meshwit invite {option}").stdout.split()[0] for option in ("", "--token")]
        links = shell("meshwit dashboard --print; meshwit dashboard --share guest").stdout
        link_tokens = re.findall(r"#(?:\w+=)?(\S+)", links)
        assert len(link_tokens) == 2

        shell("meshwit doctor --report --job copy", code=None)
        shell(f"meshwit doctor --bundle waiting.zip --yes --job {second}", code=None)
        parts = read_report(next(shell.folder.glob("meshwit-report-*.zip")))
        parts["waiting.txt"] = read_report(shell.folder / "waiting.zip")["job.txt"]
        shell(f"meshwit cancel {second}; meshwit cancel {first}")

    secrets = "hunter2", "swordfish", "confidential", *invitations, *link_tokens
    assert [(name, secret) for name, part in parts.items() for secret in secrets if secret in part] == []
    for expected in ("name=b'output'", "PUT b'output'", "commits at", "job_cache: storing"):
        assert expected in parts["debug.log"]
    assert "wrote output" in parts["job.txt"] and "missed the cache" in parts["job.txt"]
    assert first in parts["waiting.txt"] and first in parts["jobs.json"]
    assert '"file_view": true' in parts["about.json"]
