"""The parent of a sandbox: ``python -m meshwit.system.sandbox.warden LIFELINE POLICY COMMAND...``.

The command inherits the standard streams. When it exits, exceeds a limit, or the other end of the pipe LIFELINE closes,
the warden kills all its processes and removes its folder. So nothing survives even a peer that is killed. The exit code
is the command's, or an `Exceeded`.
"""

import contextlib
import os
import queue
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import psutil

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.linux_constants import O_PATH
from meshwit.system.process_memory import shared_total
from meshwit.system.sandbox import broker, landlock, tiers
from meshwit.system.sandbox.policy import Exceeded, SandboxPolicy
from meshwit.system.sandbox.seccomp import SeccompFilter

assert sys.platform == "linux" or not TYPE_CHECKING  # it runs on macOS too, without the parts for Linux

resource = lazy_module("resource")

WATCH_S: Final = 0.1
"""Between two measurements. A sandbox can exceed a limit by what it takes in this time."""
FREE_BYTES_MIN: Final = 1 << 30
"""A sandbox ends when its disk has less free, or half of what it had, since it may hold files that cannot be seen."""
OWNER_THREADS: Final = 1024
"""The kernel limits the threads of a user as a whole; this many are left for what else the user starts meanwhile."""
_ENTRY_BYTES: Final = 4096
_NICENESS: Final = 5
_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36


