"""Selection of interfaces: real ones are used, virtual ones skipped with the reason; configured names override both."""

import ipaddress
from typing import NamedTuple

import pytest

from meshwit.peer.mesh.lan.interfaces import (
    VARIABLE,
    Interface,
    InterfaceKind,
    configured_names,
    current_interfaces,
    inner_bridges,
    kind_of,
    networks,
    prefer_lan,
    reachable_addresses,
    select_interfaces,
    usable_interfaces,
)
from meshwit.system.linux import Linux


class Address(NamedTuple):
    address: str
    netmask: str | None = None


class Stats(NamedTuple):
    isup: bool = True


LAN = [Address("192.168.1.7", "255.255.255.0"), Address("fe80::7%eth0", "ffff:ffff:ffff:ffff::")]
LOOPBACK = [Address("127.0.0.1", "255.0.0.0"), Address("::1", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff")]
HARDWARE = Address("02:fc:00:00:00:01")


def names(addresses: dict[str, list[Address]], down: tuple[str, ...] = (), wanted: tuple[str, ...] = ()) -> list[str]:
    return [
        each.name
        for each in usable_interfaces(addresses, {name: Stats(name not in down) for name in addresses}, wanted)
    ]


def reasons(addresses: dict[str, list[Address]], down: tuple[str, ...] = ()) -> dict[str, str]:
    return {
        interface.name: interface.skipped
        for interface in select_interfaces(addresses, {name: Stats(name not in down) for name in addresses})
    }


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        *(
            (name, InterfaceKind.REAL)
            for name in ("eth0", "enp3s0", "enx00e04c680001", "wlan0", "wlp2s0", "en0", "bridge0", "br0")
        ),
        *(
            (name, InterfaceKind.REAL)
            for name in ("br-lan", "bond0", "eth0.20", "p2p1", "Ethernet", "Wi-Fi", "WLAN", "Ethernet 2")
        ),
        *(
            (name, InterfaceKind.VIRTUAL)
            for name in ("docker0", "br-0123456789ab", "veth12ab", "virbr0", "vmnet8", "vboxnet0")
        ),
        *(
            (name, InterfaceKind.VIRTUAL)
            for name in ("vEthernet (WSL)", "vEthernet (Default Switch)", "bridge100", "lxdbr0")
        ),
        *(
            (name, InterfaceKind.VIRTUAL)
            for name in ("VMware Network Adapter VMnet1", "VirtualBox Host-Only Network", "cni0")
        ),
        *(
            (name, InterfaceKind.VPN)
            for name in ("tun0", "utun4", "wg0", "tailscale0", "Tailscale", "ppp0", "ProtonVPN", "ztabc123")
        ),
        *((each, InterfaceKind.LOOPBACK) for each in ("lo", "lo0", "Loopback Pseudo-Interface 1")),
        *((each, InterfaceKind.BLUETOOTH) for each in ("bnep0", "Bluetooth Network Connection")),
        *(
            (name, InterfaceKind.SPECIAL)
            for name in ("awdl0", "llw0", "ifb0", "Local Area Connection* 2", "p2p-wlan0-0")
        ),
        ("vEthernet (External)", InterfaceKind.SWITCH),
    ],
)
def test_interface_kind_from_name(name, kind):
    assert kind_of(name) is kind


def test_skipped_interfaces_have_reasons():
    addresses = {
        "lo": LOOPBACK,
        "eth0": [*LAN, HARDWARE],
        "wlan0": [HARDWARE],
        "eth1": LAN,
        "docker0": [Address("172.17.0.1", "255.255.0.0")],
        "wg0": [Address("10.9.0.2", "255.255.255.0")],
    }
    assert names(addresses, down=("eth1",)) == ["eth0"]
    assert reasons(addresses, down=("eth1",)) == {
        "lo": "loopback: it leads nowhere else",
        "eth0": "",
        "wlan0": "has no address",
        "eth1": "down, or no cable",
        "docker0": "a virtual network of this device",
        "wg0": "a VPN: it carries no multicast",
    }


def test_virtual_switch_replaces_its_adapter():
    addresses = {
        "Ethernet": [HARDWARE],
        "vEthernet (External)": LAN,
        "vEthernet (WSL)": [Address("172.20.0.1", "255.255.240.0")],
    }
    assert names(addresses) == ["vEthernet (External)"]


def test_falls_back_to_loopback_but_never_vpn():
    assert names({"lo": LOOPBACK, "tun0": [Address("10.9.0.2", "255.255.255.0")]}) == ["lo"]
    assert names({"tun0": [Address("10.9.0.2", "255.255.255.0")]}) == []


