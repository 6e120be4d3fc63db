"""After a power cut at any system call of a commit, a recovery or an undo, a run is whole or absent."""

import os
import random
from collections import Counter

import pytest

from meshwit.files.blob_store import BlobStore
from meshwit.workspace.commits.destination import CompletionRecord, Destination
from meshwit.workspace.commits.job_reversal import undo_job
from meshwit.workspace.commits.journal import list_journals, recover
from meshwit.workspace.commits.sync_groups import sync_all_groups
from meshwit.workspace.commits.undoable_files import UndoableFiles
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.entries import ABSENT_ENTRY, EntryKind, PathEntry, describe_status
from tests.workspace.disk_images import DiskImage
from tests.workspace.killed_commit import Change, kill_during, read_tree

pytestmark = pytest.mark.processes

CUTS = [6, pytest.param(100, marks=pytest.mark.long)]


@pytest.fixture
def disk(tmp_path, monkeypatch):
    made = DiskImage(tmp_path / "image", tmp_path / "disk", 32)
    monkeypatch.setenv("XDG_STATE_HOME", str(made.folder / "state"))
    yield made
    for image in tmp_path.glob("image*"):
        image.unlink()


def cut_during(disk, action, moment, chance):
    """Return the disk after a cut. Each file has been written back or not, independently of the others."""
    kill_during(action, moment)
    if chance.random() < 0.8:
        disk.write_back(file for file in sorted(disk.folder.rglob("*")) if chance.random() < 0.3)
    return disk.cut_power()


def undo_all():
    assert not undo_job(list_journals()).missing


def each_blank_copy(disk, count):
    """Yield this many copies of the empty disk, each with a generator of random numbers."""
    with disk.connected():
        blanks = [disk.cut_power() for _ in range(count)]
    for seed, blank in enumerate(blanks):
        yield blank, random.Random(seed)


def add_files(destination, folder, number):
    """Apply a run that creates two files, and has a line in a job log."""

    def record():
        with (folder / "joblog").open("ab") as file:
            file.write(b"%d\n" % number)

    changes = {b"%d.%s" % (number, kind): PathEntry(EntryKind.FILE, kind * 9000, 0o644) for kind in (b"a", b"b")}
    destination.apply(Attempt(changes, {}), "1", CompletionRecord([folder / "joblog"], record))


def open_destination(disk):
    (folder := disk.folder / "work").mkdir()
    (folder / "joblog").touch()
    (folder / "input").write_bytes(b"original")
    disk.sync()
    return Destination(folder, BlobStore(disk.folder / "blobs"), "job"), folder


@pytest.mark.parametrize("cuts", CUTS)
def test_a_run_that_replaces_moves_and_deletes(disk, cuts):
    outcomes = Counter()
    for seed, (blank, chance) in enumerate(each_blank_copy(disk, cuts)):
        with disk.connected(blank):
            change = Change(seed, disk.folder / "work")
            disk.sync()
            copy = cut_during(disk, change.apply, 30 + 170 * seed // cuts, chance)
        with disk.connected(copy):
            copy = cut_during(disk, recover, chance.randint(1, 90), chance)
        with disk.connected(copy):
            recover()
            tree = read_tree(change.folder)
            assert tree in (change.before, change.after), seed
            outcomes[tree == change.after] += 1
            copy = cut_during(disk, undo_all, chance.randint(20, 120), chance)
        with disk.connected(copy):
            recover()
            undo_all()
            assert read_tree(change.folder) == change.before | {"joblog": tree["joblog"]}, seed
    assert outcomes[True] and outcomes[False]


@pytest.mark.parametrize("cuts", CUTS)
def test_runs_that_only_create_files(disk, cuts):
    for blank, chance in each_blank_copy(disk, cuts):
        with disk.connected(blank):
            destination, folder = open_destination(disk)

            def add_all(destination=destination, folder=folder):
                for number in range(4):
                    add_files(destination, folder, number)
                sync_all_groups()

            copy = cut_during(disk, add_all, chance.randint(40, 260), chance)
        with disk.connected(copy):
            recover()
            tree = read_tree(folder)
            logged, _ = tree.pop("joblog").replace(b"\0", b"").decode().split(), tree.pop("input")
            present = {name.partition(".")[0] for name in tree}
            assert tree == {f"{number}.{kind}": kind.encode() * 9000 for number in present for kind in "ab"}
            assert present.issuperset(logged)


@pytest.mark.parametrize("ending", ["the job ends", "another process deletes an input"])
def test_many_quick_runs_are_durable_when(disk, ending):
    def add_all():
        for number in range(40):
            add_files(destination, folder, number)
        if ending == "the job ends":
            sync_all_groups()
        else:
            seen = {b"input": describe_status((folder / "input").stat())}
            Destination(folder, None, "job").apply(Attempt({b"input": ABSENT_ENTRY}, seen), "1")

    with disk.connected():
        destination, folder = open_destination(disk)
        kill_during(add_all, 0)
        expected, copy = read_tree(folder), disk.cut_power()
    with disk.connected(copy):
        recover()
        assert len(expected) > 80 and read_tree(folder) | {"joblog": b""} == expected | {"joblog": b""}


@pytest.mark.parametrize("cuts", CUTS)
def test_the_steps_of_a_script(disk, cuts):
    states = [
        {"joblog": b"", "input": b"original"},
        {"joblog": b"", "input": b"original", "new": b"text"},
        {"joblog": b"", "input": b"text", "new": b"text"},
        {"joblog": b"", "moved": b"text", "new": b"text"},
        {"joblog": b"", "moved": b"text"},
    ]

    def run_script():
        files = UndoableFiles(folder, "job")
        for name in ("new", "input"):
            files.write({folder / name: lambda file: file.write_bytes(b"text")})
        files.move(folder / "input", folder / "moved")
        files.delete(folder / "new")

    for blank, chance in each_blank_copy(disk, cuts):
        with disk.connected(blank):
            _, folder = open_destination(disk)
            copy = cut_during(disk, run_script, chance.randint(30, 220), chance)
        with disk.connected(copy):
            recover()
            assert read_tree(folder) in states
            undo_all()
            assert read_tree(folder) == states[0]


def test_recovery_spares_what_the_user_has_done_since_a_kill(disk):
    with disk.connected():
        destination, folder = open_destination(disk)
        kill_during(lambda: [add_files(destination, folder, number) for number in range(3)], 0)
        for name in ("0.a", "0.b", "2.a"):
            (folder / name).unlink()
        (folder / "1.a").write_bytes(b"")
        os.utime(folder / "1.a", (0, 1_900_000_000))
        expected = read_tree(folder)
        recover()
        assert read_tree(folder) == expected


def test_recovery_waits_for_a_drive_that_is_not_mounted_yet(disk, tmp_path, monkeypatch):
    def die_after_the_change():
        files = {disk.folder / "input": lambda file: file.write_bytes(b"text")}
        UndoableFiles(disk.folder, "job").write(files, record=lambda: os._exit(0))

    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with disk.connected():
        (disk.folder / "input").write_bytes(b"original")
        kill_during(die_after_the_change, 0)
    recover()
    assert "is not there" in undo_job(list_journals()).missing[0]
    with disk.connected():
        assert (disk.folder / "input").read_bytes() == b"text"
        undo_all()
        assert (disk.folder / "input").read_bytes() == b"original"
