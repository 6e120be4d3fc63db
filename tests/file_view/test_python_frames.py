"""The functions of a waiting Python are read from its memory."""

from __future__ import annotations

import subprocess
import sys
import sysconfig

import pytest

if sys.platform != "linux" or sys.maxsize < 2**32 or sysconfig.get_config_var("Py_GIL_DISABLED"):
    pytest.skip("needs /proc, and the default 64-bit build of CPython", allow_module_level=True)

from meshwit.system.mounting.python_frames import PythonFrame, PythonStack

SCRIPT = """
import os, threading
def wait():
    print(threading.get_native_id(), flush=True)
    os.read(0, 1)
def work():
    wait()
"""


def read_frames(*command):
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        return PythonStack(int(process.stdout.readline())).read_top(lambda frame: frame.function == b"work")


@pytest.mark.parametrize("start", ["work()", "threading.Thread(target=work).start()"])
def test_the_innermost_functions_are_found(start):
    expected = [PythonFrame(b"<string>", b"wait"), PythonFrame(b"<string>", b"work")]
    assert read_frames(sys.executable, "-c", SCRIPT + start) == expected


def test_another_program_has_none():
    assert read_frames("sh", "-c", "echo $$; read line") == []
