"""Commands that are typed or run on Windows. The rules for text are checked on every system."""

import contextlib
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path, PureWindowsPath

import pytest

from meshwit.client.each.expansion.windows_paths import keep_backslashes
from meshwit.client.each.inputs import spread_records
from meshwit.files.blob_store import BlobStore
from meshwit.plugins.programs.script_runs import ScriptRun
from meshwit.programs.messages import RunRequest
from meshwit.programs.portability.differing_tools import CallerTools
from meshwit.programs.process import run_process, shell_arguments
from meshwit.programs.recorded_commands import CommandPlan
from meshwit.programs.run_host import RunHost, check_device
from meshwit.programs.run_preparation import CallerFolder
from meshwit.programs.run_variables import adapt_variables
from meshwit.programs.templates import Inputs
from meshwit.system import SYSTEM
from meshwit.system.windows import Windows
from meshwit.workspace.copies.snapshots import FolderSnapshot, is_current
from tests.portability import IS_WINDOWS, needs_posix
from tests.selection import NOT_APPLICABLE

pytestmark = pytest.mark.processes

only_windows = pytest.mark.skipif(not IS_WINDOWS, reason=NOT_APPLICABLE + "needs Windows")


@needs_posix("sh")
@pytest.mark.parametrize(
    ("typed", "received"),
    [
        (r"C:\Tools\x.exe out\b.txt", "C:/Tools/x.exe out/b.txt"),
        (r"--log=data\new -IC:\sdk ..\x \\nas\share\a", "--log=data/new -IC:/sdk ../x //nas/share/a"),
        (r'"C:\Program Files\x" data\*.none', "C:/Program Files/x data/*.none"),
        (r"\d+ a\tb foo\.txt 's/\./x/' " + r'"\w"', r"\d+ a\tb foo\.txt s/\./x/ \w"),
        (r"\; \$HOME it\'s", "; $HOME it's"),
    ],
)
def test_backslashes_reach_the_program_or_become_slashes(typed, received, tmp_path, monkeypatch):
    (tmp_path / "data").mkdir()
    monkeypatch.chdir(tmp_path)
    printed = subprocess.check_output(["sh", "-c", f"printf '%s ' {keep_backslashes(typed)}"], text=True)
    assert printed == received + " "


def test_patterns_are_expanded_unless_a_shell_has_done_so(tmp_path, monkeypatch):
    for name in ("b.dat", "a[1].dat", "a1.dat"):
        (tmp_path / name).touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("MSYSTEM", raising=False)
    words = ["*.dat", "a[1].dat", "*.none"]
    assert Windows().expand_patterns(words) == ["a1.dat", "a[1].dat", "b.dat", "a[1].dat", "*.none"]
    monkeypatch.setenv("MSYSTEM", "MINGW64")
    assert Windows().expand_patterns(words) == words


@pytest.mark.parametrize(
    ("pattern", "listed"),
    [("*.dat", ["a.dat", "B.dat", "c.dat", "_d.dat"]), ("*/x", ["Sub/x", "sub-2/x", "Top/x"])],
)
def test_patterns_give_the_order_of_dir(pattern, listed, tmp_path, monkeypatch):
    """NTFS keeps the names of each folder sorted by their upper case."""
    for name in listed:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("MSYSTEM", raising=False)
    assert [path.replace(os.sep, "/") for path in Windows().expand_patterns([pattern])] == listed


@pytest.mark.parametrize(
    "value", [r"out\sub\a.txt", r"C:\new.d\a", r"C:\a.tar.gz", "C:/a.txt", "C:a.txt", r"\\nas\share\b\a.txt", "a.txt"]
)
def test_any_leader_splits_the_inputs_of_windows_as_its_paths(value):
    plan = CommandPlan(b"{/}|{/.}|{//}|{.}", [], b"{}", False, [], [], None, (), 0, 1, "", None, True, system="windows")
    *parts, folder, without_extension = plan.template.text(Inputs([value])).split("|")
    path = PureWindowsPath(value)
    assert parts == [path.name, path.stem] and PureWindowsPath(folder) == path.parent
    assert without_extension == value.removesuffix(path.suffix)


def test_a_backslash_from_another_system_separates_nothing():
    plan = CommandPlan(b"{/} {//} {.}", [], b"{}", False, [], [], None, (), 0, 1, "", None, True, system="linux")
    assert plan.template.text(Inputs([r"x/a.b\c"])) == r"a.b\c x x/a"


def test_a_script_from_windows_names_its_files_for_any_device(tmp_path):
    (tmp_path / "sub").mkdir()
    (tmp_path / "sub" / "a.txt").touch()
    folder = CallerFolder(tmp_path, BlobStore(tmp_path / "blobs"), {})
    folder.system = CallerTools("windows", shutil.which)
    command, _, _ = ScriptRun("x {1} {2/.} {3}", [r"sub\a.txt", r"new\b.txt", r"\d+"]).expand(folder)
    assert shlex.split(command) == ["x", "sub/a.txt", "b", r"\d+"]


def test_filled_commands_fit_on_windows():
    names = [f"photos/{number:08}.jpg" for number in range(9000)]
    groups = list(spread_records(([name] for name in names), 1, "convert {}"))
    assert [name for group in groups for name in group] == names
    assert max(len(" ".join(["convert", *group])) for group in groups) < 32_767


