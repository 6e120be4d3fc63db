"""Random faults of devices and of the network, at random times and for random durations. `calm` ends them all."""

import random
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.outcome import JobState
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.replication import (
    AppendRecords,
    LeaderHeartbeat,
    LeaderNotice,
    LeaderQuery,
    LogPositions,
    StandbyRefusal,
    StandbyRequest,
    Term,
)
from meshwit.peer.protocol.tasks import (
    AssignBatch,
    BatchesBegun,
    CancelItems,
    CloseStep,
    HandoverDone,
    HeldBatch,
    HeldBatches,
    ItemsReturned,
    KeptResults,
    OpenStep,
    ResultsDurable,
    ReturnItems,
    SlotsGranted,
    Span,
    TaskResults,
)
from meshwit.peer.transport.frames import Channel
from meshwit.plugins.packages import package_of
from simulations.hosts import Cut
from simulations.jobs.device import Device
from simulations.jobs.lab import LAB_REFERENCE, OTHER_VERSIONS, VERSION
from simulations.jobs.mesh import JobsMesh

GARBAGE: Final = (b"", b"\xff" * 40, b"Leads", b"\x93\x01\x02")
VERSIONS: Final = (VERSION, *OTHER_VERSIONS)
FOR_GOOD: Final = 0.4
"""Share of killed processes that do not start again by themselves."""


