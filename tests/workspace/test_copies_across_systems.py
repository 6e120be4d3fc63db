"""Runs in copies give the result of a plain run, whatever the system and its disk can notice.

These tests also run under Wine. On Linux, the other systems are imitated by taking away what they lack.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys

import pytest

from meshwit.files.blob_store import BlobStore
from meshwit.programs import execution
from meshwit.pycall.served_folder import ServedFolder
from meshwit.pycall.worker.file_accesses import FileAccesses
from meshwit.pycall.worker.folder_mirror import FolderAccess
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.folder_listing import DEEP_ENTRIES_MAX
from tests.netlab import require_netlab
from tests.portability import needs_linux
from tests.workspace.both_ends import PYTHON, BothEnds

LARGE = b"1,2\n" * 300_000
START = "import glob, os, sys, time\n"
READ = START + "print([(name, open(name, 'rb').read().count(b'1')) for name in sorted({}) if os.path.isfile(name)])"


@pytest.fixture
def ends(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("PATH", f"{PYTHON.parent}{os.pathsep}{os.environ['PATH']}")
    execution._workspace.discard()
    yield BothEnds(tmp_path_factory.mktemp("e"))
    execution._workspace.discard()


@pytest.fixture
def without_guards(monkeypatch):
    """Windows and macOS have no leases, and their links show no access times."""
    if sys.platform == "linux":
        monkeypatch.setattr("fcntl.F_SETLEASE", -1)
        monkeypatch.setattr(os, "supports_follow_symlinks", os.supports_follow_symlinks - {os.utime})


@pytest.fixture
def without_access_times(ends):
    require_netlab()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "noatime", "tmpfs", ends.scratch], check=True)
    yield
    execution._workspace.discard()
    subprocess.run(["umount", "-l", ends.scratch], check=True)


def check(ends, script, places, **options):
    expected = ends.run_plainly(script)
    assert ends.run(script, **options).reply.stdout == expected
    assert ends.places == places


FILES = {"a.csv": b"1", "b.csv": LARGE, ".env": b"1", ".config/x/y": b"11", "../up.ini": b"1", "../lib/z": b"1"}


@pytest.mark.usefixtures("without_guards")
@pytest.mark.parametrize(
    ("script", "places"),
    [
        pytest.param(READ.format("glob.glob('*.csv')"), ["worker", "worker"], id="large file"),
        pytest.param(READ.format("['.env']"), ["worker", "home"], id="hidden file"),
        pytest.param(READ.format("['.config/x/y']"), ["worker", "home"], id="deep in a hidden folder"),
        pytest.param(
            START + "print([e.stat().st_size for e in os.scandir() if e.name == 'b.csv'])", ["worker"], id="size"
        ),
        pytest.param(START + "print(sorted(len(names) for _, _, names in os.walk('.')))", ["worker"], id="all names"),
        pytest.param(READ.format("['a.csv']"), ["worker"], id="none of them"),
    ],
)
def test_a_worker_misses_no_file(ends, script, places):
    ends.write(FILES)
    check(ends, script, places)


@pytest.mark.usefixtures("without_guards")
@pytest.mark.parametrize("names", ["['../up.ini']", "glob.glob('../lib/*')"])
@pytest.mark.parametrize("is_home", [False, True])
def test_files_above_the_folder_are_not_missed(ends, names, is_home):
    ends.write(FILES)
    expected = ends.run_plainly(READ.format(names))
    assert ends.run(READ.format(names), is_home=is_home).reply.stdout == expected


@pytest.mark.usefixtures("without_guards")
def test_a_local_copy_has_all_files(ends):
    ends.write(FILES)
    check(ends, READ.format("[*glob.glob('*.csv'), '.env', '.config/x/y']"), ["home"], is_home=True)


@pytest.mark.usefixtures("without_guards")
def test_a_run_that_reads_a_decoy_is_stopped(ends):
    ends.write(FILES)
    check(ends, START + "while not open('b.csv', 'rb').read(1).isdigit():\n    time.sleep(0.01)", ["worker", "worker"])


@pytest.mark.usefixtures("without_guards")
@pytest.mark.parametrize(
    "change", ["os.remove('b.csv')", "os.rename('b.csv', 'c.csv')", "open('b.csv', 'a').write('3')"]
)
def test_a_change_to_a_decoy_is_made_to_the_real_file(ends, change):
    ends.write(FILES)
    ends.run_plainly(START + change)
    ends.run(START + change)
    found, expected = (
        {file.name: file.read_bytes() for file in folder.glob("*.csv")}
        for folder in (ends.folder, ends.base / "plain/work")
    )
    assert found == expected


@pytest.mark.usefixtures("without_guards")
def test_a_run_that_cannot_be_repeated_gets_the_files_first(ends):
    ends.write(FILES)
    check(ends, READ.format("glob.glob('*.csv')"), ["worker"], allows_repeats=False)


class DirectAccess(FolderAccess):
    """Reaches the caller's folder without a peer in between."""

    def __init__(self, served):
        self._served = served

    def ask(self, query):
        answer = self._served.answer(query)
        assert not answer.refusal
        return answer


