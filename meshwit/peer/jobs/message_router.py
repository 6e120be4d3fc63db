"""Routes messages about jobs to the service that they are for, and refuses steps of overruled leaders. Shell."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, Protocol

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.jobs.claim_service import ClaimService
from meshwit.peer.jobs.worker_heartbeats import WorkerHeartbeats
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.protocol.environments import PackageRequest, PackageResponse
from meshwit.peer.protocol.folders import FolderRequest, FolderResponse, ViewRequest, ViewResponse
from meshwit.peer.protocol.messages import PeerMessage
from meshwit.peer.protocol.peer_calls import PeerCall, PeerCallResult
from meshwit.peer.protocol.remote_jobs import WatchMessage
from meshwit.peer.protocol.replication import (
    AppendRecords,
    LeaderHeartbeat,
    LeaderNotice,
    LeaderQuery,
    LogPositions,
    SideQuery,
    SideReport,
    StandbyRefusal,
    StandbyRequest,
    Term,
)
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.tasks import (
    AssignBatch,
    BatchesBegun,
    CancelItems,
    ClaimRequest,
    ClaimResponse,
    CloseStep,
    HandoverDone,
    HeldBatches,
    ItemsReturned,
    KeptResults,
    OpenStep,
    ResultsDurable,
    ReturnItems,
    SlotsGranted,
    StepRefused,
    StepUnguarded,
    TaskResults,
    WorkerHeartbeat,
    WorkerProcessDied,
)
from meshwit.peer.worker.worker_service import WorkerService

if TYPE_CHECKING:
    from meshwit.peer.replication.replication_service import ReplicationService

TURN_S: Final = 0.002
"""Time slice for delivering messages to self. Each link gets the same, and a response takes up to three rounds."""
Deliver = Callable[[PeerId, PeerMessage, Sequence[Buffer]], None]
"""Handles a message to or from a peer."""


class Followers(Protocol):
    """Takes messages about jobs that owners follow from other devices; implemented by `RemoteJobsClient`."""

    def received(self, peer: PeerId, message: WatchMessage, buffers: Sequence[Buffer]) -> None:
        """Handle a peer's request or response about a job."""


