"""A forked worker process behaves like one that was started afresh."""

from __future__ import annotations

import os
import site
import subprocess
import sys

import pytest

from tests.accounts import ROOT

SYSTEM_PYTHON = f"/usr/bin/python3.{sys.version_info.minor}"
PYTHON = sys.executable if hasattr(os, "pidfd_open") else SYSTEM_PYTHON
"""Portable builds of Python lack `pidfd_open`. The system's has it, and in CI its version is the oldest one."""

pytestmark = [
    pytest.mark.only_in("lowest"),
    pytest.mark.skipif(sys.platform != "linux" or not os.path.exists(PYTHON), reason="needs pidfd_open of Linux"),
]

CALLER = """
import os, random, sys, time, meshwit, psutil
def describe():
    sys.calls = getattr(sys, "calls", 0) + 1
    return sys.orig_argv[-1] == "fork-server", os.getppid(), sys.calls, os.getpgrp() == os.getpid(), random.random()
with meshwit.Executor(max_workers=1, max_tasks_per_child=1) as executor:
    while not executor.submit(describe).result()[0]:
        pass
    forked, parents, calls, leads_group, numbers = zip(*(executor.submit(describe).result() for _ in range(4)))
    assert all(leads_group) and calls == (1,) * 4 and len(set(numbers)) == 4
    assert "exit code 7" in str(executor.submit(os._exit, 7).exception())
    psutil.Process(parents[forked.index(True)]).kill()
    assert [executor.submit(abs, -number).result() for number in range(3)] == [0, 1, 2]
"""


def test_forks_are_isolated_and_outlive_server(tmp_path):
    packages = os.pathsep.join([str(ROOT), *site.getsitepackages()])
    variables = os.environ | {"MESHWIT_HOME": str(tmp_path), "PYTHONPATH": packages}
    subprocess.run([PYTHON, "-c", CALLER], cwd=tmp_path, env=variables, check=True, timeout=120)