class Warden:
    """Runs one command under a policy."""

    def __init__(self, policy: SandboxPolicy) -> None:
        self._policy = policy
        self._endings: queue.SimpleQueue[int] = queue.SimpleQueue()
        self._broker: broker.CallBroker | None = None
        self._known: set[psutil.Process] = set()
        self._childless = threading.Event()

    def run(self, lifeline: int, command: Sequence[str]) -> int:
        """Run the command to its end, and return the exit code. Raises OSError if it cannot be confined."""
        for signal_number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
            signal.signal(signal_number, lambda number, _: self._endings.put(128 + number))
        child = self._start(command)
        try:
            threading.Thread(target=self._reap, args=(child,), daemon=True).start()
            if self._broker is not None:
                threading.Thread(target=self._broker.serve, daemon=True).start()
            for watch in (self._watch_processes, self._watch_disk, lambda: len(os.read(lifeline, 1)) or 1):
                threading.Thread(target=self._end_after, args=(watch,), daemon=True).start()
            return self._endings.get()
        finally:
            self._kill_all(child.pid)

    def _start(self, command: Sequence[str]) -> subprocess.Popen[bytes]:
        policy = self._policy
        if policy.tier == tiers.SEATBELT:
            return self._spawn([*tiers.seatbelt_prefix(policy), *command])
        landlock.call_libc("prctl", _PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)  # orphans stay below this process
        if policy.tier == tiers.BUBBLEWRAP:
            with Path(policy.folder, "filter").open("w+b", buffering=0) as file:
                SeccompFilter(is_pinned=bool(policy.cpus)).export(file.fileno())
                file.seek(0)
                return self._spawn([*tiers.bubblewrap_prefix(policy, file.fileno()), *command], [file.fileno()])
        abi = min(landlock.landlock_abi(), policy.landlock_abi_max)
        signals = broker.SIGNAL_CALLS if abi < landlock.ABI_SIGNALS else ()
        calls = SeccompFilter((*broker.FILE_CALLS, *broker.GROUP_CALLS, *signals), is_pinned=bool(policy.cpus))
        ours, theirs = socket.socketpair()

        def confine() -> None:
            own = open_descriptor("/proc/self", O_PATH)  # a rule for it lasts only while it is open somewhere
            landlock.restrict_self(policy, abi)
            landlock.call_libc("prctl", _PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
            socket.send_fds(theirs, [b"."], [calls.load(), own])

        with ours, theirs:
            child = self._spawn(command, confine=confine)
            self._broker = broker.CallBroker(socket.recv_fds(ours, 1, 2)[1][0], calls.brokered, policy.scratch)
        return child

    def _spawn(
        self, command: Sequence[str], descriptors: Sequence[int] = (), confine: Callable[[], None] = lambda: None
    ) -> subprocess.Popen[bytes]:
        limits = self._policy.limits
        listed = [each.info for each in psutil.process_iter(["uids", "num_threads"])]
        threads = sum(each["num_threads"] or 1 for each in listed if each["uids"] and each["uids"].real == os.getuid())
        hard_limits = {
            resource.RLIMIT_CORE: 0,
            resource.RLIMIT_FSIZE: limits.disk_bytes,
            resource.RLIMIT_NPROC: threads + limits.processes + OWNER_THREADS,
        }

        def prepare() -> None:
            for kind, amount in hard_limits.items():
                if not 0 <= resource.getrlimit(kind)[1] <= amount:
                    resource.setrlimit(kind, (amount, amount))
            os.nice(_NICENESS)
            if self._policy.cpus:
                os.sched_setaffinity(0, self._policy.cpus)
            with contextlib.suppress(OSError):
                Path("/proc/self/oom_score_adj").write_bytes(b"1000")  # the first to go if memory runs out
            confine()

        return subprocess.Popen(  # no other thread runs yet
            command,
            env=self._policy.environment(),
            cwd=self._policy.scratch,
            pass_fds=descriptors,
            start_new_session=True,
            preexec_fn=prepare,
        )

    def _reap(self, child: subprocess.Popen[bytes]) -> None:
        with contextlib.suppress(ChildProcessError):
            while True:
                pid, status = os.wait()
                if pid == child.pid:
                    code = child.returncode = os.waitstatus_to_exitcode(status)
                    self._endings.put(code if code >= 0 else 128 - code)
        self._childless.set()

    def _end_after(self, watch: Callable[[], int]) -> None:
        code = 1
        try:
            code = watch()
        finally:  # a sandbox must not continue unwatched
            self._endings.put(code)

    def _processes(self) -> set[psutil.Process]:
        if not SYSTEM.lists_children:  # remember them, since orphans may move away
            self._known = {*SYSTEM.descendants(os.getpid()), *filter(psutil.Process.is_running, self._known)}
            return self._known
        found, pids = set(), SYSTEM.children(os.getpid())
        for pid in pids:  # it grows
            with contextlib.suppress(psutil.Error):
                found.add(psutil.Process(pid))
                pids += SYSTEM.children(pid)
        return found

    def _watch_processes(self) -> int:
        limits = self._policy.limits
        while True:
            time.sleep(WATCH_S)
            threads, family = 0, self._processes()
            for process in family:
                with contextlib.suppress(psutil.Error):
                    threads += process.num_threads()
            if threads > limits.processes:
                return Exceeded.PROCESSES
            may_exceed = 0 < limits.memory_bytes < sum(map(_resident_bytes, family))
            if may_exceed and shared_total(family, limits.memory_bytes, _resident_bytes) > limits.memory_bytes:
                return Exceeded.MEMORY

    def _watch_disk(self) -> int:
        folder = self._policy.folder
        with contextlib.suppress(OSError):  # a folder that cannot be measured could hold anything
            free_min = min(FREE_BYTES_MIN, shutil.disk_usage(folder).free // 2)
            while shutil.disk_usage(folder).free >= free_min:
                began = time.thread_time()
                sizes = {each.st_ino: max(_ENTRY_BYTES, each.st_blocks * 512) for each in self._files()}
                if sum(sizes.values()) > self._policy.limits.disk_bytes:
                    break
                time.sleep(WATCH_S + min(1.0, 10 * (time.thread_time() - began)))
        return Exceeded.DISK

    def _files(self) -> Iterator[os.stat_result]:
        """All in the scratch folder, and deleted files that are still open."""
        folders = [str(self._policy.scratch)]
        while folders:
            folder = folders.pop()
            with contextlib.suppress(FileNotFoundError, NotADirectoryError), _list_unnoticed(folder) as entries:
                for entry in entries:
                    with contextlib.suppress(FileNotFoundError):
                        yield entry.stat(follow_symlinks=False)
                    if entry.is_dir(follow_symlinks=False):
                        folders.append(os.path.join(folder, entry.name))
        for process in self._processes():
            with contextlib.suppress(OSError), os.scandir(f"/proc/{process.pid}/fd") as entries:
                yield from (status for each in entries if not (status := each.stat()).st_nlink)

    def _kill_all(self, group: int) -> None:
        if self._broker is not None:
            self._broker.is_ending = True
        SYSTEM.end_group(group, force=True)
        while True:
            for process in self._processes():
                with contextlib.suppress(ProcessLookupError):
                    SYSTEM.end_group(os.getpgid(process.pid), force=True)  # atomic, even against a process that forks
            if self._childless.wait(0.005):
                return


@contextlib.contextmanager
def _list_unnoticed(folder: str) -> Iterator[Iterator[os.DirEntry[str]]]:
    """List a folder without changing its access time, by which a run's use of it is detected."""
    try:
        descriptor = open_descriptor(folder, os.O_RDONLY | getattr(os, "O_DIRECTORY", 0) | getattr(os, "O_NOATIME", 0))
    except PermissionError:  # only its owner may do that
        descriptor = open_descriptor(folder, os.O_RDONLY | getattr(os, "O_DIRECTORY", 0))
    try:
        with os.scandir(descriptor) as entries:
            yield entries
    finally:
        os.close(descriptor)


def _resident_bytes(process: psutil.Process) -> int:
    with contextlib.suppress(psutil.Error):
        return int(process.memory_info().rss)
    return 0


def _remove(policy: SandboxPolicy) -> None:
    with contextlib.suppress(RecursionError):
        shutil.rmtree(policy.folder, ignore_errors=True)
    if os.path.exists(policy.folder):  # unwritable folders, or ones too deep for Python
        for command in (["chmod", "-R", "u+rwx", str(policy.scratch)], ["rm", "-rf", policy.folder]):
            subprocess.run(command, capture_output=True, check=False)


def main() -> None:
    """Run as the module's description says."""
    _, lifeline, encoded, *command = sys.argv
    policy = msgspec.json.decode(encoded, type=SandboxPolicy)
    try:
        code = Warden(policy).run(int(lifeline), command)
    except (OSError, subprocess.SubprocessError) as error:
        print(error, file=sys.stderr, flush=True)
        code = 1
    finally:
        _remove(policy)
    os._exit(code)


if __name__ == "__main__":
    main()