@pytest.mark.skipif(not shutil.which("sh"), reason="needs sh")
def test_a_command_in_a_file_has_the_same_result(tmp_path, monkeypatch):
    monkeypatch.setattr(SYSTEM, "shell_alters_arguments", True)
    text = "a\\\\b " * 40_000  # more than any system allows in one argument
    (tmp_path / "in").write_bytes(b"input")
    with contextlib.ExitStack() as stack:
        source, output = (
            stack.enter_context((tmp_path / "in").open("rb")),
            stack.enter_context(open(tmp_path / "o", "wb")),
        )
        arguments = shell_arguments(f"cat; printf %s '{text}'; exit 3", None)
        assert run_process(arguments, tmp_path, os.environ, [source, output, output], None).code == 3
    assert (tmp_path / "o").read_text() == "input" + text


def test_system_folders_are_left_out_for_other_systems(monkeypatch):
    monkeypatch.setenv("SYSTEMROOT", r"C:\Windows")
    path = r"C:\WINDOWS\system32;C:\Git\usr\bin;C:\Users\a\AppData\Local\Microsoft\WindowsApps\;C:\WindowsTools"
    assert Windows().portable_search_path(path) == r"C:\Git\usr\bin;C:\WindowsTools"


def test_a_program_of_system32_is_not_replaced_by_its_namesake(tmp_path):
    def check(caller):
        host, request = RunHost("far", None, tmp_path, False, caller), RunRequest(b"find x", programs=["find"])
        check_device(request, host, adapt_variables(request, host).variables["PATH"])

    windows, linux = {"OS": "Windows_NT"}, {}
    check(windows if IS_WINDOWS else linux)
    if not (IS_WINDOWS and shutil.which("sh")):  # Git brings the other `find`
        with pytest.raises(FileNotFoundError, match="find"):
            check(linux if IS_WINDOWS else windows)


@only_windows
def test_scripts_are_executable_for_other_systems(tmp_path):
    (folder := tmp_path / "work").mkdir()
    for name, content in {"solve.sh": b"#!/bin/sh\n", "notes": b"# notes"}.items():
        (folder / name).write_bytes(content)
    snapshot = FolderSnapshot(folder, BlobStore(tmp_path / "blobs"), with_small_files=False)
    entries = snapshot.view(["solve.sh", "notes"], [], []).entries
    assert (entries[b"solve.sh"].mode & 0o100, entries[b"notes"].mode & 0o100) == (0o100, 0)
    assert entries[b"solve.sh"].content == b"#!/bin/sh\n"
    assert is_current(entries[b"solve.sh"], (folder / "solve.sh").stat())


@only_windows
def test_only_inputs_are_expanded(tmp_path):
    for name in ("a.dat", "b.dat"):
        (tmp_path / name).touch()
    words = ["each", "--dry-run", "--with", "*.dat", r"C:\Tools\x.exe", "{}", r"out\{.}.txt", "*.dat", ":::", "*.dat"]
    environment = {name: value for name, value in os.environ.items() if name != "MSYSTEM"}
    environment["MESHWIT_HOME"] = str(tmp_path / "home")
    printed = subprocess.check_output([sys.executable, "-m", "meshwit", *words], cwd=tmp_path, env=environment)
    assert printed.decode().splitlines() == [f"C:/Tools/x.exe {name}.dat out/{name}.txt *.dat" for name in "ab"]


def run_each(folder, search_path, *words):
    environment = {name: value for name, value in os.environ.items() if name != "MSYSTEM"}
    environment["MESHWIT_HOME"] = str(folder.parent / "home")
    environment["PROGRAMFILES"] = environment["PROGRAMW6432"] = str(folder.parent)  # the second overrides the first
    environment["PATH"] = os.pathsep.join([*map(str, search_path), sys.base_prefix, rf"{sys.base_prefix}\Library\bin"])
    folder.mkdir()
    command = [sys.executable, "-m", "meshwit", "each", *words]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)


@only_windows
def test_inputs_that_do_not_exist_yet_are_split_as_paths(tmp_path):
    words = ["--dry-run", "--plus", "x", "{/}", "{//}", "{/..}", "{+/}", ":::", r"new\a.tar.gz"]
    assert run_each(tmp_path / "work", [], *words).stdout == "x a.tar.gz new a new\n"


@only_windows
@pytest.mark.parametrize(("root", "beside"), [("Tools", "cmd"), ("Tools", "mingw64/bin"), ("Git", "")])
def test_the_shell_of_git_is_found_although_it_is_not_on_the_path(root, beside, tmp_path):
    """The stand-in has the layout of Git for Windows, but its `sh.exe` is a Python, so the command is Python code."""
    tools = tmp_path / root / "usr" / "bin"
    tools.mkdir(parents=True)
    shutil.copy(Path(sys.base_prefix, "python.exe"), tools / "sh.exe")
    (tools / "pyvenv.cfg").write_text(f"home = {sys.base_prefix}\n")
    (tools / "sed.exe").touch()
    if beside:
        (tmp_path / root / beside).mkdir(parents=True)
        (tmp_path / root / beside / "git.exe").touch()
    code = "[print({}, __import__('shutil').which('sed'), __import__('os').environ['MSYS2_ARG_CONV_EXCL'])]"
    done = run_each(tmp_path / "work", [tmp_path / root / beside] if beside else [], code, ":::", "7")
    assert done.stdout.lower() == f"7 {tools / 'sed.exe'} *\n".lower(), done.stderr


@only_windows
@pytest.mark.parametrize(("command", "error"), [("ffmepg", "ffmepg is not installed"), ("echo", "Git for Windows")])
def test_without_a_shell_the_error_names_what_is_missing(command, error, tmp_path):
    done = run_each(tmp_path / "work", [], command, ":::", "7")
    assert done.returncode == 1 and error in done.stderr


@only_windows
def test_the_calls_for_power_and_sessions_are_accepted():
    with SYSTEM.stay_awake():
        assert SYSTEM.input_idle_s() >= 0
