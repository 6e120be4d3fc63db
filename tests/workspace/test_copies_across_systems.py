"""Runs in copies give the result of a plain run, whatever the system and its disk can notice.

These tests also run under Wine. On Linux, the other systems are imitated by taking away what they lack.
"""

import contextlib
import ctypes
import json
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from meshwit.files.blob_store import BlobStore
from meshwit.programs import execution
from meshwit.pycall.served_folder import ServedFolder
from meshwit.pycall.worker.file_accesses import FileAccesses
from meshwit.pycall.worker.folder_mirror import FolderAccess
from meshwit.system import SYSTEM, file_replacement
from meshwit.system.disks import file_attributes
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.entries import ContentPacker
from meshwit.workspace.folder_listing import DEEP_ENTRIES_MAX
from tests.netlab import require_netlab
from tests.portability import IS_WINDOWS, needs_linux
from tests.selection import NOT_APPLICABLE
from tests.workspace.both_ends import PYTHON, BothEnds

pytestmark = pytest.mark.processes

only_windows = pytest.mark.skipif(not IS_WINDOWS, reason=NOT_APPLICABLE + "needs Windows")
LARGE = b"1,2\n" * 300_000
START = "import ctypes, glob, json, os, pathlib, subprocess, sys, time\n"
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
        files.finish(None, commit=True, has_raised=False)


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


@pytest.mark.parametrize("is_home", [False, True])
@pytest.mark.parametrize(
    "spelling", ["json.dumps(path)", "pathlib.Path(path).as_posix()", "pathlib.Path(path).as_uri()", "repr(path)"]
)
def test_outputs_name_the_real_folder(ends, spelling, is_home):
    (scratch := ends.scratch / "José M").mkdir()
    ends.scratch, path = scratch, str(ends.folder / "out")
    script = f"path = os.path.abspath('out')\nopen(path, 'w', encoding='utf-8').write({spelling})"
    assert not ends.run(START + script, is_home=is_home).warnings
    expected = eval(spelling, {"json": json, "pathlib": sys.modules["pathlib"], "path": path})
    assert Path(path).read_text(encoding="utf-8") == expected


@pytest.mark.parametrize("written", ["os.getcwd().encode('utf-16')", "os.getcwd().replace(os.sep, '|').encode()"])
def test_a_spelling_that_stays_causes_a_warning(ends, written):
    [warning] = ends.run(START + f"open('out', 'wb').write({written})").warnings
    assert warning.code == "copy-path"


class TestLongPaths:
    """Wine and Linux can create such files. The runs ask like a program that cannot use them."""

    SCRIPT = START + "print([len(os.path.abspath(name)) < 260 for name in glob.glob('d*/*')])"

    @pytest.fixture(autouse=True)
    def long_path(self, ends, monkeypatch):
        if not IS_WINDOWS:
            monkeypatch.setattr(SYSTEM, "path_length_max", 259, raising=False)
        self.name = "d" * 60 + "/" + "f" * (250 - 62 - len(str(ends.folder)))

    def test_the_callers_device_works_in_place(self, ends):
        ends.write({self.name: b"1"})
        check(ends, self.SCRIPT, ["in place"], is_home=True)

    def test_a_worker_refuses(self, ends):
        ends.write({self.name: b"1"})
        with pytest.raises(OSError, match="more than 259 characters"):
            ends.run(self.SCRIPT)

    def test_an_output_is_made_in_place(self, ends):
        ends.write({"d" * 60 + "/x": b""})
        script = f"assert len(os.path.abspath({self.name!r})) < 260\nopen({self.name!r}, 'w')"
        assert not ends.run(START + script, is_home=True).reply.failure
        assert (ends.folder / self.name).exists()


