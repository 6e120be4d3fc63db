"""Fixture with real engines in one process, linked in memory, with one worker process each, and a stranger that sends
what it likes.

All run on one loop, and only while a test runs something on it.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from meshwit import events
from meshwit.codec import Buffer
from meshwit.lang.check.checker import compile_script
from meshwit.model.ids import PeerId, peer_id
from meshwit.outcome import Outcome
from meshwit.peer.engine import JobEngine, PeerSettings
from meshwit.peer.jobs.mesh_interface import NoMesh
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.chunking import Packer, Parcel, Unpacker
from meshwit.peer.protocol.route import UNFINISHED_BYTES_MAX
from meshwit.peer.protocol.tasks import JobMessage
from meshwit.peer.transport.frames import Channel
from meshwit.plugins.discovery import installed
from meshwit.plugins.registry import Registry
from tests.patience import PATIENCE_S
from tests.peer.worker.lab import Lab

QUEUED_BYTES_MAX = 1024 * 1024
"""Small, so that large messages meet a full queue."""


def registry() -> Registry:
    """Everything installed, and the controller of these tests."""
    return Registry([*installed().controllers.values(), Lab()])


class MemoryChannel:
    """One direction of a link: a message arrives in the next turn of the loop."""

    def __init__(self, deliver: Callable[[int, bytes], None]) -> None:
        self.ended: str | None = None
        self._deliver = deliver
        self._queued = 0

    def send(self, channel: int, payload: bytes, rest: Buffer = b"") -> bool:
        payload = bytes(payload) + bytes(rest)
        if self.ended is not None or self._queued + len(payload) > QUEUED_BYTES_MAX:
            return False
        self._queued += len(payload)
        asyncio.get_running_loop().call_soon(self._come, channel, bytes(payload))
        return True

    def _come(self, channel: int, payload: bytes) -> None:
        self._queued -= len(payload)
        if self.ended is None:
            self._deliver(channel, payload)

    def fail(self, why: str) -> None:
        self.ended = why

    async def drain(self) -> None:
        while self.ended is None and self._queued > QUEUED_BYTES_MAX // 2:
            await asyncio.sleep(0)


def receiver(engine: JobEngine, sender: PeerId) -> Callable[[int, bytes], None]:
    """Make a function that delivers a sender's frames to an engine."""

    def deliver(channel: int, payload: bytes) -> None:
        if channel == Channel.JOB:
            engine.on_job_frame(sender, payload)
        elif channel == Channel.DEVICE:
            engine.on_device_frame(sender, payload)
        else:
            engine.on_blob_frame(sender, payload)

    return deliver


class RecordingMesh(NoMesh):
    """Notes who broke the rules, and how."""

    def __init__(self, accused: list[tuple[PeerId, str]]) -> None:
        super().__init__()
        self._accused = accused

    def misbehaved(self, peer: PeerId, why: str) -> None:
        self._accused.append((peer, why))


class SmallMesh:
    """Engines that are all linked to each other.

    Attributes:
        accused: peers that broke the rules, and how.
    """

    def __init__(self, engines: Sequence[JobEngine], accused: list[tuple[PeerId, str]] | None = None) -> None:
        self.engines = engines
        self.accused = [] if accused is None else accused
        self._ways: dict[tuple[PeerId, PeerId], MemoryChannel] = {}

    def link(self, one: JobEngine, other: JobEngine) -> None:
        """Link two engines, and let each offer its slots."""
        for sender, target in ((one, other), (other, one)):
            way = self._ways[sender.me, target.me] = MemoryChannel(receiver(target, sender.me))
            sender.linked(target.me, way)
        for leader, worker in ((one, other), (other, one)):
            speeds = leader.leader_service.speeds
            leader.leader_service.worker_changed(
                WorkerPeer(
                    worker.me,
                    worker.name,
                    worker.workers,
                    worker.capabilities,
                    speed_at=lambda activity, peer=worker.me, speeds=speeds: speeds.prior(peer, activity),
                )
            )

    def cut(self, one: JobEngine, other: JobEngine) -> None:
        """End a link at both ends; nothing more arrives."""
        for sender, target in ((one, other), (other, one)):
            self._ways[sender.me, target.me].ended = "cut"
        one.unlinked(other.me)
        other.unlinked(one.me)


