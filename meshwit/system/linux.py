"""Linux, and readers for the files in which its kernel describes the device."""

import contextlib
import os
import re
import signal
import sys
import time
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.system import posix
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.interface import Power, can_load, charge_of
from meshwit.system.linux_constants import CLOCK_BOOTTIME, TCP_USER_TIMEOUT

assert sys.platform == "linux" or not TYPE_CHECKING

if TYPE_CHECKING:
    import ctypes
    import fcntl
    import mmap
    import resource
    import socket
else:
    ctypes, fcntl, mmap, resource, socket = map(lazy_module, ("ctypes", "fcntl", "mmap", "resource", "socket"))

_desktop = lazy_module("meshwit.system.linux_desktop")
_disk_limits = lazy_module("meshwit.system.linux_disk_limits")
_mountinfo = lazy_module("meshwit.system.mounting.mountinfo")

_LAST_ACK_MS: Final = slice(56, 60)
"""Within `struct tcp_info`."""
_NETWORK_GROUPS: Final = 0x001 | 0x010 | 0x040 | 0x080 | 0x100
"""The rtnetlink groups for links, the addresses, routes and rules of IPv4, and the addresses of IPv6."""
_MOUNT: Final = Path("/sys/fs/cgroup")
_TERMINALS: Final = ("pts/[0-9]*", "tty[0-9]*")
"""Excludes ttyS and ttyUSB, which connect machines."""
_GRAPHICAL: Final = {"TYPE=x11", "TYPE=wayland", "TYPE=mir"}
_SESSIONS: Final = Path("/run/systemd/sessions")
_NETWORK_FILE_SYSTEMS: Final = frozenset(
    {"nfs", "nfs4", "cifs", "smb3", "afs", "ceph", "lustre", "gpfs", "beegfs", "panfs", "glusterfs", "sshfs"}
)
_M_ARENA_MAX: Final = -8
_PAGE_ENTRY_BYTES: Final = 8
_UNWRITTEN_PAGE: Final = bytes((*range(0x20), *range(0xA0, 0xC0)))
"""The highest byte of an entry of `pagemap`, whose three highest bits mean present, swapped, and part of a file. A page
that was not written is absent, or present as part of its file."""


@cache
def _load_libc() -> ctypes.CDLL:
    """Each `CDLL` makes a class, which only a full garbage collection frees."""
    return ctypes.CDLL(None)


