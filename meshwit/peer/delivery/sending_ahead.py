"""Decides which devices take the inputs of a job, and reports how far those have come. Shell."""

import asyncio
import contextlib
import os
import shutil
import sys
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.blob import size_text
from meshwit.files.blob_store import SPARE_BYTES
from meshwit.model.delivery import DeliveryTerms
from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.job_secrets import PrivatePartStore
from meshwit.peer.delivery.messages import JobId, SendingView
from meshwit.peer.engine import JobEngine
from meshwit.peer.leader.steps.eligibility import left_to_worker, with_programs
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.replication.takeover_handler import CannotLeadError
from meshwit.requirements.expressions import parse_requirement
from meshwit.system import SYSTEM
from meshwit.system.home import find_homes
from meshwit.workspace.ahead.manifest import NAMED_BYTES_MAX
from meshwit.workspace.commits.journal_folders import undo_folder
from meshwit.workspace.file_view.availability import FILE_VIEW

_OFFERED_MAX: Final = 10_000
"""The blobs in one request, which must fit into a message."""
_OFFER_S: Final = 86_400.0
"""The files of a job can take hours. A stalled transfer or a lost link ends the request by itself."""
_GIVE_WAY_S: Final = 0.05
_ADMISSION_WAIT_S: Final = 1.0
"""How long each blob of a new job's packages gives way. If higher, a busy device may never store that job."""
_PACKAGE_SHARE: Final = 0.2
"""The share of the free space that packages may take. `_check_room` accepts only a quarter of a small disk."""
_ANSWERS_MAX: Final = 256
"""Answers about programs that are remembered; a forgotten one costs a request."""


class _OfferedFiles(msgspec.Struct, frozen=True):
    job: JobId
    blobs: list[BlobRef]


