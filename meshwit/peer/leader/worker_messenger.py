"""Worker messenger: sends the messages of a leader to workers, above all steps and batches. Shell.

The captured values of a step are encoded once. Large buffers go into the blob store, and `OpenStep` names them: workers
fetch them from this peer and from each other, and use them in place. While they are written, on a thread, all messages
about the step to other peers wait, in their order. The worker processes of this peer get the buffers directly.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, Protocol

import msgspec

from meshwit.blob import Blob
from meshwit.codec import Buffer, Codec
from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import PrepareStep
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.value_effects import encode_batch, encode_task
from meshwit.peer.policy.permissions import Permission, permissions_of
from meshwit.peer.protocol.package_versions import (
    Builds,
    ControllerVersion,
    Software,
    required_builds,
    required_software,
)
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.tasks import (
    AssignBatch,
    BlobRef,
    CancelItems,
    CloseStep,
    JobMessage,
    OpenStep,
    ReturnItems,
    span,
)
from meshwit.peer.sched.effects import Assign
from meshwit.requirements.allowed_functions import PICKLE

SHARED_BYTES_MIN: Final = 1024 * 1024
"""Smaller buffers are sent with `OpenStep`. Lower: workers wait to fetch data that is quick to send; higher: the
leader sends the same bytes to each."""
HOLDERS_MAX: Final = 4
"""Peers named as holders of a blob; they know others."""
HEARD_S: Final = 0.25
"""Interval at which workers count as heard while their messages wait: they cannot send heartbeats for a step that they
do not know."""


class BufferStore(Protocol):
    """Stores shared buffers."""

    def put(self, data: Buffer) -> Blob:
        """Store these bytes. Raises OSError."""

    def pin(self, hash: str) -> None:
        """Keep a blob until as many calls of `unpin`."""

    def unpin(self, hash: str) -> None:
        """Undo one `pin`."""


type StepMessage = OpenStep | AssignBatch | ReturnItems | CancelItems | CloseStep
"""A leader's message about a step."""


class EncodedStep:
    """A step as all workers get it.

    Attributes:
        shared: buffers in the blob store, by their place among all.
        rest: the other buffers, in their order.
        software, builds: that its task needs.
        peers: those that got `OpenStep`, in their order.
        waiting: messages to send once the shared buffers are written; None while none are being written.
    """

    def __init__(
        self, header: bytes, buffers: Sequence[Buffer], blobs: list[BlobRef], software: Software, builds: Builds
    ) -> None:
        self.header = header
        self.software = software
        self.builds = builds
        self.buffers = buffers
        self.blobs = blobs
        self.shared: dict[int, BlobRef] = {}
        self.rest = buffers
        self.peers: list[PeerId] = []
        self.stored = False
        self.waiting: list[tuple[PeerId, StepMessage, Sequence[Buffer]]] | None = None
        self.task: asyncio.Task[None] | None = None


