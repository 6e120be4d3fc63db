"""The serving process's end of a `launcher`, and whether this device can have one."""

import contextlib
import errno
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from meshwit.system import SYSTEM

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting import launcher

if TYPE_CHECKING:
    import psutil

PROBE_S: Final = 20.0
RELEASE_S: Final = 40.0
"""A traced process cannot be released while it waits for a file, which can take 30 s."""
RESTRICTION: Final = Path("/proc/sys/kernel/apparmor_restrict_unprivileged_userns")
APPARMOR: Final = "AppArmor forbids mounts in user namespaces"
NO_NAMESPACES: Final = "user namespaces are not allowed"
NO_FUSE: Final = "/dev/fuse is missing or not accessible"
LISTENER_TAKEN: Final = "another program intercepts system calls there, as WSL does for mirrored networking"
PROFILED_ENV: Final = Path("/usr/local/libexec/meshwit/env")
"""A copy of `env` for which an AppArmor profile allows user namespaces. The programs that it starts inherit that."""
_IMPORT_LAUNCHER: Final = (
    "import os, sys; sys.path.append(os.path.dirname(sys.argv[1])); import launcher; launcher.main(int(sys.argv[2]))"
)
"""Unlike a script, a module has bytecode. Compiling it would cost each slot time and memory."""


class LaunchedProcess:
    """A program in a view, with the methods of `subprocess.Popen` that are needed to end it."""

    def __init__(self, pid: int, owner: LauncherLink) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._owner, self._ended = owner, threading.Event()

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the program, and return its exit code.

        Only one thread may wait without a timeout; any other learns the result from it.
        """
        if timeout is not None and not self._ended.wait(timeout):
            raise subprocess.TimeoutExpired("", timeout)
        if self.returncode is None:
            self.returncode = self._owner.await_end()
            self._ended.set()
        return self.returncode


class LauncherLink:
    """Commands a launcher. Methods raise OSError.

    Args:
        device_root: where the launcher finds the root folder of this device, if it is within another view.

    Attributes:
        has_descendants: processes outlived the last program.
        has_sigill: one of its processes was seen to die of an illegal instruction.
    """

    def __init__(
        self, channel: socket.socket, process: subprocess.Popen[bytes] | None = None, device_root: bytes = b""
    ) -> None:
        self.has_descendants = self.has_sigill = False
        self._channel, self._process, self._device_root = channel, process, device_root

    @property
    def pid(self) -> int:
        """The launcher's process id, if this link has started it."""
        assert self._process is not None
        return self._process.pid

    @classmethod
    def start(cls) -> LauncherLink:
        """Start a launcher. It has its own session, so that it outlives this process and can kill what is left."""
        ours, theirs = socket.socketpair()
        with theirs, contextlib.ExitStack() as stack:
            stack.enter_context(ours)
            process = subprocess.Popen(
                build_command(theirs.fileno()),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                cwd="/",
                pass_fds=[theirs.fileno()],
                start_new_session=True,
            )
            stack.pop_all()
        return cls(ours, process)

    def close(self) -> None:
        """End the launcher, its programs and the mount."""
        self._channel.close()
        if self._process is not None:
            try:
                self._process.wait(1.0)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()

    def mount(self, user: int, group: int, folder: Path, *, checks_modes: bool = False) -> int:
        """Mount on an empty folder, and return the descriptor that serves the mount.

        If the kernel `checks_modes`, it decides on permissions by the attributes of each file, without a request.
        """
        return self._request(("mount", user, group, self._locate(os.fsencode(folder)), checks_modes))[1][0]

    def clone(self, folder: bytes) -> int:
        """Return a descriptor of a folder of the mount, which one other launcher can `attach`."""
        return self._request(("clone", folder))[1][0]

    def examine(self, paths: Sequence[bytes]) -> None:
        """Have the kernel ask for those attributes of these paths of the mount that it lacks."""
        self._request(("examine", list(paths)))

    def attach(self, clone: int, target: bytes) -> None:
        """Put a folder of another mount over a path of this one. Call it before `enter`."""
        self._request(("attach", target), [clone])

    def enter(self, binds: Sequence[tuple[bytes, bytes]]) -> None:
        """Put paths of this device over paths of the mount, which then becomes the root."""
        self._request(("enter", [(self._locate(source), target) for source, target in binds]))

    def _locate(self, path: bytes) -> bytes:
        # Within another view, an absolute link would lead to the caller's files.
        return self._device_root + os.path.realpath(path) if self._device_root else path

    def cover(self, folder: bytes, lower: bytes, kept: Sequence[bytes]) -> int:
        """Replace a folder, but for the `kept` paths in it, by a tmpfs over `lower`. Returns the tmpfs's descriptor."""
        return self._request(("cover", folder, lower, list(kept)))[1][0]

    def intercept_calls(self, kinds: int = launcher.CONNECTIONS) -> int:
        """Return a descriptor that `answer_calls` must serve from now on. Call it after `watch_instructions`."""
        return self._request(("intercept", kinds))[1][0]

    def watch_instructions(self, *, is_needed: bool) -> None:
        """Set whether `has_sigill` covers all processes of further programs, by tracing them."""
        self._request(("watch", is_needed))

    def release_process(self, pid: int) -> None:
        """Wait until the launcher no longer traces a process. Any thread may call it while a program runs."""
        if self._is_tracing(pid):
            launcher.send_message(self._channel, ("release", pid))
            until = time.monotonic() + RELEASE_S
            while self._is_tracing(pid) and time.monotonic() < until:
                time.sleep(0.001)

    def _is_tracing(self, pid: int) -> bool:
        status = Path(f"/proc/{pid}/status").read_bytes()
        return self._process is not None and b"\nTracerPid:\t%d\n" % self._process.pid in status

    def spawn(
        self, arguments: Sequence[str], folder: Path, variables: Mapping[str, str], descriptors: Sequence[int]
    ) -> LaunchedProcess:
        """Start a program in a new session. The first three descriptors are its standard streams."""
        umask = SYSTEM.umask()
        message = "spawn", list(map(os.fsencode, arguments)), os.fsencode(folder), _encode(variables), umask
        return LaunchedProcess(self._request(message, descriptors)[0][1], self)

    def replace_launcher(self, arguments: Sequence[str], folder: Path, variables: Mapping[str, str]) -> None:
        """Let the launcher become a program."""
        # A successful `exec` closes the socket, so only a failure has a reply.
        with contextlib.suppress(ConnectionResetError):
            self._request(("exec", list(map(os.fsencode, arguments)), os.fsencode(folder), _encode(variables)))

    def resume(self, folder: Path) -> None:
        """Let a `ForkedLauncher` go on with its own program."""
        self._request(("resume", os.fsencode(folder)))

    def await_end(self) -> int:
        """The exit code of the running program, negative for a signal."""
        _, code, self.has_descendants, self.has_sigill = launcher.receive_message(self._channel)[0]
        return int(code)

    def measure_programs(self) -> float:
        """Return the CPU seconds of all programs that have ended, with those of their descendants."""
        return float(self._request(("measure",))[0][1])

    def check_descendants(self) -> bool:
        """Whether processes of the last program are still running."""
        self.has_descendants = self.has_descendants and self._request(("count",))[0][1]
        return self.has_descendants

    def list_descendants(self) -> list[psutil.Process]:
        """Return the processes that programs have left running, if this link has started the launcher."""
        return SYSTEM.descendants(self._process.pid) if self._process else []

    def kill_descendants(self) -> None:
        """Kill the processes that programs have left running."""
        self._request(("clear",))

    def _request(self, message: tuple[Any, ...], descriptors: Sequence[int] = ()) -> tuple[tuple[Any, ...], list[int]]:
        launcher.send_message(self._channel, message, descriptors)
        reply, received = launcher.receive_message(self._channel)
        if reply[0] == "failed":
            raise OSError(reply[1], os.strerror(reply[1]), reply[2])
        return reply, received


