"""Runs one command in its own process group, without a terminal, and leaves no process behind."""

import contextlib
import math
import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import lru_cache, partial
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from meshwit.named_paths.command_needs import is_built_in
from meshwit.named_paths.shell_syntax import ShellScanner
from meshwit.programs.attached_streams import AttachedStreams
from meshwit.programs.orphaned_processes import await_idle, name_unfinished, select_living
from meshwit.programs.portability.git_tools import find_program
from meshwit.system import SYSTEM
from meshwit.system.standard_streams import default_signal_options

if TYPE_CHECKING:
    import psutil

TERMINATE_S: Final = 0.5
"""Between the request to end, at a timeout, and the kill."""
STOP_FILE_VARIABLE: Final = "MESHWIT_RUN_STOP_FILE"
"""A run is killed once the file that this names has the line `.`; see `environments.import_stop`."""
STOP_POLL_S: Final = 0.2


class ProcessEnd(NamedTuple):
    """How a process ended; `code` is negative for a signal. See `RunReply` for the rest."""

    code: int
    timed_out: bool
    left_processes: bool = False
    was_group_killed: bool = False
    unfinished: str = ""
    """The name of a killed process that may have had work left."""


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
    def check_descendants(self) -> bool: ...
    def list_descendants(self) -> list[psutil.Process]: ...
    def kill_descendants(self) -> None: ...


@lru_cache(8)
def _shell(search_path: str | None) -> str | None:
    return next(filter(None, (find_program(name, search_path) for name in SYSTEM.posix_shells)), None)


def shell_arguments(command: str, search_path: str | None) -> list[str]:
    """The arguments that run a command. Without a shell, only plain words can run. Raises OSError."""
    if shell := _shell(search_path) or _shell(None):
        return [shell, "-c", command]
    scanner = ShellScanner().feed(command)
    words = [each.text for each in scanner.words()]
    program = words and shutil.which(words[0], path=search_path)
    if words and not (program or scanner.has_operators or is_built_in(words[0]) or "=" in words[0]):
        raise FileNotFoundError(f"{words[0]} is not installed, or not on the PATH")
    if scanner.has_operators or not program or program.lower().endswith((".bat", ".cmd")):  # cmd.exe parses arguments
        remedy = ": install Git for Windows" if SYSTEM.name == "windows" else ""
        raise FileNotFoundError(f"the command needs a POSIX shell, and there is no `sh`{remedy}")
    return [program, *words[1:]]


def run_process(
    arguments: Sequence[str],
    folder: Path,
    environment: Mapping[str, str],
    streams: Sequence[IO[bytes]],
    timeout_s: float | None,
    on_start: Callable[[Callable[[], None]], None] | None = None,
    launcher: Spawner | None = None,
    signaller: AttachedStreams | None = None,
    confine: Callable[[], None] | None = None,
) -> ProcessEnd:
    """Run a process with these standard streams until it ends, in a view if there is a `launcher`. Raises OSError.

    Args:
        confine: limits the thread that starts it. Such limits are inherited and last, so that thread is a new one.
    """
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
            start = partial(
                subprocess.Popen,
                arguments,
                cwd=folder,
                env=environment,
                stdin=streams[0],
                stdout=streams[1],
                stderr=streams[2],
                pass_fds=lifeline[:1],
                **SYSTEM.own_group_options,
                **(default_signal_options() if signaller else {}),
            )
            process = _start_confined(start, confine) if confine else start()
        SYSTEM.decline_throttling(process.pid)
        if signaller:
            signaller.pid = process.pid
        stack.callback(_end, process, threading.Event())
        if lifeline:
            SYSTEM.die_when_closed(lifeline[0], process.pid)
        else:
            stack.enter_context(SYSTEM.guard_group(process.pid))
        if on_start:  # it gets the way to kill the process at once
            on_start(partial(_kill, process))
        if stop_file := environment.get(STOP_FILE_VARIABLE):
            stack.enter_context(_killing_on_request(process, Path(stop_file)))
        if timeout_s:
            timer = threading.Timer(timeout_s, _end, (process, timed_out))
            timer.start()
            stack.callback(timer.join)
            stack.callback(timer.cancel)
        deadline = time.monotonic() + (timeout_s or math.inf)
        code = process.wait()
        return _end_remaining(process.pid, launcher, ProcessEnd(code, timed_out.is_set()), deadline)


def _start_confined(start: Callable[[], RunningProcess], confine: Callable[[], None]) -> RunningProcess:
    def confine_and_start() -> RunningProcess:
        confine()
        return start()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(confine_and_start).result()


def _end_remaining(group: int, launcher: Spawner | None, end: ProcessEnd, deadline: float) -> ProcessEnd:
    """Let the remaining processes finish, or kill them. A launcher also finds those that have left the group."""
    any_exist = launcher.check_descendants if launcher else partial(SYSTEM.group_exists, group)
    list_all = launcher.list_descendants if launcher else partial(SYSTEM.list_group, group)
    is_late = end.code >= 0 and not await_idle(any_exist, list_all, deadline)
    if not any_exist():
        return end
    if end.code >= 0 and (left := select_living(list_all())):
        unfinished = name_unfinished(left)
        end = end._replace(
            timed_out=end.timed_out or is_late,
            left_processes=True,
            was_group_killed=bool(unfinished or select_living(SYSTEM.list_group(group))),
            unfinished=unfinished,
        )
    if launcher is None:
        SYSTEM.end_group(group, force=True)
    else:
        launcher.kill_descendants()
    return end


@contextlib.contextmanager
def _command_in_file(arguments: Sequence[str]) -> Iterator[Sequence[str]]:
    """Turn `sh -c COMMAND` into `sh FILE`, and leave other arguments as they are."""
    if list(arguments[1:-1]) != ["-c"] or Path(arguments[0]).stem.lower() not in SYSTEM.posix_shells:
        yield arguments
        return
    with tempfile.TemporaryDirectory(prefix="meshwit-", ignore_cleanup_errors=True) as folder:
        (file := Path(folder, "command")).write_bytes(os.fsencode(arguments[2]))
        yield [arguments[0], file.as_posix()]


@contextlib.contextmanager
def _killing_on_request(process: RunningProcess, file: Path) -> Iterator[None]:
    has_ended = threading.Event()

    def watch() -> None:
        while not has_ended.wait(STOP_POLL_S):
            with contextlib.suppress(OSError):
                if b"." in file.read_bytes().split():
                    _kill(process)
                    return

    (thread := threading.Thread(target=watch, name="meshwit stop file")).start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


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
    for relative in family:  # some may have left the group
        with contextlib.suppress(Exception):
            relative.kill()
