"""What a login service lacks on Windows and macOS, as far as Wine and Linux can show it."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.accounts import ordinary_account
from tests.portability import IS_WINDOWS, needs_linux
from tests.selection import NOT_APPLICABLE

pytestmark = pytest.mark.processes

DESCRIBE = """
import ctypes, json, os, sys, psutil
from meshwit.system import SYSTEM
SYSTEM.decline_throttling()
has_console = ctypes.windll.kernel32.GetConsoleProcessList((ctypes.c_uint32 * 8)(), 8) > 0
names = [os.path.basename(path).lower() for path in (sys.executable, psutil.Process().exe())]
with open(sys.argv[1], "w") as file:
    json.dump([*names, has_console, sys.prefix], file)
"""
RESTART = (
    "import sys; from meshwit.cli.restarted import run_restarted; run_restarted([sys.executable, *sys.argv[1:]], 0)"
)


@pytest.mark.skipif(not IS_WINDOWS, reason=NOT_APPLICABLE + "only Windows has pythonw")
def test_a_windowless_service_starts_a_peer_with_a_hidden_console(tmp_path):
    windowless = Path(sys.executable).with_name("pythonw.exe")
    subprocess.run([windowless, "-c", RESTART, "-c", DESCRIBE, tmp_path / "peer"], check=True, timeout=300)
    assert json.loads((tmp_path / "peer").read_text()) == ["python.exe", "python.exe", True, sys.prefix]


@needs_linux("other accounts for tests")
@pytest.mark.parametrize("job", ["meshwit.peer", "0"])
def test_the_service_of_a_mac_names_the_folders_that_it_may_not_list(tmp_path, job):
    account = ordinary_account(tmp_path)
    if account.user is None and os.geteuid() == 0:
        pytest.skip("root can list every folder")
    (tmp_path / "Documents").mkdir(0o300)
    (tmp_path / "Desktop").mkdir()
    code = "from meshwit.system.macos import MacOS\nfor found in MacOS().restrictions(): print(found.what, found.do)"
    variables = account.environment(tmp_path) | {"XPC_SERVICE_NAME": job}
    printed = subprocess.check_output(account.wrap([sys.executable, "-c", code]), env=variables, text=True)
    (tmp_path / "Documents").chmod(0o700)
    assert ("out of Documents System Settings" in printed) if job != "0" else not printed
