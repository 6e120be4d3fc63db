"""Builds environments for callers, and serves the packages of local callers to their owner's other devices. Shell."""

import asyncio
import copy
import itertools
from collections.abc import Callable, Set
from functools import partial
from pathlib import Path
from typing import Final

from meshwit.environments.builder import provide
from meshwit.environments.command_builds import build_for_command
from meshwit.environments.descriptions import (
    BuildError,
    CallerPython,
    PackagePin,
    PinQuery,
    WheelQuery,
    find_sent_archive,
)
from meshwit.environments.inventory import inventory_of
from meshwit.environments.recipes import peer_suffices, pin_query, recipe_for
from meshwit.environments.repacking import write_wheel
from meshwit.environments.sent_packages import find_sent_wheel, pin_sent
from meshwit.environments.store import EnvironmentLease, EnvironmentStore, default_folder
from meshwit.files.blob_store import BlobStore
from meshwit.model.ids import PeerId
from meshwit.peer.jobs.device_interface import JobDevice
from meshwit.peer.protocol.environments import PackageRequest, PackageResponse
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.worker.step_environments import needs_other_python

ANSWER_S_MAX: Final = 900.0
"""Time to pack gigabytes on a slow disk."""
FAILURE_KEPT_S: Final = 30.0
"""A failed build is not repeated for this long: a loop may start many jobs per second."""
_UNREACHABLE: Final = "the caller's device does not answer"


