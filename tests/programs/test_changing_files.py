"""A file of the caller changes at each possible moment while a function's process fetches it."""

import contextlib
import itertools
import os
import sys
from types import SimpleNamespace

import pytest

from meshwit.files.blob_store import BlobStore
from meshwit.pycall.served_folder import Describe, ServedFolder
from meshwit.pycall.worker.folder_mirror import FolderMirror
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.folder_listing import staging_name


def moments(change):
    """Contexts in which `change` follows the first file operation, then the second, until there are no more."""
    remaining = 0

    def count(frame, event, function):
        nonlocal remaining
        if event == "c_return" and function.__name__ in ("lstat", "fstat", "open", "read"):
            remaining -= 1
            if not remaining:
                change()

    @contextlib.contextmanager
    def moment():
        sys.setprofile(count)
        try:
            yield
        finally:
            sys.setprofile(None)
        if remaining > 0:
            change()

    for number in itertools.count(1):
        remaining = number
        yield moment()
        if remaining > 0:
            assert number > 3
            return


def append(file, data):
    with file.open("ab") as opened:
        opened.write(data)


@pytest.fixture
def log(tmp_path):
    (tmp_path / "home").mkdir()
    return tmp_path / "home/log"


def start_call(log):
    store = BlobStore(log.parents[1] / "blobs")
    served, workspace = ServedFolder(log.parent, store, {}), Workspace(log.parents[1], store)

    def ask(query):
        answer = served.answer(query)
        assert not answer.refusal
        return answer

    return FolderMirror(workspace, store, SimpleNamespace(ask=ask)), workspace.folder / log.name


@pytest.mark.slow
@pytest.mark.parametrize("lines", [1, 100_000])
def test_appends_do_not_conflict(log, lines):
    log.write_bytes(expected := b"old\n" * lines)
    for moment in moments(lambda: append(log, b"other\n")):
        mirror, copy = start_call(log)
        with moment:
            mirror.need(b"log")
        mirror.append_to(b"log")
        append(copy, b"own\n")
        mirror.finish(None, commit=True)
        expected += b"other\nown\n"
        assert log.read_bytes() == expected


@pytest.mark.skipif(os.name != "posix", reason="replaces an open file")
@pytest.mark.parametrize("new", [None, b"n", b"longer"])
def test_a_call_sees_the_old_or_the_new_file(log, new):
    def change():
        log.unlink()
        if new:
            log.write_bytes(new)

    seen = set()
    for moment in moments(change):
        log.write_bytes(b"old")
        mirror, copy = start_call(log)
        with moment:
            mirror.need(b"log")
        seen.add(copy.read_bytes() if copy.exists() else None)
    assert seen == {b"old", new}


def test_listing_spares_open_files_and_hides_staged_ones(log):
    log.write_bytes(b"old\n")
    mirror, copy = start_call(log)
    mirror.need(b"log")
    mirror.append_to(b"log")
    mirror.written.add(b"log")
    with copy.open("ab") as file:
        append(log, b"other\n")
        log.with_name(staging_name()).touch()
        mirror.fetch(Describe(listed=[b"."]))
        file.write(b"own\n")
    assert os.listdir(copy.parent) == ["log"]
    mirror.finish(None, commit=True)
    assert log.read_bytes() == b"old\nother\nown\n"


def test_a_rewritten_file_is_never_stored_under_a_wrong_hash(log, tmp_path):
    for number, moment in enumerate(moments(lambda: log.write_bytes(b"rewritten"))):
        log.write_bytes(b"old")
        store, blob = BlobStore(tmp_path / str(number)), None
        with moment, contextlib.suppress(OSError):
            blob = store.put_file(log)
        assert blob is None or store.handle(blob.read()) == blob
    assert blob.read() == b"old"