class Faults:
    """See the module.

    Attributes:
        drawn: names of the planned faults.
    """

    def __init__(self, mesh: JobsMesh) -> None:
        self.mesh = mesh
        self.drawn: list[str] = []
        self._rng = mesh.simulation.rng("faults")
        self._cuts: list[Cut] = []
        self._calm = False

    def plan(self, count: int, until: float, kinds: Sequence[str]) -> None:
        """Plan faults of these kinds at random times until `until`."""
        for _ in range(count):
            kind = self._rng.choice(kinds)
            self.drawn.append(kind)
            self.mesh.simulation.at(self._rng.uniform(self.mesh.simulation.now, until), self._come, kind)

    def prepare(self) -> None:
        """Set persistent faults before the start: wrong speeds, missing controllers, refusals to stand by."""
        rng = self._rng
        for device in self.mesh.devices:
            if rng.random() < 0.15:
                device.announced_speed = device.speed * rng.choice((10.0, 0.1))
            if device.host.index > 1 and rng.random() < 0.1:
                device.has_lab = False
                device.admits_lacking = rng.random() < 0.5
            if rng.random() < 0.1:
                device.willing = False

    def skew(self) -> None:
        """Give some devices another version of the controller before the start; others get one later."""
        for device in self.mesh.devices:
            if device.host.index > 1 and self._rng.random() < 0.3:
                device.version = self._rng.choice(OTHER_VERSIONS)

    def calm(self) -> None:
        """End all faults and plan no more. Killed processes start again if no running device has their jobs."""
        self._calm = True
        mesh = self.mesh
        mesh.simulation.note("calm")
        for cut in list(self._cuts):
            self._heal(cut)
        for device in mesh.devices:
            device.host.loss = 0.0
            device.disk.full = device.repeats = False
            mesh.network.plug(device.host)
        self._conditions(0.0005, 0.0005)
        self._order(0.0, 0.0)
        for device in mesh.devices:
            if device.id not in mesh.running and self._rng.random() < 0.7:
                mesh.start(device)
        for job in mesh.jobs:
            holders = [each for each in mesh.holders(job) if each.has_lab]
            software = mesh.software(job)
            if holders and not any(each.suits(software) for each in holders):
                self._install(self._rng.choice(holders), software[package_of(LAB_REFERENCE)])  # as a person would
            holders = [each for each in holders if each.suits(software)]
            if holders and not any(each.id in mesh.running for each in holders):
                mesh.start(self._rng.choice(holders))

    # --- choice and duration -----------------------------------------------------------------------------------------

    def _come(self, kind: str) -> None:
        device = self._victim()
        if device is None or self._calm:
            return
        self.mesh.simulation.note(f"fault {kind} {device.name}")
        (FAULTS | LIFE)[kind](self, device)

    def _victim(self) -> Device | None:
        """A random running device, more often a leader."""
        mesh, rng = self.mesh, self._rng
        leaders = [peer.device for job in mesh.jobs for peer in mesh.leaders(job)]
        if leaders and rng.random() < 0.5:
            return rng.choice(leaders)
        running = [device for device in mesh.devices if device.id in mesh.running]
        return rng.choice(running) if running else None

    def _after(self, seconds: float, then: Callable[..., None], *arguments: object) -> None:
        self.mesh.simulation.after(seconds, then, *arguments)

    def _down(self, device: Device, *, back: bool) -> None:
        self.mesh.watch.losses += 1
        self.mesh.kill(device)
        if back:
            self._after(self._rng.uniform(0.3, 5.0), self._up, device)

    def _up(self, device: Device) -> None:
        if device.id not in self.mesh.running:
            self.mesh.start(device)

    def _heal(self, cut: Cut) -> None:
        if cut in self._cuts:
            self._cuts.remove(cut)
            self.mesh.network.heal(cut)

    def _note_separation(self) -> None:
        self.mesh.watch.losses += 3
        self.mesh.watch.split = True
        self.mesh.gossip.all_disturbed(float("inf"))

    # --- kinds of faults ---------------------------------------------------------------------------------------------

    def crash(self, device: Device) -> None:
        """Kill the process."""
        self._down(device, back=self._rng.random() > FOR_GOOD)

    def restart(self, device: Device) -> None:
        """Kill the process, and start it again soon."""
        self._down(device, back=True)

    def crash_torn(self, device: Device) -> None:
        """Cut the power: the last writes are lost."""
        self._down(device, back=True)
        device.disk.tear(self._rng)
        self.mesh.watch.split = True  # records that were reported as durable may be lost

    def crash_both(self, device: Device) -> None:
        """Kill a device and one that leads or stands by for the same job."""
        peer = self.mesh.running[device.id]
        others = [
            self.mesh.device(peer_id)
            for job in peer.replication.core.jobs.values()
            for peer_id in (*job.standbys, job.term.leader)
            if peer_id != device.id and peer_id in self.mesh.running
        ]
        self._down(device, back=self._rng.random() > FOR_GOOD)
        if others:
            self._down(self._rng.choice(others), back=self._rng.random() > FOR_GOOD)

    def off_and_on(self, _device: Device) -> None:
        """Kill all processes, and start them again one after the other."""
        for device in list(self.mesh.devices):
            if device.id in self.mesh.running:
                self._down(device, back=True)

    def freeze(self, device: Device) -> None:
        """Freeze the process for a while."""
        self._note_separation()
        self.mesh.freeze(device, self._rng.uniform(0.3, 8.0))

    def one_way(self, device: Device) -> None:
        """Cut off a device in one direction."""
        self._cut([device], one_way=True)

    def two_ways(self, _device: Device) -> None:
        """Split the devices into two groups that cannot reach each other."""
        devices = list(self.mesh.devices)
        self._rng.shuffle(devices)
        self._cut(devices[: self._rng.randrange(1, len(devices))])

    def _cut(self, left: Sequence[Device], *, one_way: bool = False) -> None:
        self._note_separation()
        right = [each for each in self.mesh.devices if each not in left]
        if one_way and self._rng.random() < 0.5:
            cut = self.mesh.cut(right, left, one_way=True)
        else:
            cut = self.mesh.cut(left, right, one_way=one_way)
        self._cuts.append(cut)
        self._after(self._rng.uniform(0.5, 10.0), self._heal, cut)

    def loss(self, device: Device) -> None:
        """Lose packets of a device."""
        self._note_separation()
        device.host.loss = self._rng.uniform(0.05, 0.4)
        self._after(self._rng.uniform(1.0, 8.0), self._set_loss, device, 0.0)

    def _set_loss(self, device: Device, loss: float) -> None:
        device.host.loss = loss

    def delay(self, _device: Device) -> None:
        """Delay all packets."""
        self._note_separation()
        self._conditions(self._rng.uniform(0.05, 0.4), self._rng.uniform(0.0, 0.2))
        self._after(self._rng.uniform(1.0, 6.0), self._conditions, 0.0005, 0.0005)

    def _conditions(self, delay_s: float, jitter_s: float) -> None:
        network = self.mesh.network
        network.conditions = msgspec.structs.replace(network.conditions, delay_s=delay_s, jitter_s=jitter_s)

    def repeats(self, device: Device) -> None:
        """Repeat messages and datagrams, some of them late."""
        device.repeats = True
        self._order(0.2, 0.2)
        self._after(self._rng.uniform(1.0, 8.0), self._no_repeats, device)

    def _no_repeats(self, device: Device) -> None:
        device.repeats = False
        self._order(0.0, 0.0)

    def _order(self, duplication: float, reordering: float) -> None:
        """Set the shares of datagrams that arrive twice, and late."""
        network = self.mesh.network
        network.conditions = msgspec.structs.replace(network.conditions, duplication=duplication, reordering=reordering)

    def garbage(self, device: Device) -> None:
        """Send invalid bytes as a frame, a datagram, or a message of the session, of gossip or of jobs."""
        self._note_separation()
        device.garbled = True
        rng, peer = self._rng, self.mesh.running[device.id]
        for other, link in list(peer.links.items()):
            payload = rng.choice(GARBAGE)
            match rng.randrange(5):
                case 0:
                    for end in peer.contact.links.ends_of(other):
                        end.send(payload, 40)
                case 1:
                    self.mesh.network.send(device.host, self.mesh.device(other).host, payload)
                case 2:
                    link.send(Channel.SESSION, payload)
                case 3:
                    link.send(Channel.GOSSIP, payload)
                case _:
                    link.send(Channel.JOB, payload)

    def nonsense(self, device: Device) -> None:
        """Send valid messages with senseless values."""
        peer = self.mesh.running[device.id]
        for other in list(peer.links):
            for message in senseless_messages(self._rng, device.id, next(iter(self.mesh.jobs), "job0")):
                if self._rng.random() < 0.4:
                    peer.services.say(other, message)

    def clock_jump(self, device: Device) -> None:
        """Let the clock of the process jump ahead, as after sleep."""
        self._note_separation()
        self.mesh.running[device.id].clock.leap(self._rng.choice((0.4, 2.0, 10.0, 3600.0)))

    def full_disk(self, device: Device) -> None:
        """Fill the disk for a while."""
        self.mesh.watch.split = True
        device.disk.full = True
        self._after(self._rng.uniform(0.5, 8.0), self._room, device)

    def _room(self, device: Device) -> None:
        device.disk.full = False

    def slow(self, device: Device) -> None:
        """Slow a device down to a quarter of its speed for a while."""
        self._speed(device, device.speed / 4)
        self._after(self._rng.uniform(1.0, 8.0), self._speed, device, device.speed)

    def _speed(self, device: Device, speed: float) -> None:
        peer = self.mesh.running.get(device.id)
        if peer is not None:
            peer.processes.change_speed(speed)

    def lie(self, device: Device) -> None:
        """Publish a speed that is ten times too high or too low."""
        device.announced_speed = device.speed * self._rng.choice((10.0, 0.1))
        self.mesh.running[device.id].publish_speed()

    def upgrade(self, device: Device) -> None:
        """Install another version of the controller, and start the process again."""
        self._install(device, self._rng.choice([each for each in VERSIONS if each != device.version]))

    def _install(self, device: Device, version: str) -> None:
        self.mesh.simulation.note(f"{device.name} has {version}")
        device.version = version
        if device.id in self.mesh.running:
            self._down(device, back=True)

    def suspend(self, device: Device) -> None:
        """Suspend the device; after it wakes, its network needs some time."""
        if device.host.frozen_until > self.mesh.simulation.now:
            return
        self._note_separation()
        seconds = self._rng.uniform(0.3, 8.0)
        self.mesh.freeze(device, seconds)
        self.mesh.running[device.id].clock.suspend(seconds)
        self.mesh.network.unplug(device.host)
        self._after(seconds + self._rng.uniform(0.0, 8.0), self.mesh.network.plug, device.host)

    def refuse(self, device: Device) -> None:
        """Refuse requests to stand by from now on."""
        device.willing = False


