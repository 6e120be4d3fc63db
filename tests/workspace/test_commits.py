"""A run's changes are applied once or not at all, whenever the process is killed, and can be undone."""

import contextlib
import json
import os
import random
import shutil
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import pytest

from meshwit.attempts.causes import DiscardReason
from meshwit.files.blob_store import BlobStore
from meshwit.pycall.served_folder import Describe, ServedFolder
from meshwit.pycall.worker.folder_mirror import FolderMirror
from meshwit.workspace.commits import undo
from meshwit.workspace.commits.destination import Destination
from meshwit.workspace.commits.job_reversal import undo_job
from meshwit.workspace.commits.journal import recover
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.entries import ContentPacker, EntryKind, PathEntry, StoredContent, describe_status
from tests.mesh.devices import wait_for
from tests.programs.hosts import Shell
from tests.workspace.disk_images import exfat_card, mounted
from tests.workspace.killed_commit import Change, kill_during, read_tree

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not hasattr(os, "fork") or not shutil.which("bash"), reason="needs fork and bash"),
]
long = pytest.mark.long


@pytest.fixture(autouse=True)
def _own_journals(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))


@pytest.fixture
def shell(tmp_path):
    return Shell(tmp_path / "work")


@pytest.fixture
def exfat(tmp_path):
    with exfat_card(tmp_path) as folder:
        yield folder


def forget_all():
    for journal, _ in undo.list_jobs():
        undo.forget_job(journal)


def undo_all():
    for journal, _ in reversed(undo.list_jobs()):
        undo_job([journal])


def kill_at_random(folder, kills, prepare=lambda chance: None, apply=Change.apply):
    """Returns how often the run ended up applied, and how often not."""
    outcomes = Counter()
    for seed in range(10 * kills):
        chance = random.Random(seed)
        (folder.parent / "filler").unlink(missing_ok=True)
        change = Change(seed, folder)
        prepare(chance)
        was_killed = kill_during(lambda change=change: apply(change), chance.randint(1, 180)) is None
        kill_during(recover, chance.randint(1, 80))  # recovery can be interrupted too
        recover()
        tree = read_tree(folder)
        assert tree in (change.before, change.after), seed
        outcomes["applied" if tree == change.after else "not applied"] += was_killed
        if tree == change.after:
            (folder.parent / "filler").unlink(missing_ok=True)
            kill_during(undo_all, chance.randint(1, 120))
            recover()
            undo_all()
            assert read_tree(folder) == change.before | {"joblog": change.after["joblog"]}, seed
        forget_all()
        if outcomes.total() == kills:
            print(dict(outcomes))
            return outcomes
    raise AssertionError(f"too few kills: {outcomes}")


@pytest.mark.parametrize("kills", [40, pytest.param(200, marks=long)])
def test_kills_lose_and_duplicate_nothing(tmp_path, kills):
    outcomes = kill_at_random(tmp_path / "work", kills)
    assert outcomes["applied"] and outcomes["not applied"]


@long
def test_a_kill_at_every_call(tmp_path):
    calls = kill_during(Change(5, tmp_path / "work").apply, 0)
    for moment in range(1, calls + 1):
        forget_all()
        change = Change(5, tmp_path / "work")
        kill_during(change.apply, moment)
        recover()
        if read_tree(change.folder) == change.before:
            Change(5, tmp_path / "work").apply()
        assert read_tree(change.folder) == change.after, moment


@long
@pytest.mark.parametrize("journal_is_there", [True, False])
def test_kills_on_a_full_disk(tmp_path, monkeypatch, journal_is_there):
    def fill(chance):
        room = shutil.disk_usage(disk).free - chance.randrange(0, 100_000, 4096)
        (disk / "filler").write_bytes(bytes(max(0, room)))

    def apply(change):
        with contextlib.suppress(OSError):
            change.apply()

    with mounted(tmp_path / "disk", "mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs") as disk:
        if journal_is_there:
            monkeypatch.setenv("MESHWIT_HOME", str(disk / "home"))
        outcomes = kill_at_random(disk / "work", 200, fill, apply)
    assert outcomes["applied"] and outcomes["not applied"]


