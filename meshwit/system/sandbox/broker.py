"""Decides, outside the sandbox, the system calls that Landlock does not confine; see seccomp_unotify(2).

Landlock lets a process change the mode and times of all its user's files. The broker opens the file itself, checks
where it is, and changes it through that descriptor, so swapping the path meanwhile gains nothing. Calls whose arguments
are plain numbers are checked and then left to the kernel.
"""

import contextlib
import ctypes
import errno
import os
import re
import select
import struct
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

import psutil

from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.linux_constants import O_PATH
from meshwit.system.sandbox import landlock

assert sys.platform == "linux" or not TYPE_CHECKING

FILE_CALLS: Final = ("chmod", "fchmod", "fchmodat", "utimensat")
SIGNAL_CALLS: Final = ("kill", "tkill", "tgkill")
GROUP_CALLS: Final = ("setsid", "setpgid")
"""Allowed until the sandbox ends. From then on no process can outrun the killing of all groups."""
_REQUEST: Final = struct.Struct("=QIIiIQ6Q")
_RESPONSE: Final = struct.Struct("=QqiI")
_RECEIVE, _SEND = 0xC0502100, 0xC0182101
_CONTINUE: Final = 1
_AT_FDCWD, _AT_SYMLINK_NOFOLLOW = -100, 0x100
_PATH_BYTES_MAX: Final = 4096


class CallBroker:
    """Answers the calls on a seccomp `listener`, whose `names` are given by number."""

    def __init__(self, listener: int, names: Mapping[int, str], scratch: Path) -> None:
        self.is_ending = False
        self._listener = listener
        self._names = names
        self._scratch = scratch

    def serve(self) -> None:
        """Answer calls until no process is left."""
        poll = select.poll()
        poll.register(self._listener, select.POLLIN)
        while not poll.poll()[0][1] & select.POLLHUP:
            request = ctypes.create_string_buffer(_REQUEST.size)
            with contextlib.suppress(OSError):  # the caller was interrupted
                landlock.call_libc("ioctl", self._listener, _RECEIVE, ctypes.addressof(request))
                key, pid, _, number, _, _, *arguments = _REQUEST.unpack(request.raw)
                error = flags = 0
                try:
                    flags = self._answer(pid, self._names[number], arguments)
                except (OSError, OverflowError, psutil.Error) as reason:
                    error = getattr(reason, "errno", None) or errno.EPERM
                landlock.call_libc("ioctl", self._listener, _SEND, _RESPONSE.pack(key, 0, -error, flags))

    def _answer(self, pid: int, name: str, arguments: list[int]) -> int:
        first = ctypes.c_int(arguments[0]).value
        if self.is_ending:
            raise PermissionError
        if name in SIGNAL_CALLS and not _is_inside(first):
            raise OSError(errno.ESRCH, "")
        if name not in FILE_CALLS:
            return _CONTINUE
        start, address, value = {
            "chmod": (_AT_FDCWD, arguments[0], arguments[1]),
            "fchmod": (first, 0, arguments[1]),
        }.get(name, (first, arguments[1], arguments[2]))
        follows = name != "utimensat" or not arguments[3] & _AT_SYMLINK_NOFOLLOW
        descriptor = open_descriptor(_path(pid, start, address), O_PATH | (0 if follows else os.O_NOFOLLOW))
        try:
            pinned = f"/proc/self/fd/{descriptor}"
            if self._scratch not in Path(os.readlink(pinned)).parents:
                raise PermissionError
            if name == "utimensat":
                times = value and _read(pid, value, 32).ljust(32, b"\0")
                landlock.call_libc("utimensat", _AT_FDCWD, pinned.encode(), times, 0)
            else:
                os.chmod(pinned, value & 0o1777)
        finally:
            os.close(descriptor)
        return 0


def _path(pid: int, start: int, address: int) -> str:
    """The file that a process means by a descriptor and a path in its memory."""
    base = f"/proc/{pid}/cwd" if start == _AT_FDCWD else f"/proc/{pid}/fd/{start}"
    path = os.fsdecode(_read(pid, address, _PATH_BYTES_MAX).partition(b"\0")[0]) if address else ""
    return os.path.join(base, re.sub("^/proc/self/", f"/proc/{pid}/", path)) if path else base


def _read(pid: int, address: int, size: int) -> bytes:
    with open(f"/proc/{pid}/mem", "rb", buffering=0) as memory:
        return os.pread(memory.fileno(), size, address)


def _is_inside(target: int) -> bool:
    """True if a target of kill(2) is in the sandbox, which shares no session, and so no group, with the outside."""
    if target > 0:
        with contextlib.suppress(psutil.NoSuchProcess):
            return any(each.pid == os.getpid() for each in psutil.Process(target).parents())
    for process in psutil.Process().children(recursive=True) if target < -1 else ():
        with contextlib.suppress(ProcessLookupError):
            if os.getpgid(process.pid) == -target:
                return True
    return target == 0
