"""Which version of a file stays when jobs write it out of order, and what is said about a losing term."""

import json
import os
import time

import pytest

from meshwit.client.jobs.result_files import ResultOwner
from meshwit.client.jobs.results import collect, notes
from meshwit.client.session import compile as compile_script
from meshwit.files.file_authors import Author
from meshwit.files.overwrite_protection import RunStart
from meshwit.lang.check.job_analysis import may_update_files
from meshwit.lang.compiled_script import Block, CheckedJob
from meshwit.outcome import JobState, Outcome
from meshwit.peer.delivery.file_notes import SHOWN_MAX, NoteTopic, read_notes, store_notes, summarize_notes
from meshwit.plugins.context import Context
from meshwit.plugins.file_access.paths import save
from meshwit.workspace.ahead.change_delivery import FolderArrival
from meshwit.workspace.ahead.change_log import ChangeLog, LogReader
from meshwit.workspace.ahead.change_sets import ChangeSet, RecordedRun
from meshwit.workspace.ahead.losing_terms import carry_over, list_overruled
from meshwit.workspace.commits.destination import Destination
from meshwit.workspace.commits.job_reversal import undo_job
from meshwit.workspace.commits.journal import list_journals
from meshwit.workspace.entries import ABSENT_ENTRY
from tests.workspace.test_sent_folders import Job, append, put, read_all, write

OLDER, NEWER = 1000.0, 2000.0
TOTAL = CheckedJob("Main", (), Block(()), 0, (("total", 0, ""),))


@pytest.fixture
def job(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("MESHWIT_CACHE", str(tmp_path / "cache"))
    return Job(tmp_path.resolve())


def write_total(job, name, began, content):
    """Write the result `total` of a job, and return the notes."""
    value = job.store.put(content) if isinstance(content, bytes) else list(map(job.store.put, content))
    outcome = Outcome(JobState.COMPLETED, {"total": value}, [], [])
    results = collect(outcome, TOTAL, {}, job.home, owner=ResultOwner(name, "", began))
    assert not results.errors
    return "\n".join(notes(results))


def write_text(job, name, began, content, *, updates_files=False):
    context = Context(job.store, [job.home], job.base, start=RunStart("", int(1000 * began), updates_files))
    context.job = name
    return save(context, "total.txt", content)


@pytest.mark.parametrize(
    ("second", "began", "expected"),
    [
        ("late", OLDER, {"total.bin": b"first", "total.conflict-late.bin": b"second"}),
        ("next", NEWER + 1, {"total.bin": b"second"}),
        ("first", OLDER, {"total.bin": b"second"}),
    ],
    ids=["older job", "newer job", "same job"],
)
def test_a_result_replaces_only_those_of_older_jobs_and_its_own(job, second, began, expected):
    write_total(job, "first", NEWER, b"first")
    for _ in range(2):
        said = write_total(job, second, began, b"second")
        assert read_all(job.home) == expected
        assert ("total.conflict-late.bin" in said) == (len(expected) == 2)


def test_a_late_collection_is_not_mixed_with_a_newer_one(job):
    write_total(job, "newer", NEWER, [b"a"])
    assert "total.conflict-late" in write_total(job, "late", OLDER, [b"b", b"a"])
    late = {"total.conflict-late/0000.bin": b"b", "total.conflict-late/0001.bin": b"a"}
    assert read_all(job.home) == {"total/0000.bin": b"a"} | late


@pytest.mark.parametrize("content", [b"a", [b"a", b"b"]])
def test_an_equal_late_result_is_no_conflict_and_stays_the_newer_jobs(job, content):
    write_total(job, "newer", NEWER, content)
    before = read_all(job.home)
    assert not write_total(job, "late", OLDER, content) and read_all(job.home) == before
    write_total(job, "between", OLDER + 1, b"c" if content == b"a" else [b"c"])
    assert before.items() < read_all(job.home).items()


def test_an_edit_since_the_start_keeps_its_name(job):
    write_total(job, "first", OLDER, [b"a", b"b"])
    write(job.home / "total/0001.bin", b"edited")
    write_total(job, "late", NEWER, [b"c", b"d"])
    assert read_all(job.home / "total") == {"0000.bin": b"c", "0001.bin": b"edited", "0001.conflict-late.bin": b"d"}


def test_a_start_by_a_fast_clock_does_not_block_later_runs(job):
    write_total(job, "fast", time.time() + 86_400, b"first")
    write_total(job, "next", time.time(), b"second")
    assert read_all(job.home) == {"total.bin": b"second"}


def test_late_partial_results_get_their_own_folder(job):
    for name, began in ("newer", NEWER), ("late", OLDER):
        outcome = Outcome(JobState.FAILED, {}, [], [], partial={"total": {0: name}})
        results = collect(outcome, TOTAL, {}, job.home, owner=ResultOwner(name, "", began))
    assert list(results.partial) == [job.home / "total.partial.conflict-late"]
    assert {name: json.loads(data) for name, data in read_all(job.home).items()} == {
        "total.partial/items.json": {"0": "newer"},
        "total.partial.conflict-late/items.json": {"0": "late"},
    }


@pytest.mark.parametrize("has_replaced", [False, True])
def test_undo_is_complete_if_a_newer_result_has_replaced_a_new_file(job, has_replaced):
    if has_replaced:
        write_total(job, "first", OLDER - 1, b"first")
    write_total(job, "older", OLDER, b"old")
    write_total(job, "newer", NEWER, b"newer")
    report = undo_job([journal for journal in list_journals() if journal.header.job == "older"])
    assert bool(report.missing) == has_replaced and (job.home / "total.bin").read_bytes() == b"newer"


@pytest.mark.parametrize("updates_files", [False, True])
def test_a_late_write_yields_unless_its_script_updates_files(job, capsys, updates_files):
    write_text(job, "newer", NEWER, b"newer")
    path = write_text(job, "late", OLDER, b"late", updates_files=updates_files)
    assert read_all(job.home) == {"total.txt": b"newer"} | {path: b"late"}
    assert (path == "total.txt") == updates_files and "a later job" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("statement", "reads"),
    [
        ('Files.Write("a", Blob("x"));', False),
        ('Files.WriteText("a", Files.ReadText("a"));', True),
        ('Files.WriteText("b", Files.ReadText("a")); Trace(Files.Glob("*"));', False),
        ('Grid.ForEach(p in Files.Glob("*")) => Files.Write(p, Files.Read(p));', True),
        ('Grid.ForEach(p in Files.Glob("*")) => Files.Write("out/" + p, Files.Read(p));', False),
        ('Files.WriteText("/a", "x"); Trace(Python.Call("m.read", ["/a", 1]));', True),
        (
            'ForEach(p in Files.Glob("*")) { Files.WriteText(p + ".o", "x"); Trace(Python.Call("m.f", [p + ".o"])); }',
            True,
        ),
        ('ForEach(p in Files.Glob("*")) { Files.WriteText(p + ".o", "" + Python.Call("m.f", [p])); }', False),
        ('Trace(Python.Call("m.read", [Files.WriteText("/a", "x")]));', False),
        ('Files.Move("a", "b");', True),
        ('Program.Run("cat a");', True),
    ],
)
def test_scripts_that_may_update_files(statement, reads):
    assert may_update_files(compile_script(f"Job:Main() {{ {statement} }}"), "Main") == reads


