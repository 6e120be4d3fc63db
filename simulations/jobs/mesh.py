"""Mesh of simulated peers with jobs: starts, kills, freezes and cuts off peers, and submits jobs.

A link ends at once when a process ends, since the system closes its connections. After a pulled cable, or with a frozen
process, it ends when the gossip of the other side has declared the peer dead.
"""

import itertools
from collections.abc import Iterable, Sequence
from typing import Final

from meshwit.codec import Buffer
from meshwit.gossip.effects import Effect, Misbehaved, SendGossip
from meshwit.gossip.members import MemberState
from meshwit.lang.check.job_analysis import names_used
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.package_versions import Software, required_software
from meshwit.peer.replication.failover_states import FailoverState
from meshwit.peer.replication.records import Content, JobSpec
from simulations.gossip_checks import GossipChecks
from simulations.hosts import LAN, Conditions, Cut
from simulations.jobs.checks import Checks
from simulations.jobs.device import Device
from simulations.jobs.lab import CODEC, compile_lab_script, owners_of
from simulations.jobs.peer import JobsPeer
from simulations.jobs.scripts import Script
from simulations.keys import SimulatedKey
from simulations.network import Network
from simulations.scenario import Run

EFFECTS_PER_CHECK: Final = 32
"""Effects of gossip per check: a check takes longer than most effects."""
DONE: Final = (JobState.COMPLETED, JobState.FAILED, JobState.CANCELLED)


