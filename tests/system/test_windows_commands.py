"""Commands that are typed or run on Windows. The rules for text are checked on every system."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys

import pytest

from meshwit.client.each.expansion.windows_paths import keep_backslashes
from meshwit.client.each.inputs import spread_records
from meshwit.files.blob_store import BlobStore
from meshwit.programs.messages import RunRequest
from meshwit.programs.process import run_process, shell_arguments
from meshwit.programs.run_host import RunHost, check_device
from meshwit.programs.run_variables import adapt_variables
from meshwit.system import SYSTEM
from meshwit.system.windows import Windows
from meshwit.workspace.copies.snapshots import FolderSnapshot, is_current
from tests.portability import IS_WINDOWS, needs_posix
from tests.selection import NOT_APPLICABLE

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


@only_windows
def test_the_calls_for_power_and_sessions_are_accepted():
    with SYSTEM.stay_awake():
        assert SYSTEM.input_idle_s() >= 0
