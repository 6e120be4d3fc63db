"""Activities record their file accesses, and data from before the ledger still protects files."""

import json

import pytest
from activity_runner import ActivityRunner

import meshwit
from meshwit.files.access_log import FileAccess, pack_uses, unpack_uses
from meshwit.files.overwrite_protection import FileStore
from meshwit.lang.control import Failure
from meshwit.lang.runtime.command_dependencies import Retracer
from meshwit.peer.leader.script.journal import Answer, Journal
from meshwit.peer.leader.script.resume_plan import JobFiles, plan_resume
from meshwit.plugins.context import Context
from meshwit.plugins.files import Files
from meshwit.system import SYSTEM


def test_accesses_are_recorded_under_their_resolved_paths(tmp_path):
    runner, entries = ActivityRunner(tmp_path, Files()), []
    runner.context = Context(runner.blobs, [runner.root], tmp_path, ledger=entries.append)
    runner("Files.WriteText", "./a.txt", "1")
    runner("Files.Copy", str(runner.root / "a.txt"), "b/")
    with pytest.raises(FileExistsError):
        runner("Files.Move", "a.txt", "b/")
    runner("Files.Move", "a.txt", "c.txt")
    runner("Files.Delete", "b/../c.txt")
    runner.context.inside_roots("d.txt")
    uses = unpack_uses([b"damaged", pack_uses(entries)], effect=True)
    assert [f"{access.name} {path}" for access, path in uses if access is not FileAccess.CHECK] == [
        "WRITE a.txt",
        "READ a.txt",
        "ADD b/a.txt",
        "REMOVE a.txt",
        "ADD c.txt",
        "REMOVE c.txt",
        "WRITE d.txt",
    ]


@pytest.mark.parametrize(("has_ledger", "repeated"), [(True, []), (False, ["Files.WriteText"])])
def test_a_job_without_a_ledger_needs_consent_to_write_again(has_ledger, repeated):
    program = meshwit.compile('Job:Main() { Try { Files.ReadText("a"); } Files.WriteText("b", ""); }')
    script, journal = Retracer(program, "Main", []), Journal()
    for command, answer in zip(script.requests(), [Answer(failure=Failure("missing")), Answer("b")], strict=True):
        journal.record(command.path, answer)
        script.answer(command.path, answer.value, answer.failure)
    if has_ledger:
        journal.files[command.path] = [pack_uses([FileAccess.WRITE + "b"])]
    files = JobFiles("", lambda _: 0, 1, 2, lambda _: [])
    assert plan_resume(lambda: Retracer(program, "Main", []), journal, files, has_failed=False).repeated == repeated


def test_files_that_an_older_release_exported_are_known(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    (file := tmp_path / "a.png").write_text("a")
    SYSTEM.cache_folder().mkdir(parents=True, exist_ok=True)
    (SYSTEM.cache_folder() / "written-files.json").write_text(json.dumps({str(file): [1, file.stat().st_mtime_ns]}))
    assert list(FileStore().list_exported([file])) == [file]
    file.write_text("edited")
    assert not any(FileStore().list_exported([file]))