class JobsMesh:
    """See the module.

    Attributes:
        devices: all devices, in the order of their names.
        running: running processes, by peer.
        jobs: scripts of the submitted jobs, by id.
        watch: checks what peers do with jobs.
        gossip: checks what peers believe of each other.
    """

    def __init__(self, run: Run, conditions: Conditions = LAN) -> None:
        self.run = run
        self.simulation = run.simulation
        self.network = Network(run.simulation, conditions)
        self.rng = run.simulation.rng("mesh")
        self.watch = Checks(run)
        self.gossip = GossipChecks(run, EFFECTS_PER_CHECK)
        self.devices: list[Device] = []
        self.running: dict[PeerId, JobsPeer] = {}
        self.jobs: dict[str, Script] = {}
        self._by_id: dict[PeerId, Device] = {}
        self._parcels: dict[bytes, tuple[PeerMessage, Sequence[Buffer]]] = {}
        self._numbers = itertools.count(1)

    # --- devices -----------------------------------------------------------------------------------------------------

    def add(self, slots: int, speed: float, site: str = "") -> Device:
        """Add a device without a process."""
        host = self.network.add_host(f"peer{len(self.devices)}", site)
        device = Device(SimulatedKey(host.name).id, host, slots, speed)
        self.devices.append(device)
        self._by_id[device.id] = device
        self.watch.named(device.id, host.name)
        self.gossip.named(device.id, host.name)
        return device

    def device(self, peer: PeerId) -> Device:
        """Device of a peer."""
        return self._by_id[peer]

    def start(self, device: Device) -> JobsPeer:
        """Start a process on a device; it finds the others by itself."""
        self.simulation.note(f"started {device.name}")
        if device.starts:
            self.gossip.back(device.id)
        peer = self.running[device.id] = JobsPeer(self, device)
        self.watch.started(device.id)
        return peer

    def kill(self, device: Device) -> None:
        """End the process of a device at once."""
        peer = self.running.pop(device.id, None)
        if peer is not None:
            peer.end()
            self.gossip.gone(peer)
            device.offset, device.suspended_s = peer.clock.offset, peer.clock.suspended_s
            self.network.kill(device.host)
            device.host.frozen_until = 0.0

    def freeze(self, device: Device, seconds: float) -> None:
        """Freeze the process of a device for a while."""
        peer = self.running.get(device.id)
        if peer is None or device.host.frozen_until > self.simulation.now:
            return
        self.network.freeze(device.host, seconds)
        peer.processes.freeze()
        self.simulation.after(seconds, self._thaw, device, peer)

    def _thaw(self, device: Device, peer: JobsPeer) -> None:
        if self.running.get(device.id) is peer:
            peer.processes.thaw()

    def cut(self, left: Iterable[Device], right: Iterable[Device], *, one_way: bool = False) -> Cut:
        """Cut the network between two groups of devices; with `one_way` only from left to right."""
        ours, theirs = list(left), list(right)
        self.gossip.all_disturbed(float("inf"))
        return self.network.cut([each.host for each in ours], [each.host for each in theirs], one_way)

    def unplug(self, device: Device) -> None:
        """Pull the network cable of a device."""
        self.gossip.disturbed([device.id])
        self.network.unplug(device.host)

    def gossiped(self, peer: JobsPeer, effect: Effect) -> None:
        """Check an effect of a peer's gossip."""
        match effect:
            case SendGossip():
                self.gossip.sent(peer, effect)
            case Misbehaved(subject) if self.device(subject).garbled:
                self.simulation.note(f"{peer.name} accuses {self.device(subject).name}")
            case _:
                self.gossip.changed(peer, effect)
        self.gossip.stepped(peer)

    def whole(self) -> bool:
        """True if all running peers are linked, and each takes all others for alive."""
        return all(
            other in peer.links
            and (member := peer.core.members.get(other)) is not None
            and member.state is MemberState.ALIVE
            for peer in self.running.values()
            for other in self.running
            if other != peer.id
        )

    # --- messages ----------------------------------------------------------------------------------------------------

    def sent(self, message: PeerMessage, buffers: Sequence[Buffer]) -> bytes:
        """Store a message, and return the bytes that are sent in its place."""
        payload = f"{message.__struct_config__.tag} {next(self._numbers)}".encode()
        self._parcels[payload] = message, buffers
        return payload

    def arrived(self, payload: bytes) -> tuple[PeerMessage, Sequence[Buffer]] | None:
        """Message for which these bytes were sent; None if there is none."""
        return self._parcels.pop(payload, None)

    # --- jobs --------------------------------------------------------------------------------------------------------

    def submit(self, device: Device, script: Script, standbys: int = 2) -> str:
        """Submit a job at a device; returns its id."""
        job = f"job{len(self.jobs)}"
        self.jobs[job] = script
        self.watch.submitted(job, script)
        header, _, _ = CODEC.encode_with_blobs([])
        spec = JobSpec(
            id=job,
            text=script.text,
            filename="job.grid",
            name="Main",
            arguments=Content(header),
            submitter=device.id,
            submitter_name=device.name,
            started_at=0.0,
            standbys=standbys,
            software=required_software(names_used(compile_lab_script(script.text), "Main"), owners_of(device.version)),
        )
        self.running[device.id].start(spec)
        return job

    def resume(self, device: Device, job: str, again: bool | None = None) -> None:
        """Resume a job at a device, as a person would."""
        self.simulation.note(f"resume {job} at {device.name} {again}")
        if again is not None:
            self.watch.decided(job, again)
        if any(holder.id not in self.running for holder in self.holders(job)):
            self.watch.split = True  # records that only they hold are missing
        self.running[device.id].resume(job, again)

    def leaders(self, job: str) -> list[JobsPeer]:
        """Running peers that lead a job, or believe so."""
        return [
            peer
            for peer in self.running.values()
            if job in peer.replication.core.jobs and peer.replication.core.jobs[job].is_led_here
        ]

    def led(self, job: str) -> bool:
        """True if a running peer leads a job that has not ended, or is a named standby, which will take it over.

        One that waits for other devices does not count.
        """
        for peer in self.running.values():
            tracked = peer.replication.core.jobs.get(job)
            if tracked is not None and not tracked.standing.awaited:
                named = tracked.state is FailoverState.STANDBY and peer.id in tracked.standbys and not tracked.is_behind
                if named or tracked.state is FailoverState.LEADING:
                    return True
        return False

    def holders(self, job: str) -> list[Device]:
        """Devices that have a job on their disk."""
        return [each for each in self.devices if job in each.disk.specs and each.disk.history(job).head is not None]

    def software(self, job: str) -> Software:
        """Versions that a job wants; none if no device has it."""
        found = (each.disk.specs[job][0].software for each in self.devices if job in each.disk.specs)
        return next(found, None) or {}

    def outcome(self, job: str) -> JobState | None:
        """Outcome of a job according to any running peer; None while it has not ended."""
        for peer in self.running.values():
            tracked = peer.replication.core.jobs.get(job)
            if tracked is not None and tracked.outcome in DONE:
                return tracked.outcome
        return None

    def held(self, job: str) -> JobsPeer | None:
        """A peer at which a job waits for a person's decision, and which can resume it."""
        for peer in self.running.values():
            tracked = peer.replication.core.jobs.get(job)
            held = tracked is not None and tracked.outcome is JobState.HELD and bool(tracked.versions)
            if held and peer.device.suits(self.software(job)):
                return peer
        return None

    def variables_at(self, device: Device, job: str) -> dict[str, object] | None:
        """State and variables of an ended job according to a device; None if it does not know the end."""
        peer = self.running.get(device.id)
        tracked = peer.replication.core.jobs.get(job) if peer is not None else None
        if peer is None or tracked is None or tracked.outcome not in DONE or device.disk.outcome(job) not in DONE:
            return None  # after a full disk the stored outcome may be one that was overruled
        return peer.variables(job)
