"""Builds the `JobDevice` of a simulated device, from virtual worker processes, disk and clock; and the observed types
of its services."""

import random
from collections.abc import Callable, Sequence
from functools import partial

from meshwit.blob import Blob
from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.jobs.device_interface import JobDevice
from meshwit.peer.jobs.job_services import ServiceTypes
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.tasks import BlobRef
from simulations.jobs.clock import Clock
from simulations.jobs.device import Device
from simulations.jobs.lab import CODEC, REGISTRY, REGISTRY_WITHOUT, compile_lab_script, owners_of
from simulations.jobs.leader_service import WatchedLeaderService, WatchedReplicatedJobs
from simulations.jobs.observer import JobObserver
from simulations.jobs.replication_service import WatchedReplicationService
from simulations.jobs.worker_service import SimulatedPool, WatchedWorkerService


class NoBlobs:
    """Blobs of simulated jobs: there are none."""

    async def fetch(self, blobs: Sequence[BlobRef], holders: Sequence[PeerId]) -> str:
        raise AssertionError("simulated jobs have no blobs")

    def put(self, data: Buffer) -> Blob:
        raise AssertionError("simulated jobs have no blobs")

    def view(self, name: str) -> Buffer:
        raise AssertionError("simulated jobs have no blobs")

    def stored(self) -> None:
        raise AssertionError("simulated jobs have no blobs")

    def pin(self, hash: str) -> None:
        raise AssertionError("simulated jobs have no blobs")

    def unpin(self, hash: str) -> None:
        raise AssertionError("simulated jobs have no blobs")

    def offer_shortcut(self, fetch: object) -> None:
        """Simulated devices have no file view, and so no transient blobs."""

    def allow_eviction(self) -> None:
        """Do nothing: there are no blobs to evict."""


def job_device(
    device: Device,
    clock: Clock,
    pool: SimulatedPool,
    send: Callable[[PeerId, PeerMessage, Sequence[Buffer]], None],
    linked_peers: Callable[[], list[PeerId]],
) -> JobDevice:
    """Device of one process."""
    return JobDevice(
        me=device.id,
        name=device.name,
        registry=REGISTRY if device.has_lab else REGISTRY_WITHOUT,
        codec=CODEC,
        owners=owners_of(device.version),
        capabilities=device.capabilities,
        pool=pool,
        blobs=NoBlobs(),
        send=send,
        linked_peers=linked_peers,
        compile_script=lambda text, _filename: compile_lab_script(text),
        defaults=lambda _time_limit_s, _memory_max_bytes: StepSettings(),
        open_store=lambda: device.disk,
        wall=lambda: clock.wall,
    )


def watched_types(device: Device, watch: JobObserver, rng: random.Random) -> ServiceTypes:
    """Types of the services of one process."""
    return ServiceTypes(
        worker=partial(WatchedWorkerService, watch=watch),
        leader=partial(WatchedLeaderService, watch=watch, rng=rng),
        replicated=partial(WatchedReplicatedJobs, watch=watch, has_lab=device.has_lab),
        replication=partial(WatchedReplicationService, watch=watch, device=device),
    )
