"""A simulated device: the state of a peer that outlives its process."""

from typing import Any

from meshwit.gossip.config import GossipConfig
from meshwit.model.ids import PeerId
from meshwit.peer.mesh.address_book import AddressBook
from meshwit.peer.protocol.package_versions import Software, describe_mismatch, installed_software
from simulations.hosts import Host
from simulations.jobs.disk import SimulatedDisk
from simulations.jobs.lab import VERSION, is_compatible, owners_of


class Device:
    """See the module.

    Attributes:
        announced_speed: speed that it publishes, which may be wrong.
        has_lab: it has the controller of the simulated jobs.
        admits_lacking: without the controller it publishes that it has none, as a real peer does.
        version: version of the controller; one that is not `is_compatible` gives other results.
        willing: it accepts requests to stand by.
        repeats: some messages reach it twice, the second time late.
        garbled: it has sent invalid data, so that complaints about it are right.
        offset: offset of its clock after its last process.
        suspended_s: the same for `Clock.suspended_s`.
        seeks_members: it looks for members when it starts; not needed in a mesh that starts formed.
        capabilities: None allows every step that it leads itself.
        book: addresses at which it has reached others.
    """

    def __init__(self, id: PeerId, host: Host, slots: int, speed: float) -> None:
        self.id = id
        self.host = host
        self.slots = slots
        self.speed = speed
        self.announced_speed = speed
        self.has_lab = self.admits_lacking = self.willing = True
        self.version = VERSION
        self.repeats = self.garbled = False
        self.offset = self.suspended_s = 0.0
        self.seeks_members = True
        self.capabilities: dict[str, Any] | None = None
        self.gossip_config = GossipConfig()
        self.starts = 0
        self.disk = SimulatedDisk()
        self.book = AddressBook()

    @property
    def name(self) -> str:
        """Name in the trace."""
        return self.host.name

    @property
    def able(self) -> bool:
        """True if jobs may be submitted here."""
        return self.has_lab and is_compatible(self.version)

    def suits(self, software: Software) -> bool:
        """True if it can lead a job that wants these versions, and run its tasks."""
        return self.has_lab and not describe_mismatch(installed_software(owners_of(self.version)), software)