@long
def test_kills_on_exfat(exfat):
    outcomes = kill_at_random(exfat / "work", 200)
    assert outcomes["applied"] and outcomes["not applied"]


@long
@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("mv {} {.}.jpg", ["a.jpg", "b.jpg"]),
        ("'mv {} $(echo {} | tr a-z A-Z)'", ["A.JPG", "B.JPG"]),
        ("'cp {} {}.tmp && rm {} && mv {}.tmp $(echo {} | tr A-Z a-z)'", ["a.jpg", "b.jpg"]),
    ],
)
def test_a_rename_that_changes_only_case(exfat, tmp_path, line, names):
    shell = Shell(tmp_path / "work")
    shell(f"cd {exfat}; echo 1 > a.JPG; echo 2 > b.JPG; each {line} ::: *.JPG")
    assert read_tree(exfat) == dict(zip(names, (b"1\n", b"2\n"), strict=True))
    undo_all()
    assert read_tree(exfat) == {"a.JPG": b"1\n", "b.JPG": b"2\n"}


@long
@pytest.mark.parametrize("names", [("a.JPG", "a.jpg"), ("Dir/a", "dir/a")])
def test_a_function_renames_a_file_to_another_case(exfat, tmp_path, names):
    old, new = (Path(name).parts[0] for name in names)
    (exfat / names[0]).parent.mkdir(exist_ok=True)
    (exfat / names[0]).write_bytes(b"photo")
    store = BlobStore(tmp_path / "blobs")
    served, workspace = ServedFolder(exfat, store, {}), Workspace(tmp_path, store)
    mirror = FolderMirror(workspace, store, SimpleNamespace(ask=served.answer))
    mirror.fetch(Describe(named=[old.encode()]))
    (workspace.folder / old).rename(workspace.folder / new)
    mirror.finish(None, commit=True)
    assert {name: data for name, data in read_tree(exfat).items() if data} == {names[1]: b"photo"}


@long
def test_two_spellings_are_one_file_on_exfat(exfat, tmp_path):
    script = "echo a > x{}; echo b >> $(echo x{} | tr a-z A-Z); cat $(echo notes | tr a-z A-Z)"
    done = Shell(tmp_path / "work")(f"cd {exfat}; echo n > notes; each '{script}' ::: 1")
    assert done.stdout == "n\n" and read_tree(exfat) == {"x1": b"a\nb\n", "notes": b"n\n"}


def test_undo_restores_a_job_and_spares_later_edits(shell):
    shell("mkdir d; for name in a b c d/e log; do echo $name > $name; done; touch -d 2020-01-01 a")
    before, modified = shell.files(), (shell.folder / "a").stat().st_mtime
    done = shell("each 'gzip {}; echo {} >> log; mkdir -p new; touch new/{/}' ::: a b c d/e")
    job = done.stderr.partition("meshwit undo ")[2].split()[0]
    shell("echo edited > b.gz; echo again > c")
    assert [row["id"] for row in json.loads(shell("meshwit undo --json").stdout)["jobs"]] == [job]
    report = shell(f"meshwit undo {job[:6]}", code=1).stderr
    assert shell.files() == before | {"b.gz": b"edited\n", "c": b"again\n"}
    assert (shell.folder / "a").stat().st_mtime == modified
    assert "b.gz was changed afterwards" in report
    assert shell(f"cat {report.partition('its earlier version is ')[2].split()[0]}").stdout == "c\n"


@long
def test_a_title_stands_for_the_latest_job_that_has_it(shell):
    shell("each --title Once touch ::: a; each --title twice touch ::: b; each --title twice touch ::: c")
    report = shell("meshwit undo twice; meshwit undo once").stderr
    assert "the latest of 2" in report
    assert shell.files() == {"b": b""}


