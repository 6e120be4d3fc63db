"""Which paths are live, and what the journal keeps of a file that changes many times."""

import itertools
import os
import sys

import pytest

if sys.platform != "linux":
    pytest.skip("live files need a file view", allow_module_level=True)

from meshwit.files.blob_store import BlobStore
from meshwit.workspace.commits.job_reversal import undo_job
from meshwit.workspace.commits.journal import FolderJournal
from meshwit.workspace.commits.journal_folders import journal_path
from meshwit.workspace.commits.undo import count_kept_bytes
from meshwit.workspace.entries import ABSENT_ENTRY, EntryKind, PathEntry
from meshwit.workspace.file_view.live.commits import LiveCommits
from meshwit.workspace.live_paths import LivePaths, resolve_live_paths

WRITE = PathEntry(EntryKind.FILE, b"checkpoint", 0o644)
APPEND = PathEntry(EntryKind.APPENDED, b"line", 0o644)


@pytest.mark.parametrize(
    ("given", "path", "is_live"),
    [
        ("out/", "out/a/b", True),
        ("out", "output", False),
        ("out/log", "out", False),
        ("*.log", "a.log", True),
        ("*.log", "sub/a.log", False),
        ("run[1]/log", "run[1]/log", True),
        ("link/log", "real/log", True),
        ("link", "link", True),
        ("real/../log", "log", True),
    ],
)
def test_paths_are_matched_name_by_name(tmp_path, given, path, is_live):
    (tmp_path / "link").symlink_to("real")
    assert LivePaths(resolve_live_paths([given], tmp_path)).covers(os.fsencode(tmp_path / path)) == is_live


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_HOME", str(tmp_path / "home"))
    (tmp_path / "work").mkdir()
    return tmp_path / "work" / "state"


def apply(file, changes, job="job"):
    """Apply changes by turns, as the caller's peer and one of its worker processes do. Returns the journal."""
    store = BlobStore(file.parents[1] / "blobs")
    processes = [LiveCommits(os.fsencode(file.parent), store, job, "") for _ in range(2)]
    for change, process in zip(changes, itertools.cycle(processes)):
        process.commit({os.fsencode(file): change})
    return FolderJournal.open(journal_path(file.parent, job))


@pytest.mark.slow
@pytest.mark.parametrize("original", [None, b"original"])
def test_undo_reverses_every_sequence_of_changes(file, original):
    if original:
        file.write_bytes(original)
    for number, changes in enumerate(itertools.product([WRITE, APPEND, ABSENT_ENTRY], repeat=3)):
        assert not undo_job([apply(file, changes, f"job{number}")]).missing, changes
        assert [found.read_bytes() for found in file.parent.iterdir()] == ([original] if original else []), changes


def test_only_the_original_is_kept(file):
    file.write_bytes(b"original")
    assert count_kept_bytes(apply(file, [WRITE, WRITE, APPEND, ABSENT_ENTRY] * 3)) == len(b"original")


def test_version_of_the_user_between_two_checkpoints_is_kept(file):
    apply(file, [WRITE, WRITE])
    file.write_bytes(b"edited")
    undo_job([apply(file, [WRITE, WRITE])])
    assert file.read_bytes() == b"edited"
