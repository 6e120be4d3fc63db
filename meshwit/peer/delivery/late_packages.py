"""Sends the packages of an attached map to its standbys once the map turns out to be long. Shell.

A device with a view needs no wheels while the caller's device is on, and a short map should not pay for gigabytes of
them. So they follow behind the traffic of tasks, and an amended specification then names them. A standby that takes
over before that must install the packages from an index, or wait for the submitter.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Container
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from meshwit.lazy import lazy_module
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.job_protection import CHECK_EVERY_S
from meshwit.peer.delivery.readiness import is_long
from meshwit.peer.delivery.sending_ahead import InputSending
from meshwit.peer.delivery.stored_callers import PackageSurvey, StoredCaller
from meshwit.peer.engine import JobEngine
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.replication.store.job_store import StoreError

_inventory = lazy_module("meshwit.environments.inventory")
_repacking = lazy_module("meshwit.environments.repacking")
_sent_packages = lazy_module("meshwit.environments.sent_packages")

AT_ONCE_BYTES_MAX: Final = 5 * 10**6
"""A device that lacks no more gets it with the map. If higher, maps start later; if lower, fewer can be taken over."""
_log = logging.getLogger(__name__)


class LatePackages:
    """Completes the maps that this peer both submits and leads.

    Args:
        survey: returns the names of the packages that the owner's other devices lack.
    """

    def __init__(
        self, engine: JobEngine, sending: InputSending, survey: Callable[[PackageSurvey], Awaitable[list[str]]]
    ) -> None:
        assert engine.replicated is not None
        self._blobs, self._replication = engine.blobs, engine.replicated.replication
        self._sending, self._survey = sending, survey
        self._tasks: set[asyncio.Task[Any]] = set()

    def watch(self, running: RunningJob, spec: JobSpec, caller: StoredCaller) -> None:
        """Send the deferred packages of a map when they are due, unless it has ended by then."""
        sending = asyncio.create_task(self._send_when_long(running, spec, caller))
        ending = asyncio.create_task(running.ended.wait())
        ending.add_done_callback(lambda _: sending.cancel())
        for task in (sending, ending):
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _send_when_long(self, running: RunningJob, spec: JobSpec, caller: StoredCaller) -> None:
        while not (is_long(time.time() - running.started, running.progress) and self._sending.list_ready(spec.id)):
            await asyncio.sleep(CHECK_EVERY_S)
        assert caller.program.python is not None
        if lacking := await self._survey(PackageSurvey(caller.program.python.version, caller.deferred)):
            try:
                wheels = await asyncio.to_thread(self._store_wheels, caller, lacking)
                amended = await asyncio.to_thread(self._add_wheels, spec, caller, wheels)
                await self._send(running, amended, list(wheels.values()))
            except (OSError, ValueError, PeerError, StoreError) as reason:
                _log.warning("the packages of the map %s cannot be sent ahead: %s", spec.id, reason)

    def _store_wheels(self, caller: StoredCaller, names: Container[str]) -> dict[str, BlobRef]:
        assert caller.program.python is not None
        installed, wheels = _inventory.inventory_of(caller.program.python.folders).packages, {}
        for pin in caller.deferred:
            if pin.name in names:
                if pin.name not in installed or installed[pin.name].pin != pin:
                    raise ValueError(f"{pin.name} has changed")
                wheel = self._blobs.put_written(partial(_repacking.write_wheel, installed[pin.name]))
                wheels[pin.name] = wheel.hash, wheel.size
        return wheels

    def _add_wheels(self, spec: JobSpec, caller: StoredCaller, wheels: dict[str, BlobRef]) -> JobSpec:
        assert spec.delivery is not None and spec.delivery.details is not None
        packages = self._blobs.put(_sent_packages.add_wheels(self._blobs.view(caller.packages), wheels))
        # The details have further fields, which only clients know.
        fields = msgspec.msgpack.decode(self._blobs.view(spec.delivery.details[0]), type=dict[str, msgspec.Raw])
        details = self._blobs.put(msgspec.msgpack.encode({**fields, "packages": packages.hash, "deferred": []}))
        terms = replace(spec.delivery, details=(details.hash, details.size), is_late=True)
        blobs = [*spec.arguments.blobs, *terms.blobs, (packages.hash, packages.size), *wheels.values()]
        return replace(spec, delivery=terms, arguments=replace(spec.arguments, blobs=list(dict.fromkeys(blobs))))

    async def _send(self, running: RunningJob, amended: JobSpec, wheels: list[BlobRef]) -> None:
        """Transfer the wheels first: a standby stores no results while it fetches the blobs of a specification."""
        self._replication.stored_jobs.pins.add(running.id, (name for name, _ in amended.arguments.blobs))
        standbys = list(filter(self._replication.is_own, self._sending.list_ready(running.id)))
        if refusal := await self._sending.offer_to_standbys(running.id, wheels):
            raise PeerError(refusal)  # they would refuse the amended map, and no longer keep its results
        term = self._replication.term(running.id)
        if standbys and term and term.log == (running.epoch, amended.submitter):
            await self._replication.amend(amended)
