"""Network paths between hosts: reachability, cuts, loss and delay."""

from collections.abc import Iterable

from simulations.engine import Simulation
from simulations.hosts import LAN, Conditions, Cut, End, Host
from simulations.routers import Router, RouterKind, Routers


class Paths:
    """All hosts, and the paths between them."""

    def __init__(self, simulation: Simulation, conditions: Conditions = LAN) -> None:
        self.simulation = simulation
        self.conditions = conditions
        self.hosts: list[Host] = []
        self.routers = Routers(self.hosts)
        self.severed: set[End] = set()
        """Streams that a router has forgotten: their packets vanish."""
        self._cuts: list[Cut] = []
        self._site_conditions: dict[tuple[str, str], Conditions] = {}
        self.rng = simulation.rng("network")

    # --- hosts and cuts ----------------------------------------------------------------------------------------------

    def add_host(self, name: str, site: str = "") -> Host:
        """Add a host, connected and without a process."""
        host = Host(name, len(self.hosts), site)
        self.hosts.append(host)
        if site in self.routers:
            self.routers[site].hosts.append(host)
        return host

    def add_router(self, site: str, kind: RouterKind) -> None:
        """Give a site a router, before its hosts are added."""
        self.routers[site] = Router(kind, len(self.routers))

    def renumber(self, site: str) -> None:
        """Give a router another public address. No host is notified."""
        self.simulation.note(f"renumbered {site}")
        self.routers[site].outside += 1
        for end in (end for host in self.routers[site].hosts for end in host.ends if end.other.host.site != site):
            self.severed |= {end, end.other}

    def connect_sites(self, one: str, other: str, conditions: Conditions) -> None:
        """Set other conditions between two sites, or within one."""
        self._site_conditions[one, other] = self._site_conditions[other, one] = conditions

    def cut(self, left: Iterable[Host], right: Iterable[Host], one_way: bool = False) -> Cut:
        """Cut all paths between two groups of hosts; with `one_way` only from left to right. `heal` undoes it."""
        made = Cut(left, right, one_way)
        self._cuts.append(made)
        self.simulation.note(f"cut {sorted(made.left)} {sorted(made.right)} {one_way}")
        return made

    def heal(self, cut: Cut) -> None:
        """Undo a cut."""
        self._cuts.remove(cut)
        self.simulation.note("healed")

    def unplug(self, host: Host) -> None:
        """Pull the network cable: no host is notified."""
        self.simulation.note(f"unplugged {host.name}")
        host.plugged = False

    def plug(self, host: Host) -> None:
        """Connect the network cable again."""
        self.simulation.note(f"plugged {host.name}")
        host.plugged = True

    def freeze(self, host: Host, duration_s: float) -> None:
        """Freeze the process for a while; arriving data waits."""
        self.simulation.note(f"frozen {host.name}")
        host.frozen_until = self.simulation.now + duration_s

    def reachable(self, source: Host, target: Host) -> bool:
        """True if packets can get from the source to the target."""
        if not (source.plugged and target.plugged):
            return False
        return not any(cut.blocks(source, target) for cut in self._cuts)

    def conditions_between(self, source: Host, target: Host) -> Conditions:
        """Conditions on the path between two hosts."""
        if not self._site_conditions:
            return self.conditions
        return self._site_conditions.get((source.site, target.site), self.conditions)

    # --- packets -----------------------------------------------------------------------------------------------------

    def lost(self, source: Host, target: Host, conditions: Conditions) -> bool:
        """Draw whether one packet is lost."""
        loss = conditions.loss
        if source.loss or target.loss:
            loss = 1 - (1 - loss) * (1 - source.loss) * (1 - target.loss)
        return loss > 0 and self.rng.random() < loss

    def delay_s(self, source: Host, conditions: Conditions, size: int) -> float:
        """Draw the delay of a packet, its wait for the sender's line included."""
        delay = conditions.delay_s
        if conditions.jitter_s:
            delay += self.rng.expovariate(1.0) * conditions.jitter_s
        if conditions.bytes_per_s:
            now = self.simulation.now
            source.busy_until = max(now, source.busy_until) + size / conditions.bytes_per_s
            delay += source.busy_until - now
        return delay
