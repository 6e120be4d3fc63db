"""Starts the processes that become worker processes. Each reads its configuration from its pipe, so that one can start
before there is a pool: `meshwit run` starts some while it reads the script."""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO, Any, Final, NamedTuple, Protocol

import meshwit
from meshwit.environments import MANIFEST
from meshwit.system import SYSTEM

EARLY_MAX: Final = 4
"""A short job needs few worker processes; the pool starts more when there is work for them."""
WORKER_MODULE: Final = "meshwit.peer.exec.worker_main"
FORK_SERVER: Final = "forks"
"""The first argument with which that module becomes the device's fork server."""
USUAL_LOADER: Final = "meshwit.peer.exec.task_loader"
USUAL_MODULES: Final = (
    USUAL_LOADER,
    "meshwit.plugins.python",
    "meshwit.plugins.variables",
    "meshwit.pycall.worker.task_logging",
    "cloudpickle",
    "ctypes",
    "email.parser",
    "encodings.ascii",
    "threadpoolctl",
)
"""What nearly every worker process imports for a Python call."""
_WINDOWS: Final = {
    0xC0000005: "an access violation",
    0xC0000017: "lack of memory",
    0xC000001D: "an illegal instruction",
    0xC0000094: "an integer division by zero",
    0xC00000FD: "a stack overflow",
    0xC0000135: "a missing DLL",
    0xC000013A: "Ctrl-C",
    0xC0000374: "heap corruption",
    0xC0000409: "a stack buffer overrun or an abort",
    0xC0000142: "a DLL that failed to initialise",
}
_HINTS: Final = {"SIGKILL": " (perhaps out of memory)", "SIGSEGV": " (invalid memory access)", "SIGABRT": " (abort)"}


class ChildProcess(Protocol):
    """A `subprocess.Popen`, or a `RequestedProcess`, whose pid is 0 until it exists."""

    pid: int
    returncode: int | None

    def poll(self) -> int | None: ...
    def kill(self) -> None: ...


type Fork = Callable[[Path, Sequence[int]], ChildProcess]
"""Starts a worker process, given the folder of its pool, and its standard streams and lifeline. Raises OSError."""


class StartedProcess(NamedTuple):
    """A process that waits for its configuration, and this side's ends of its pipes.

    Attributes:
        to_worker: descriptor to write to.
        from_worker: descriptor to read from.
        lifeline: descriptor that is never written to; its end ends the process. -1 where the system has no such signal.
    """

    child: ChildProcess
    to_worker: int
    from_worker: int
    lifeline: int

    @property
    def popen(self) -> subprocess.Popen[bytes]:
        """The child, if it was started without a `Fork`."""
        assert isinstance(self.child, subprocess.Popen)
        return self.child


_early: list[StartedProcess] = []


def start_early(count: int, module: str = WORKER_MODULE) -> None:
    """Start processes for the first pool of this process, `EARLY_MAX` at most. They end with this process."""
    with contextlib.suppress(OSError):  # the pool will report it
        _early.extend(start(subprocess.DEVNULL, module) for _ in range(min(count, EARLY_MAX)))


def take_early() -> StartedProcess | None:
    """Return a process that was started early and is still running, if there is one."""
    while _early:
        process = _early.pop(0)
        if process.popen.poll() is None:
            return process
        for descriptor in (process.to_worker, process.from_worker, process.lifeline):
            if descriptor >= 0:
                os.close(descriptor)
    return None


def start(
    errors: IO[bytes] | int,
    module: str = WORKER_MODULE,
    arguments: Sequence[str] = (),
    *,
    has_lifeline: bool = SYSTEM.has_lifeline,
    venv: Path | None = None,
    fork: Callable[[Sequence[int]], ChildProcess] | None = None,
) -> StartedProcess:
    """Start a process, optionally in a built environment, which blocks for about a millisecond. Raises OSError."""
    with contextlib.ExitStack() as theirs, contextlib.ExitStack() as ours:
        their_in, our_out = _pipe(theirs, ours)
        our_in, their_out = _pipe(ours, theirs)
        their_lifeline, lifeline = _pipe(theirs, ours) if has_lifeline else (-1, -1)
        descriptors = their_in, their_out, errors if isinstance(errors, int) else errors.fileno(), their_lifeline
        child = fork(descriptors) if fork else launch(descriptors, module, arguments, venv)
        ours.pop_all()
    return StartedProcess(child, our_out, our_in, lifeline)


def launch(
    descriptors: Sequence[int], module: str = WORKER_MODULE, arguments: Sequence[str] = (), venv: Path | None = None
) -> subprocess.Popen[bytes]:
    """Start a new interpreter with these standard streams and lifeline. Raises OSError."""
    stdin, stdout, stderr, lifeline = descriptors
    options: dict[str, Any] = {"pass_fds": (lifeline,)} if lifeline >= 0 else {}
    return subprocess.Popen(
        [str(venv / SYSTEM.venv_python) if venv else sys.executable, "-P", "-m", module, str(lifeline), *arguments],
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        **SYSTEM.python_options(worker_variables(venv), venv=venv),
        **options,
    )


def worker_variables(venv: Path | None) -> dict[str, str]:
    """The environment variables of a new process."""
    if venv is not None:
        programs = os.pathsep.join((str((venv / SYSTEM.venv_python).parent), os.environ.get("PATH", os.defpath)))
        kept = {name: text for name, text in os.environ.items() if name not in ("PYTHONPATH", "PYTHONHOME")}
        return kept | {"VIRTUAL_ENV": str(venv), "PATH": programs}
    # A built environment finds meshwit itself, and must not see the packages beside it.
    root = "" if Path(sys.prefix, MANIFEST).exists() else str(Path(next(iter(meshwit.__path__))).parent)
    return {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, (root, os.environ.get("PYTHONPATH"))))}


def _pipe(reader: contextlib.ExitStack, writer: contextlib.ExitStack) -> tuple[int, int]:
    read_end, write_end = os.pipe()
    reader.callback(os.close, read_end)
    writer.callback(os.close, write_end)
    return read_end, write_end


def exit_cause(returncode: int) -> str:
    """Return "killed by SIGSEGV ...", "exit code 3 (os._exit)" and the like for a `subprocess.Popen.returncode`."""
    if returncode < 0:
        try:
            name = signal.Signals(-returncode).name
        except ValueError:
            name = f"signal {-returncode}"
        return f"killed by {name}{_HINTS.get(name, '')}"
    if returncode >= 0xC0000000:
        return f"killed by {_WINDOWS.get(returncode, 'an exception')} (0x{returncode:08X})"
    return f"exit code {returncode} (os._exit)"
