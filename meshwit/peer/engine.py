"""The engine of a peer: gives `JobServices` the real device (worker processes, blobs, disk, links) and starts jobs.
Shell.

Runs on an asyncio loop; nothing here blocks. A peer that is in no mesh has the same engine, with `NoMesh`.
"""

import asyncio
import os
import time
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec

import meshwit
from meshwit.bench.capabilities import capabilities
from meshwit.bench.gpus import known_gpus
from meshwit.blob import Blob
from meshwit.codec import Buffer
from meshwit.environments.descriptions import BUILDS_ENVIRONMENTS, DEFAULT_BYTES_MAX
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.lang import compiled_script as ir
from meshwit.lang.check.checker import compile_script
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.model.job_variables import CallerEnvironment
from meshwit.model.outsiders import is_outsider
from meshwit.peer.blobs.service import BlobError, BlobService
from meshwit.peer.blobs.site_import import Site
from meshwit.peer.cache.auto_pruning import keep_pruned
from meshwit.peer.exec.dedicated.sandbox import Sandbox
from meshwit.peer.exec.pool import WorkerPool
from meshwit.peer.exec.process_start import USUAL_MODULES
from meshwit.peer.exec.shared_directory import ProcessDirectory, scratch_root
from meshwit.peer.exec.worker_numbers import WorkerNumbers
from meshwit.peer.forking.availability import open_sources
from meshwit.peer.jobs.device_interface import JobDevice
from meshwit.peer.jobs.installation.install_holds import InstallHolds
from meshwit.peer.jobs.job_services import JobServices
from meshwit.peer.jobs.mesh_interface import JobMesh, NoMesh
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.process.pool import ScriptProcesses
from meshwit.peer.leader.process.runtime import ScriptRuntime
from meshwit.peer.leader.progress.job_feed import OnEvent
from meshwit.peer.leader.running_job import OnOutcomes, RunningJob
from meshwit.peer.leader.steps.call_layout import choose_layout
from meshwit.peer.leader.steps.step_settings import StepSettings, stream_settings, with_job_needs
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.monitors.keep_awake import stay_awake_while
from meshwit.peer.peer_routes import PeerRoutes
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.peer.protocol.route import RouteLink
from meshwit.peer.protocol.stream_needs import StreamNeeds, parse_needs, parse_timeout
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.peer.replication.durability import Safety
from meshwit.peer.transport.buffer_pool import MAPPED_BYTES_MIN
from meshwit.peer.transport.frames import Channel, FrameTarget
from meshwit.plugins.packages import ChangeCheck, package_of
from meshwit.plugins.registry import Registry, controller_versions
from meshwit.pycall.caller_context import CallerContext
from meshwit.requirements.allowed_functions import function_capabilities
from meshwit.requirements.installed_programs import FINDS_PROGRAMS
from meshwit.requirements.resources import device_supply
from meshwit.system import SYSTEM
from meshwit.system.home import PROMISED_FOLDER
from meshwit.workspace.file_view.availability import FILE_VIEW, is_wanted, view_capabilities

if TYPE_CHECKING:
    from meshwit.peer.jobs.replicated_jobs import ReplicatedJobs
    from meshwit.peer.replication.store import history_store, job_store
else:  # a peer in no mesh stores no jobs
    job_store = lazy_module("meshwit.peer.replication.store.job_store")
    history_store = lazy_module("meshwit.peer.replication.store.history_store")

HERE: Final = PeerId("here")
"""The id of a peer that is in no mesh."""
_SERVER_MODULES: Final = (
    "meshwit.pycall.worker.folder_mirror",
    "meshwit.pycall.worker.file_accesses",
    "meshwit.plugins.programs.controller",
    "meshwit.programs.execution",
    "meshwit.programs.view_runs",
    "meshwit.workspace.file_view.call_server",
    "meshwit.peer.forking.template_main",
    "encodings.idna",
    "platformdirs",
)
"""What the fork server imports besides the usual modules: those for copies, programs, views and templates."""


