"""Files that stored jobs refer to outlast a cache that is emptied, and go with the jobs."""

import os
import shutil
import tempfile
import time
from pathlib import Path

import pytest

from meshwit.files.blob_store import BlobStore


def test_pinned_files_survive_cache_clearing(tmp_path):
    store = BlobStore(tmp_path / "cache", promised=tmp_path / "profile" / "results")
    kept, other = store.put(b"a result"), store.put(b"anything")
    store.pin(kept.hash)
    shutil.rmtree(tmp_path / "cache")

    store.secure()
    assert store.path(kept).read_bytes() == b"a result"
    assert store.find(other.hash) is None

    shutil.rmtree(tmp_path / "cache")
    again = BlobStore(tmp_path / "cache", promised=tmp_path / "profile" / "results")
    again.pin(kept.hash)  # as a peer does when it starts
    assert again.path(kept).read_bytes() == b"a result"

    again.unpin(kept.hash)
    assert not [each for each in (tmp_path / "profile").rglob("*") if each.is_file()]


def test_files_of_removed_jobs_are_deleted(tmp_path):
    store = BlobStore(tmp_path / "cache", promised=tmp_path / "results")
    blob = store.put(b"a result")
    store.pin(blob.hash)
    after_a_crash = BlobStore(tmp_path / "cache", promised=tmp_path / "results")
    after_a_crash.hold()
    after_a_crash.allow_eviction()
    assert not [each for each in (tmp_path / "results").rglob("*") if each.is_file()]


def test_pin_before_fetch_preserves_file(tmp_path):
    store = BlobStore(tmp_path / "cache", promised=tmp_path / "results")
    blob = store.handle(b"a result")
    store.pin(blob.hash)  # by its job
    store.pin(blob.hash)  # by the fetch
    store.put(b"a result")
    store.unpin(blob.hash)
    shutil.rmtree(tmp_path / "cache")
    store.secure()
    assert store.path(blob).read_bytes() == b"a result"


@pytest.mark.skipif(not os.path.ismount("/dev/shm"), reason="needs a second file system")
def test_a_cache_on_another_disk_is_copied(tmp_path):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as other:
        store = BlobStore(Path(other) / "cache", promised=tmp_path / "results")
        blob = store.put(b"a result")
        store.pin(blob.hash)
        until = time.monotonic() + 30
        while not store.place_in(tmp_path / "results", blob.hash).exists() and time.monotonic() < until:
            time.sleep(0.01)
        assert store.place_in(tmp_path / "results", blob.hash).read_bytes() == b"a result"
        assert store.place_in(tmp_path / "results", blob.hash).stat().st_mode == store.path(blob).stat().st_mode


def test_pinned_file_is_served_after_cache_clearing(tmp_path):
    store = BlobStore(tmp_path / "cache", promised=tmp_path / "results")
    blob = store.put(b"a result")
    store.pin(blob.hash)
    shutil.rmtree(tmp_path / "cache")
    assert store.find(blob.hash).read_bytes() == b"a result"


def test_truncated_second_copy_is_recreated(tmp_path):
    store = BlobStore(tmp_path / "cache", promised=tmp_path / "results")
    blob = store.put(b"a result")
    store.pin(blob.hash)
    os.truncate(store.path(blob), 2)
    store.put(b"a result")
    store.pin(blob.hash)
    shutil.rmtree(tmp_path / "cache")
    assert store.find(blob.hash).read_bytes() == b"a result"
