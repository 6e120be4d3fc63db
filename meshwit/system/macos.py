"""macOS."""

from __future__ import annotations

import math
import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.system import posix

assert sys.platform == "darwin" or not TYPE_CHECKING

if TYPE_CHECKING:
    import ctypes
    import platform
    import socket
else:
    ctypes, platform, socket = map(lazy_module, ("ctypes", "platform", "socket"))

_ANY_INPUT: Final = 0xFFFFFFFF  # kCGAnyInputEventType
_HARDWARE: Final = 1  # kCGEventSourceStateHIDSystemState
_TCP_RXT_CONNDROPTIME: Final = 0x80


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
        except (OSError, AttributeError):
            return None
        since.restype = ctypes.c_double
        since.argtypes = [ctypes.c_int32, ctypes.c_uint32]
        seconds = float(since(_HARDWARE, _ANY_INPUT))
        return seconds if math.isfinite(seconds) else None  # infinite outside a login session

    def uptime_s(self) -> float:
        return time.clock_gettime(time.CLOCK_MONOTONIC)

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