class PeerSettings(msgspec.Struct, frozen=True):
    """Settings by the owner of the device.

    Attributes:
        workers: worker processes; None for one per usable core.
        roots: folders that activities of local jobs may read and write, unless a job names others.
        blobs: folder of the blob store; None for the user's cache.
        task_time_limit_s: limit for one task if neither script nor activity sets one.
        task_memory_max_bytes: limit for the memory of one task; None for nine tenths of the device's.
        idle_s: time without work after which worker processes end.
        properties: the owner's own capabilities, for scripts to require: `site` -> `berlin`.
        functions: packages whose functions tasks may call by name.
        allow_pickle: tasks may bring pickles, which is any code of their leader.
        resources: amounts that the owner declares; see `requirements.resources`.
        sandbox: for other people's code; None if the owner has not enabled it.
        journal: folder where jobs are stored, so that they outlive this peer; None stores none.
    """

    workers: int | None = None
    roots: tuple[Path, ...] = ()
    blobs: Path | None = None
    task_time_limit_s: float | None = None
    task_memory_max_bytes: int | None = None
    idle_s: float = 60.0
    properties: dict[str, str] = {}
    functions: tuple[str, ...] = ()
    allow_pickle: bool = False
    journal: Path | None = None
    script_processes: bool = False
    """Run the scripts of stored jobs in child processes."""
    resources: dict[str, int] = {}
    sandbox: Sandbox | None = None
    environments_bytes: int = DEFAULT_BYTES_MAX
    """Disk space for Python environments; 0 builds none."""


class OutsideRoutes(Protocol):
    """Reaches lenders and borrowers; see `exchange.job_routes`."""

    def send(self, peer: PeerId, message: PeerMessage, buffers: Sequence[Buffer]) -> None: ...
    async def fetch(self, blobs: Sequence[BlobRef], peer: PeerId) -> str: ...