class EnvironmentService:
    """Requests packages as a worker, and supplies them as a caller's peer. Implements `EnvironmentSource`."""

    def __init__(
        self, device: JobDevice, say: MessageSender[PackageRequest | PackageResponse], is_own: Callable[[PeerId], bool]
    ) -> None:
        assert isinstance(device.store, BlobStore)
        self._device, self._blobs, self._say, self._is_own = device, device.store, say, is_own
        self._store = EnvironmentStore(default_folder(), device.environments_bytes)
        self._serials = itertools.count()
        self._pending: dict[tuple[PeerId, int], asyncio.Future[PackageResponse]] = {}
        self._failures: dict[str, BuildError] = {}
        self._wheels: dict[PackagePin, tuple[str, int]] = {}
        self._packing: dict[PackagePin, asyncio.Lock] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        """Stop serving."""
        for task in self._tasks:
            task.cancel()

    def received(self, peer: PeerId, message: PackageRequest | PackageResponse) -> None:
        """Handle a message from another peer."""
        if isinstance(message, PackageResponse):
            if (waiting := self._pending.get((peer, message.serial))) and not waiting.done():
                waiting.set_result(message)
        elif peer == self._device.me or self._is_own(peer):
            self._tasks.add(task := asyncio.create_task(self._respond(peer, message)))
            task.add_done_callback(self._tasks.discard)
        else:
            self._say(peer, PackageResponse(message.serial, error="the caller's device has another owner"))

    def unlinked(self, peer: PeerId) -> None:
        """Fail the queries that wait for a peer."""
        for _, serial in self._pending:
            self.received(peer, PackageResponse(serial, error=_UNREACHABLE))

    # --- at the worker -----------------------------------------------------------------------------------------

    def lease(self, key: str) -> EnvironmentLease | None:
        """See `EnvironmentSource`."""
        return self._store.lease(key)

    async def build(
        self, leader: PeerId, caller: CallerPython, modules: Set[str], report: Callable[[str], None]
    ) -> EnvironmentLease | None:
        """See `EnvironmentSource`."""
        if caller.command:
            return await build_for_command(caller, modules, partial(self._build, leader, report=report), report)
        if not needs_other_python(caller, is_local=leader == self._device.me):
            needed = (await self._request(leader, pin_query(caller, modules))).pinned
            if caller.declared.is_subprocess:
                if await asyncio.to_thread(peer_suffices, caller, needed):
                    return None
            elif not (needed.pins or needed.unpinned):
                return None
        try:  # later calls probably use the program's other imports
            return await self._build(leader, caller, {*modules, *caller.imported}, report)
        except BuildError:
            if modules >= set(caller.imported):
                raise
        return await self._build(leader, caller, modules, report)

    async def _build(
        self, leader: PeerId, caller: CallerPython, modules: Set[str], report: Callable[[str], None]
    ) -> EnvironmentLease | None:
        needed = (await self._request(leader, pin_query(caller, modules, with_runtime=not caller.command))).pinned
        is_local = leader == self._device.me and not find_sent_archive(caller.folders)
        has_gpu = "resource.gpu" in (self._device.capabilities or ())
        recipe = await asyncio.to_thread(recipe_for, caller, needed, is_local=is_local, has_gpu=has_gpu)
        if recipe is None:
            return None
        if recipe.key in self._failures:
            raise copy.copy(self._failures[recipe.key])
        try:
            return await provide(self._store, recipe, partial(self._fetch_wheel, leader, caller), report)
        except BuildError as reason:
            self._failures[recipe.key] = copy.copy(reason)
            asyncio.get_running_loop().call_later(FAILURE_KEPT_S, self._failures.pop, recipe.key, None)
            raise

    async def _fetch_wheel(self, leader: PeerId, caller: CallerPython, pin: PackagePin) -> Path:
        blob = (await self._request(leader, WheelQuery(caller.folders, pin))).wheel
        if (failure := await self._device.blobs.fetch([blob], [leader])) or not (file := self._blobs.find(*blob)):
            raise BuildError(failure)
        return file

    async def _request(self, leader: PeerId, query: PinQuery | WheelQuery) -> PackageResponse:
        if leader not in (self._device.me, *self._device.linked_peers()):
            raise BuildError(_UNREACHABLE)
        serial = next(self._serials)
        waiting = self._pending[leader, serial] = asyncio.get_running_loop().create_future()
        try:
            self._say(leader, PackageRequest(serial, query))
            response: PackageResponse = await asyncio.wait_for(waiting, ANSWER_S_MAX)
        except TimeoutError:
            raise BuildError(_UNREACHABLE) from None
        finally:
            del self._pending[leader, serial]
        if response.error:
            raise BuildError(response.error)
        return response

    # --- at the caller's device --------------------------------------------------------------------------------

    async def _respond(self, peer: PeerId, request: PackageRequest) -> None:
        query = request.query
        try:
            if archive := find_sent_archive(query.folders):
                response = await asyncio.to_thread(self._answer_from_sent, request, archive)
            elif isinstance(query, PinQuery):
                inventory = await asyncio.to_thread(inventory_of, query.folders)
                pinned = await asyncio.to_thread(
                    inventory.pin_packages, query.modules, query.requirements, query.markers
                )
                response = PackageResponse(request.serial, pinned)
            else:
                async with self._packing.setdefault(query.pin, asyncio.Lock()):
                    response = PackageResponse(request.serial, wheel=await asyncio.to_thread(self._pack, query))
                self._device.blobs.stored()
        except Exception as reason:  # damaged metadata raises all kinds, and the worker waits for an answer
            response = PackageResponse(request.serial, error=f"the caller's packages cannot be read: {reason}")
        self._say(peer, response)

    def _answer_from_sent(self, request: PackageRequest, archive: str) -> PackageResponse:
        if isinstance(request.query, PinQuery):
            return PackageResponse(request.serial, pin_sent(self._blobs.view(archive), request.query))
        return PackageResponse(request.serial, wheel=find_sent_wheel(self._blobs.view(archive), request.query.pin))

    def _pack(self, query: WheelQuery) -> tuple[str, int]:
        pin = query.pin
        if pin not in self._wheels or not self._blobs.find(*self._wheels[pin]):
            package = inventory_of(query.folders).packages.get(pin.name)
            if package is None or package.pin != pin:
                raise BuildError(f"{pin.name} has changed")
            blob = self._blobs.put_written(partial(write_wheel, package))
            self._wheels[pin] = blob.hash, blob.size
        return self._wheels[pin]
