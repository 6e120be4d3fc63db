"""Finds out which sockets of a task lead to another program, on any system."""

import contextlib
import errno
import ipaddress
import os
import re
import socket
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM, known_tools

if TYPE_CHECKING:
    import psutil
else:
    psutil = lazy_module("psutil")

UNKNOWN_LISTENER: Final = -1
"""Stands for a listener that the system does not identify."""
_LISTENING: Final = "0A"
_DNS_PORT: Final = 53


class Server(NamedTuple):
    """The destination of a connection: a TCP port, or a Unix socket. An abstract `path` begins with `@`."""

    host: str = ""
    port: int = 0
    path: str = ""

    @classmethod
    def parse(cls, address: Any) -> Server:
        """Convert an address of the module `socket`."""
        if isinstance(address, tuple):
            return cls(os.fsdecode(address[0]), int(address[1]))
        path = os.fsdecode(address if isinstance(address, str | os.PathLike) else bytes(address))
        return cls(path="@" + path[1:].rstrip("\0") if path.startswith("\0") else path)

    @property
    def is_localhost(self) -> bool:
        """Whether it is a TCP port of whichever device uses the address."""
        try:
            host = ipaddress.ip_address(self.host)
        except ValueError:
            return not self.path and self.host.lower() in ("", "localhost")
        host = getattr(host, "ipv4_mapped", None) or host
        return host.is_loopback or host.is_unspecified

    @property
    def is_service(self) -> bool:
        """Whether it resolves names, or is another service of the system or session, which libraries use unasked."""
        if not self.path:
            return self.port == _DNS_PORT and self.host in _list_name_servers()
        path = os.fsencode(re.sub(r"^/var/run/", "/run/", self.path))
        user = re.match(r"/run/user/(\d+)", os.fsdecode(path))
        folders = (
            *known_tools.LOCAL_SERVICES.expand({"UID": user[1] if user else "0"}),
            *known_tools.HARDWARE_SERVICES.entries,
        )
        is_listed = any(map(known_tools.SERVICE_SOCKETS.matches, (path, os.fsencode(self.path))))
        return is_listed or any((path + b"/").startswith(folder + b"/") for folder in folders)


def choose_pause(running_s: float) -> float:
    """Return the seconds until the next look at a task's sockets. One takes milliseconds, so they become rarer."""
    return min(0.05 + running_s / 5, 0.5)


def list_family(pid: int) -> list[int]:
    """Return a process and its descendants."""
    if not SYSTEM.lists_children:
        return [pid, *(child.pid for child in SYSTEM.descendants(pid))]
    family = [pid]
    for member in family:  # it grows
        family += SYSTEM.children(member)
    return family


def is_another_program(server: Server, root: int) -> bool:
    """Return whether a connection would reach a program that is neither the process `root` nor a descendant of it.

    The answer is False if nothing can be listening there.
    """
    if server.path:
        if not (server.path.startswith("@") or os.path.exists(server.path)):
            return False
        return not any(each.laddr == server.path for each in _list_sockets(list_family(root), "unix"))
    if not server.is_localhost:
        return True
    if not (listener := find_listener(server.port)):
        return False
    if listener != UNKNOWN_LISTENER:
        return listener not in list_socket_inodes(list_family(root))
    return not any(each.laddr and each.laddr.port == server.port for each in _list_sockets(list_family(root), "tcp"))


def list_servers(pids: Iterable[int]) -> list[tuple[int, Server]]:
    """Return the open TCP connections of these processes to others, each with its descriptor, or -1 on Windows."""
    sockets = list(_list_sockets(pids, "tcp"))
    own = {tuple(each.laddr) for each in sockets}
    listening = {each.laddr.port for each in sockets if each.laddr and not each.raddr}
    outgoing = (each for each in sockets if each.raddr and tuple(each.raddr) not in own)
    found = ((each.fd, Server(*each.raddr)) for each in outgoing if each.laddr.port not in listening)
    return [(descriptor, server) for descriptor, server in found if not server.is_service]


def _list_sockets(pids: Iterable[int], kind: str) -> Iterator[Any]:
    for pid in pids:
        with contextlib.suppress(psutil.Error, OSError, ValueError):  # it has ended, or the system has no such sockets
            yield from psutil.Process(pid).net_connections(kind)


def list_descriptors(pids: Iterable[int]) -> Iterator[tuple[int, int, bytes]]:
    """On Linux: yield the descriptors of these processes, each with its process and the target of its link."""
    for pid in pids:
        with contextlib.suppress(OSError):
            for name in os.listdir(folder := b"/proc/%d/fd/" % pid):
                with contextlib.suppress(OSError):
                    yield pid, int(name), os.readlink(folder + name)


def list_socket_inodes(pids: Iterable[int]) -> set[int]:
    """On Linux: return the inodes of the sockets that these processes have open."""
    return {int(link[8:-1]) for _, _, link in list_descriptors(pids) if link.startswith(b"socket:[")}


def list_listeners() -> dict[int, int]:
    """On Linux: return the TCP ports on which this device listens, each with the inode of one of its sockets."""
    found: dict[int, int] = {}
    for name in ("tcp", "tcp6"):
        with contextlib.suppress(OSError), open(f"/proc/self/net/{name}", encoding="ascii") as table:
            next(table)
            for fields in map(str.split, table):
                if fields[3] != _LISTENING:  # the kernel lists the listeners first, and the rest takes much longer
                    break
                found.setdefault(int(fields[1].rpartition(":")[2], 16), int(fields[9]))
    return found


def find_listener(port: int) -> int:
    """Return the inode of a socket that listens on a TCP port of this device, `UNKNOWN_LISTENER`, or 0 for none."""
    if SYSTEM.name == "linux":
        return list_listeners().get(port, 0)
    # A connection would show the same, but the server would see it.
    for family, host in (
        (socket.AF_INET, "127.0.0.1"),
        (socket.AF_INET, ""),
        (socket.AF_INET6, "::1"),
        (socket.AF_INET6, ""),
    ):
        try:
            with socket.socket(family) as probe:
                probe.bind((host, port))
        except OSError as reason:
            if isinstance(reason, PermissionError) or reason.errno == errno.EADDRINUSE:
                return UNKNOWN_LISTENER
    return 0


def _list_name_servers() -> list[str]:
    """Return the addresses of this device's name servers.

    A view has this device's `resolv.conf`, so its programs mean this device's servers.
    """
    named = []
    with contextlib.suppress(OSError), open("/etc/resolv.conf", encoding="ascii", errors="replace") as file:
        named = re.findall(r"(?m)^nameserver[ \t]+([\da-f.:]+)", file.read())
    return named or ["127.0.0.1"]
