"""Homes, offices and cloud machines in network namespaces, around an internet that leads nowhere else.

`Natlab(hub="cloud", a="home:2")` creates the hosts `hub1`, `a1` and `a2`, and the routers `hub` and `a`. The kinds are:

    public     no NAT
    cloud      1:1 NAT: reachable, but the host knows only its private address
    home       NAT that preserves ports, and drops unsolicited packets
    loud       the same, but it answers them with resets
    symmetric  NAT with a random port per connection
    office     symmetric, and UDP is blocked

All homes use 192.168.1.0/24. `delay` needs vde-switch and vde-wirefilter, `renumber` conntrack, and `offer_upnp`
miniupnpd.
"""

import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Self

from tests.netlab import Host, command, load_filters, new_lab_name, remove, require_netlab, sweep
from tests.portability import require_programs

KINDS = ("public", "cloud", "home", "loud", "symmetric", "office")
PUBLIC = "11.0.0"
"""miniupnpd rejects the ranges that are reserved for tests. The lab has no route to the real network."""
QUIET = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}


def ip(host: Host, *lines: str) -> None:
    command("ip", "-n", host.name, "-batch", "-", text="\n".join(lines))


def nft(host: Host, rules: str) -> None:
    load_filters(host.name, rules)


def sysctl(host: Host, name: str, value: int) -> None:
    with host.entered():
        Path("/proc/sys/net", name).write_text(str(value))