class Linux(posix.Posix):
    """Linux with glibc or musl."""

    name, title = "linux", "Linux"
    has_lifeline = True
    lists_children = os.path.exists(f"/proc/self/task/{os.getpid()}/children")
    memory_folder: Path | None = Path("/dev/shm")
    interfaces_folder = Path("/sys/class/net")
    opencl_library = "libOpenCL.so.1"

    def machine_id(self) -> str:
        return _read(Path("/etc/machine-id")) or _read(Path("/var/lib/dbus/machine-id"))

    def cpu_model(self) -> str:
        return parse_cpu_model(_read(Path("/proc/cpuinfo")))

    def allowed_cores(self) -> set[int] | None:
        with contextlib.suppress(OSError, AttributeError):
            return os.sched_getaffinity(0)
        return None

    def core_quotas(self) -> list[float]:
        return [quota for folder in own_groups("cpu") if (quota := _quota(folder)) is not None]

    def memory_limits(self) -> list[int]:
        files = (folder / name for folder in own_groups("memory") for name in ("memory.max", "memory.limit_in_bytes"))
        return [int(limit) for limit in map(_read, files) if limit.isdecimal()]

    def may_have_nvidia_driver(self) -> bool:
        return can_load("libnvidia-ml.so.1")

    def power(self) -> Power:
        return read_power(Path("/sys/class/power_supply"))

    def input_idle_s(self) -> float | None:
        """Terminals record their last read to within 8 seconds. A desktop answers only its own user."""
        with contextlib.suppress(OSError):
            if graphical_session(_SESSIONS, except_user=self.user_id()):
                return 0.0
            terminals = [path for pattern in _TERMINALS for path in Path("/dev").glob(pattern)]
            seconds: float | None = _desktop.DESKTOP.idle_s()
            if seconds is not None:
                others_s = last_read_s(terminals, time.time(), except_user=self.user_id())
                return seconds if others_s is None else min(seconds, others_s)
            if not graphical_session(_SESSIONS):
                return last_read_s(terminals, time.time())
        return None

    def is_shutting_down(self) -> bool:
        """Ask systemd. Other init systems do not say."""
        subprocess = lazy_module("subprocess")
        try:
            state = subprocess.run(["systemctl", "is-system-running"], capture_output=True, timeout=1).stdout
        except OSError, subprocess.TimeoutExpired:
            return False
        return bool(state.strip() == b"stopping")

    def stay_awake(self) -> contextlib.AbstractContextManager[object]:
        inhibitors: contextlib.AbstractContextManager[object] = _desktop.inhibit_idle_sleep()
        return inhibitors

    def proportional_bytes(self, pid: int, *, anonymous: bool = False) -> int | None:
        sizes = dict(re.findall(r"(?m)^(Pss\w*):\s+(\d+) kB", _read(Path(f"/proc/{pid}/smaps_rollup"))))
        size = sizes.get("Pss_Anon" if anonymous else "Pss") or sizes.get("Pss")  # Linux 5.3 added the first
        return None if size is None else int(size) * 1024

    def name_process(self, name: str) -> None:
        with contextlib.suppress(OSError):
            Path("/proc/self/comm").write_text(name, encoding="ascii")

    def uptime_s(self) -> float:
        return time.clock_gettime(CLOCK_BOOTTIME)

    def children(self, pid: int) -> list[int]:
        found: list[int] = []
        with contextlib.suppress(OSError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                with contextlib.suppress(OSError), open(f"/proc/{pid}/task/{thread}/children", "rb") as listed:
                    found += map(int, listed.read().split())
        return found

    def die_when_closed(self, pipe: int, group: int = 0) -> None:
        if pipe < 0:
            return
        with contextlib.suppress(OSError):
            fcntl.fcntl(pipe, fcntl.F_SETOWN, -(group or os.getpgrp()))
            fcntl.fcntl(pipe, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(pipe, fcntl.F_SETFL, fcntl.fcntl(pipe, fcntl.F_GETFL) | os.O_ASYNC)

    def map_memory(self, size: int) -> mmap.mmap:
        block = super().map_memory(size)
        with contextlib.suppress(OSError, AttributeError):
            block.madvise(mmap.MADV_HUGEPAGE)
        return block

    def count_page_faults(self) -> int:
        usage = resource.getrusage(resource.RUSAGE_SELF)
        return usage.ru_minflt + usage.ru_majflt

    def may_have_written(self, address: int, size: int) -> bool:
        first, last = address // mmap.PAGESIZE, (address + size - 1) // mmap.PAGESIZE
        length = (last - first + 1) * _PAGE_ENTRY_BYTES
        try:
            with open("/proc/self/pagemap", "rb", buffering=0) as file:
                entries = os.pread(file.fileno(), length, first * _PAGE_ENTRY_BYTES)
        except OSError:
            return True
        highest = entries[_PAGE_ENTRY_BYTES - 1 if sys.byteorder == "little" else 0 :: _PAGE_ENTRY_BYTES]
        return len(entries) < length or bool(highest.translate(None, _UNWRITTEN_PAGE))

    def use_one_arena(self) -> None:
        with contextlib.suppress(OSError, AttributeError):
            _load_libc().mallopt(_M_ARENA_MAX, 1)

    def trim_heap(self) -> None:
        with contextlib.suppress(OSError, AttributeError):
            _load_libc().malloc_trim(ctypes.c_size_t(0))

    def is_in_memory(self, folder: Path) -> bool:
        return _file_system(folder) in ("tmpfs", "ramfs")

    def free_bytes(self, folder: Path) -> int:
        hidden = _disk_limits.list_free_bytes(folder, _read(Path("/proc/self/mountinfo")))
        return int(min([super().free_bytes(folder), *hidden]))

    def is_on_network(self, folder: Path) -> bool:
        return _file_system(folder).removeprefix("fuse.") in _NETWORK_FILE_SYSTEMS

    def allows_programs(self, folder: Path) -> bool:
        with contextlib.suppress(OSError):
            return not os.statvfs(folder).f_flag & os.ST_NOEXEC
        return True

    def open_unnamed(self, folder: Path) -> int | None:
        if os.path.isdir("/proc/self/fd"):
            with contextlib.suppress(OSError, AttributeError):
                return open_descriptor(folder, os.O_TMPFILE | os.O_RDWR, 0o666)
        return None

    def name_file(self, descriptor: int, path: Path) -> bool:
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            stack.callback(os.close, folder := self.open_folder(path.parent))
            os.link(f"/proc/self/fd/{descriptor}", path.name, dst_dir_fd=folder)  # follows the link only with a folder
            return True
        return False

    def umask(self) -> int:
        found = re.search(r"^Umask:\s+([0-7]+)$", _read(Path("/proc/self/status")), re.MULTILINE)
        return int(found[1], 8) if found else super().umask()

    def drop_file_cache(self, descriptor: int) -> None:
        with contextlib.suppress(OSError):
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)

    def limit_retransmission(self, sock: socket.socket, seconds: int) -> None:
        sock.setsockopt(socket.IPPROTO_TCP, TCP_USER_TIMEOUT, seconds * 1000)

    def open_network_events(self) -> socket.socket | None:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as events:
            events.bind((0, _NETWORK_GROUPS))
            return events.dup()

    def read_ack_age_s(self, sock: socket.socket) -> float | None:
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_ACK_MS.stop)
        return int.from_bytes(info[_LAST_ACK_MS], sys.byteorder) / 1000

    def is_own_connection(self, client_port: int, port: int) -> bool:
        try:
            rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
        except OSError:
            return True
        ends = f":{client_port:04X}", f":{port:04X}", "01"  # the state of an open connection
        return {row[7] for row in rows if (row[1][-5:], row[2][-5:], row[3]) == ends} == {str(os.geteuid())}

    def bridge_ports(self, interface: str) -> list[str] | None:
        try:
            return os.listdir(self.interfaces_folder / interface / "brif")
        except OSError:
            return None

    def firewalls(self) -> list[str]:
        found = []
        if "ENABLED=yes" in _read(Path("/etc/ufw/ufw.conf")).split():
            found.append("ufw")
        if os.path.exists("/run/firewalld"):
            found.append("firewalld")
        if not found and re.search("hook input.*policy drop", self._output("nft", "list", "chains")):  # needs root
            found.append("nftables")
        return found