class JobEngine:
    """Runs jobs on the real device; use with `async with`.

    Args:
        registry: the controllers.
        me: this peer's id.
        name: display name; the device's if empty.
        mesh: the peer's mesh.

    Attributes:
        capabilities: this device's. Set on entry, like the two below.
        services: job services.
        routes: routes to linked peers.
        outside: routes to devices of other meshes; None until the exchange is used.
        install_holds: the packages that `meshwit install` is replacing.
    """

    services: JobServices
    routes: PeerRoutes
    device: JobDevice
    outside: OutsideRoutes | None = None
    capabilities: dict[str, object]

    def __init__(
        self, registry: Registry, settings: PeerSettings, me: PeerId = HERE, name: str = "", mesh: JobMesh | None = None
    ) -> None:
        self.registry = registry
        self.settings = settings
        self.me = me
        self.name = name or SYSTEM.host_name()
        self.mesh: JobMesh = mesh or NoMesh()
        self.blobs = BlobStore(settings.blobs or user_folder(), settings.journal and settings.journal / PROMISED_FOLDER)
        self.codec = registry.codec(self.blobs.wire_type())
        self.scratch = ProcessDirectory(scratch_root())
        self._packages = {name: found for name, found in registry.packages.items() if name != meshwit.__name__}
        self._sources = open_sources(*USUAL_MODULES, *_SERVER_MODULES)
        self._pool_options: dict[str, Any] = {
            "codec": self.codec,
            "codec_factory": "meshwit.peer.exec.task_loader:make_codec",
            "codec_setup": self._worker_setup(),
            "idle_s": settings.idle_s,
            "fork": self._sources.start_worker if self._sources else None,
            "numbers": WorkerNumbers(),
        }
        self.install_holds = InstallHolds(settings.journal)
        self._pool = WorkerPool(settings.workers, **self._pool_options)

    def _worker_setup(self) -> dict[str, Any]:
        kinds = self.registry.offer.types.values()
        tags = {kind.wire.tag: self.registry.owners.get(f"type {kind.name}", "") for kind in kinds if kind.wire}
        return {
            "blobs": str(self.blobs.folder),
            "roots": [str(root) for root in self.settings.roots],
            "scratch": str(self.scratch.path),
            "tags": {tag: owner for tag, owner in tags.items() if owner},
            "packages": msgspec.to_builtins(self._packages),
            "meshwit": meshwit.__version__,
        }

    async def __aenter__(self) -> JobEngine:
        async with AsyncExitStack() as stack:  # closes what was started if the entry fails half-way
            stack.callback(self.scratch.remove)
            await self._enter(stack)
            self._stack = stack.pop_all()
        return self

    async def _enter(self, stack: AsyncExitStack) -> None:
        settings = self.settings
        # A driver may take its time to answer.
        loop = asyncio.get_running_loop()
        found = await loop.run_in_executor(None, capabilities, settings.properties)
        allowed = function_capabilities(settings.functions, pickle=settings.allow_pickle)
        supply = device_supply(settings.resources, (await loop.run_in_executor(None, known_gpus)).found)
        self.capabilities = {"peer": self.name, FINDS_PROGRAMS: True} | found | allowed | supply.capabilities()
        self.capabilities |= settings.sandbox.capabilities() if settings.sandbox else {}
        self.capabilities |= {BUILDS_ENVIRONMENTS: True} if settings.environments_bytes else {}
        if isinstance(self.mesh, NoMesh):  # a run simply tries
            self.capabilities |= {FILE_VIEW: True} if is_wanted(os.environ) else {}
        else:
            self.capabilities |= await loop.run_in_executor(None, view_capabilities)
        usable = await loop.run_in_executor(None, self.registry.usable)
        for more in usable.values():
            self.capabilities |= more
        if self._sources is not None:
            stack.push_async_callback(self._sources.close)
        await stack.enter_async_context(self._pool)
        self.routes = PeerRoutes(self.me, self.blobs.folder, self.mesh.misbehaved)
        stack.callback(self.routes.close)
        if settings.journal is not None:
            self.blobs.hold()  # until the blobs of stored jobs are pinned
        self._blob_service = BlobService(
            self.blobs,
            partial(self.routes.send_frame, Channel.BLOB),
            self.routes.__contains__,
            self.mesh.misbehaved,
            dial=self.mesh.reach,
            beside=self.routes.memory_transfer.store_of,
            site=Site(self.me, self.mesh.is_remote, self.routes.peers),
        )
        stack.callback(self._blob_service.close)
        runtime = ScriptRuntime(
            self.registry, self.codec, lambda text, filename: compile_script(text, self.registry.offer, filename), {}
        )
        scripts = ScriptProcesses(runtime, self.blobs.folder)
        stack.push_async_callback(scripts.close)
        self.device = JobDevice(
            me=self.me,
            name=self.name,
            registry=self.registry,
            codec=self.codec,
            owners=self._owners(),
            capabilities=self.capabilities,
            controllers={
                reference: version
                for reference, version in controller_versions(self.registry).items()
                if reference in usable
            },
            pool=self._pool,
            blobs=PeerBlobs(self.me, self._blob_service, self.routes.peers, lambda: self.outside),
            send=self._send,
            linked_peers=self.routes.peers,
            compile_script=runtime.compile,
            script_processes=scripts if settings.script_processes else None,
            defaults=self._defaults,
            open_store=None if settings.journal is None else partial(job_store.JobStore, settings.journal),
            past=None if settings.journal is None else history_store.HistoryStore(settings.journal),
            find_file=self.blobs.find,
            store=self.blobs,
            wall=time.time,
            functions=settings.functions,
            allow_pickle=settings.allow_pickle,
            supply=supply,
            pool_options=self._pool_options,
            sources=self._sources,
            sandbox=settings.sandbox,
            environments_bytes=settings.environments_bytes,
            private=[settings.journal] if settings.journal else [],
            package_change=ChangeCheck(self._packages),
        )
        self.services = JobServices(self.device, self.mesh)
        self.leader_service.blobs = self.blobs
        stack.push_async_callback(self.services.worker_service.pools.close)
        stack.push_async_callback(self.services.close)
        await self.services.open()
        await stack.enter_async_context(stay_awake_while(self._has_work))
        await stack.enter_async_context(keep_pruned(self.blobs, self._has_jobs))

    def _has_jobs(self) -> bool:
        """Whether blobs may be needed that are not pinned. Without a journal, not even results are."""
        steps = self.services.worker_service.host.slot_grants.hosted()
        return self.settings.journal is None or bool(self.leader_service.jobs or steps)

    def _has_work(self) -> bool:
        """Whether tasks run here or for a job led here. An open stream without items is no work."""
        steps, leader = self.services.worker_service.host.slot_grants.hosted(), self.leader_service
        return any(step.busy for step in steps) or any(
            job.leader.in_flight if isinstance(job.leader, StreamLeader) else leader.has_tasks(job)
            for job in leader.jobs
            if not job.leader.paused
        )

    def _send(self, peer: PeerId, message: PeerMessage, buffers: Sequence[Buffer]) -> None:
        (self.outside if self.outside and is_outsider(peer) else self.routes).send(peer, message, buffers)

    def _owners(self) -> dict[str, ControllerVersion]:
        versions = controller_versions(self.registry)
        builds = {name: package.build for name, package in self._packages.items()}
        return {
            name: ControllerVersion(one, versions.get(one, ""), builds.get(package_of(one), ""))
            for name, one in self.registry.owners.items()
        }

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._stack.aclose()

    @property
    def is_fetching(self) -> bool:
        """Whether any blob is on its way to this device."""
        return self._blob_service.is_fetching

    @property
    def leader_service(self) -> LeaderService:
        """Leads jobs."""
        return self.services.leader_service

    @property
    def replicated(self) -> ReplicatedJobs | None:
        """Jobs led here that outlive this peer; None if this peer stores no jobs."""
        return self.services.replicated

    @property
    def workers(self) -> int:
        """Largest number of worker processes."""
        return self._pool.size

    def warm(self) -> None:
        """Start the worker processes now."""
        self._pool.warm()

    # --- jobs --------------------------------------------------------------------------------------------------------

    def start(
        self,
        script: ir.CompiledScript,
        job: str,
        arguments: Sequence[Any],
        on_event: OnEvent | None,
        *,
        roots: tuple[Path, ...] | None = None,
        time_limit_s: float | None = None,
        memory_max_bytes: int | None = None,
        safety: Safety = Safety(),  # noqa: B008 - frozen
        queue: JobOptions = NO_OPTIONS,
        guest: str = "",
        full_access: bool = False,
        environment: CallerEnvironment | None = None,
    ) -> RunningJob:
        """Lead a new job. If this peer stores jobs, the job outlives it as set by `safety`.

        Script errors appear in the outcome. Raises CodecError if a stored job's arguments cannot be encoded.
        """

        def prepare(job_id: str) -> None:
            if environment is not None:
                self.services.worker_service.admission.set_environment(job_id, environment)

        self.services.router.heartbeats.start()
        roots = self.settings.roots if roots is None else roots
        if self.replicated is not None:
            return self.replicated.start(
                script,
                job,
                arguments,
                on_event,
                roots=roots,
                time_limit_s=time_limit_s,
                memory_max_bytes=memory_max_bytes,
                safety=safety,
                queue=queue,
                guest=guest,
                full_access=full_access,
                prepare=prepare,
            )
        defaults = with_job_needs(
            self._defaults(parse_timeout(queue) or time_limit_s, memory_max_bytes), parse_needs(queue)
        )
        workers, owners = self.leader_service.workers.values(), self.leader_service.owners
        script = script.with_layout(choose_layout(script, job, workers, owners, defaults))
        return self.leader_service.start(
            script, job, arguments, on_event, roots=roots, defaults=defaults, prepare=prepare
        )

    def _defaults(self, time_limit_s: float | None, memory_max_bytes: int | None) -> StepSettings:
        return StepSettings(
            timeout_s=time_limit_s or self.settings.task_time_limit_s,
            memory_max_bytes=memory_max_bytes or self.settings.task_memory_max_bytes,
        )

    def open_stream(
        self,
        task: ir.Expression,
        on_outcomes: OnOutcomes,
        *,
        needs: StreamNeeds,
        roots: tuple[Path, ...] | None = None,
        calling: CallerContext | None = None,
    ) -> RunningJob:
        """Lead a new stream; `leader_service.append` adds its items. Raises ValueError for an invalid requirement."""
        settings = stream_settings(activities_in(task), needs, self._defaults(None, None), calling)
        self.services.router.heartbeats.start()
        roots = self.settings.roots if roots is None else roots
        return self.leader_service.open_stream(task, on_outcomes, settings=settings, roots=roots, calling=calling)

    def rest(self, resting: bool, *, finishes: bool = False) -> None:
        """While `resting`, work only on this peer's own jobs."""
        self.services.worker_service.rest(resting, finishes=finishes)

    def limit(self, slots: int) -> int:
        """Limit concurrent tasks; returns the effective limit."""
        return self.services.worker_service.limit(slots)

    # --- links -------------------------------------------------------------------------------------------------------

    def linked_peers(self) -> list[PeerId]:
        """The currently linked peers."""
        return self.routes.peers()

    def linked(self, peer: PeerId, link: RouteLink) -> None:
        """Handle a new link to a peer."""
        self.unlinked(peer)
        self.routes.add(peer, link, partial(self._room_for_items, peer))
        self._blob_service.link_up(peer)
        self.services.linked(peer)

    def _room_for_items(self, peer: PeerId, size: int) -> memoryview | None:
        """A leader's large buffers are usually items, so receive them where worker processes can read them."""
        if size >= MAPPED_BYTES_MIN and any(leader == peer for leader, _ in self.services.worker_service.host.jobs()):
            return self._pool.spare_room(size)
        return None

    def unlinked(self, peer: PeerId) -> None:
        """The link to a peer has ended."""
        if self.routes.remove(peer):
            self._blob_service.link_down(peer)
            self.services.unlinked(peer)

    def on_job_frame(self, peer: PeerId, frame: bytes | memoryview) -> None:
        """Handle a Channel.JOB frame."""
        if peer in self.routes:
            self.services.note_activity(peer)
            parcel = self.routes.receive(peer, frame)
            if parcel is not None:
                self.services.received(peer, parcel.message, parcel.buffers)

    def job_target(self, peer: PeerId, begun: memoryview, missing: int) -> FrameTarget | None:
        """The buffer for the rest of a large Channel.JOB frame. Each chunk counts as a sign of life."""
        target = self.routes.target(peer, begun, missing)
        if target is None:
            return None

        def filled(size: int) -> None:
            self.services.note_activity(peer)
            target.filled(size)

        return FrameTarget(target.room, filled)

    def on_blob_frame(self, peer: PeerId, frame: bytes) -> None:
        """Handle a Channel.BLOB frame."""
        self.services.note_activity(peer)
        self._blob_service.received(peer, frame)

    def on_device_frame(self, peer: PeerId, frame: bytes) -> None:
        """Handle a Channel.DEVICE frame."""
        self.routes.memory_transfer.received(peer, frame)


