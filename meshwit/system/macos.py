"""macOS."""

import math
import os
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.system import posix
from meshwit.system.interface import Restriction

assert sys.platform == "darwin" or not TYPE_CHECKING

if TYPE_CHECKING:
    import ctypes
    import platform
    import socket
    import subprocess
    import threading

    import psutil
else:
    ctypes, platform, socket = map(lazy_module, ("ctypes", "platform", "socket"))
    subprocess, threading, psutil = map(lazy_module, ("subprocess", "threading", "psutil"))
_services = lazy_module("meshwit.system.login_services")

_ANY_INPUT: Final = 0xFFFFFFFF  # kCGAnyInputEventType
_HARDWARE: Final = 1  # kCGEventSourceStateHIDSystemState
_TCP_RXT_CONNDROPTIME: Final = 0x80
_GUARDED: Final = ("Desktop", "Documents", "Downloads")
_ANSWER_S_MAX: Final = 3.0
"""An access blocks while macOS asks the user. `meshwit doctor` leaves out checks that take five seconds."""


class MacOS(posix.Posix):
    """macOS on Apple silicon or Intel."""

    name, title = "macos", "macOS"
    opencl_library = "/System/Library/Frameworks/OpenCL.framework/OpenCL"
    _stdout_symbol = "__stdoutp"
    _ctype_mask = 2

    def version(self) -> str:
        return platform.mac_ver()[0]

    def cpu_model(self) -> str:
        with suppress(OSError, AttributeError):
            sysctl = ctypes.CDLL("/usr/lib/libSystem.B.dylib").sysctlbyname
            name = ctypes.create_string_buffer(256)
            size = ctypes.c_size_t(len(name))
            if sysctl(b"machdep.cpu.brand_string", name, ctypes.byref(size), None, ctypes.c_size_t(0)) == 0:
                return name.value.decode(errors="replace")
        return ""

    def has_metal(self) -> bool:
        return platform.machine() == "arm64"

    def may_have_nvidia_driver(self) -> bool:
        return False

    def input_idle_s(self) -> float | None:
        try:
            library = ctypes.CDLL("/System/Library/Frameworks/ApplicationServices.framework/ApplicationServices")
            since = library.CGEventSourceSecondsSinceLastEventType
        except OSError, AttributeError:
            return None
        since.restype = ctypes.c_double
        since.argtypes = [ctypes.c_int32, ctypes.c_uint32]
        seconds = float(since(_HARDWARE, _ANY_INPUT))
        return seconds if math.isfinite(seconds) else None  # infinite outside a login session

    @contextmanager
    def stay_awake(self) -> Iterator[None]:
        with ExitStack() as stack:
            with suppress(OSError):
                command = ["/usr/bin/caffeinate", "-i", "-w", str(os.getpid())]
                stack.callback(stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL)).kill)
            yield

    def is_on_network(self, folder: Path) -> bool:
        with suppress(OSError):
            disks = [disk for disk in psutil.disk_partitions(all=True) if disk.fstype in ("nfs", "smbfs", "afpfs")]
            return any(folder.resolve().is_relative_to(disk.mountpoint) for disk in disks)
        return False

    def uptime_s(self) -> float:
        return time.clock_gettime(time.CLOCK_MONOTONIC)

    def restrictions(self) -> list[Restriction]:
        # launchd names the job in this variable. In a terminal, the check would only make macOS ask for more rights.
        if os.environ.get("XPC_SERVICE_NAME") != _services.LABEL or not (denied := _list_denied(Path.home())):
            return []
        program = psutil.Process().exe()
        return [
            Restriction(
                f"folders: macOS keeps the service out of {', '.join(denied)}",
                "a service lacks the rights of your terminal, so jobs that start in these folders fail",
                f"System Settings, Privacy & Security, Full Disk Access: add {program}, and install the service again",
            )
        ]

    def trim_heap(self) -> None:
        with suppress(OSError, AttributeError):
            ctypes.CDLL(None).malloc_zone_pressure_relief(None, ctypes.c_size_t(0))

    def limit_retransmission(self, sock: socket.socket, seconds: int) -> None:
        sock.setsockopt(socket.IPPROTO_TCP, _TCP_RXT_CONNDROPTIME, seconds)

    def firewalls(self) -> list[str]:
        state = self._output("/usr/libexec/ApplicationFirewall/socketfilterfw", "--getglobalstate")
        return ["macOS"] if "enabled" in state else []

    def has_screen(self) -> bool:
        return True


def _list_denied(home: Path) -> list[str]:
    """Return the folders that the privacy settings deny this process, or for which macOS still awaits an answer."""
    denied = set(_GUARDED)

    def probe(name: str) -> None:
        try:
            with os.scandir(home / name) as entries:
                next(entries, None)
        except PermissionError:
            return
        except OSError:
            pass
        denied.discard(name)

    threads = [threading.Thread(target=probe, args=(name,), daemon=True) for name in _GUARDED]
    for thread in threads:
        thread.start()
    until = time.monotonic() + _ANSWER_S_MAX
    for thread in threads:
        thread.join(max(0.0, until - time.monotonic()))
    return [name for name in _GUARDED if name in denied]