def parse_cpu_model(cpuinfo: str) -> str:
    """The CPU's name from `/proc/cpuinfo`.

    x86 has a model name; ARM that of the board, or numbers of implementer and part.
    """
    fields: dict[str, str] = {}
    for line in cpuinfo.splitlines():
        name, _, value = line.partition(":")
        fields.setdefault(name.strip(), value.strip())
    for name in ("model name", "Model", "Hardware", "cpu model"):
        if fields.get(name):
            return fields[name]
    parts = (fields.get("CPU implementer", ""), fields.get("CPU part", ""))
    return f"cpu {' '.join(parts)}" if any(parts) else ""


def own_groups(controller: str, mount: Path = _MOUNT, membership: Path = Path("/proc/self/cgroup")) -> list[Path]:
    """The folders of the groups that limit this process for a controller, innermost first; [] if there are none.

    In a container the path in ``/proc`` may be outside of the mount; then the mount itself is the group.
    """
    folders: list[Path] = []
    with contextlib.suppress(OSError, ValueError):
        for line in membership.read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers == "":
                root = mount
            elif controller in controllers.split(","):
                root = mount / controller
            else:
                continue
            folder = root / path.lstrip("/")
            while folder != root and root in folder.parents:
                folders.append(folder)
                folder = folder.parent
            folders.append(root)
    return [folder for folder in folders if os.path.isdir(folder)]


