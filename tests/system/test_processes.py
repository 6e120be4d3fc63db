"""Child processes: their ids, their locks, and the wait for slow starts."""

import asyncio
import os
import subprocess
import sys

import psutil
import pytest

from meshwit.client.device import background_peer
from meshwit.client.errors import CommandError
from meshwit.peer.control.peer_options import UpOptions
from meshwit.peer.exec import pool_core
from meshwit.peer.exec.pool import TaskBatch, WorkerPool
from meshwit.peer.trust.file_lock import FileLock
from meshwit.system import SYSTEM
from meshwit.system.windows import Windows
from tests.portability import IS_WINE
from tests.selection import NOT_APPLICABLE

pytestmark = pytest.mark.processes

needs_cpu_times = pytest.mark.skipif(IS_WINE, reason="Wine does not report the CPU time of other processes")
TIMEOUT_S = 1.0
SLOW_START = f"""
import time
until = time.monotonic() + {2 * TIMEOUT_S}
while time.monotonic() < until:
    pass
"""
RELEASED_LOCK = """
import os, sys
handle = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
if sys.platform == "win32":
    import msvcrt
    os.lseek(handle, 1 << 20, os.SEEK_SET)
    msvcrt.locking(handle, msvcrt.LK_NBLCK, 1)
else:
    import fcntl
    fcntl.flock(handle, fcntl.LOCK_EX)
print(flush=True)
sys.stdin.read()
"""


def python(*arguments):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    return subprocess.Popen([sys.executable, "-c", *arguments], text=True, **pipes, **SYSTEM.python_options(os.environ))


def test_child_uses_same_interpreter_and_environment():
    with python("import os, sys; print(os.getpid(), ascii(sys.prefix), flush=True); sys.stdin.read()") as child:
        assert child.stdout.readline() == f"{child.pid} {sys.prefix!a}\n"
        assert SYSTEM.process_exists(child.pid)
        assert psutil.Process(child.pid) in SYSTEM.descendants(os.getpid())
        SYSTEM.end_group(child.pid, force=True)
        assert child.wait(60) != 0


@pytest.mark.skipif(sys.platform != "win32", reason=NOT_APPLICABLE + "only Windows has console windows")
def test_detached_child_gets_hidden_console():
    flags = Windows().python_options({})["creationflags"]
    assert flags & subprocess.CREATE_NO_WINDOW and not flags & subprocess.DETACHED_PROCESS


def test_the_lock_that_released_peers_take_is_respected(tmp_path):
    with python(RELEASED_LOCK, str(tmp_path / "lock")) as holder:
        assert holder.stdout.readline()
        assert not FileLock.is_free(tmp_path / "lock")
    assert FileLock.is_free(tmp_path / "lock")


@needs_cpu_times
def test_slow_background_start_may_continue_with_progress(monkeypatch):
    monkeypatch.setattr(background_peer, "STALLED_AFTER_S", TIMEOUT_S)
    slow = SLOW_START + """print('{"kind": "ready", "log": "slow.log"}')"""
    assert background_peer.start_in_background(UpOptions(), [sys.executable, "-c", slow]).log == "slow.log"
    with pytest.raises(CommandError, match="no progress"):
        background_peer.start_in_background(UpOptions(), [sys.executable, "-c", "import time; time.sleep(600)"])


@needs_cpu_times
def test_slow_worker_start_may_continue_with_progress(monkeypatch, tmp_path):
    monkeypatch.setattr(pool_core, "START_TIMEOUT_S", TIMEOUT_S)
    (tmp_path / "sitecustomize.py").write_text(SLOW_START)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.syspath_prepend(os.path.join(os.path.dirname(__file__), "..", "peer", "exec"))

    async def main():
        async with WorkerPool(1, loader="activities:load") as pool:
            results = asyncio.Queue()
            pool.prepare(1, "double")
            pool.submit(TaskBatch(1, 1, [21]), results.put_nowait)
            return list((await results.get()).values)

    assert asyncio.run(main()) == [42]


@pytest.mark.parametrize("has_lifeline", sorted({False, SYSTEM.has_lifeline}))
def test_programs_end_with_a_killed_worker(has_lifeline):
    worker = f"""if True:
        import os, pathlib, sys
        from meshwit.programs.process import run_process
        from meshwit.system import SYSTEM
        SYSTEM.has_lifeline = {has_lifeline}
        SYSTEM.contain_descendants()
        child = "import time; time.sleep(0.5); print('running', flush=True); time.sleep(600)"
        parent = "import subprocess, sys; subprocess.run([sys.executable, '-c', sys.argv[1]], stdout=sys.stdout)"
        streams = [sys.stdin, sys.stdout, sys.stdout]
        run_process([sys._base_executable, "-c", parent, child], pathlib.Path(), os.environ, streams, None)"""
    with python(worker) as process:
        assert process.stdout.readline() == "running\n"
        process.kill()
        assert process.communicate(timeout=120)[0] == ""  # no process holds the pipe any more