def test_a_newer_job_that_wrote_the_sent_content_again_keeps_its_file(job):
    write_text(job, "first", OLDER, b"same")
    job.send()
    write_text(job, "newer", NEWER, b"same")
    job.deliver([put(b"total.txt", b"late")])
    assert read_all(job.home) == {"total.txt": b"same", "total.conflict-job.txt": b"late"}


def open_log(job):
    return ChangeLog(job.base / "home.log", job.home, job.store)


def name_overruled(job, winner):
    job.deliver(winner)
    return [note.partition(" under")[0] for note in list_overruled(open_log(job), [job.first, *winner], job.store)]


def test_only_what_the_winner_has_not_written_again_is_named(job):
    for name in ("input", "replaced", "log"):
        write(job.home / name, b"old")
    job.send()
    shared = put(b"shared", b"both")
    removal = ChangeSet(changes={b"input": ABSENT_ENTRY, b"scratch": ABSENT_ENTRY})
    lost = [put(name, b"loser") for name in (b"again", b"only", b"replaced", b"edited", b"scratch")]
    job.deliver([shared, *lost, removal, append(1, b"loser")])
    write(job.home / "edited", b"by the user")
    named = name_overruled(job, [shared, put(b"again", b"winner")])
    assert named == ["input was deleted", "log was extended", "only was written", "replaced was written"]


def test_a_run_that_both_leaders_made_has_one_set_of_files(job):
    job.send()
    twins = [ChangeSet(changes=put(name, b"x").changes, run=RecordedRun(b"key", 0)) for name in (b"first", b"second")]
    job.deliver(twins[:1])
    assert name_overruled(job, twins[1:]) == [] and os.listdir(job.home) == ["first"]


@pytest.mark.parametrize("is_adopted", [False, True])
def test_a_losing_file_is_named_although_its_device_leads_again(job, is_adopted):
    job.send()
    write(job.home / "report-1", b"x")
    (log := open_log(job)).capture([b"report-1"])
    destination, reader = Destination(job.home, job.store, "job"), LogReader(log.file)
    arrival = FolderArrival(log, destination, job.store, lambda _: None, Author("job", 0), may_reject=False)
    carry_over(log, reader, arrival.state, is_adopted=is_adopted)
    write(job.home / "report-3", b"x")
    log.capture([b"report-3"])
    named = name_overruled(job, [logged.change_set for logged in reader.read()])
    assert named == ([] if is_adopted else ["report-1 was written"])


def test_a_status_has_the_first_notes_and_points_to_the_rest(tmp_path):
    store_notes(tmp_path, NoteTopic.CHANGES, (f"file\n{number}" for number in range(100)))
    *first, last = summarize_notes(tmp_path)
    assert first == [f"file {number}" for number in range(SHOWN_MAX)] and "meshwit result" in last
    assert len(list(read_notes(tmp_path))) == 100
    store_notes(tmp_path, NoteTopic.CHANGES, [])
    assert summarize_notes(tmp_path) == []