def _quota(folder: Path) -> float | None:
    """A control group's CPU quota in cores (one file in version 2, two in version 1); None if unlimited."""
    with contextlib.suppress(OSError, ValueError, ZeroDivisionError):
        quota, period = (folder / "cpu.max").read_text().split()
        return None if quota == "max" else int(quota) / int(period)
    with contextlib.suppress(OSError, ValueError, ZeroDivisionError):
        quota_us = int((folder / "cpu.cfs_quota_us").read_text())
        return None if quota_us <= 0 else quota_us / int((folder / "cpu.cfs_period_us").read_text())
    return None


def read_power(supplies: Path) -> Power:
    """Read the power state from the kernel's files (sysfs-class-power).

    psutil mistakes a mouse battery for the device's, and recognizes mains power by only two names. A supply's `type`
    and `scope` do not depend on names.
    """
    batteries: list[str] = []
    charges: list[float] = []
    mains: list[bool] = []
    for supply in sorted(supplies.glob("*")):
        if _read(supply / "scope") == "Device":  # it powers a mouse or a headset
            continue
        kind = _read(supply / "type")
        if kind in ("Battery", "UPS"):
            if _read(supply / "present") == "0":
                continue
            batteries.append(_read(supply / "status"))
            charge = _read(supply / "capacity")
            if charge.isdecimal():
                charges.append(float(charge))
        elif kind in ("Mains", "USB", "Wireless"):
            mains.append(_read(supply / "online") not in ("", "0"))
    if not batteries:
        return Power(None, True)
    battery = charge_of(sum(charges) / len(charges)) if charges else None
    if any(mains):
        return Power(battery, True)
    if "Discharging" in batteries or mains:
        return Power(battery, False)
    known = any(status in ("Charging", "Full", "Not charging") for status in batteries)
    return Power(battery, True if known else None)


def _read(file: Path) -> str:
    try:
        return file.read_text(errors="replace").strip()
    except OSError:
        return ""


def _file_system(folder: Path) -> str:
    """The type of a folder's file system; empty if unknown."""
    with contextlib.suppress(OSError):
        disk = os.stat(folder).st_dev
        number = f"{os.major(disk)}:{os.minor(disk)}"
        mounts = _mountinfo.parse_mountinfo(_read(Path("/proc/self/mountinfo")))
        return next((mount.kind for mount in mounts if mount.device == number), "")
    return ""


def last_read_s(terminals: Iterable[Path], now: float, except_user: int | None = None) -> float | None:
    """Seconds since any of these terminals was last read from; None if there are none.

    Args:
        terminals: their device files; those that vanish meanwhile are ignored.
        now: seconds since 1970.
        except_user: the terminals of this user do not count.
    """
    newest: float | None = None
    for path in terminals:
        try:
            status = path.stat()
        except OSError:
            continue
        if status.st_uid != except_user:
            newest = status.st_atime if newest is None else max(newest, status.st_atime)
    return None if newest is None else max(0.0, now - newest)


def graphical_session(folder: Path, except_user: int | None = None) -> bool:
    """True if a user is logged in at a screen and has not switched away, from the files of systemd's login manager."""
    try:
        files = [path for path in folder.iterdir() if not path.name.endswith(".ref")]
    except OSError:
        return False
    return any(_is_graphical(path, except_user) for path in files)


def _is_graphical(path: Path, except_user: int | None) -> bool:
    try:
        lines = set(path.read_text(errors="replace").splitlines())
    except OSError:  # a pipe without a reader, or a session that just ended
        return False
    return {"ACTIVE=1", "CLASS=user"} <= lines and f"UID={except_user}" not in lines and bool(lines & _GRAPHICAL)