def test_explicit_selection_overrides_default():
    addresses = {"eth0": LAN, "docker0": [Address("172.17.0.1", "255.255.0.0")], "lo": LOOPBACK}
    assert names(addresses, wanted=("DOCKER0",)) == ["docker0"]
    assert names(addresses, wanted=("127.0.0.1", "eth0")) == ["eth0", "lo"]
    assert names(addresses, wanted=("eth7",)) == []
    assert names(addresses, down=("eth0",), wanted=("eth0",)) == []


def test_selection_by_environment_variable(monkeypatch):
    monkeypatch.setenv(VARIABLE, " eth0, ,wlan0")
    assert configured_names() == ["eth0", "wlan0"]
    monkeypatch.setenv(VARIABLE, "none-of-that-name")
    assert all(each.skipped for each in current_interfaces())


def test_address_order_and_prefixes():
    found = [
        Address("fe80::7%eth0", "ffff:ffff:ffff:ffff::"),
        Address("fd00::7"),
        Address("169.254.3.4", "255.255.0.0"),
        Address("192.168.1.7", "255.255.254.0"),
        Address("0.0.0.0", "0.0.0.0"),
        HARDWARE,
    ]
    (interface,) = usable_interfaces({"eth0": found}, {})
    assert interface.addresses == ("192.168.1.7/23", "fd00::7/64", "169.254.3.4/16", "fe80::7%eth0/64")
    assert interface.hosts[3] == "fe80::7%eth0"


def test_announces_physical_then_vpn_addresses():
    interfaces = [
        Interface("tun0", InterfaceKind.VPN, ("10.9.0.2/24",), "a VPN"),
        Interface("docker0", InterfaceKind.VIRTUAL, ("172.17.0.1/16",), "virtual"),
        Interface("eth0", InterfaceKind.REAL, ("192.168.1.7/24", "fd00::7/64", "fe80::7%eth0/64")),
    ]
    assert reachable_addresses(interfaces) == ["192.168.1.7", "fd00::7", "10.9.0.2"]


def test_networks_omit_link_local():
    interfaces = [
        Interface("eth0", InterfaceKind.REAL, ("192.168.1.7/24", "fd00::7/64", "fe80::7%eth0/64", "fe80::8/64"))
    ]
    assert networks(interfaces) == [ipaddress.ip_network("192.168.1.0/24"), ipaddress.ip_network("fd00::/64")]


def test_lists_local_interfaces():
    assert {each.name for each in current_interfaces()} != set()


def test_container_bridge_is_skipped_under_any_name(tmp_path, monkeypatch):
    for bridge, ports in {"br-shop": ("veth1a", "veth2b"), "br-idle": (), "br-lan": ("eth0", "veth3c")}.items():
        (tmp_path / bridge / "brif").mkdir(parents=True)
        for port in ports:
            (tmp_path / bridge / "brif" / port).touch()
    (tmp_path / "eth1").mkdir()
    addresses = dict.fromkeys(("br-shop", "br-idle", "br-lan", "eth1"), LAN)
    monkeypatch.setattr(Linux, "interfaces_folder", tmp_path)
    monkeypatch.setattr("meshwit.peer.mesh.lan.interfaces.SYSTEM", Linux())
    inner = inner_bridges(addresses)
    assert inner == {"br-shop", "br-idle"}
    found = select_interfaces(addresses, {}, inner_bridges=inner)
    assert [each.name for each in found if not each.skipped] == ["br-lan", "eth1"]


def test_each_of_many_interfaces_keeps_an_address():
    real = [
        Interface(f"vlan{each}", InterfaceKind.REAL, (f"10.1.{each}.1/24", f"fd{each:02}::1/64")) for each in range(23)
    ]
    found = reachable_addresses([*real, Interface("wg0", InterfaceKind.VPN, ("100.64.0.1/24",), skipped="a VPN")])
    assert len(found) == 32 and {"100.64.0.1", *(f"10.1.{each}.1" for each in range(23))} <= set(found)


def test_the_lan_is_preferred_to_a_vpn_that_has_the_default_route():
    vpn, second = {"wg0": [Address("10.8.0.2", "255.255.255.0")]}, {"eth1": [Address("10.1.0.7", "255.255.255.0")]}

    def choose(default: str, addresses: dict[str, list[Address]]) -> str:
        return prefer_lan(default, select_interfaces(addresses, {name: Stats() for name in addresses}))

    assert choose("10.8.0.2", vpn | {"eth0": LAN}) == "192.168.1.7"
    assert choose("10.1.0.7", vpn | {"eth0": LAN} | second) == "10.1.0.7"
    assert choose("10.8.0.2", vpn | {"lo": LOOPBACK}) == "10.8.0.2"