class Stranger:
    """A peer that sends an engine whatever it likes.

    Attributes:
        heard: messages from the engine.
        way: the engine's link to it.
    """

    def __init__(self, engine: JobEngine, name: str = "stranger") -> None:
        self.me = PeerId(name)
        self.heard: list[Parcel] = []
        self._engine = engine
        self._packer = Packer()
        self._unpacker = Unpacker(UNFINISHED_BYTES_MAX)
        self.way = MemoryChannel(self._came)
        engine.linked(self.me, self.way)

    def _came(self, channel: int, payload: bytes) -> None:
        parcel = self._unpacker.receive(payload) if channel == Channel.JOB else None
        if parcel is not None:
            self.heard.append(parcel)

    def send(self, message: JobMessage, buffers: Sequence[Buffer] = ()) -> None:
        for frame in self._packer.frames(message, buffers):
            self._engine.on_job_frame(self.me, b"".join(frame))

    async def receive(self, kind: type) -> Any:
        """Wait for the next message of a kind, and drop those before it."""
        async with asyncio.timeout(PATIENCE_S):
            while True:
                while self.heard:
                    parcel = self.heard.pop(0)
                    if isinstance(parcel.message, kind):
                        return parcel
                await asyncio.sleep(0.002)

    def leave(self) -> None:
        self._engine.unlinked(self.me)


class WatchedJob:
    """A job and its events."""

    def __init__(self, engine: JobEngine, text: str, *arguments: object, roots: tuple[Path, ...] = ()) -> None:
        self.seen: list[events.JobEvent] = []
        self.engine = engine
        program = compile_script(text, engine.registry.offer)
        self.job = engine.start(program, next(iter(program.jobs)), arguments, self.seen.append, roots=roots)

    async def ends(self) -> Outcome:
        async with asyncio.timeout(PATIENCE_S):
            await self.job.ended.wait()
        return self.engine.leader_service.outcome(self.job)

    @property
    def peers(self) -> dict[str, int]:
        """Items done by each peer, of the latest step."""
        reported = [event.peers for event in self.seen if isinstance(event, events.Progressed)]
        return dict(reported[-1]) if reported else {}


async def until(true: Callable[[], Any], what: str) -> Any:
    """Wait until a condition holds, while the loop goes on."""
    try:
        async with asyncio.timeout(PATIENCE_S):
            while not (found := true()):
                await asyncio.sleep(0.002)
            return found
    except TimeoutError:
        raise AssertionError(f"it never came to this: {what}") from None


@asynccontextmanager
async def small_mesh(count: int, folder: Path, *, kept: bool = False) -> AsyncIterator[SmallMesh]:
    """Engines named e0, e1, ..., all linked; with `kept` their jobs outlive them."""
    accused: list[tuple[PeerId, str]] = []
    async with AsyncExitStack() as stack:
        engines = [
            await stack.enter_async_context(
                JobEngine(
                    registry(),
                    PeerSettings(
                        workers=1, blobs=folder / f"blobs{index}", journal=folder / f"kept{index}" if kept else None
                    ),
                    peer_id(bytes([index])),
                    name=f"e{index}",
                    mesh=RecordingMesh(accused),
                )
            )
            for index in range(count)
        ]
        mesh = SmallMesh(engines, accused)
        for index, one in enumerate(engines):
            for other in engines[:index]:
                mesh.link(one, other)
        yield mesh


class Stage:
    """The engines of a module of tests, and their loop."""

    def __init__(self, runner: asyncio.Runner, mesh: SmallMesh) -> None:
        self.run = runner.run
        self.mesh = mesh
        self.engines = mesh.engines
