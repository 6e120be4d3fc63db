"""A full disk is named, with what can go."""

import errno
import sys

import pytest

from meshwit.peer.trust import private_files
from meshwit.peer.trust.errors import TrustError
from meshwit.system.full_disk import full_disk, is_full


def test_the_disk_and_the_folder_are_named(tmp_path):
    what, why, do = full_disk(tmp_path / "not" / "there")
    assert "is full" in what and str(tmp_path) in why
    assert "remove files" in do
    assert not is_full(OSError(errno.EACCES, "Permission denied"))


@pytest.mark.skipif(sys.platform != "linux", reason="the variable names the cache on Linux")
@pytest.mark.parametrize(("size", "is_named"), [(1000, False), (200_000_000, True)])
def test_large_cache_is_suggested_for_removal(tmp_path, monkeypatch, size, is_named):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    blobs = tmp_path / "meshwit" / "blobs"
    blobs.mkdir(parents=True)
    with (blobs / "film").open("wb") as file:
        file.truncate(size)
    named = f"; {blobs.parent} holds 0.2 GB: see `meshwit cache`" if is_named else ""
    assert full_disk(tmp_path / "home").do == f"remove files that you do not need from it{named}"


def test_private_file_write_reports_full_disk(tmp_path, monkeypatch):
    def full(descriptor):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("os.fsync", full)
    with pytest.raises(TrustError, match="is full"):
        private_files.save_private(tmp_path / "key.pem", b"x")