class InputSending:
    """Sends the inputs of this peer's jobs to standbys, and accepts those of other peers."""

    def __init__(self, engine: JobEngine, private: PrivatePartStore) -> None:
        assert engine.replicated is not None
        self._engine, self._private = engine, private
        self._replication = engine.replicated.replication
        self._receiving: dict[str, Sequence[BlobRef]] = {}
        self._missing: dict[tuple[str, PeerId], set[bytes]] = {}
        self._replication.is_own, self._replication.admit = engine.mesh.is_own, self.admit
        self._replication.reach = engine.mesh.reach
        engine.services.calls.serve("received-bytes", str, self._count_received)
        engine.services.calls.serve("offered-files", _OfferedFiles, self._fetch_offered)
        engine.services.calls.serve("package-room", object, self._report_room)
        engine.services.calls.serve("missing-programs", list[bytes], self._list_missing_here)

    async def admit(self, spec: JobSpec, holders: Sequence[PeerId]) -> None:
        """Fetch all that this device needs to lead a job, if it may and has room. Raises CannotLeadError."""
        engine, blobs = self._engine, spec.arguments.blobs
        if spec.is_private:
            if not all(peer == engine.me or engine.mesh.is_own(peer) for peer in (spec.submitter, *holders)):
                raise CannotLeadError("belongs to another person")
            try:
                await self._private.obtain(spec.origin, holders)
            except PeerError as error:
                raise CannotLeadError(error.message) from None
        if spec.delivery is not None and spec.submitter != engine.me:
            await asyncio.to_thread(self._check_room, blobs, has_folder=spec.has_folder)
        self._receiving[spec.id] = blobs
        try:
            for blob in spec.delivery.package_blobs if spec.delivery else ():
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._give_way(blob), _ADMISSION_WAIT_S)
                if await engine.services.blobs.fetch([blob], holders):
                    break
            if failure := await engine.services.blobs.fetch(blobs, holders):
                raise CannotLeadError(failure)
        finally:
            self._receiving.pop(spec.id, None)

    async def describe_job(self, job: str) -> SendingView:
        """The standbys of a job that is led here."""
        spec, tracked = self._replication.stored_jobs.specs.get(job), self._replication.core.jobs.get(job)
        if spec is None or tracked is None or tracked.is_over or not tracked.is_led_here:
            return SendingView(is_over=True)
        standbys, ready = tracked.replicas.standbys, self.list_ready(job)
        return await self.describe(job, spec, ready, standbys.keys() - ready, tracked.replicas.refused)

    async def describe(
        self,
        job: str,
        spec: JobSpec,
        ready: Iterable[PeerId],
        receiving: Iterable[PeerId],
        refused: Mapping[PeerId, str],
    ) -> SendingView:
        """The view of a job or plan, given the state of the other devices."""
        mesh, received = self._engine.mesh, dict.fromkeys(receiving, 0)
        for peer in received:
            with contextlib.suppress(PeerError):
                received[peer] = await self._engine.services.calls.call(peer, "received-bytes", job, int, 2.0)
        foreign = [peer for peer in self._engine.linked_peers() if spec.is_private and not mesh.is_own(peer)]
        reasons = dict.fromkeys(foreign, "is not marked as yours") | dict(refused)
        return SendingView(
            total_bytes=sum(size for _, size in spec.arguments.blobs),
            stored=sorted(map(mesh.name_of, ready)),
            receiving={mesh.name_of(peer): count for peer, count in received.items()},
            refused={mesh.name_of(peer): reason for peer, reason in reasons.items()},
        )

    def list_ready(self, job: str) -> list[PeerId]:
        """Return the standbys that store a job which is led here."""
        tracked = self._replication.core.jobs.get(job)
        return [peer for peer, standby in tracked.replicas.standbys.items() if standby.has] if tracked else []

    def list_own_peers(self) -> list[PeerId]:
        """Return the owner's other devices that are connected."""
        return list(filter(self._engine.mesh.is_own, self._engine.linked_peers()))

    def list_private_folders(self) -> list[Path]:
        """Return the folders of this device that are never sent."""
        return [*self._engine.device.private, *find_homes(), undo_folder(), SYSTEM.cache_folder()]

    def can_share_software(self, peer: PeerId) -> bool:
        """Whether a peer can run programs that this device has sent ahead."""
        own, other = self._engine.capabilities, self._find_capabilities(peer)
        return own.get(FILE_VIEW) is True and other.get(FILE_VIEW) is True and own["arch"] == other.get("arch")

    def has_same_platform(self, peer: PeerId) -> bool:
        """Whether a peer has the operating system and the architecture of this device."""
        own, other = self._engine.capabilities, self._find_capabilities(peer)
        return all(own[name] == other.get(name) for name in ("os", "arch"))

    def find_unmet(self, spec: JobSpec, requirements: Sequence[str]) -> str:
        """Return a requirement of a job's options or script that every other linked device is known to fail."""
        of_options = (spec.needs.requires, spec.needs.resources.requirement) if spec.needs else ()
        workers = self._engine.leader_service.workers.values()
        for expression in filter(None, (*of_options, *requirements)):
            settings = with_programs(StepSettings(requires=parse_requirement(expression)), (), workers)
            if all(left_to_worker(worker, (), settings) is None for worker in workers if not worker.home):
                return expression
        return ""

    def _find_capabilities(self, peer: PeerId) -> Mapping[str, object]:
        worker = self._engine.leader_service.workers.get(peer)
        return (worker.capabilities if worker else None) or {}

    async def list_missing(self, job: str, terms: DeliveryTerms, peers: Sequence[PeerId]) -> set[bytes]:
        """Return the words of a job's programs that are not in its folder, and that no peer reports as installed."""
        words = [program.word for program in terms.programs or () if program.file and not program.is_in_folder]
        if len(self._missing) > _ANSWERS_MAX:
            self._missing.clear()
        missing, calls = set(words), self._engine.services.calls
        for peer in peers if words else ():
            with contextlib.suppress(PeerError):
                if (job, peer) not in self._missing:
                    self._missing[job, peer] = await calls.call(peer, "missing-programs", words, set[bytes], 2.0)
                missing &= self._missing[job, peer]
        return missing

    async def _list_missing_here(self, peer: PeerId, words: list[bytes]) -> list[bytes]:
        if not self._engine.mesh.is_own(peer):
            raise PeerError("belongs to another person")
        return await asyncio.to_thread(lambda: [word for word in words if not shutil.which(os.fsdecode(word))])

    async def ask_for_room(self, peers: Iterable[PeerId]) -> list[int]:
        """Return the bytes of packages that each peer has room for. One that does not say may have any number."""
        rooms = dict.fromkeys(peers, sys.maxsize)
        for peer in rooms:
            with contextlib.suppress(PeerError):
                rooms[peer] = await self._engine.services.calls.call(peer, "package-room", None, int, 2.0)
        return list(rooms.values())

    async def find_package_room(self, peers: Iterable[PeerId]) -> int:
        """Return the bytes of packages that this device and at least one of these peers have room for."""
        return min(await self._measure_room(), max(await self.ask_for_room(peers), default=sys.maxsize))

    async def _report_room(self, peer: PeerId, _: object) -> int:
        if not self._engine.mesh.is_own(peer):
            raise PeerError("belongs to another person")
        return await self._measure_room()

    async def _measure_room(self) -> int:
        """Return the bytes of packages that this device can store and lay out, beside the inputs of their job."""
        usage = await asyncio.to_thread(shutil.disk_usage, self._engine.blobs.folder)
        return min(int(usage.free * _PACKAGE_SHARE), NAMED_BYTES_MAX)

    async def offer_to_standbys(self, job: str, blobs: list[BlobRef]) -> str:
        """Send blobs slowly that the job is about to refer to. Returns the error if every standby refuses them.

        A standby stores no results while it fetches the blobs of a record. One that fails alone gets them in that way.
        """
        self._replication.stored_jobs.pins.add(job, (name for name, _ in blobs))
        standbys = list(filter(self._engine.mesh.is_own, ready := self.list_ready(job)))
        failures = [await self._send_slowly(job, blobs, standby) for standby in standbys]
        if failures and all(failures) and ready == self.list_ready(job):
            return f"{self._engine.mesh.name_of(standbys[0])}: {failures[0]}"
        return ""

    async def _send_slowly(self, job: str, blobs: list[BlobRef], standby: PeerId) -> str:
        """Have a standby fetch files of a running job, behind those of tasks. Returns the error, if any."""
        try:
            for first in range(0, len(blobs), _OFFERED_MAX):
                offer = _OfferedFiles(job, blobs[first : first + _OFFERED_MAX])
                await self._engine.services.calls.call(standby, "offered-files", offer, object, _OFFER_S)
        except PeerError as error:
            return error.message
        return ""

    async def _fetch_offered(self, peer: PeerId, offer: _OfferedFiles) -> None:
        engine, stored = self._engine, self._replication.stored_jobs
        if not (engine.mesh.is_own(peer) and offer.job in stored.specs and stored.specs[offer.job].submitter == peer):
            raise PeerError("has no such job of yours")
        try:
            await asyncio.to_thread(self._check_room, offer.blobs, has_folder=True)
        except CannotLeadError as reason:
            raise PeerError(str(reason)) from None
        for blob in offer.blobs:
            await self._give_way(blob)
            if offer.job not in stored.specs or self._replication.is_over(offer.job):
                return
            if failure := await engine.services.blobs.fetch([blob], [peer]):
                raise PeerError(failure)
            stored.pins.add(offer.job, [blob[0]])

    async def _give_way(self, blob: BlobRef) -> None:
        """Wait until nothing else is being fetched, unless this blob is here already."""
        while self._engine.is_fetching and self._engine.blobs.find(*blob) is None:
            await asyncio.sleep(_GIVE_WAY_S)

    def _check_room(self, blobs: Sequence[BlobRef], *, has_folder: bool) -> None:
        total = sum(size for _, size in blobs)
        copies = 2 if has_folder else 1  # a new leader also lays the files out
        needed = copies * total - self._measure(blobs)
        if (free := shutil.disk_usage(self._engine.blobs.folder).free) < needed + min(needed, SPARE_BYTES):
            raise CannotLeadError(f"has {size_text(free)} free, too little for inputs of {size_text(total)}")

    async def _count_received(self, _peer: PeerId, job: str) -> int:
        return await asyncio.to_thread(self._measure, self._receiving.get(job, ()))

    def _measure(self, blobs: Iterable[BlobRef]) -> int:
        """The bytes of these blobs that are here."""
        store, count = self._engine.blobs, 0
        for name, size in blobs:
            with contextlib.suppress(OSError, ValueError):
                is_whole = store.find(name, size) is not None
                count += size if is_whole else min(size, 512 * getattr(store.part_path(name).stat(), "st_blocks", 0))
        return count
