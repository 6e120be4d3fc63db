"""Runs one command in its own process group, without a terminal, and leaves no process behind."""

from __future__ import annotations

import contextlib
import math
import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from pathlib import Path
from typing import IO, Any, Final, NamedTuple, Protocol

from meshwit.lazy import lazy_module
from meshwit.programs.shell_syntax import ShellScanner
from meshwit.system import SYSTEM

_psutil = lazy_module("psutil")

_POLL_S: Final = 0.01
TERMINATE_S: Final = 0.5
"""Between the request to end, at a timeout, and the kill."""
LINGER_S: Final = 3.0
"""Time for processes that outlive the shell, such as those of `> >(gzip > log.gz)`. It starts again while they work."""
BUSY_SHARE_MIN: Final = 0.05
"""Of one core. An idle server or a monitor that the command has not stopped uses less."""


class ProcessEnd(NamedTuple):
    """How a process ended; `code` is negative for a signal. See `RunReply` for the rest."""

    code: int
    timed_out: bool
    left_processes: bool
    was_group_killed: bool


class RunningProcess(Protocol):
    """What is needed of a `subprocess.Popen`."""

    pid: int
    returncode: Any

    def wait(self, timeout: float | None = None) -> int: ...


class Spawner(Protocol):
    """Starts processes in a view; see `LauncherLink`."""

    def spawn(
        self, arguments: Sequence[str], folder: Path, variables: Mapping[str, str], descriptors: Sequence[int]
    ) -> RunningProcess: ...
    def end_descendants(self, linger_s: float) -> bool: ...


@lru_cache(8)
def _shell(search_path: str | None) -> str | None:
    return next(filter(None, (shutil.which(name, path=search_path) for name in SYSTEM.posix_shells)), None)


def shell_arguments(command: str, search_path: str | None) -> list[str]:
    """The arguments that run a command. Without a shell, only plain words can run. Raises OSError."""
    if shell := _shell(search_path) or _shell(None):
        return [shell, "-c", command]
    scanner = ShellScanner().feed(command)
    words = [each.text for each in scanner.words()]
    program = words and shutil.which(words[0], path=search_path)
    if scanner.has_operators or not program or program.lower().endswith((".bat", ".cmd")):  # cmd.exe parses arguments
        raise FileNotFoundError("the command needs a POSIX shell, and `sh` is not on the PATH")
    return [program, *words[1:]]


def run_process(
    arguments: Sequence[str],
    folder: Path,
    environment: Mapping[str, str],
    streams: Sequence[IO[bytes]],
    timeout_s: float | None,
    on_start: Callable[[Callable[[], None]], None] | None = None,
    launcher: Spawner | None = None,
) -> ProcessEnd:
    """Run a process with these standard streams until it ends, in a view if there is a `launcher`. Raises OSError."""
    timed_out = threading.Event()
    with contextlib.ExitStack() as stack:
        if SYSTEM.shell_alters_arguments:
            arguments = stack.enter_context(_command_in_file(arguments))
        lifeline = os.pipe() if SYSTEM.has_lifeline else ()
        for end in reversed(lifeline):
            stack.callback(os.close, end)
        process: RunningProcess
        if launcher is not None:
            descriptors = [*(stream.fileno() for stream in streams), *lifeline[:1]]
            process = launcher.spawn(arguments, folder, environment, descriptors)
        else:
            process = subprocess.Popen(
                arguments,
                cwd=folder,
                env=environment,
                stdin=streams[0],
                stdout=streams[1],
                stderr=streams[2],
                pass_fds=lifeline[:1],
                **SYSTEM.own_group_options,
            )
        stack.callback(_end, process, threading.Event())
        if lifeline:
            SYSTEM.die_when_closed(lifeline[0], process.pid)
        else:
            stack.enter_context(SYSTEM.guard_group(process.pid))
        if on_start:  # it gets the way to kill the process at once
            on_start(partial(_kill, process))
        if timeout_s:
            timer = threading.Timer(timeout_s, _end, (process, timed_out))
            timer.start()
            stack.callback(timer.join)
            stack.callback(timer.cancel)
        deadline = time.monotonic() + (timeout_s or math.inf)
        code = process.wait()
        until = time.monotonic() + (LINGER_S if code >= 0 else 0)
        is_left = was_group_killed = code >= 0 and _await_group(process.pid, deadline, timed_out)
        if launcher is not None:  # it also finds those that have left the group
            is_left = launcher.end_descendants(max(_POLL_S, until - time.monotonic()))
        elif SYSTEM.group_exists(process.pid):
            SYSTEM.end_group(process.pid, force=True)
        return ProcessEnd(
            code, timed_out.is_set(), left_processes=is_left and code >= 0, was_group_killed=was_group_killed
        )


def _await_group(group: int, deadline: float, timed_out: threading.Event) -> bool:
    """Wait until a process group has ended or is idle. Returns whether processes are left."""
    used: dict[int, float] = {}
    due = time.monotonic() + LINGER_S
    while SYSTEM.group_exists(group):
        if time.monotonic() > due:
            before, used, due = used, _measure_group(group), time.monotonic() + LINGER_S
            if sum(seconds - before.get(pid, 0.0) for pid, seconds in used.items()) < BUSY_SHARE_MIN * LINGER_S:
                return bool(used)
            if time.monotonic() > deadline:
                timed_out.set()
                return True
        time.sleep(_POLL_S)
    return False


def _measure_group(group: int) -> dict[int, float]:
    """The processor time of each living member, including that of its ended children."""
    used = {}
    for member in SYSTEM.list_group(group):
        with contextlib.suppress(_psutil.Error, OSError):
            if member.status() != _psutil.STATUS_ZOMBIE:
                used[member.pid] = sum(member.cpu_times()[:4])
    return used


@contextlib.contextmanager
def _command_in_file(arguments: Sequence[str]) -> Iterator[Sequence[str]]:
    """Turn `sh -c COMMAND` into `sh FILE`, and leave other arguments as they are."""
    if list(arguments[1:-1]) != ["-c"] or Path(arguments[0]).stem.lower() not in SYSTEM.posix_shells:
        yield arguments
        return
    with tempfile.TemporaryDirectory(prefix="meshwit-", ignore_cleanup_errors=True) as folder:
        (file := Path(folder, "command")).write_bytes(os.fsencode(arguments[2]))
        yield [arguments[0], file.as_posix()]


def _kill(process: RunningProcess) -> None:
    family = SYSTEM.descendants(process.pid) if process.returncode is None else []
    SYSTEM.end_group(process.pid, force=True)
    for member in family:  # some may have left the group
        with contextlib.suppress(Exception):
            member.kill()


def _end(process: RunningProcess, timed_out: threading.Event) -> None:
    if process.returncode is not None:
        return
    timed_out.set()
    family = SYSTEM.descendants(process.pid)
    SYSTEM.end_group(process.pid, force=False)
    try:
        process.wait(TERMINATE_S)
    except subprocess.TimeoutExpired:
        SYSTEM.end_group(process.pid, force=True)
    for each in family:  # some may have left the group
        with contextlib.suppress(Exception):
            each.kill()