class MessageRouter:
    """Dispatches job messages to services. Create it on the running loop.

    Args:
        me: this peer.
        say: sends a message to any peer, including this one.
        replication: replicates jobs; None if this peer stores none.
        wall: Unix time.
    """

    def __init__(
        self,
        me: PeerId,
        say: MessageSender[PeerMessage],
        worker_service: WorkerService,
        leader_service: LeaderService,
        replication: ReplicationService | None,
        followers: Followers,
        wall: Callable[[], float],
    ) -> None:
        self._me = me
        self._say = say
        self._worker_service = worker_service
        self._leader_service = leader_service
        self._replication = replication
        self._followers = followers
        self.on_package_message: Callable[..., None] = lambda *_: None
        self.on_folder_message: Callable[..., None] = lambda *_: None
        self.on_view_message: Callable[..., None] = lambda *_: None
        self.on_call_message: Callable[..., None] = lambda *_: None
        self.claims = ClaimService(say, leader_service, replication.await_connectable if replication else None)
        self.heartbeats = WorkerHeartbeats(worker_service, leader_service, wall)

    def received(self, peer: PeerId, message: PeerMessage, buffers: Sequence[Buffer]) -> None:
        """Handle a message from any peer, including this one."""
        match message:
            case OpenStep() if self._is_overruled(peer, message):
                # A leader that woke after another had taken over. It will not close this step, nor will the other.
                self._say(peer, StepRefused(message.step, "another peer leads this job now"))
            case OpenStep() | AssignBatch() | ReturnItems() | CancelItems() | CloseStep() | ResultsDurable():
                self.heartbeats.start()
                self._worker_service.received(peer, message, buffers)
            case (
                StepRefused()
                | SlotsGranted()
                | BatchesBegun()
                | TaskResults()
                | ItemsReturned()
                | WorkerHeartbeat()
                | WorkerProcessDied()
                | StepUnguarded()
            ):
                self._leader_service.reported(peer, message, buffers)
            case ClaimRequest():
                self.claims.received(peer, message)
            case ClaimResponse():
                self._worker_service.claims.received(peer, message)
            case HeldBatches() | KeptResults() | HandoverDone():
                if self._replication is not None:
                    self._replication.handover_received(peer, message, buffers)
            case (
                LeaderNotice()
                | StandbyRequest()
                | StandbyRefusal()
                | LogPositions()
                | AppendRecords()
                | LeaderHeartbeat()
                | LeaderQuery()
                | SideQuery()
                | SideReport()
            ):
                if self._replication is not None:
                    self._replication.received(peer, message, buffers)
                    if isinstance(message, LeaderNotice):
                        self._on_leader_activity(peer, message)
            case PackageRequest() | PackageResponse():
                self.on_package_message(peer, message)
            case FolderRequest() | FolderResponse():
                self.on_folder_message(peer, message, buffers)
            case ViewRequest() | ViewResponse():
                self.on_view_message(peer, message, buffers)
            case PeerCall() | PeerCallResult():
                self.on_call_message(peer, message, buffers)
            case _:
                self._followers.received(peer, message, buffers)

    # --- terms -------------------------------------------------------------------------------------------------------

    def _term(self, job: str) -> Term | None:
        return self._replication.term(job) if self._replication is not None else None

    def _is_overruled(self, peer: PeerId, opened: OpenStep) -> bool:
        """True if another peer is known to lead the job by a higher term, or to have led it to its end."""
        term = self._term(opened.job) if opened.epoch else None
        return term is not None and term > Term(opened.epoch, opened.rank, peer)

    def _on_leader_activity(self, peer: PeerId, notice: LeaderNotice) -> None:
        """Send a leader that is linked again the results held for it; drop them if its job has ended."""
        if peer == notice.term.leader and self._term(notice.job) == notice.term:
            if notice.over is not None:
                self._worker_service.on_job_end(notice.job)
            elif not notice.took_over and not notice.left:
                self._worker_service.resend(notice.job, peer, notice.term.epoch)

    def term_changed(self, job: str, term: Term, took_over: bool) -> None:
        """Hand over what the worker here holds to a leader that has just taken a job over."""
        if took_over:
            self.heartbeats.start()
            self._worker_service.on_takeover(job, term)
        else:
            self._ask_about(term.leader, job)

    def linked(self, peer: PeerId) -> None:
        """Handle a new link to a peer."""
        if self._replication is not None:
            self._replication.linked(peer)
            self._ask_about(peer)

    def _ask_about(self, peer: PeerId, only: str = "") -> None:
        """Ask a peer about the jobs that it leads by now while this one still works for an earlier leader; with `only`
        about one job. The new leader may have missed this worker when it took the job over, or when the job ended."""
        for leader, job in sorted(self._worker_service.host.jobs()):
            term = self._term(job) if only in ("", job) else None
            if term is not None and term.leader == peer != leader:
                self._say(peer, LeaderQuery(job))


class Mailbox:
    """Sends messages to any peer, including this one. Create it on the running loop.

    A peer that leads a job is one of its own workers. Its messages to itself take the same way as those of other peers,
    so the same code serves a mesh of one peer and a mesh of many.

    Args:
        send: sends to another peer, if linked.
        deliver: receives this peer's messages to itself.
    """

    def __init__(self, me: PeerId, send: Deliver, deliver: Deliver) -> None:
        self._me = me
        self._send = send
        self._deliver = deliver
        self._loop = asyncio.get_running_loop()
        self._own: deque[tuple[PeerMessage, Sequence[Buffer]]] = deque()

    def __len__(self) -> int:
        return len(self._own)

    def say(self, peer: PeerId, message: PeerMessage, buffers: Sequence[Buffer] = ()) -> None:
        """Send a message to a peer, or to this one."""
        if peer != self._me:
            self._send(peer, message, buffers)
            return
        self._own.append((message, buffers))
        if len(self._own) == 1:
            self._loop.call_soon(self._deliver_own)

    def _deliver_own(self) -> None:
        """Deliver the waiting messages. New ones that they cause wait for the next turn, so that other peers get theirs
        in between."""
        messages = list(self._own)
        self._own.clear()
        until = self._loop.time() + TURN_S
        for place, (message, buffers) in enumerate(messages, 1):
            self._deliver(self._me, message, buffers)
            if self._loop.time() > until and place < len(messages):
                if not self._own:
                    self._loop.call_soon(self._deliver_own)
                self._own.extendleft(reversed(messages[place:]))
                break