class WorkerMessenger:
    """Sends the messages of this peer's leaders to workers.

    Args:
        me: this peer.
        store: for shared buffers.
        send: sends a message to a peer.
        holders: the peers that are known to have any of these blobs.
        heard: called with workers whose messages wait for the store.
        stored: called after something was put into the store.
        owners: the controllers of activities and types here.
    """

    def __init__(
        self,
        me: PeerId,
        codec: Codec,
        store: BufferStore,
        send: MessageSender[JobMessage],
        holders: Callable[[Iterable[BlobRef]], list[PeerId]],
        heard: Callable[[PeerId], None],
        stored: Callable[[], None],
        owners: Mapping[str, ControllerVersion],
    ) -> None:
        self._me = me
        self._codec = codec
        self._store = store
        self._send = send
        self._holders = holders
        self._heard = heard
        self._stored = stored
        self._owners = owners
        self._steps: dict[int, EncodedStep] = {}
        self._unsendable: dict[int, str] = {}

    def close(self) -> None:
        """Forget all steps."""
        for step in list(self._steps):
            self.forget(step)

    # --- messages ----------------------------------------------------------------------------------------------

    def open(self, job: RunningJob, effect: PrepareStep, *, same_person: bool = False) -> None:
        """Announce a step to a worker; `same_person` means it has the same owner as this device."""
        encoded = self._encode_step(effect)
        if encoded is None:
            return
        settings, own = effect.settings, effect.peer == self._me
        blobs, calling = encoded.blobs, job.calling
        if calling is not None:
            granted = permissions_of(is_self=own, same_owner=same_person)
            if Permission.RUN_ANY_CODE not in granted and PICKLE not in str(settings.requires):
                calling = calling.by_name_only()
            blobs = blobs if own else [*blobs, *calling.modules, *calling.stored.values()]
            is_shared = Permission.SHARE_ENVIRONMENT in granted
            if not own and is_shared and effect.has_view and calling.view and calling.view.python:
                calling = calling.in_view()
            elif not own:
                calling = calling.for_other_devices(same_person=is_shared)
        start = job.run_start if own else None
        opened = OpenStep(
            step=effect.step,
            job=job.id,
            header=encoded.header,
            priority=settings.priority,
            one_at_a_time=settings.one_at_a_time,
            exclusive=sorted(settings.exclusive),
            once=settings.once,
            timeout_s=settings.timeout_s,
            memory_max_bytes=settings.memory_max_bytes,
            blobs=blobs,
            holders=[],
            roots=[str(root) for root in job.roots] if own else [],
            any_function=job.calling is not None,
            path=effect.path,
            epoch=job.epoch,
            rank=job.rank,
            since=effect.since,
            adopted=effect.adopted,
            software=encoded.software,
            builds=encoded.builds,
            calling=calling,
            cores=settings.resources.cores,
            memory_bytes=settings.resources.memory_bytes,
            resources=settings.resources,
            programs=effect.programs,
            plain_results=effect.plain_results,
            failed_before=effect.path in job.failed_before,
            start=(start.script, start.at_ms) if start else None,
            updates_files=start is None or start.updates_files,
            ticket=job.ticket,
            title=job.label if own else "",
            heartbeat_s=effect.heartbeat_s,
        )
        if not own and not encoded.stored:
            self._share(encoded)
        self.send(effect.peer, opened, encoded.buffers if own else ())

    def assign(self, assign: Assign) -> dict[int, str] | None:
        """Send a batch to a worker; if it cannot be encoded, return the reason for each item at fault instead."""
        unsendable = self._unsendable.get(assign.step, "")
        if unsendable:
            return dict.fromkeys(assign.numbers, unsendable)
        encoded = encode_batch(self._codec, assign)
        if isinstance(encoded, dict):
            return encoded
        header, buffers, blobs = encoded
        holders = [str(each) for each in self._holders(blobs)][:HOLDERS_MAX]
        message = AssignBatch(assign.step, assign.batch, span(assign.numbers), header, list(blobs), holders)
        self.send(assign.peer, message, buffers)
        return None

    def send(self, peer: PeerId, message: StepMessage, buffers: Sequence[Buffer] = ()) -> None:
        """Send a message about a step, after all earlier ones about it."""
        encoded = self._steps.get(message.step)
        if encoded is not None and peer != self._me:
            if encoded.waiting is not None:
                encoded.waiting.append((peer, message, buffers))
                return
            if isinstance(message, OpenStep):
                self._send(peer, self._with_holders(message, encoded), encoded.rest)
                encoded.peers.append(peer)
                return
        self._send(peer, message, buffers)

    def forget(self, step: int) -> None:
        """Drop a step that has ended, with its shared buffers and the messages that wait."""
        self._unsendable.pop(step, None)
        encoded = self._steps.pop(step, None)
        if encoded is None:
            return
        if encoded.task is not None:
            encoded.task.cancel()
        for name, _ in encoded.shared.values():
            self._store.unpin(name)

    # --- encoding ----------------------------------------------------------------------------------------------

    def knows(self, step: int) -> bool:
        """True if a step is encoded, or cannot be."""
        return step in self._steps or step in self._unsendable

    def _encode_step(self, effect: PrepareStep) -> EncodedStep | None:
        """The step, encoded at the first call; None if its captured values cannot be encoded."""
        if not self.knows(effect.step):
            task = encode_task(self._codec, effect)
            if isinstance(task, str):
                self._unsendable[effect.step] = task
            else:
                names, owners = task.activities, self._owners
                needed = required_software(names, owners), required_builds(names, owners)
                self._steps[effect.step] = EncodedStep(*task.value, *needed)
        return self._steps.get(effect.step)

    def _with_holders(self, opened: OpenStep, encoded: EncodedStep) -> OpenStep:
        """Name the peers that have the step's blobs: their makers, and workers that got the step before."""
        holders = self._holders(encoded.blobs)
        if encoded.shared:
            half = HOLDERS_MAX // 2
            holders = [*holders[:half], *encoded.peers[:half], *encoded.peers[half:][-half:]]
        names = [str(each) for each in dict.fromkeys(holders)][: 2 * HOLDERS_MAX]
        return msgspec.structs.replace(opened, holders=names, shared=encoded.shared)

    # --- shared buffers ----------------------------------------------------------------------------------------

    def _share(self, encoded: EncodedStep) -> None:
        encoded.stored = True
        large = {
            place: buffer
            for place, buffer in enumerate(encoded.buffers)
            if memoryview(buffer).nbytes >= SHARED_BYTES_MIN
        }
        if large:
            encoded.waiting = []
            encoded.task = asyncio.get_running_loop().create_task(self._write(encoded, large))

    async def _write(self, encoded: EncodedStep, large: dict[int, Buffer]) -> None:
        writing = asyncio.ensure_future(asyncio.to_thread(self._put, large))
        try:
            while not (await asyncio.wait({writing}, timeout=HEARD_S))[0]:
                for peer in {peer for peer, _, _ in encoded.waiting or ()}:
                    self._heard(peer)
        except asyncio.CancelledError:
            writing.cancel()
            raise
        encoded.task = None
        encoded.shared = writing.result()
        encoded.rest = [buffer for place, buffer in enumerate(encoded.buffers) if place not in encoded.shared]
        for name, _ in encoded.shared.values():
            self._store.pin(name)
        self._stored()
        waiting, encoded.waiting = encoded.waiting or [], None
        for peer, message, buffers in waiting:
            self.send(peer, message, buffers)

    def _put(self, large: dict[int, Buffer]) -> dict[int, BlobRef]:
        """Store buffers; any that cannot be written are sent with `OpenStep`."""
        shared: dict[int, BlobRef] = {}
        for place, buffer in large.items():
            try:
                blob = self._store.put(buffer)
            except OSError:
                break
            shared[place] = (blob.hash, blob.size)
        return shared