@long
@pytest.mark.parametrize("job", ["rm -r {}", "mv {} moved"])
def test_an_obstacle_does_not_block_undo_or_later_jobs(shell, job):
    shell(f"mkdir d; echo old > d/f; each '{job}' ::: d; echo new > d")
    report = shell("meshwit undo $(meshwit undo | cut -d' ' -f1); each touch ::: later").stderr
    assert shell(f"cat d {report.partition('its earlier version is ')[2].split()[0]}").stdout == "new\nold\n"


def test_kept_files_expire_by_size_and_age(tmp_path, monkeypatch):
    changes = [Change(5, tmp_path / name) for name in ("old", "new")]
    for number, change in enumerate(changes):
        change.apply(f"job{number}")
    (old, _), (new, _) = sorted(undo.list_jobs(), key=lambda job: job.journal.header.job)
    monkeypatch.setattr(undo, "KEPT_BYTES_MAX", undo.count_kept_bytes(new))
    undo.prune()
    assert "no longer kept" in undo_job([old]).missing[0] and read_tree(changes[0].folder) == changes[0].after
    assert undo_job([new]).restored
    for file in old.path.iterdir():
        os.utime(file, (0, time.time() - (undo.KEPT_DAYS + 1) * 86_400))
    undo.prune()
    assert [journal.header.job for journal, _ in undo.list_jobs()] == ["job1"]


@long
def test_a_killed_command_recovers_and_resumes(shell):
    """The kills are from outside, at any time; nothing is run in between to tidy up."""
    shell("seq -f in%g 150 | xargs touch")
    line = "each --joblog done --resume 'echo {} >> log; seq 3 | split -l1 - {}.; mv {} {}.old' ::: $(seq -f in%g 150)"
    chance, log = random.Random(0), shell.folder / "done"

    def is_whole():
        names, count = os.listdir(shell.folder), len(log.read_text().splitlines()) - 1
        return len(names) == 152 + 3 * count and len((shell.folder / "log").read_text().split()) == count

    for lines in range(5, 130, 12):
        process = shell.start(f"exec {line}")
        wait_for(lambda lines=lines: log.exists() and log.read_text().count("\n") > lines, "runs end")
        time.sleep(chance.random() / 50)
        process.kill()
        process.communicate()
        wait_for(is_whole, "only whole runs remain")
    shell(line)
    assert is_whole() and sorted(shell.files()["log"].split()) == sorted(b"in%d" % n for n in range(1, 151))


def test_a_journal_of_a_later_format_is_left_alone(tmp_path):
    Change(5, tmp_path / "work").apply()
    ((journal, _),) = undo.list_jobs()
    header = journal.path / "job"
    header.write_bytes(header.read_bytes().replace(b"format\x01", b"format\x02"))
    done = subprocess.run([sys.executable, "-m", "meshwit", "undo", "job"], capture_output=True, text=True)
    assert done.returncode and header.exists() and undo.count_kept_bytes(journal)


def test_an_edit_during_staging_is_not_replaced(tmp_path):
    """The new content comes through a pipe, so staging lasts until the edit is made."""
    (work := tmp_path / "work").mkdir()
    (file := work / "a").write_text("old")
    store = BlobStore(tmp_path / "blobs")
    content = ContentPacker(store, 0).data(b"result")
    (pipe := content.bind(store).path).unlink()
    os.mkfifo(pipe)
    change = PathEntry(EntryKind.FILE, StoredContent(content.hash, 0))
    attempt = Attempt({b"a": change}, {b"a": describe_status(file.stat())}, is_home=True)
    with subprocess.Popen(["sh", "-c", 'exec > "$0"; echo edited > "$1"; echo result', pipe, file]) as editor:
        try:
            outcome = Destination(work, store, "job").apply(attempt, "1")
        finally:
            editor.kill()
    assert file.read_text() == "edited\n" and list(work.iterdir()) == [file]
    assert outcome.reason is DiscardReason.CONFLICT