@pytest.mark.usefixtures("without_guards")
@pytest.mark.parametrize("names", ["glob.glob('*.csv')", "['.config/x/y']", "['a.csv']"])
def test_a_program_of_a_python_call_misses_no_file(ends, names):
    ends.write(FILES | {"s.py": READ.format(names).encode()})
    store = BlobStore(ends.base / "blobs")
    files = FileAccesses(workspace := Workspace(ends.scratch, store), store)
    files.access = DirectAccess(ServedFolder(ends.folder, store, os.environ))
    files.start(words := [str(PYTHON), "-B", "s.py"], ".")
    printed = subprocess.check_output(words, cwd=workspace.folder, stdin=subprocess.DEVNULL)
    is_right = printed == ends.run_plainly(READ.format(names))
    assert is_right == (names == "['a.csv']")
    with contextlib.nullcontext() if is_right else pytest.raises(ValueError, match="which was not sent"):
        files.finish(commit=True, has_raised=False)


@needs_linux("speed for thousands of files under emulation")
@pytest.mark.usefixtures("without_guards")
@pytest.mark.parametrize(
    ("folder", "script", "places"),
    [
        ("data/deep", READ.format("['data/deep/7']"), ["worker", "worker"]),
        (".git/objects", "print(1)", ["worker"]),
        (".git/objects", START + "print(len(os.listdir('.git/objects')))", ["worker", "home"]),
    ],
    ids=["data is listed", "a large hidden folder is no obstacle", "its listing is noticed"],
)
def test_folders_that_usually_get_a_guard(ends, folder, script, places):
    ends.write({f"{folder}/{number}": b"1" for number in range(DEEP_ENTRIES_MAX + 1)})
    check(ends, script, places)


@needs_linux("mounts")
@pytest.mark.usefixtures("without_access_times")
class TestWithoutAccessTimes:
    def test_leases_notice_a_file_in_a_hidden_folder(self, ends):
        ends.write(FILES)
        check(ends, READ.format("['.config/x/y']"), ["worker", "home"])

    @pytest.mark.usefixtures("without_guards")
    def test_a_worker_gets_all_files_first(self, ends):
        ends.write({"a.csv": b"1", "b.csv": LARGE, "sub/c.csv": LARGE})
        check(ends, READ.format("glob.glob('**/*.csv', recursive=True)"), ["worker"])

    @pytest.mark.usefixtures("without_guards")
    def test_a_worker_that_may_not_get_them_refuses(self, ends):
        ends.write(FILES)
        with pytest.raises(OSError, match="no access times"):
            ends.run(READ.format("['.env']"))
        assert ends.places == []
