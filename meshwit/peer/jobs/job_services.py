"""Wire up a peer's job services: leading, working, replication and following remote jobs. Shell.

The wiring is always the same: real peers pass a `JobDevice` of processes, files and sockets, and simulations one in
virtual time.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from meshwit.codec import Buffer
from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.peer.jobs.device_interface import JobDevice
from meshwit.peer.jobs.known_jobs import KnownJobs
from meshwit.peer.jobs.mesh_interface import JobMesh
from meshwit.peer.jobs.message_router import Mailbox, MessageRouter
from meshwit.peer.jobs.remote.client import RemoteJobsClient
from meshwit.peer.jobs.remote.peer_calls import PeerCalls
from meshwit.peer.jobs.thumbnails import JobThumbnails
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.package_versions import installed_builds, installed_software
from meshwit.peer.protocol.replication import LeaderNotice, StandbyRequest, Term
from meshwit.peer.worker.worker_service import WorkerService
from meshwit.workspace.file_view.availability import FILE_VIEW, ViewAccess

if TYPE_CHECKING:
    from meshwit.peer.jobs import replicated_jobs
    from meshwit.peer.jobs.caller_access import environment_service, folder_service
    from meshwit.peer.jobs.replicated_jobs import ReplicatedJobs
    from meshwit.peer.replication import replication_service
    from meshwit.peer.replication.replication_service import ReplicationService
    from meshwit.peer.replication.takeover_handler import TakeoverHandler
else:  # a peer in no mesh stores no jobs
    environment_service = lazy_module("meshwit.peer.jobs.caller_access.environment_service")
    folder_service = lazy_module("meshwit.peer.jobs.caller_access.folder_service")
    replicated_jobs = lazy_module("meshwit.peer.jobs.replicated_jobs")
    replication_service = lazy_module("meshwit.peer.replication.replication_service")

_served_views = lazy_module("meshwit.peer.jobs.caller_access.served_views")  # these two exist only on Linux
_view_services = lazy_module("meshwit.peer.jobs.caller_access.view_service")


class ServiceTypes(NamedTuple):
    """Service constructors. Simulations pass instrumented types."""

    worker: Callable[..., WorkerService] = WorkerService
    leader: Callable[..., LeaderService] = LeaderService
    replicated: Callable[..., ReplicatedJobs] = lambda *given: replicated_jobs.ReplicatedJobs(*given)
    replication: Callable[..., ReplicationService] = lambda **options: replication_service.ReplicationService(**options)


class JobServices:
    """A peer's connected job services. Create it on the running loop.

    Attributes:
        worker_service: works for leaders.
        leader_service: leads jobs.
        replicated: jobs led here that outlive this peer; None if it stores no jobs.
        remote_jobs: follows jobs led by other peers.
        known_jobs: the jobs known locally.
        router: receives other peers' messages.
        calls: named requests between peers.
        blobs: local and remote blobs.
    """

    def __init__(self, device: JobDevice, mesh: JobMesh, types: ServiceTypes = ServiceTypes()) -> None:  # noqa: B008
        self._device = device
        self._mesh = mesh
        self._types = types
        self.me = device.me
        self.policy = mesh.policy
        self.mailbox = Mailbox(device.me, device.send, lambda *message: self.router.received(*message))
        self.say = self.mailbox.say
        blobs = self.blobs = device.blobs
        self.worker_service = types.worker(
            device.me,
            device.pool,
            device.codec,
            device.registry,
            installed_software(device.owners),
            blobs.fetch,
            self.say,
            functions=device.functions,
            pickles=device.allow_pickle,
            bytes_of=blobs.view,
            builds=installed_builds(device.owners),
            package_change=device.package_change,
            is_own=mesh.is_own,
            policy=mesh.policy,
            supply=device.supply,
            pool_options=device.pool_options,
            sources=device.sources,
            sandbox=device.sandbox,
        )
        self.leader_service = types.leader(
            me=device.me,
            name=device.name,
            registry=device.registry,
            codec=device.codec,
            send=self.say,
            fetch=blobs.fetch,
            lanes=self.worker_service.lanes,
            store=blobs,
            stored=blobs.stored,
            owners=device.owners,
            wall=device.wall,
        )
        self.leader_service.on_change = self._job_changed
        self.replicated: ReplicatedJobs | None = None
        if device.open_store is not None:
            self.replicated = types.replicated(
                device, self.leader_service, self._term_changed, self._job_over, self._make_replication
            )
        replication = self.replicated.replication if self.replicated is not None else None
        self._thumbnails = JobThumbnails(device.find_file, replication)
        self.known_jobs = KnownJobs(
            device.me, device.name, self.leader_service, self.replicated, self._name_of, self._thumbnails, mesh.policy
        )
        self.remote_jobs = RemoteJobsClient(
            me=device.me,
            codec=device.codec,
            send=self.say,
            linked=device.linked_peers,
            fetch=blobs.fetch,
            find=mesh.find_leader,
            local=self.known_jobs,
            scripts=device.script_processes,
        )
        self.router = MessageRouter(
            device.me, self.say, self.worker_service, self.leader_service, replication, self.remote_jobs, device.wall
        )
        self.calls = PeerCalls(device.me, self.say, self.leader_service.workers)
        self.router.on_call_message = self.calls.received
        self.worker_service.admission.device = device.name
        self._folders: folder_service.FolderService | None = None
        self.worker_service.folder_access = lambda step: self._folder_service().access_for(step)
        self.router.on_folder_message = lambda *message: self._folder_service().received(*message)
        self._views: Any = None
        self.worker_service.view_access = self._open_view_access
        self.worker_service.capabilities = device.capabilities or {}
        if FILE_VIEW in self.worker_service.capabilities:
            self.router.on_view_message = lambda *message: self._view_service().received(*message)
            blobs.offer_shortcut(lambda *blob: self._view_service().fetch_output(*blob))
        self._environments: environment_service.EnvironmentService | None = None
        self.worker_service.environments.source = self._environment_service if device.environments_bytes else None
        self.router.on_package_message = lambda *message: self._environment_service().received(*message)
        speeds = self.leader_service.speeds
        own = WorkerPeer(
            device.me,
            device.name,
            device.pool.size,
            device.capabilities,
            device.controllers,
            speed_at=partial(speeds.prior, device.me),
            home=True,
            own=True,
        )
        self.leader_service.worker_changed(own)

    def _environment_service(self) -> environment_service.EnvironmentService:
        if self._environments is None:
            self._environments = environment_service.EnvironmentService(self._device, self.say, self._mesh.is_own)
        return self._environments

    def _folder_service(self) -> folder_service.FolderService:
        assert self._device.store is not None
        self._folders = self._folders or folder_service.FolderService(
            self.say, self.worker_service, self.leader_service, self._device.store, self.blobs.fetch, self._mesh.is_own
        )
        return self._folders

    def _open_view_access(self, step: int, leader: PeerId, tenant: str = "") -> ViewAccess | None:
        has_stand_in = any(job.folder_setup and job.submitter != self.me for job in self.leader_service.jobs)
        is_alone = leader == self.me and not self._device.linked_peers() and not has_stand_in
        if is_alone and not tenant:  # a named map asks with a tenant, and needs a view to observe its calls
            return None
        access: ViewAccess = self._view_service().access_for(step, leader, tenant)
        return access

    def _view_service(self) -> Any:
        device, mesh = self._device, self._mesh
        if self._views is None:
            served = _served_views.ServedViews(device, self.leader_service, self.worker_service, mesh)
            self._views = _view_services.ViewService(self.say, self.worker_service, served, device, mesh)
        return self._views

    def _name_of(self, peer: PeerId) -> str:
        return self._device.name if peer == self.me else self._mesh.name_of(peer)

    def _make_replication(self, handler: TakeoverHandler) -> ReplicationService:
        device = self._device
        assert device.open_store is not None
        return self._types.replication(
            me=device.me,
            open_store=device.open_store,
            codec=device.codec,
            say=self.say,
            fetch=device.blobs.fetch,
            linked=device.linked_peers,
            handler=handler,
            blobs=device.blobs,
            wall=device.wall,
            past=device.past,
            remembers=lambda peer: peer == device.me or self._mesh.is_own(peer),
        )

    async def open(self) -> None:
        """Read the jobs that are stored here."""
        if self.replicated is not None:
            await self.replicated.replication.open()

    async def close(self) -> None:
        """End the jobs tied to this peer; other peers continue the rest."""
        self._thumbnails.close()
        self.remote_jobs.close()
        if self.replicated is not None:
            await self.replicated.close()
        self.leader_service.close()
        self.worker_service.close()
        self.router.heartbeats.close()
        self.router.claims.close()
        self.calls.close()
        for service in (self._folders, self._views, self._environments):
            if service:
                service.close()

    # --- links -------------------------------------------------------------------------------------------------------

    def linked(self, peer: PeerId) -> None:
        """Handle a new link to a peer."""
        self.router.linked(peer)

    def unlinked(self, peer: PeerId) -> None:
        """The link to a peer has ended: what it ran runs elsewhere, what it led is led by others or ends."""
        self.leader_service.worker_left(peer)
        self.worker_service.leader_left(peer)
        if self.replicated is not None:
            self.replicated.replication.unlinked(peer)
        self.remote_jobs.unlinked(peer)
        self.calls.unlinked(peer)
        for service in (self._folders, self._views, self._environments):
            if service:
                service.unlinked(peer)

    def note_activity(self, peer: PeerId) -> None:
        """A peer sent something, a piece of a large file included."""
        if self.replicated is not None:
            self.replicated.replication.note_activity(peer)

    def received(self, peer: PeerId, message: PeerMessage, buffers: Sequence[Buffer]) -> None:
        """Handle a message from another peer."""
        if isinstance(message, LeaderNotice | StandbyRequest) and not self._may_lead(peer, message.job, message.term):
            return
        self.router.received(peer, message, buffers)

    def _may_lead(self, sender: PeerId, job: str, term: Term) -> bool:
        """False if a guest or viewer announces a new term of someone else's job that is led or stored here."""
        if self.replicated is None or self.policy.may_stand_by(sender):
            return True
        known, ticket = self.replicated.replication.term(job), self.known_jobs.ticket(job)
        return known is None or ticket is None or not term > known or self.policy.owns(sender, ticket)

    def _job_changed(self, job: RunningJob) -> None:
        begun = "continued" if job.epoch > 1 else "started"
        self._mesh.job_changed(job.id, job.name, begun if job.ended_at is None else job.leader.state.value)
        if job.ended_at is None and job.roots:
            self.leader_service.set_variables(job.id, self.worker_service.admission.variables_of(job.id))

    def _job_over(self, job: str) -> None:
        self.worker_service.on_job_end(job)
        running = self.known_jobs.running(job)
        if running is not None:
            self._thumbnails.keep(running, self.known_jobs.outcome, self.remote_jobs.thumbnail)

    def _term_changed(self, job: str, term: Term, took_over: bool) -> None:
        self.router.term_changed(job, term, took_over)
        self.remote_jobs.set_leader(job, term.leader)
        self._mesh.leader_changed(job, term.leader, term.epoch)

    # --- load --------------------------------------------------------------------------------------------------------

    @property
    def free_slots(self) -> int:
        """Number of free slots."""
        return self.worker_service.host.free_slots

    @property
    def busy_jobs(self) -> int:
        """Number of jobs that this peer leads or works for."""
        return len({(self.me, job.id) for job in self.leader_service.jobs} | self.worker_service.host.jobs())