class Natlab:
    """The lab, while the context lasts.

    Attributes:
        hosts, routers: by name. A router's `address` is the public one of its site.
    """

    def __init__(self, **sites: str) -> None:
        self.hosts: dict[str, Host] = {}
        self.routers: dict[str, Host] = {}
        self._sites = sites
        self._name = new_lab_name()
        self._all: list[Host] = []

    def __enter__(self) -> Self:
        require_netlab()
        sweep()
        self._folder = Path(tempfile.mkdtemp())
        try:
            self._internet = self._namespace()
            sysctl(self._internet, "ipv4/ip_forward", 0)
            ip(self._internet, "link add net up type bridge mcast_snooping 0", f"addr add {PUBLIC}.1/24 dev net")
            drops = "ip daddr 224.0.0.0/4 drop; ip6 daddr ff02::fb drop"
            nft(self._internet, f"table bridge lab {{ chain c {{ type filter hook forward priority 0; {drops}; }}; }}")
            for number, (site, description) in enumerate(self._sites.items(), 1):
                kind, _, count = description.partition(":")
                assert kind in KINDS
                self._add_site(site, number, kind, int(count or 1))
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for host in reversed(self._all):
            host.end()
        remove([each.name for each in self._all])
        shutil.rmtree(self._folder)

    def _namespace(self) -> Host:
        made = Host(self._name, len(self._all))
        command("ip", "netns", "add", made.name)
        self._all.append(made)
        ip(made, "link set lo up")
        return made

    def _add_site(self, site: str, number: int, kind: str, count: int) -> None:
        router = self.routers[site] = self._namespace()
        router.address = f"{PUBLIC}.{number}1"
        ip(router, f"link add wan up type veth peer name to-{site} netns {self._internet.name}")
        ip(router, "link add lan up type bridge mcast_snooping 0")
        ip(self._internet, f"link set to-{site} master net up")
        lan = {"public": PUBLIC, "cloud": "172.31.0"}.get(kind, "192.168.1")
        for index in range(1, count + 1):
            self.hosts[f"{site}{index}"] = self._namespace()
            self._plug(f"{site}{index}", site, f"{lan}.{number if kind == 'public' else 1}{index}")
        if kind == "public":
            ip(router, "link set wan master lan")
            return
        ip(router, f"addr add {router.address}/24 dev wan", f"addr add {lan}.1/24 dev lan")
        ip(router, f"route add default via {PUBLIC}.1")
        sysctl(router, "ipv4/ip_forward", 1)
        unsolicited = "jump refuse" if kind == "loud" else "drop"
        nft(
            router,
            f"""table inet lab {{
                chain refuse {{ meta l4proto tcp reject with tcp reset; reject; }}
                chain arriving {{ type nat hook prerouting priority -100
                    {f"iifname wan ip daddr {router.address} dnat ip to {lan}.11" if kind == "cloud" else ""}
                }}
                chain leaving {{ type nat hook postrouting priority 100
                    oifname wan meta nfproto ipv4 masquerade {"fully-random" if kind in KINDS[-2:] else ""}
                }}
                chain own {{ type filter hook input priority 0
                    iifname wan meta nfproto ipv4 ct state new {unsolicited}
                }}
                chain passing {{ type filter hook forward priority 0
                    {"oifname wan meta l4proto udp drop" if kind == "office" else ""}
                    ct status dnat accept
                    iifname wan ct state new {unsolicited}
                    ct state invalid drop
                }}
            }}""",
        )

    def _plug(self, name: str, site: str, address: str) -> None:
        host, router = self.hosts[name], self.routers[site]
        host.address = address
        ip(host, f"link add eth0 up type veth peer name to-{name} netns {router.name}")
        ip(router, f"link set to-{name} master lan up")
        ip(host, f"addr add {address}/24 brd + dev eth0", f"route add default via {address.rpartition('.')[0]}.1")

    def move(self, name: str, site: str) -> None:
        """Carry a host to another site behind NAT."""
        ip(self.hosts[name], "link del eth0")
        self._plug(name, site, "192.168.1.99")

    def limit(self, site: str, mbit: float, queue_ms: int = 200) -> None:
        """Limit a site's uplink."""
        # The bucket holds 2 ms of traffic. Below 64 kB, the kernel splits packets at the cost of the sender's core.
        burst_kb = max(32, int(mbit / 4))
        shape = f"tc qdisc replace dev wan root tbf rate {mbit}mbit burst {burst_kb}kb latency {queue_ms}ms"
        self.routers[site].run(shape.split())

    def delay(self, site: str, ms: int) -> None:
        """Delay a site's line in each direction. It uses a program, since not every kernel has netem."""
        require_programs("vde_switch", "wirefilter")
        net, hub = self._internet, self._folder / site
        ip(
            net,
            f"tuntap add near-{site} mode tap",
            f"tuntap add far-{site} mode tap",
            f"link add wire-{site} up type bridge mcast_snooping 0",
            f"link set to-{site} master wire-{site}",
            f"link set near-{site} master wire-{site} up",
            f"link set far-{site} master net up",
        )
        net.popen(["vde_switch", "--hub", "--tap", f"near-{site}", "--sock", str(hub)], stdin=subprocess.PIPE, **QUIET)
        while not (hub / "ctl").exists():
            assert net.processes[-1].poll() is None, "vde_switch has stopped"
            time.sleep(0.02)
        net.popen(["wirefilter", "-v", f"{hub}:tap://far-{site}", "-d", str(ms)], stdin=subprocess.PIPE, **QUIET)

    def received_bytes(self, site: str) -> int:
        """The bytes that have entered a site."""
        return int(self.routers[site].run(["cat", "/sys/class/net/wan/statistics/rx_bytes"]))

    def renumber(self, site: str) -> None:
        """Give a router another public address."""
        require_programs("conntrack")
        router = self.routers[site]
        router.address = f"{PUBLIC}.{(int(router.address.rpartition('.')[2]) + 100) % 200}"
        router.run(["ip", "-4", "addr", "flush", "dev", "wan"])
        ip(router, f"addr add {router.address}/24 dev wan", f"route replace default via {PUBLIC}.1")
        router.run(["conntrack", "-F"])

    def add_ipv6(self, site: str) -> None:
        """Give the first host of a site behind NAT a global IPv6 address. Its router lets only replies in."""
        router = self.routers[site]
        inner, outer = f"2001:db8:{router.index}:", f"2001:db8:f{router.index}:"
        for host in (self._internet, router):
            sysctl(host, "ipv6/conf/all/forwarding", 1)
        ip(self._internet, f"addr add {outer}:1/64 dev net nodad", f"route add {inner}:/64 via {outer}:2")
        ip(router, f"addr add {outer}:2/64 dev wan nodad", f"addr add {inner}:ff/64 dev lan nodad")
        ip(router, f"route add ::/0 via {outer}:1")
        ip(self.hosts[f"{site}1"], f"addr add {inner}:1/64 dev eth0 nodad", f"route add ::/0 via {inner}:ff")

    def offer_upnp(self, site: str) -> None:
        """Let a router open ports on request."""
        require_programs("miniupnpd")
        router, config = self.routers[site], self._folder / f"{site}.conf"
        chains = {"forward": "opened", "nat": "mapped", "nat_postrouting": "unused"}
        nft(router, "".join(f"add chain inet lab {each}\n" for each in chains.values()))
        nft(router, "add rule inet lab arriving jump mapped")
        config.write_text(
            "ext_ifname=wan\nlistening_ip=lan\nenable_upnp=yes\nsecure_mode=yes\nipv6_disable=yes\n"
            "uuid=00000000-0000-4000-8000-000000000001\nupnp_table_name=lab\nupnp_nat_table_name=lab\n"
            + "".join(f"upnp_{kind}_chain={name}\n" for kind, name in chains.items())
        )
        router.popen(["miniupnpd", "-d", "-f", str(config), "-P", str(self._folder / f"{site}.pid")], **QUIET)

    def mapped_ports(self, site: str) -> int:
        """The number of ports that a router has opened on request."""
        return self.routers[site].run(["nft", "list", "chain", "inet", "lab", "mapped"]).count("dnat")
