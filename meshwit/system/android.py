"""Android, under Termux: Linux without hard links, and with most of `/proc` and `/sys` closed to apps."""

import errno
import math
import os
import sys
import threading
import time
from collections import defaultdict
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.system import linux, posix
from meshwit.system.interface import Power, Restriction, charge_of

assert sys.platform == "linux" or not TYPE_CHECKING

if TYPE_CHECKING:
    import json

    import psutil
else:
    json, psutil = map(lazy_module, ("json", "psutil"))

POWER_EVERY_S: Final = 30.0
"""Lower: each query starts processes and wakes an app; higher: an unplugged device works on for longer."""
POWER_TIMEOUT_S: Final = 15.0
"""The query can take several seconds, and may never return without the Termux:API app."""
_DOCTOR_WAITS_S: Final = 3.0
_ANDROID_12, _ANDROID_14 = 31, 34  # API levels
_MONITOR: Final = "settings_enable_monitor_phantom_procs"


class Android(linux.Linux):
    """Android, as an unprivileged app sees it."""

    name, title = "android", "Android"
    memory_folder = None
    opencl_library = "libOpenCL.so"

    def __init__(self) -> None:
        self._power = Power(None, None)
        self._power_queried_at = -math.inf
        self._has_power = threading.Event()

    def version(self) -> str:
        return self._property("ro.build.version.release") or super().version()

    def host_name(self) -> str:
        return "-".join(self._property("ro.product.model").split()) or "android"  # the kernel says "localhost"

    def power(self) -> Power:
        """The latest answer of Termux:API. It is refreshed in the background, because the event loop calls this."""
        if self.uptime_s() - self._power_queried_at >= POWER_EVERY_S:
            self._power_queried_at = self.uptime_s()
            threading.Thread(target=self._query_power, name="meshwit-battery", daemon=True).start()
        return self._power

    def input_idle_s(self) -> None:
        """An app cannot see input to other apps."""

    def stay_awake(self) -> AbstractContextManager[object]:
        """Termux has one wake lock for all its programs, so that is left to the user."""
        return nullcontext()

    def restrictions(self) -> list[Restriction]:
        self.power()
        level = self._property("ro.build.version.sdk")  # `sys.getandroidapilevel` is that of Python's build
        found = []
        if level.isdecimal() and int(level) >= _ANDROID_12 and not self._is_killer_off():
            found.append(_process_killer(int(level)))
        self._has_power.wait(_DOCTOR_WAITS_S)
        if self._power.plugged_in is None:
            found.append(
                Restriction(
                    "battery: termux-battery-status gave no answer",
                    "without it, a peer with `--when plugged-in` takes no work",
                    "install the Termux:API app, then run: pkg install termux-api",
                )
            )
        return found

    def free_bytes(self, folder: Path) -> int:
        """Android kills an app for a system call that its filter does not allow, so no quota is read."""
        return posix.Posix.free_bytes(self, folder)

    def process_started_at(self, pid: int | None = None) -> float:
        """psutil reads the boot time from `/proc/stat`; the clocks give it too."""
        pid = os.getpid() if pid is None else pid
        try:
            after_name = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        except PermissionError:
            raise psutil.AccessDenied(pid) from None
        except OSError:
            raise psutil.NoSuchProcess(pid) from None
        return time.time() - self.uptime_s() + int(after_name[19]) / os.sysconf("SC_CLK_TCK")

    def descendants(self, pid: int) -> list[psutil.Process]:
        """`Process.children` needs the boot time as well."""
        children = defaultdict(list)
        for process in psutil.process_iter(["ppid"]):
            children[process.info["ppid"]].append(process)
        found = children.pop(pid, [])
        for process in found:
            found.extend(children.pop(process.pid, []))
        return found

    def hard_link(self, source: Path, name: Path) -> None:
        source.lstat()  # callers distinguish a missing source and a taken name from the lack of links
        code = errno.EEXIST if os.path.lexists(name) else errno.EPERM
        raise OSError(code, os.strerror(code), str(name))

    def open_unnamed(self, folder: Path) -> None:
        """Naming such a file takes a hard link."""

    def _property(self, name: str) -> str:
        return self._output("getprop", name, timeout_s=_DOCTOR_WAITS_S)

    def _is_killer_off(self) -> bool:
        """The developer option sets this property. Apps cannot read the setting that adb changes."""
        return self._property(f"persist.sys.fflag.override.{_MONITOR}") == "false"

    def _query_power(self) -> None:
        self._power = parse_battery_status(self._output("termux-battery-status", timeout_s=POWER_TIMEOUT_S))
        self._has_power.set()


def parse_battery_status(output: str) -> Power:
    """Read the JSON of `termux-battery-status`. Anything else means that the state is unknown."""
    try:
        status = json.loads(output)
        return Power(charge_of(status["percentage"]), status["plugged"] != "UNPLUGGED")
    except ValueError, TypeError, KeyError:
        return Power(None, None)


def _process_killer(api_level: int) -> Restriction:
    if api_level >= _ANDROID_14:
        remedy = 'in Settings, Developer options, turn on "Disable child process restrictions"'
    elif api_level > _ANDROID_12:
        remedy = f"on a computer, run: adb shell settings put global {_MONITOR} false"
    else:
        remedy = "on a computer, run: adb shell device_config put activity_manager max_phantom_processes 2147483647"
    return Restriction(
        "process killer: Android may kill the peer and its worker processes",
        "it kills child processes of apps beyond 32, and busy ones; a change made with adb cannot be seen from here",
        remedy,
    )
