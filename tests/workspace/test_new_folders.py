"""A new folder is committed whole, and each of its files can still be undone and recovered."""

import os
import random
import shutil
import sys
import threading
from collections import ChainMap, Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from meshwit.attempts.causes import Discard
from meshwit.files.blob_store import BlobStore
from meshwit.system import SYSTEM
from meshwit.workspace.commits.destination import AppliedAttempt, CompletionRecord, Destination
from meshwit.workspace.commits.job_reversal import undo_job
from meshwit.workspace.commits.journal import list_journals, recover
from meshwit.workspace.commits.sync_groups import sync_all_groups
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.entries import ABSENT_ENTRY, EntryKind, PathEntry, describe_status
from tests.selection import NOT_APPLICABLE
from tests.workspace.disk_images import DiskImage
from tests.workspace.killed_commit import kill_during, read_tree

needs_fork = pytest.mark.skipif(not hasattr(os, "fork"), reason="fork")


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    (made := tmp_path / "work").mkdir()
    yield made
    sync_all_groups()


def make_tree(count, top="new"):
    """Return the expected result of `read_tree`, with ten files in each subfolder."""
    tree = {top: None} | {f"{top}/part{number}": None for number in range(-(-count // 10))}
    return tree | {f"{top}/part{number // 10}/{number}.txt": b"%d" % number * 500 for number in range(count)}


def describe(tree):
    return {
        path.encode(): PathEntry(EntryKind.FOLDER) if data is None else PathEntry(EntryKind.FILE, data, 0o644)
        for path, data in tree.items()
    }


def apply(folder, changes, seen=None, record=CompletionRecord()):  # noqa: B008
    destination = Destination(folder, BlobStore(folder.parent / "blobs"), "job")
    return destination.apply(Attempt(changes, seen or {}), "1", record)


def count_calls(action):
    """Return how often an action gives a file another name, and how often it writes to a journal."""
    [journal], counts = list_journals(), Counter()
    status = journal.file.path.stat()

    def count(_frame, event, function):
        if event != "c_return":
            return
        if function in (os.rename, os.replace, os.link):
            counts["renames"] += 1
        elif function.__name__ == "write" and hasattr(function.__self__, "fileno"):
            counts["journal writes"] += os.path.samestat(os.fstat(function.__self__.fileno()), status)

    sys.setprofile(count)
    try:
        assert isinstance(action(), AppliedAttempt)
    finally:
        sys.setprofile(None)
    return counts


def test_a_thousand_files_take_no_more_renames_and_journal_writes_than_ten(folder):
    trees = [make_tree(1, "first"), make_tree(10, "small"), make_tree(1000, "large")]
    apply(folder, describe(trees[0]))
    small, large = (count_calls(lambda tree=tree: apply(folder, describe(tree))) for tree in trees[1:])
    assert small == large == {"renames": 1, "journal writes": 2}  # the record, and the byte that says it is done
    assert read_tree(folder) == trees[0] | trees[1] | trees[2]


def test_undo_removes_each_file_but_an_edited_one(folder):
    apply(folder, describe(make_tree(25)))
    (folder / "new/part1/12.txt").write_bytes(b"edited")
    (folder / "new/part2/notes").write_bytes(b"added")
    report = undo_job(list_journals())
    assert report.removed == 24 and report.missing == ["new/part1/12.txt was changed afterwards, and stays as it is"]
    folders = dict.fromkeys(["new", "new/part1", "new/part2"])
    assert read_tree(folder) == folders | {"new/part1/12.txt": b"edited", "new/part2/notes": b"added"}


@pytest.mark.parametrize("rival", [{"new": None}, {"new": None, "new/own": b"own"}, {"new": b"a file"}])
def test_a_name_that_is_taken_meanwhile_is_left_alone(folder, rival):
    def take_name(*_):
        for path, data in rival.items():
            (folder / path).mkdir() if data is None else (folder / path).write_bytes(data)
        inodes.append((folder / "new").stat().st_ino)

    inodes = []
    assert isinstance(apply(folder, describe(make_tree(5)), record=CompletionRecord(note=take_name)), Discard)
    assert read_tree(folder) == rival and (folder / "new").stat().st_ino == inodes[0]


@pytest.mark.skipif(sys.platform == "win32", reason="modes and links")
def test_modes_times_and_links_arrive(folder):
    changes = describe(make_tree(2)) | {
        b"new/part0": PathEntry(EntryKind.FOLDER, mode=0o550, modified_ns=10**18),
        b"new/tool": PathEntry(EntryKind.FILE, b"#!/bin/sh", 0o750, modified_ns=2 * 10**17),
        b"new/link": PathEntry(EntryKind.LINK, b"tool"),
    }
    apply(folder, changes)
    found = [(status.st_mode & 0o777, status.st_mtime_ns) for status in map(os.stat, folder.glob("new/[pl]*"))]
    assert sorted(found) == [(0o550, 10**18), (0o750, 2 * 10**17)] and (folder / "new/link").is_symlink()
    assert not undo_job(list_journals()).missing and not read_tree(folder)


def test_a_conflicting_version_keeps_its_own_name_in_a_folder_that_was_deleted(folder):
    (folder / "new").mkdir(), (folder / "new/a.txt").write_bytes(b"old")
    seen = {path.encode(): describe_status((folder / path).stat()) for path in ("new", "new/a.txt")}
    shutil.rmtree(folder / "new")
    changes = {b"new/a.txt": PathEntry(EntryKind.FILE, b"half", 0o644, source=b"new/a.txt")}
    Destination(folder, BlobStore(folder.parent / "blobs"), "job").apply(Attempt(changes, seen, is_finished=False), "1")
    assert read_tree(folder) == {"new": None, "new/a.conflict-1.txt": b"half"}
    assert not undo_job(list_journals()).missing and not read_tree(folder)


def test_a_path_that_is_as_long_as_the_system_allows_arrives(folder):
    name = "x" * min(200, (SYSTEM.path_length_max or 4000) - len(str(folder / "a")) - 1)
    apply(folder, describe(tree := {"a": None, f"a/{name}": b"long"}))
    assert read_tree(folder) == tree


@pytest.mark.processes
@pytest.mark.skipif(SYSTEM.can_remove_open_files, reason=NOT_APPLICABLE + "needs Windows")
def test_a_new_folder_waits_for_a_scanner(folder):
    def scan(_frame, event, function):
        if event == "c_call" and function is os.rename and not scanned:
            scanned.extend(file.open("rb") for file in folder.glob(".*.part/part0/0.txt"))
            threading.Timer(2, lambda: [file.close() for file in scanned]).start()

    scanned = []
    sys.setprofile(scan)
    try:
        apply(folder, describe(make_tree(5)))
    finally:
        sys.setprofile(None)
    assert scanned and read_tree(folder) == make_tree(5)


@pytest.mark.slow
def test_other_threads_commit_between_groups(folder):
    destination = Destination(folder, BlobStore(folder.parent / "blobs"), "job")
    trees = [make_tree(1, f"new{number}") for number in range(240)]

    def commit(tree):
        assert isinstance(destination.apply(Attempt(describe(tree), {}), "1"), AppliedAttempt)

    with ThreadPoolExecutor(1) as other:
        singles = other.map(commit, trees[120:])
        for start in range(0, 120, 3):
            with destination.grouped():
                list(map(commit, trees[start : start + 3]))
        list(singles)
    assert read_tree(folder) == dict(ChainMap(*trees))
    assert not undo_job(list_journals()).missing and not read_tree(folder)


def prepare_unpacking(folder, *, deletes_archive):
    """Return an action that unpacks an archive, and the trees before and after it."""
    (folder / "archive").write_bytes(b"archive")
    before, tree = read_tree(folder), make_tree(12)
    changes = describe(tree) | ({b"archive": ABSENT_ENTRY} if deletes_archive else {})
    seen = {b"archive": describe_status((folder / "archive").stat())}
    return lambda: (apply(folder, changes, seen), sync_all_groups()), before, tree if deletes_archive else before | tree


@pytest.mark.processes
@needs_fork
@pytest.mark.parametrize("deletes_archive", [False, True])
def test_a_killed_commit_leaves_the_whole_folder_or_nothing(folder, deletes_archive):
    outcomes = Counter()
    for moment in range(1, 1000, 3):
        (place := folder / str(moment)).mkdir()
        action, before, after = prepare_unpacking(place, deletes_archive=deletes_archive)
        has_ended = kill_during(action, moment) is not None
        recover()
        assert read_tree(place) in (before, after), moment
        outcomes[read_tree(place) == after] += 1
        if has_ended:
            break
    assert has_ended and outcomes[True] > 1 and outcomes[False] > 1


@pytest.mark.processes
@needs_fork
@pytest.mark.parametrize("deletes_archive", [False, True])
@pytest.mark.parametrize("cuts", [6, pytest.param(60, marks=pytest.mark.long)])
def test_a_power_cut_leaves_the_whole_folder_or_nothing(tmp_path, monkeypatch, cuts, deletes_archive):
    disk, outcomes = DiskImage(tmp_path / "image", tmp_path / "disk", 32), Counter()
    monkeypatch.setenv("XDG_STATE_HOME", str(disk.folder / "state"))
    with disk.connected():
        blanks = [disk.cut_power() for _ in range(cuts)]
    for seed, blank in enumerate(blanks):
        chance, folder = random.Random(seed), disk.folder / "work"
        with disk.connected(blank):
            folder.mkdir()
            action, before, after = prepare_unpacking(folder, deletes_archive=deletes_archive)
            disk.sync()
            kill_during(action, 30 + 240 * seed // cuts)
            disk.write_back(file for file in sorted(disk.folder.rglob("*")) if chance.random() < 0.3)
            copy = disk.cut_power()
        with disk.connected(copy):
            recover()
            assert read_tree(folder) in (before, after), seed
            outcomes[read_tree(folder) == after] += 1
            assert not undo_job(list_journals()).missing and read_tree(folder) == before, seed
    for image in tmp_path.glob("image*"):
        image.unlink()
    assert outcomes[True] and outcomes[False]


@pytest.mark.processes
@needs_fork
def test_many_files_are_durable_when_their_job_ends(tmp_path, monkeypatch):
    """So many are synced by one call for their whole disk."""
    disk, tree = DiskImage(tmp_path / "image", tmp_path / "disk", 32), make_tree(300)
    monkeypatch.setenv("XDG_STATE_HOME", str(disk.folder / "state"))
    with disk.connected():
        (folder := disk.folder / "work").mkdir()
        kill_during(lambda: (apply(folder, describe(tree)), sync_all_groups()), 0)
        copy = disk.cut_power()
    with disk.connected(copy):
        assert read_tree(folder) == tree
    for image in tmp_path.glob("image*"):
        image.unlink()
