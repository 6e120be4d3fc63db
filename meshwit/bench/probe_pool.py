"""Benchmark child processes, one per measured core. Commands and results are JSON lines.

Even a single core is measured in a child, to avoid contention with the peer's event loop. The processes are killed
at the time limit, which ends all waits.
"""

import contextlib
import os
import subprocess
import sys
import threading
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType

import msgspec
import psutil

import meshwit
from meshwit.bench.probe_process import READY, Order
from meshwit.system import SYSTEM
from meshwit.system.known_tools import THREAD_LIMITS

_END_S = 5.0
_ONE_THREAD = dict.fromkeys(THREAD_LIMITS.names, "1")
"""One thread per process, since each measures one core; hundreds of them must not start hundreds of threads each."""


class ProbePool:
    """A context manager for a group of measuring processes, which end with it.

    Args:
        size: number of processes.
        limit_s: time limit for everything together.
        module: the module that each process runs.

    Raises:
        OSError: a process cannot be started, or ends, or the time is up.
    """

    def __init__(self, size: int, limit_s: float, module: str = "meshwit.bench.probe_process") -> None:
        self.size = size
        self._module = module
        self._processes: list[subprocess.Popen[bytes]] = []
        self._over = False
        self._watchdog = threading.Timer(limit_s, self._kill)
        self._watchdog.daemon = True

    def __enter__(self) -> ProbePool:
        self._watchdog.start()
        try:
            for _ in range(self.size):
                self._processes.append(self._start())
                if self._over:
                    self._kill()  # the watchdog may have run before this process was added
            for process in self._processes:
                if _read_reply(process) != READY:
                    raise OSError("a benchmark process did not report that it is ready")
        except BaseException:
            self._close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._close()

    def run(self, order: Order, size: int = 0) -> list[list[float]]:
        """Run a command concurrently on the first `size` processes, or all. Returns results in order. Raises
        OSError."""
        chosen = self._processes[: size or self.size]
        line = msgspec.json.encode(order) + b"\n"
        for process in chosen:
            assert process.stdin is not None
            process.stdin.write(line)
        for process in chosen:  # all written before any is flushed, so they start almost together
            assert process.stdin is not None
            process.stdin.flush()
        return [_check_rates(_read_reply(process)) for process in chosen]

    def cpu_s(self) -> float:
        """Seconds of CPU time that all processes have used so far."""
        used = 0.0
        for process in self._processes:
            with contextlib.suppress(psutil.Error):
                times = psutil.Process(process.pid).cpu_times()
                used += times.user + times.system
        return used

    def _start(self) -> subprocess.Popen[bytes]:
        root = str(Path(next(iter(meshwit.__path__))).parent)
        path = os.pathsep.join([root, *(os.path.abspath(each) for each in sys.path if each)])
        return subprocess.Popen(
            [sys.executable, "-P", "-m", self._module],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            cwd=root,  # `-m` imports from there first, and must not find modules in the user's working folder
            **SYSTEM.python_options({**os.environ, **_ONE_THREAD, "PYTHONPATH": path}, detached=False),
        )

    def _kill(self) -> None:
        self._over = True
        for process in list(self._processes):
            process.kill()

    def _close(self) -> None:
        self._watchdog.cancel()
        for process in self._processes:
            process.kill()  # they hold nothing that needs a clean exit
        for process in self._processes:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(_END_S)
            for stream in (process.stdin, process.stdout):
                if stream is not None:
                    with contextlib.suppress(OSError):
                        stream.close()


def _read_reply(process: subprocess.Popen[bytes]) -> object:
    assert process.stdout is not None
    line = process.stdout.readline(1 << 16)
    if not line.endswith(b"\n"):
        raise OSError("a benchmark process exited or timed out before it answered")
    try:
        found: object = msgspec.json.decode(line)
    except msgspec.DecodeError as reason:
        raise OSError(f"the answer of a benchmark process cannot be read: {reason}") from reason
    return found


def _check_rates(answer: object) -> list[float]:
    if not isinstance(answer, list) or not all(isinstance(one, float | int) for one in answer):
        raise OSError("the answer of a benchmark process is not a list of rates")
    return [float(one) for one in answer]


def sum_rounds(rounds: Sequence[Sequence[float]]) -> list[float]:
    """The sum over all processes for each round."""
    return [sum(each) for each in zip(*rounds, strict=False)]
