"""A forked worker process behaves like one that was started afresh."""

import os
import subprocess
import sys

import pytest

from tests.accounts import ROOT

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="only Linux forks")]

CALLER = """
import os, random, sys, time, meshwit, psutil
def describe():
    sys.calls = getattr(sys, "calls", 0) + 1
    return "forks" in sys.orig_argv, os.getppid(), sys.calls, os.getpgrp() == os.getpid(), random.random()
with meshwit.Executor(max_workers=1, max_tasks_per_child=1) as executor:
    forked, parents, calls, leads_group, numbers = zip(*(executor.submit(describe).result() for _ in range(4)))
    assert all(forked) and all(leads_group) and calls == (1,) * 4 and len(set(numbers)) == 4
    assert "exit code 7" in str(executor.submit(os._exit, 7).exception())
    psutil.Process(parents[0]).kill()
    assert [executor.submit(abs, -number).result() for number in range(3)] == [0, 1, 2]
"""


def test_forks_are_isolated_and_outlive_server(tmp_path):
    variables = os.environ | {"MESHWIT_HOME": str(tmp_path), "PYTHONPATH": str(ROOT)}
    subprocess.run([sys.executable, "-c", CALLER], cwd=tmp_path, env=variables, check=True, timeout=120)


EXPIRY = """
import time, meshwit, numpy, psutil, os
from meshwit.peer.forking import process_sources
process_sources.CHECK_S, process_sources.{setting}
with meshwit.Executor(max_tasks_per_child=1) as executor:
    find = lambda: numpy and [os.getppid(), psutil.Process().parent().parent().ppid()]
    template, above_server = executor.submit(find).result()
    assert above_server == os.getpid()
    psutil.wait_procs([psutil.Process(template)] if psutil.pid_exists(template) else [], 60)
    assert not psutil.pid_exists(template) and executor.submit(find).result()[0] != template
"""


@pytest.mark.parametrize("setting", ["IDLE_S = 0.1, 1.0", "FREE_SHARE_MIN = 0.1, 1.0"], ids=["idle", "memory"])
def test_an_unused_template_ends_and_a_new_one_follows(tmp_path, setting):
    variables = os.environ | {"MESHWIT_HOME": str(tmp_path), "PYTHONPATH": str(ROOT)}
    subprocess.run([sys.executable, "-c", EXPIRY.format(setting=setting)], cwd=tmp_path, env=variables, check=True)
