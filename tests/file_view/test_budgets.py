"""What a warm run and a warm call may cost on another device, as counts that do not depend on the machine's speed."""

from __future__ import annotations

import contextlib
import re
import shutil
import signal
import subprocess
import sys
from collections import Counter
from typing import NamedTuple

import psutil
import pytest

from tests.file_view.environments import DebugLog
from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import wait_for

pytestmark = [pytest.mark.long, pytest.mark.main_path, pytest.mark.skipif(not shutil.which("strace"), reason="strace")]
TASKS, SLOTS = 40, 2
CALLS = "trace=execve,fsync,fdatasync,sync,sync_file_range"
PROGRAM = """
import meshwit, numpy, sys
def count(name):
    numpy.savetxt(f"out/{name}", numpy.loadtxt(f"in/{name}") * 2)
with meshwit.Executor(requires="not home") as executor:
    list(executor.map(count, sys.argv[1:]))
"""


class Costs(NamedTuple):
    """Each but the last is per task, and includes its share of what the job costs once.

    Attributes:
        requests: of the kernel to any FUSE server on the worker.
        queries: from the worker to the caller.
        syncs: on both devices.
        interpreters: that meshwit starts on either device during the whole job.
    """

    requests: float
    queries: float
    syncs: float
    interpreters: int


@pytest.fixture(scope="module")
def desk():
    with desk_of(2, "--slots", str(SLOTS), variables={"MESHWIT_DEBUG": "1"}) as made:
        yield made


@contextlib.contextmanager
def trace_peers(desk, file):
    peers = [psutil.Process(device.peer.pid) for device in desk.devices]
    pids = [process.pid for peer in peers for process in (peer, *peer.children(recursive=True))]
    command = ["strace", "-f", "-qq", "-e", CALLS, "-o", file, *(f"--attach={pid}" for pid in pids)]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as tracer:
        try:
            wait_for(lambda: all(is_traced(pid, tracer) for pid in pids), "strace has attached")
            yield
        finally:
            tracer.send_signal(signal.SIGINT)


def is_traced(pid, tracer):
    with contextlib.suppress(OSError), open(f"/proc/{pid}/status") as status:
        return bool(re.search(rf"TracerPid:\t{tracer.pid}\n|State:\tZ", status.read()))
    return True


def measure(desk, shell, arguments):
    """Run Python with these arguments twice on new files, and return what the second time has cost."""
    # Variables decide the number of lookups. Each folder in `PATH` adds some, and without `SHELL` bash seeks the user.
    variables = 'HOME="$HOME" TMPDIR="$TMPDIR" PYTHONPATH="$PYTHONPATH" PATH=/usr/bin:/bin SHELL=/bin/bash'
    line = f"env -i {variables} {sys.executable} {arguments}"
    log, of_peers = DebugLog(desk.devices[1]), desk.base / "peers.trace"
    renew = f"rm -rf in out; mkdir in out; for n in $(seq {TASKS}); do seq $n $((n + 9)) > in/$n; done"
    shell(f"{renew}; {line}; {renew}")
    log.clear()
    with trace_peers(desk, of_peers):
        shell(f"strace -f -qq -e {CALLS} -o ~/command.trace {line}")
    assert len(list((shell.folder / "out").iterdir())) == TASKS
    in_peers, in_command = of_peers.read_text(), (desk.home / "command.trace").read_text()
    requests = Counter(re.sub(r"\d+", "N", request) for request in log.list_requests())
    print(*requests.most_common(50), sep="\n")  # shown if a budget is exceeded
    costs = Costs(
        requests=requests.total() / TASKS,
        queries=len(log.find("query ")) / TASKS,
        syncs=len(re.findall(r"sync\w*\(", in_peers + in_command)) / TASKS,
        interpreters=len(re.findall(r'execve\("[^"]*python', in_peers)),
    )
    assert costs.requests and costs.queries and costs.syncs, "nothing was counted"
    return costs


def check(costs, budget):
    assert [name for name, cost, most in zip(Costs._fields, costs, budget, strict=True) if cost > most] == [], costs


def test_a_warm_run(desk):
    line = f"-m meshwit each --requires 'not home' 'sort -n in/{{}} | gzip > out/{{}}' ::: $(seq {TASKS})"
    check(measure(desk, desk.shell("runs"), line), Costs(requests=25, queries=5.5, syncs=6, interpreters=0))


def test_a_warm_call(desk):
    shell = desk.shell("calls")
    (shell.folder / "program.py").write_text(PROGRAM)
    line = f"program.py $(seq {TASKS})"
    check(measure(desk, shell, line), Costs(requests=22, queries=7.5, syncs=6, interpreters=0))
