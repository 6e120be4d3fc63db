"""Listing the files that a process has open, while it also waits on a pipe as a worker process does."""

import ctypes
import os
import subprocess
import sys
import threading

import psutil
import pytest

from meshwit.system import SYSTEM
from meshwit.system.disks.windows_handles import spell_path
from tests.selection import NOT_APPLICABLE

pytestmark = pytest.mark.processes

HOLDER = """
import os, sys
with open(sys.argv[1], "w"):
    print(os.getpid(), flush=True)  # on Windows, the Python of a virtual environment starts another process
    sys.stdin.read()
"""


def list_below(folder, process):
    files = SYSTEM.list_open_files(process)
    return {os.path.basename(file.path) for file in files if os.path.dirname(file.path) == str(folder)}


def test_own_files_are_listed_until_they_are_closed(tmp_path):
    folder, (reading, writing) = tmp_path.resolve(), os.pipe()
    (waiting := threading.Thread(target=os.read, args=(reading, 1))).start()
    try:
        with (folder / "Zürich 1.csv").open("w"), (folder / "log").open("a"):
            assert list_below(folder, psutil.Process()) == {"Zürich 1.csv", "log"}
        assert list_below(folder, psutil.Process()) == set()
        (folder / "log").unlink()  # Windows would refuse this if the listing had kept a handle
    finally:
        os.close(writing)
        waiting.join()
        os.close(reading)


def test_files_of_another_process_are_listed_until_it_ends(tmp_path):
    command = [sys.executable, "-c", HOLDER, (folder := tmp_path.resolve()) / "out.bin"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        process = psutil.Process(int(holder.stdout.readline()))
        assert list_below(folder, process) == {"out.bin"}
    try:
        assert list_below(folder, process) == set()  # Windows knows a process while anything refers to it
    except psutil.Error:
        assert not process.is_running()


@pytest.mark.skipif(sys.platform != "win32", reason=NOT_APPLICABLE + "needs Windows")
def test_windows_names_of_handles_become_usual_paths():
    assert ctypes.windll.kernel32.QueryDosDeviceW("C:", device := ctypes.create_unicode_buffer(260), 260)
    assert spell_path(rf"{device.value}\a b\c") == spell_path(r"\\?\C:\a b\c") == r"C:\a b\c"
    assert spell_path(r"\\?\UNC\nas\share\c") == r"\\nas\share\c"
    assert spell_path(rf"{device.value}999\c") == spell_path("") == ""