FAULTS: Final[dict[str, Callable[[Faults, Device], None]]] = {
    fault.__name__: fault
    for fault in (
        Faults.crash,
        Faults.restart,
        Faults.crash_torn,
        Faults.crash_both,
        Faults.off_and_on,
        Faults.freeze,
        Faults.one_way,
        Faults.two_ways,
        Faults.loss,
        Faults.delay,
        Faults.repeats,
        Faults.garbage,
        Faults.nonsense,
        Faults.clock_jump,
        Faults.full_disk,
        Faults.slow,
        Faults.lie,
        Faults.refuse,
    )
}
LIFE: Final = {each.__name__: each for each in (Faults.upgrade, Faults.suspend)}
"""Further faults, for scenarios in which devices have several versions of a controller."""
SPLITS: Final = ("one_way", "two_ways")
CRASHES: Final = ("crash", "crash_both", "restart")
"""Faults after which no living peer is taken for dead."""


def senseless_messages(rng: random.Random, me: PeerId, job: str) -> list[PeerMessage]:
    """Well-formed messages with senseless values."""
    far = 2**40
    nobody = PeerId("nobody")
    return [
        LeaderNotice(job, Term(far, 0, me)),
        LeaderNotice(job, Term(-1, 0, me)),
        LeaderNotice("other", Term(1, 0, nobody), [nobody] * 40),
        LeaderNotice(job, Term(1, 99, me), over=JobState.COMPLETED),
        StandbyRequest(job, Term(0, 0, me), b"nonsense"),
        StandbyRequest("other", Term(1, 0, me), b"nonsense"),
        StandbyRefusal("other", "why " * 1000),
        LogPositions(job, [(-1, me, 5), (far, nobody, far)], ask=True),
        AppendRecords(job, 1, me, -5, b"nonsense"),
        AppendRecords(job, far, me, far, b"\x90"),
        LeaderHeartbeat({job: (-1, float("nan")), "other": (5, -1.0)}),
        LeaderQuery("other"),
        OpenStep(1, job, b"nonsense", path=(1,), epoch=0),
        AssignBatch(10**9, 1, Span(0, 1), b"nonsense"),
        ReturnItems(10**9, Span(-4, 2)),
        CancelItems(10**9, Span(listed=[-1])),
        CloseStep(10**9),
        ResultsDurable(1, far),
        ResultsDurable(-1, -1),
        SlotsGranted(10**9, -3),
        BatchesBegun(10**9, [-1]),
        TaskResults(10**9, Span(0, 3), b"nonsense", b""),
        ItemsReturned(10**9, Span(0, 10**9)),
        HeldBatches("other", (1,), [HeldBatch(1, Span(-1, 4), True)]),
        KeptResults(job, (99,), Span(0, 3), b"nonsense"),
        HandoverDone("other", far),
    ]
