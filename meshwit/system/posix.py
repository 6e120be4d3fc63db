"""What Linux, Android and macOS share. Other Unix systems use it as it is."""

import errno
import os
import signal
import stat
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.interface import OperatingSystem

assert sys.platform != "win32" or not TYPE_CHECKING

if TYPE_CHECKING:
    import ctypes
    import fcntl
    import mmap
    import resource
    import select
    import shlex
    import socket
    import subprocess
    import termios
    import tty

    import psutil
else:
    psutil = lazy_module("psutil")
    ctypes, fcntl, mmap, resource, select = map(lazy_module, ("ctypes", "fcntl", "mmap", "resource", "select"))
    shlex, socket, subprocess, termios, tty = map(lazy_module, ("shlex", "socket", "subprocess", "termios", "tty"))


class Posix(OperatingSystem):
    """A Unix system."""

    can_exec = can_poll_pipes = can_remove_open_files = can_bind_multicast_group = True
    file_mapping_options = {"trackfd": False}
    posix_shells = ("bash", "sh")
    _stdout_symbol = "stdout"
    _ctype_mask = 1  # LC_CTYPE_MASK

    def node_name(self) -> str:
        return os.uname().nodename.partition(".")[0].lower()

    def has_locale(self, name: str) -> bool:
        with suppress(OSError, AttributeError):  # `setlocale` would affect other threads
            libc = ctypes.CDLL(None)
            libc.newlocale.restype = ctypes.c_void_p
            if not (found := libc.newlocale(self._ctype_mask, os.fsencode(name), None)):
                return False
            libc.freelocale(ctypes.c_void_p(found))
        return True

    def process_exists(self, pid: int) -> bool:
        try:
            os.kill(max(pid, 1), 0)  # spares short commands the import of psutil
        except PermissionError:
            return True
        except ProcessLookupError, OverflowError:
            return False
        return True

    def end_group(self, pid: int, *, force: bool) -> None:
        with suppress(OSError):
            os.killpg(pid, signal.SIGKILL if force else signal.SIGTERM)

    def group_exists(self, group: int) -> bool:
        try:
            os.killpg(group, 0)
        except OSError:
            return False
        return True

    def list_group(self, group: int) -> list[psutil.Process]:
        members = []
        for pid in psutil.pids():
            with suppress(OSError, psutil.Error):
                if os.getpgid(pid) == group:
                    members.append(psutil.Process(pid))
        return members

    @contextmanager
    def guard_group(self, group: int) -> Iterator[None]:
        command = ["/bin/sh", "-c", f"read line; kill -s KILL -- -{group}"]
        quiet = subprocess.DEVNULL
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, process_group=0) as guard:
            try:
                yield
            finally:
                guard.kill()

    def kill_own_group(self) -> None:
        if os.getpgrp() == os.getpid():
            self.end_group(os.getpid(), force=True)

    def user_id(self) -> int:
        return os.getuid()

    def map_memory(self, size: int) -> mmap.mmap:
        return mmap.mmap(-1, size, access=mmap.ACCESS_COPY)

    def temporary_folders(self) -> list[Path]:
        return [*super().temporary_folders(), self.preserved_folder()]

    def preserved_folder(self) -> Path:
        return Path("/var/tmp")  # macOS does not clean it, and systemd skips a folder that is locked

    def rename_exclusive(self, source: Path, target: Path) -> bool:
        try:
            self.hard_link(source, target)
        except OSError as error:
            if error.errno in (errno.EEXIST, errno.EXDEV):
                raise
            return False
        try:
            source.unlink()
        except OSError:
            target.unlink()
            raise
        return True

    def try_lock(self, descriptor: int) -> bool:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError, PermissionError:
            return False
        return True

    def open_folder(self, folder: Path) -> int:
        return open_descriptor(folder, os.O_RDONLY)

    def is_open_to_others(self, status: os.stat_result) -> bool:
        return bool(stat.S_IMODE(status.st_mode) & 0o077)

    def is_owned_by_user(self, status: os.stat_result) -> bool:
        return status.st_uid == os.geteuid()

    def changed_at_ns(self, status: os.stat_result) -> int:
        return status.st_ctime_ns

    def open_files_max(self) -> int:
        return resource.getrlimit(resource.RLIMIT_NOFILE)[0]

    def set_nonblocking(self, pipe: int) -> None:
        os.set_blocking(pipe, False)

    def write_buffers(self, descriptor: int, buffers: Sequence[memoryview]) -> int:
        return os.writev(descriptor, buffers)

    def set_append(self, descriptor: int) -> None:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_APPEND)

    def local_socket_family(self) -> socket.AddressFamily:
        return socket.AF_UNIX

    def prepare_listener(self, sock: socket.socket) -> None:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)

    @contextmanager
    def keyboard(self) -> Iterator[Callable[[float], str]]:
        before = termios.tcgetattr(sys.stdin)
        tty.setcbreak(sys.stdin)
        try:
            yield lambda timeout_s: sys.stdin.read(1) if select.select([sys.stdin], [], [], timeout_s)[0] else ""
        finally:
            termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)

    def shell_line(self, words: Sequence[str]) -> str:
        return shlex.join(words)

    def unbuffer_c_stdout(self) -> None:
        with suppress(OSError, ValueError, AttributeError):
            libc = ctypes.CDLL(None)
            libc.setvbuf(ctypes.c_void_p.in_dll(libc, self._stdout_symbol), None, 2, 0)  # 2 is _IONBF

    def has_screen(self) -> bool:
        return any(map(os.environ.get, ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")))

    def _output(self, *command: str, timeout_s: float = 1.0) -> str:
        """The output of a command; empty if it is missing or times out."""
        quiet = subprocess.DEVNULL
        with (
            suppress(OSError),
            subprocess.Popen(command, stdin=quiet, stdout=subprocess.PIPE, stderr=quiet, process_group=0) as process,
        ):
            try:
                return process.communicate(timeout=timeout_s)[0].decode(errors="replace").strip()
            except subprocess.TimeoutExpired:
                self.end_group(process.pid, force=True)  # a shell script leaves children behind
        return ""