@only_windows
class TestHeldFiles:
    """A handle of this process stands in for a virus scanner. It is released after the short retries have failed."""

    @pytest.fixture
    def hold(self, monkeypatch):
        held, rounds, sleep = [], [], file_replacement.time.sleep

        def wait(seconds):
            rounds.append(sleep(seconds / 10))
            while len(rounds) % 120 == 0 and held:
                held.pop().close()

        monkeypatch.setattr(file_replacement, "time", SimpleNamespace(**vars(file_replacement.time) | {"sleep": wait}))
        yield lambda file: held.append(file.open("rb"))
        for file in held:
            file.close()

    @pytest.mark.parametrize("change", ["open('a', 'w').write('new')", "os.remove('a')", "os.rename('a', 'b')"])
    def test_changes_wait_for_a_file_in_the_folder(self, ends, hold, change):
        ends.write({"a": b"old"})
        ends.run_plainly(START + change)
        hold(ends.folder / "a")
        assert not ends.run(START + change).reply.failure
        found, expected = (
            {file.name: file.read_bytes() for file in folder.iterdir()}
            for folder in (ends.folder, ends.base / "plain/work")
        )
        assert found == expected

    def test_a_held_output_does_not_return_with_the_next_run(self, ends, hold):
        workspace = Workspace(ends.scratch, store := BlobStore(ends.base / "blobs"))
        (workspace.folder / "out").write_bytes(b"first")
        hold(workspace.folder / "out")
        assert list(workspace.collect(ContentPacker(store)).changes) == [b"out"]
        assert workspace.collect(ContentPacker(store)).changes == {}

    def test_the_output_is_kept_if_a_file_stays_open(self, ends, monkeypatch):
        monkeypatch.setattr(file_replacement, "HELD_S_MAX", 0, raising=False)
        ends.write({"a.txt": b"old"})
        with (ends.folder / "a.txt").open("rb"):
            assert "a.conflict-1.txt" in ends.run("open('a.txt', 'w').write('new')").reply.error
        assert [(ends.folder / name).read_bytes() for name in ("a.txt", "a.conflict-1.txt")] == [b"old", b"new"]


@only_windows
@pytest.mark.parametrize("is_home", [False, True])
@pytest.mark.parametrize(("name", "before", "after"), [("a", 0, 2), ("a", 2, 0), ("d", 0, 2), ("new", 0, 2)])
def test_hiding_a_file_on_windows(ends, name, before, after, is_home):
    ends.write({"a": b"1", "d/x": b"1"})
    ends.words = name
    if before:
        ctypes.windll.kernel32.SetFileAttributesW(str(ends.folder / name), before)
    script = f"os.path.exists({name!r}) or open({name!r}, 'w').close()\n"
    ends.run(START + script + f"ctypes.windll.kernel32.SetFileAttributesW({name!r}, {after or 128})", is_home=is_home)
    assert (ends.folder / name).stat().st_file_attributes & 2 == after


@needs_linux("functions for extended attributes in Python")
class TestExtendedAttributes:
    @pytest.fixture(params=["linux", "macos"], autouse=True)
    def system(self, request, monkeypatch):
        """The stand-in has the functions of listxattr(2), getxattr(2) and setxattr(2) on macOS, with their options."""
        libc = ctypes.CDLL(None)
        stand_in = SimpleNamespace(
            listxattr=lambda path, names, size, options: libc.listxattr(path, names, size),
            getxattr=lambda path, name, value, size, position, options: libc.getxattr(path, name, value, size),
            setxattr=lambda path, name, value, size, position, options: libc.setxattr(path, name, value, size, 0),
        )
        if request.param == "macos":
            monkeypatch.setattr(file_attributes, "load_macos_library", lambda: stand_in)

    @pytest.mark.parametrize("is_home", [False, True])
    @pytest.mark.parametrize("name", ["a", "d"])
    @pytest.mark.parametrize("clears", [False, True])
    def test_a_change_reaches_the_file(self, ends, name, clears, is_home):
        ends.write({"a": b"1", "d/x": b"1"})
        ends.words = name
        os.setxattr(ends.folder / name, "user.tag", b"red")
        clear = "[os.removexattr(sys.argv[1], name) for name in os.listxattr(sys.argv[1])]"
        ends.run(START + (clear if clears else "os.setxattr(sys.argv[1], 'user.tag', b'blue')"), is_home=is_home)
        found = [os.getxattr(ends.folder / name, each) for each in os.listxattr(ends.folder / name)]
        assert found == ([] if clears else [b"blue"])

    def test_other_work_on_such_a_file_stays_on_the_worker(self, ends):
        ends.write({"a": b"1"})
        ends.words = "a"
        os.setxattr(ends.folder / "a", "user.tag", b"red")
        check(ends, "print(open('a').read())", ["worker"])


@pytest.mark.parametrize("is_home", [False, True])
@pytest.mark.parametrize("lists_parent", [False, True])
def test_one_search_by_an_administrator_costs_one_repeat(ends, lists_parent, is_home):
    """The run plays the other program in its first attempt."""
    ends.write(FILES)
    script = f"""
if not os.path.exists(flag := {str(ends.base / "searched")!r}):
    open(flag, 'w').close()
    for private in glob.glob({str(ends.scratch / "workspace-*")!r}):
        os.chmod(private, 0o700)
        list(os.walk(private))
print({lists_parent} and os.listdir('..') and 1)"""
    ends.run(START + script, is_home=is_home)
    place = "home" if is_home else "worker"
    assert ends.places[:2] == [place, place] and (ends.places[-1] == "in place") == lists_parent
