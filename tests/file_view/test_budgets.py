"""What a warm run and a warm call may cost on another device, as counts that do not depend on the machine's speed."""

import contextlib
import re
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from typing import NamedTuple

import psutil
import pytest

from meshwit.peer.sched.config import FILE_BATCH_S
from tests.file_view.environments import DebugLog
from tests.file_view.user_hosts import desk_of
from tests.mesh.devices import wait_for

pytestmark = [pytest.mark.long, pytest.mark.main_path, pytest.mark.skipif(not shutil.which("strace"), reason="strace")]
TASKS, SLOTS = 40, 2
MANY, EXCHANGES_MAX = 1000, 300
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


SHOUTING_CALLS = """
import meshwit
from pathlib import Path
def shout(note):
    Path("out", note.name).write_text(note.read_text().upper())
with meshwit.Executor(requires="not home") as executor:
    list(executor.map(shout, sorted(Path("in").iterdir())))
"""
SHOUTING_SCRIPT = """
Job:Shout() {
    ProcessingOptions:away = ProcessingOptions(Requires: "not home");
    Grid.ForEach(note in Files.Glob("in/*"), away) => Program.Run("tr a-z A-Z < {} > out/{/}", [note]);
}
"""
SHOUTING_LINES = {
    "runs": "meshwit each --requires 'not home' 'tr a-z A-Z < {} > out/{/}' ::: in/*",
    "calls": f"{sys.executable} shout.py",
    "script": "meshwit run shout.wit",
}


@pytest.mark.parametrize("kind", SHOUTING_LINES)
def test_short_tasks_share_their_exchanges(desk, kind):
    shell, (of_caller, of_worker) = desk.shell(f"many-{kind}"), map(DebugLog, desk.devices)
    (shell.folder / "shout.py").write_text(SHOUTING_CALLS)
    (shell.folder / "shout.wit").write_text(SHOUTING_SCRIPT)
    renew = "rm -rf in out; mkdir in out; for n in $(seq {}); do echo note $n > in/$n.txt; done"
    shell(f"{renew.format(TASKS)}; {SHOUTING_LINES[kind]}; {renew.format(MANY)}")
    of_caller.clear()
    of_worker.clear()
    began = time.monotonic()
    shell(SHOUTING_LINES[kind])
    # A batch holds the work of a fixed time, so a busy machine makes more. Each has a query and a result.
    most = EXCHANGES_MAX + 2 * SLOTS * (time.monotonic() - began) / FILE_BATCH_S
    written = {file.name: file.read_text() for file in (shell.folder / "out").iterdir()}
    assert written == {f"{number}.txt": f"NOTE {number}\n" for number in range(1, MANY + 1)}
    exchanges = Counter(of_worker.find("query "))
    if kind != "calls":  # the changes of a run are committed from its result
        exchanges["results"] = len(of_caller.find("results of "))
    print(exchanges)
    assert min(exchanges.values()) > 0 and exchanges.total() <= min(most, 0.75 * MANY), exchanges


@pytest.mark.parametrize("line", ["meshwit each --requires 'not home' 'cat {} > copy' ::: large", "python large.py"])
def test_a_large_file_moves_in_large_pieces(desk, line):
    megabytes, shell, logs = 64, desk.shell(f"large-{line[0]}"), list(map(DebugLog, desk.devices))
    program = "import meshwit, shutil\nwith meshwit.Executor(requires='not home') as executor:\n"
    (shell.folder / "large.py").write_text(program + "    executor.submit(shutil.copyfile, 'large', 'copy').result()")
    line = line.replace("python", sys.executable)
    shell(f"echo > large; {line}; head -c {megabytes}M /dev/urandom > large")
    blocks = desk.devices[1].cache / "blocks"
    cached = len(list(blocks.glob("*/*")))
    for log in logs:
        log.clear()
    shell(f"{line}; cmp large copy")
    assert 0 < len(logs[0].find("query ReadOutput")) <= megabytes
    assert 0 < len(logs[1].find("query Read")) <= 1.5 * megabytes
    assert len(list(blocks.glob("*/*"))) - cached <= 2 * megabytes
