"""Files that are replaced while others read them."""

import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest

from meshwit.peer.control import runtime_file
from meshwit.system import SYSTEM, file_replacement
from meshwit.system.file_replacement import read_start, replace_file, replace_with_same_content


def test_a_reader_sees_the_old_or_the_new_content(tmp_path):
    target = tmp_path / "file"
    target.write_bytes(b"0" * 1000)
    seen = set()
    ends = threading.Event()

    def read():
        while not ends.is_set():
            seen.add(read_start(target, 2000))
            ends.wait(0.001)

    with ThreadPoolExecutor(1) as pool:
        reader = pool.submit(read)
        try:
            for number in range(300):
                beside = tmp_path / "beside"
                beside.write_bytes(str(number % 10).encode() * 1000)
                replace_file(beside, target)
        finally:
            ends.set()
        reader.result()
    assert seen <= {str(number).encode() * 1000 for number in range(10)}


@pytest.mark.parametrize("period_s", [0.001, 0.0025, 0.01])
def test_retries_avoid_lockstep_with_polling_reader(tmp_path, monkeypatch, period_s):
    waits, replace, state = [], os.replace, random.getstate()

    def replace_unless_open(source, target):
        if (sum(waits) / period_s + 0.25) % 1 < 0.5:
            raise PermissionError("the reader has the file open for half of each period")
        replace(source, target)

    (tmp_path / "new").write_bytes(b"new")
    with monkeypatch.context() as windows:
        windows.setattr(SYSTEM, "can_remove_open_files", False)
        windows.setattr(os, "replace", replace_unless_open)
        windows.setattr(file_replacement, "time", SimpleNamespace(sleep=waits.append))
        replace_file(tmp_path / "new", tmp_path / "file")
    assert waits and (tmp_path / "file").read_bytes() == b"new"
    assert random.getstate() == state


def test_retries_outlast_a_reader_that_wakes_with_the_writer(tmp_path, monkeypatch):
    refusals, replace = [PermissionError()] * 10, os.replace

    def replace_unless_open(source, target):
        if refusals:
            raise refusals.pop()
        replace(source, target)

    (tmp_path / "new").write_bytes(b"new")
    with monkeypatch.context() as windows:
        windows.setattr(SYSTEM, "can_remove_open_files", False)
        windows.setattr(os, "replace", replace_unless_open)
        windows.setattr(file_replacement, "time", SimpleNamespace(sleep=lambda _: refusals.append(PermissionError())))
        replace_file(tmp_path / "new", tmp_path / "file")
    assert (tmp_path / "file").read_bytes() == b"new"


@pytest.mark.parametrize(("owner", "name"), [(os, "replace"), (Path, "open")], ids=["writing", "reading"])
def test_runtime_file_survives_transient_denials(tmp_path, monkeypatch, owner, name):
    refusals = [PermissionError("another program uses the file")] * 3
    real = getattr(owner, name)

    def refusing(*arguments):
        if refusals:
            raise refusals.pop()
        return real(*arguments)

    content = runtime_file.RuntimeFile(7723, "token", os.getpid())
    with monkeypatch.context() as windows:
        windows.setattr(SYSTEM, "can_remove_open_files", False)
        windows.setattr(owner, name, refusing)
        runtime_file.write(tmp_path, content)
        found = runtime_file.read(tmp_path)
    assert (found, refusals) == (content, [])


def test_runtime_file_is_withdrawn_despite_open_reader(tmp_path):
    content = runtime_file.RuntimeFile(7723, "token", os.getpid())
    runtime_file.write(tmp_path, content)
    with (tmp_path / runtime_file.FILE_NAME).open("rb"):
        runtime_file.remove(tmp_path, content)
        assert runtime_file.read(tmp_path) is None


def test_persistent_denial_raises(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "folder").mkdir()
    with pytest.raises((PermissionError, IsADirectoryError)):
        replace_file(tmp_path / "file", tmp_path / "folder")


def test_same_content_is_stored_despite_open_reader(tmp_path):
    for name in ("new", "stored"):
        (tmp_path / name).write_bytes(b"content")
    with (tmp_path / "stored").open("rb"):
        replace_with_same_content(tmp_path / "new", tmp_path / "stored")
    assert {each.name: each.read_bytes() for each in tmp_path.iterdir()} == {"stored": b"content"}