def build_command(channel: int) -> list[str]:
    """The command for a launcher that inherits this socket."""
    prefix = [str(PROFILED_ENV)] if is_restricted() and PROFILED_ENV.exists() else []
    return [*prefix, sys.executable, "-I", "-S", "-c", _IMPORT_LAUNCHER, launcher.__file__, str(channel)]


def _encode(variables: Mapping[str, str]) -> dict[bytes, bytes]:
    return {os.fsencode(name): os.fsencode(value) for name, value in variables.items()}


def is_restricted() -> bool:
    """Whether AppArmor limits user namespaces, as on Ubuntu since 24.04."""
    with contextlib.suppress(OSError):
        return RESTRICTION.read_bytes().strip() == b"1"
    return False


class ViewSupport(NamedTuple):
    """What a device lacks for views. An empty field means that it lacks nothing.

    Attributes:
        obstacle: why it cannot mount one.
        why_unguarded: why its views do not notice connections.
    """

    obstacle: str = ""
    why_unguarded: str = ""


@cache
def probe_views() -> ViewSupport:
    """Try to mount a view, which takes some hundredths of a second."""
    try:
        with tempfile.TemporaryDirectory() as folder, contextlib.closing(LauncherLink.start()) as link:
            link._channel.settimeout(PROBE_S)
            os.close(link.mount(os.geteuid(), os.getegid(), Path(folder)))
            return ViewSupport(why_unguarded=_probe_interception(link))
    except OSError as reason:
        return ViewSupport(obstacle=describe_obstacle(reason))


def _probe_interception(link: LauncherLink) -> str:
    try:
        os.close(link.intercept_calls())
    except OSError as reason:
        known = {errno.EBUSY: LISTENER_TAKEN, errno.ENOSYS: "that needs Linux 5.5 on x86-64 or ARM64"}
        return known.get(reason.errno or 0, f"seccomp fails: {reason.strerror or reason}")
    return ""


def describe_obstacle(reason: OSError) -> str:
    """The reason why `LauncherLink.mount` failed, in a few words."""
    if reason.filename == "/dev/fuse":
        return NO_FUSE
    if is_restricted() and reason.errno in (errno.EPERM, errno.EACCES):
        return APPARMOR
    if reason.filename == "unshare" or str(reason.filename).startswith("/proc/self/"):
        return NO_NAMESPACES
    return f"mounting fails: {reason.strerror or reason}"
