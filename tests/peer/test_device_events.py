"""Device events are reported to the owner once, with a hint."""

import asyncio
from pathlib import Path

import pytest

from meshwit.model.ids import PeerId
from meshwit.peer.mesh.doctor import disk_space
from meshwit.peer.mesh.doctor.disk_space import list_written_folders
from meshwit.peer.mesh.lan.interfaces import Interface, InterfaceKind
from meshwit.peer.mesh.owner_notices import Notices
from meshwit.peer.monitors import device_alerts
from meshwit.peer.monitors.device_alerts import DeviceEvents

CABLE = Interface("eth0", InterfaceKind.REAL, ("192.168.1.7/24", "fe80::1/64"))
WIFI = Interface("wlan0", InterfaceKind.REAL, ("192.168.1.9/24",))
LOOPBACK = Interface("lo", InterfaceKind.LOOPBACK, ("127.0.0.1/8",))


class Owner:
    """Reads what the device tells; sets its clocks."""

    def __init__(self, folder: Path) -> None:
        self.reported: list[str] = []
        self.now = [100.0, 1_700_000_000.0]
        self.notices = Notices(
            PeerId("me"), lambda kind, text: self.reported.append(text), str, lambda: None, lambda *_: None, lambda: 0.0
        )
        self.events = DeviceEvents(
            self.notices, list_written_folders(folder, folder / "scratch"), lambda: self.now[1], lambda: self.now[0]
        )

    def later(self, clock_s: float, wall_s: float) -> list[str]:
        self.now = [self.now[0] + clock_s, self.now[1] + wall_s]
        self.reported.clear()
        self.events.check_clocks({})
        return self.reported


def test_sleep_differs_from_clock_change(tmp_path):
    owner = Owner(tmp_path)
    assert owner.later(1, 1) == []
    assert owner.later(3600, 3600) == [owner.reported[0]] and "slept" in owner.reported[0]
    assert owner.later(1, 3601) == [owner.reported[0]] and "clock" in owner.reported[0]
    assert owner.later(1, -3600) == [owner.reported[0]] and "clock" in owner.reported[0]
    assert owner.later(1, 1) == []
    assert len(owner.notices.recent_events()) == 2 and not owner.notices.standing()


def test_address_change_is_reported(tmp_path):
    owner = Owner(tmp_path)
    for interfaces in ([CABLE], [CABLE, WIFI], [LOOPBACK], [WIFI]):
        owner.events.check_network(interfaces)
    assert ["no network" in text for text in owner.reported] == [True, False]
    assert "192.168.1.9" in owner.reported[1]


def test_full_disk_notice_lasts_until_freed(tmp_path, monkeypatch):
    monkeypatch.setenv("MESHWIT_CACHE", str(tmp_path / "cache"))
    owner = Owner(tmp_path)
    monkeypatch.setattr(disk_space, "FULL_BYTES", 2**80)
    for _ in range(2):
        asyncio.run(owner.events.check_disks())
    assert len(owner.reported) == 1 and "remove files" in owner.reported[0] and "MESHWIT_SCRATCH" in owner.reported[0]
    assert [each.state for each in owner.notices.standing()] == ["fail"] and owner.events.has_full_disk
    monkeypatch.setattr(disk_space, "FULL_BYTES", 0)
    asyncio.run(owner.events.check_disks())
    assert owner.notices.standing() == []


@pytest.mark.parametrize(("leads_by", "named"), [("10.8.0.2", "tun0"), ("192.168.1.7", "")])
def test_vpn_is_reported_only_if_it_captures_lan(monkeypatch, leads_by, named):
    vpn = Interface("tun0", InterfaceKind.VPN, ("10.8.0.2/24",), "a VPN")
    monkeypatch.setattr(device_alerts, "_source_address", lambda host: leads_by)
    assert device_alerts.interfering_vpn([CABLE, vpn]) == named
    assert device_alerts.interfering_vpn([CABLE]) == ""


def test_members_that_are_alive_but_unused_are_named(tmp_path):
    owner = Owner(tmp_path)
    for _ in range(2):
        owner.events.check_connections(["den", "attic"], 7723)
    (text,) = owner.reported
    assert "none to den, attic" in text and "TCP port 7723" in text
    assert owner.notices.standing()
    owner.events.check_connections([], 7723)
    assert owner.notices.standing() == []