class PeerBlobs:
    """Stores and fetches blobs for jobs; a `JobBlobs`.

    Args:
        linked_peers: the currently linked peers.
    """

    def __init__(
        self,
        me: PeerId,
        service: BlobService,
        linked_peers: Callable[[], list[PeerId]],
        outside: Callable[[], OutsideRoutes | None] = lambda: None,
    ) -> None:
        self._me = me
        self._outside = outside
        self._blob_service = service
        self._linked_peers = linked_peers
        self.put: Callable[[Buffer], Blob] = service.store.put
        self.view: Callable[[str], Buffer] = service.store.view
        self.stored = service.stored
        self.offer_shortcut = service.offer_shortcut
        self.pin = service.pin
        self.unpin = service.unpin
        self.allow_eviction = service.allow_eviction

    async def fetch(self, blobs: Sequence[BlobRef], holders: Sequence[PeerId]) -> str:
        """Fetch blobs to this device; returns the error, or an empty string."""
        if len(holders) == 1 and is_outsider(holders[0]) and (outside := self._outside()):
            return await outside.fetch(blobs, holders[0])
        sources = [peer for peer in dict.fromkeys(holders) if peer != self._me and not is_outsider(peer)]
        try:
            for name, size in blobs:
                try:
                    await self._blob_service.fetch(name, size, sources)
                except BlobError as first:
                    # Its holder may have lost it; standbys, and peers that ran tasks with it, may have it.
                    others = [peer for peer in self._linked_peers() if peer not in sources]
                    if not others:
                        raise
                    try:
                        await self._blob_service.fetch(name, size, others)
                    except BlobError:
                        raise first from None  # it may name the full disk; that others lack the blob says nothing
        except BlobError as error:
            return str(error)
        return ""
