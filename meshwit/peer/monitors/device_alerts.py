"""Notify the owner of device problems: network loss or address change, an interfering VPN, unreachable peers, sleep,
a wrong clock, a full disk. Shell.

Past events stay in `meshwit doctor` for a while; ongoing ones stay on screen until resolved.
"""

import asyncio
import ipaddress
import socket
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from meshwit.peer.control.api import Finding
from meshwit.peer.mesh.clock_skew import ClockDifferences, format_duration
from meshwit.peer.mesh.doctor.disk_space import describe_full_disk, group_full_folders, lacks_room
from meshwit.peer.mesh.lan.interfaces import Interface, InterfaceKind, reachable_addresses
from meshwit.peer.mesh.owner_notices import Notices
from meshwit.system import SYSTEM

SLEPT_S: Final = 6.0
"""A longer gap between the one-second polls means the device slept."""
STEPPED_S: Final = 60.0
"""Smaller clock corrections are routine and not reported."""
NAMES_SHOWN_MAX: Final = 4


class DeviceEvents:
    """Detects and reports device problems.

    Args:
        notices: receives the reports.
        folders: those of `list_written_folders`, whose disks are watched.
        wall: Unix time.
        clock: as `SYSTEM.uptime_s`.
    """

    def __init__(
        self,
        notices: Notices,
        folders: Mapping[Path, str],
        wall: Callable[[], float] = time.time,
        clock: Callable[[], float] = SYSTEM.uptime_s,
    ) -> None:
        self._notices = notices
        self._folders = folders
        self._wall = wall
        self._clock = clock
        self._looked_at = clock(), wall()
        self._clocks = ClockDifferences()
        self._host: str | None = None
        self._full: dict[tuple[Path, ...], Finding] = {}

    @property
    def has_full_disk(self) -> bool:
        """Whether `check_disks` has found one the last time."""
        return bool(self._full)

    def check_sleep(self) -> None:
        """Distinguish sleep from a clock change: both make the wall clock jump."""
        (clock, wall), self._looked_at = self._looked_at, (self._clock(), self._wall())
        passed_s = self._looked_at[0] - clock
        if passed_s > SLEPT_S:
            self._report("slept", f"this device slept for {format_duration(passed_s)}")
        if abs(self._looked_at[1] - wall - passed_s) > STEPPED_S:
            was, now = _format_time(wall + passed_s), _format_time(self._looked_at[1])
            self._report("clock set", f"the clock of this device was set from {was} to {now}")

    def check_clocks(self, others: Mapping[str, float]) -> None:
        """Report a wrong clock, given each online member's last clock report by name."""
        self.check_sleep()
        wrong = self._clocks.look(others, self._looked_at[1], self._looked_at[0])
        self._notices.set_notice("clock", wrong)

    def check_network(self, interfaces: Iterable[Interface]) -> None:
        """Report an address change, network loss, or a VPN capturing local traffic."""
        found = list(interfaces)
        host = next((each for each in reachable_addresses(found) if not ipaddress.ip_address(each).is_loopback), "")
        before, self._host = self._host, host
        if before is not None and host != before:
            lost = "this device has no network connection: plug in its cable, or switch on Wi-Fi"
            self._report("moved", f"this device has the address {host} now" if host else lost)
        vpn = interfering_vpn(found)
        self._notices.set_notice(
            "vpn",
            Finding(
                state="fail",
                what=f"VPN: {vpn} captures connections to devices of this network",
                why="they cannot work together while it does",
                do="allow the local network in the settings of the VPN, or switch it off",
            )
            if vpn
            else None,
        )

    def check_connections(self, unlinked: Sequence[str], port: int) -> None:
        """Report live members that are not connected, and so cannot share work."""
        names = ", ".join(unlinked[:NAMES_SHOWN_MAX]) + (", …" if len(unlinked) > NAMES_SHOWN_MAX else "")
        self._notices.set_notice(
            "unlinked",
            Finding(
                state="fail",
                what=f"connection: none to {names}, though alive",
                why="NAT or a firewall blocks it and no member relays, or a VPN or switch drops large packets",
                do=f"let TCP port {port} in on one of the devices; across networks, update meshwit on both and on a "
                "reachable member with --relay-rate above 0; on a VPN, lower its MTU to 1280",
            )
            if unlinked
            else None,
        )

    async def check_disks(self) -> None:
        """Report the disks that are full."""
        groups = await asyncio.to_thread(group_full_folders, self._folders, lacks_room)
        earlier, self._full = self._full, {}
        for group in groups:
            folders = tuple(group)
            self._full[folders] = earlier.get(folders) or await asyncio.to_thread(describe_full_disk, group)
        for folders in earlier.keys() | self._full.keys():
            self._notices.set_notice(f"disk {folders}", self._full.get(folders))

    def _report(self, kind: str, text: str) -> None:
        self._notices.add_local_event(kind, text, _format_time(self._wall()))


def interfering_vpn(interfaces: Iterable[Interface]) -> str:
    """The name of a VPN through which this device would reach others of its own network; empty if there is none."""
    found = list(interfaces)
    vpns = {host: each.name for each in found if each.kind is InterfaceKind.VPN for host in each.hosts}
    for interface in found if vpns else ():
        if interface.skipped or interface.kind is not InterfaceKind.REAL:
            continue
        for text in interface.addresses:
            own = ipaddress.ip_interface(text)
            if (
                own.version == 4
                and own.network.num_addresses > 2
                and (vpn := vpns.get(_source_address(own.network[1])))
            ):
                return vpn
    return ""


def _source_address(host: ipaddress.IPv4Address | ipaddress.IPv6Address) -> str:
    """The source address used to reach a host; nothing is sent."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((str(host), 9))
        except OSError:
            return ""
        return str(probe.getsockname()[0])


def _format_time(wall: float) -> str:
    return time.strftime("%H:%M", time.localtime(wall))
