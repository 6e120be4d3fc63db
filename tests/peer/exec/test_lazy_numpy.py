"""Commands and worker processes load numpy only for work that needs it, and then with the right threads."""

import os
import subprocess
import sys

import pytest

from meshwit.bench.cores import usable_cores

pytestmark = pytest.mark.processes

THREADS = """
import threadpoolctl
from meshwit.peer.exec.task_threads import THREADS

def threads(_):
    import numpy
    return max(each["num_threads"] for each in threadpoolctl.threadpool_info())

print(*(THREADS.limit_threads(threads, cores)(None) for cores in (1, 0, 1)))
"""
RUN = """
import sys, meshwit
from meshwit.peer.exec import task_loader

if __name__ == "__main__":
    meshwit.run("Job:Main() { LongCollection:all = Grid.ForEach(item in [1, 2, 3]) => Long(item); }", here=True)
    print("numpy" in sys.modules)
"""


def printed(code):
    environment = {name: value for name, value in os.environ.items() if not name.endswith("_THREADS")}
    return subprocess.check_output([sys.executable, "-c", code], env=environment, text=True).split()


def test_lifting_thread_limit_restores_all_cores():
    assert printed(THREADS) == ["1", str(usable_cores()), "1"]


def test_a_small_job_loads_no_numpy():
    assert printed(RUN) == ["False"]
