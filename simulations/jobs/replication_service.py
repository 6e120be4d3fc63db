"""Replication service of a simulated peer: the product's, with a disk in virtual time, checked after all its
effects."""

import random
from collections.abc import Callable, Sequence
from typing import Any, Final

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import LogId, StandbyRequest, Versions
from meshwit.peer.replication import effects as do
from meshwit.peer.replication.incoming_records import IncomingRecords, RecordsRefusedError
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.replication.replication_service import ReplicationService
from simulations.jobs.clock import Clock
from simulations.jobs.device import Device
from simulations.jobs.observer import JobObserver

DISK_S: Final = (0.001, 0.006)
"""Least and greatest time of one access."""


class WatchedReplicationService(ReplicationService):
    """See the module. To be made on the running loop of the device."""

    def __init__(self, *, watch: JobObserver, device: Device, **options: Any) -> None:
        self._device = device
        self._watch = watch
        self._reported: dict[tuple[str, LogId], int] = {}
        super().__init__(**options)
        self._incoming.specification = self._specification  # type: ignore[method-assign]

    def _perform(self, effects: Sequence[do.Effect]) -> None:
        for effect in effects:
            if isinstance(effect, do.LogDurable):
                self._durable(effect.job, effect.upto)
        super()._perform(effects)
        self._watch.check_core(self.me, self.core.check)

    async def _specification(
        self, peer: PeerId, message: StandbyRequest, buffers: Sequence[Buffer]
    ) -> tuple[JobSpec, Versions]:
        if not self._device.willing:
            raise RecordsRefusedError("it does not want to")
        return await IncomingRecords.specification(self._incoming, peer, message, buffers)

    def _durable(self, job: str, upto: int) -> None:
        log = self._recorder.logs.get(job)
        if log is not None:
            key = (job, log.writer.log)
            records = log.writer.recent_records(self._reported.get(key, 0), upto)
            self._watch.durable(self.me, job, records or [])
            self._reported[key] = upto


def thread_of(device: Device, clock: Clock, rng: random.Random) -> Callable[[], float]:
    """Function that returns the seconds until the disk thread of a device has done a call that it gets now."""

    def thread_s() -> float:
        now, disk = clock.simulation.now, device.disk
        disk.busy_until = max(now, disk.busy_until) + rng.uniform(*DISK_S)
        return disk.busy_until - now

    return thread_s
