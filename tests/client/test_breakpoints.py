"""`breakpoint()` in a call says how to debug its item, and respects `PYTHONBREAKPOINT`."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.processes

PROGRAM = """
import os, meshwit

def check(number):
    return breakpoint(-number)

for choice in ("", "0", "abs"):
    os.environ["PYTHONBREAKPOINT"] = choice
    try:
        print(*meshwit.map(check, [7], here=True))
    except RuntimeError as error:
        print(error)
"""


def test_a_breakpoint_names_its_item_unless_it_is_redirected(tmp_path):
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=tmp_path, text=True, timeout=120)
    default, skipped, redirected = printed.splitlines()
    assert "check(number=7)" in default
    assert (skipped, redirected) == ("None", "7")
