"""Tells the owner what befalls this device: no network or another address, a VPN in the way, no connection to others,
sleep, a wrong clock, a full disk. Shell.

What is over stays readable in `meshwit doctor` for a while; what lasts stands on the screen until it ends.
"""

from __future__ import annotations

import asyncio
import ipaddress
import shutil
import socket
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from meshwit.peer.control.api import Finding
from meshwit.peer.mesh.clock_differences import ClockDifferences, lasting
from meshwit.peer.mesh.lan.interfaces import Interface, InterfaceKind, reachable_addresses
from meshwit.peer.mesh.notices import Notices
from meshwit.peer.system.full_disk import FullDisk, full_disk
from meshwit.system import SYSTEM

SLEPT_S: Final = 6.0
"""A longer time between two looks, which are a second apart, means that the device slept."""
STEPPED_S: Final = 60.0
"""Smaller corrections of the clock are not told: systems make them all the time."""
NAMES_SHOWN_MAX: Final = 4
FULL_BYTES: Final = 1_000_000
"""A disk with less room is full: the records of a job do not fit any more."""


class DeviceEvents:
    """See the module.

    Args:
        notices: take what is to be told.
        folder: of this peer, whose disk is watched.
        wall: seconds since 1970.
        clock: as `SYSTEM.uptime_s`.
    """

    def __init__(
        self,
        notices: Notices,
        folder: Path,
        wall: Callable[[], float] = time.time,
        clock: Callable[[], float] = SYSTEM.uptime_s,
    ) -> None:
        self._notices = notices
        self._folder = folder
        self._wall = wall
        self._clock = clock
        self._looked_at = clock(), wall()
        self._clocks = ClockDifferences()
        self._host: str | None = None
        self._full: FullDisk | None = None

    def look_at_clocks(self, others: Mapping[str, float]) -> None:
        """Tell sleep from a clock that was set, which are both jumps of the wall clock, and of one that is wrong.

        Args:
            others: what each other member that is here told last of its clock, by name.
        """
        (clock, wall), self._looked_at = self._looked_at, (self._clock(), self._wall())
        passed_s = self._looked_at[0] - clock
        if passed_s > SLEPT_S:
            self._happened("slept", f"this device slept for {lasting(passed_s)}")
        if abs(self._looked_at[1] - wall - passed_s) > STEPPED_S:
            was, now = _hour(wall + passed_s), _hour(self._looked_at[1])
            self._happened("clock set", f"the clock of this device was set from {was} to {now}")

        wrong = self._clocks.look(others, self._looked_at[1], self._looked_at[0])
        self._notices.stand("clock", wrong)

    def look_at_network(self, interfaces: Iterable[Interface]) -> None:
        """Tell of another address, of no network, and of a VPN that takes the connections to it."""
        found = list(interfaces)
        host = next((each for each in reachable_addresses(found) if not ipaddress.ip_address(each).is_loopback), "")
        before, self._host = self._host, host
        if before is not None and host != before:
            lost = "this device has no network connection: plug in its cable, or switch on Wi-Fi"
            self._happened("moved", f"this device has the address {host} now" if host else lost)
        vpn = vpn_in_the_way(found)
        self._notices.stand(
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

    def look_at_connections(self, unlinked: Sequence[str], port: int) -> None:
        """Tell of members that are alive, but to which there is no connection: they cannot work together."""
        names = ", ".join(unlinked[:NAMES_SHOWN_MAX]) + (", …" if len(unlinked) > NAMES_SHOWN_MAX else "")
        self._notices.stand(
            "unlinked",
            Finding(
                state="fail",
                what=f"connection: none to {names}, though alive",
                why="short messages arrive, nothing else does: a firewall, or a VPN or switch that drops large packets",
                do=f"let TCP port {port} in on both devices; on a VPN, lower its MTU to 1280",
            )
            if unlinked
            else None,
        )

    async def look_at_disk(self) -> None:
        """Tell of a full disk."""
        self._full = await asyncio.to_thread(self._full_disk)
        self._notices.stand("disk", Finding(state="fail", **self._full._asdict()) if self._full else None)

    def _full_disk(self) -> FullDisk | None:
        try:
            is_full = shutil.disk_usage(self._folder).free < FULL_BYTES
        except OSError:
            return None
        return (self._full or full_disk(self._folder)) if is_full else None

    def _happened(self, kind: str, text: str) -> None:
        self._notices.happened(kind, text, _hour(self._wall()))


def vpn_in_the_way(interfaces: Iterable[Interface]) -> str:
    """The name of a VPN through which this device would reach others of its own network; empty if there is none."""
    found = list(interfaces)
    vpns = {host: each.name for each in found if each.kind is InterfaceKind.VPN for host in each.hosts}
    for each in found if vpns else ():
        if each.skipped or each.kind is not InterfaceKind.REAL:
            continue
        for text in each.addresses:
            own = ipaddress.ip_interface(text)
            if own.version == 4 and own.network.num_addresses > 2 and (vpn := vpns.get(_way_to(own.network[1]))):
                return vpn
    return ""


def _way_to(host: ipaddress.IPv4Address | ipaddress.IPv6Address) -> str:
    """The address of this device from which it would send to a host; nothing is sent."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((str(host), 9))
        except OSError:
            return ""
        return str(probe.getsockname()[0])


def _hour(wall: float) -> str:
    return time.strftime("%H:%M", time.localtime(wall))
