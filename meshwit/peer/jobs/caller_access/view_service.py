"""Connects the file views of this device with the peers that lead their jobs. Shell.

Views connect over loopback, with a secret for their step. Blocks are fetched here, so that the slots of a device share
each transfer. The leader's end is `caller_access.served_views`.
"""

import asyncio
import contextlib
import itertools
import secrets
import socket
import sys
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.cancel_shield import wait_shielded
from meshwit.codec import Buffer
from meshwit.files.blob_store import BlobStore
from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.model.ids import PeerId
from meshwit.peer.cache.block_folder import open_block_folder
from meshwit.peer.jobs.caller_access.block_fetcher import BlockDemand, BlockFetcher
from meshwit.peer.jobs.caller_access.output_fetcher import OutputFetcher
from meshwit.peer.jobs.caller_access.served_views import ServedViews
from meshwit.peer.jobs.device_interface import JobDevice
from meshwit.peer.jobs.mesh_interface import JobMesh
from meshwit.peer.protocol.folders import ViewRequest, ViewResponse
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.worker.worker_service import WorkerService
from meshwit.workspace.file_view.availability import ViewAccess
from meshwit.workspace.file_view.blocks.block_cache import BlockCache
from meshwit.workspace.file_view.queries import (
    ClaimTask,
    CommitChanges,
    CommitGroup,
    ExaminePaths,
    LockFile,
    NeedBlobs,
    NeedBlocks,
    ReadInBulk,
    ReadOutput,
    ReportReads,
    ReportStall,
    UnlockFiles,
    ViewAnswer,
    ViewQuery,
    attach_contents,
    describe_failure,
    detach_contents,
)
from meshwit.workspace.observations import ViewFault

SILENCE_S: Final = 30.0
"""Queries fail if their leader has answered none for this long. Until then, their tasks cannot even be killed."""
DIAL_S: Final = 0.3
"""A task waits this long for a link to a neighbour. The dial goes on, and meanwhile the leader sends the blocks."""
REDIAL_S: Final = 300.0
TENANTS_MAX: Final = 256
_UNREACHABLE: Final = "could not reach the caller's device"
_SECRET_BYTES: Final = 32
_queries: Final = msgspec.msgpack.Decoder(ViewQuery)
_answers: Final = msgspec.msgpack.Decoder(ViewAnswer)


class _Step:
    """One hosted step, or all those of one Python caller, whose processes outlast them."""

    def __init__(self, leader: PeerId, tenant: str, ask: Callable[[_Step, ViewQuery], Awaitable[ViewAnswer]]) -> None:
        self.leader, self.tenant, self.wants_stalls = leader, tenant, False
        self.numbers: list[int] = []
        self.demand = BlockDemand(leader, partial(ask, self))


class ViewService:
    """Passes on the queries and answers of all views of one peer."""

    def __init__(
        self,
        say: MessageSender[ViewRequest | ViewResponse],
        worker: WorkerService,
        served: ServedViews,
        device: JobDevice,
        mesh: JobMesh,
    ) -> None:
        self._say, self._worker, self._served, self._mesh = say, worker, served, mesh
        self._me, self._fetch, self._linked = device.me, device.blobs.fetch, device.linked_peers
        self._cleanup = contextlib.ExitStack()
        self._cache = BlockCache(self._cleanup.enter_context(open_block_folder()))
        self._tasks: set[asyncio.Task[Any]] = set()
        self._listener: socket.socket | None = None
        self._steps: dict[bytes, _Step] = {}
        self._serials = itertools.count()
        self._pending: dict[tuple[PeerId, int], asyncio.Future[ViewAnswer]] = {}
        self._heard_at: dict[PeerId, float] = {}
        self._dials: dict[PeerId, asyncio.Task[Any]] = {}
        self._blocks = BlockFetcher(self._cache, self._spawn, self._ask_neighbour)
        assert isinstance(device.store, BlobStore)
        self._outputs = OutputFetcher(device.store, self._ask)
        self._loop = asyncio.get_running_loop()

    def close(self) -> None:
        """Stop serving."""
        for task in self._tasks:
            task.cancel()
        self._cleanup.close()

    def access_for(self, step: int, leader: PeerId, tenant: str = "") -> ViewAccess:
        """Return the port and the secret with which the processes of a hosted step connect. Raises OSError."""
        if self._listener is None:
            self._listener = socket.create_server(("127.0.0.1", 0))
            self._spawn(self._listen())
        for age, (secret, known) in enumerate(reversed(list(self._steps.items()))):
            known.numbers = [number for number in known.numbers if self._worker.persistent_steps.find_address(number)]
            if not known.numbers and (not known.tenant or age >= TENANTS_MAX):
                del self._steps[secret]
        # The processes of a Python caller keep their connection from step to step, and so need the same secret.
        found = (
            key for key, known in self._steps.items() if tenant and (known.leader, known.tenant) == (leader, tenant)
        )
        secret = next(found, None) or secrets.token_bytes(_SECRET_BYTES)
        self._steps.setdefault(secret, _Step(leader, tenant, self._request)).numbers.append(step)
        return ViewAccess(self._listener.getsockname()[1], secret, str(self._cache.folder))

    def received(self, peer: PeerId, message: ViewRequest | ViewResponse, buffers: Sequence[Buffer]) -> None:
        """Handle a message from any peer."""
        if isinstance(message, ViewRequest):
            self._spawn(self._respond(peer, message, buffers[0] if buffers else b""))
        elif (waiting := self._pending.get((peer, message.serial))) and not waiting.done():
            self._heard_at[peer] = self._loop.time()
            try:
                waiting.set_result(attach_contents(_answers.decode(buffers[0] if buffers else b""), buffers[1:]))
            except msgspec.MsgspecError as reason:
                waiting.set_result(describe_failure(f"got an invalid answer ({reason})"))

    async def fetch_output(self, peer: PeerId, name: str, size: int) -> bool:
        """See `OutputFetcher.fetch`."""
        return self._mesh.is_own(peer) and await self._outputs.fetch(peer, name, size)

    def unlinked(self, peer: PeerId) -> None:
        """Fail the queries that wait for a peer, and release its locks."""
        self._served.release_locks(peer)
        self._heard_at.pop(peer, None)
        for (leader, _), waiting in self._pending.items():
            if leader == peer and not waiting.done():
                waiting.set_result(describe_failure(_UNREACHABLE))

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        self._tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self._tasks.discard)
        return task

    async def _respond(self, peer: PeerId, request: ViewRequest, body: Buffer) -> None:
        try:
            query = _queries.decode(body)
            if isinstance(query, ReadInBulk) and query.caller and self._mesh.is_own(peer):
                answer = await self._blocks.share(query)
            elif isinstance(query, ReadOutput) and self._mesh.is_own(peer):
                answer = await self._outputs.read(query)
            else:
                answer = await self._served.answer(peer, request, query)
        except Exception as reason:  # without an answer, the task would wait
            answer = describe_failure(f"could not be served ({reason!a})")
        answer, large = detach_contents(answer) if request.takes_buffers else (answer, [])
        self._say(peer, ViewResponse(request.serial), [msgspec.msgpack.encode(answer), *large])

    async def _listen(self) -> None:
        server = await asyncio.start_server(lambda *ends: self._spawn(self._serve(*ends)), sock=self._listener)
        with contextlib.closing(server):
            await asyncio.Event().wait()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        locker: tuple[_Step, UnlockFiles] | None = None
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, KeyError, msgspec.MsgspecError):
            step = self._steps[await asyncio.wait_for(reader.readexactly(_SECRET_BYTES), 10)]
            while True:
                query = _queries.decode(await reader.readexactly(int.from_bytes(await reader.readexactly(4), "little")))
                if isinstance(query, LockFile):
                    locker = step, UnlockFiles(query.owner)
                if (answer := await self._handle(step, query)) is not None:
                    data = msgspec.msgpack.encode(msgspec.structs.replace(answer, wants_stalls=step.wants_stalls))
                    writer.write(len(data).to_bytes(4, "little") + data)
        if locker is not None:  # its process may have been killed
            await self._ask(locker[0].leader, locker[1])

    async def _handle(self, step: _Step, query: ViewQuery) -> ViewAnswer | None:
        if isinstance(query, NeedBlocks):
            answer = await self._blocks.provide(step.demand, query)
            return answer if query.awaited else None
        if isinstance(query, ReportReads):
            self._spawn(self._request(step, query))
            return None
        if isinstance(query, ClaimTask):
            refusal = (await self._worker.pools.claim_connection(query.process, query.claim)).refusal
            return ViewAnswer(fault=refusal and ViewFault.of(refusal))
        if isinstance(query, NeedBlobs):
            failure = await self._fetch(query.blobs, [step.leader])
            return describe_failure(f"lacks its input: {failure}") if failure else ViewAnswer()
        was_queued = step.demand.in_transit > 0
        if isinstance(query, ExaminePaths) and query.expected:
            answer = await self._blocks.examine_ahead(step.demand, query)
        else:
            answer = await self._request(step, query)
        return msgspec.structs.replace(answer, was_queued=was_queued)

    async def _request(self, step: _Step, query: ViewQuery) -> ViewAnswer:
        numbers, item = step.numbers, None
        if isinstance(query, CommitChanges | CommitGroup | ReportStall):
            # These are about items that this device holds. The pool knows which ones those are.
            pools, process = self._worker.pools, (query.calls[0] if isinstance(query, CommitGroup) else query).process
            item, number = pools.item_of(process), pools.step_of(process)
            numbers = [known for known in numbers if known == number or not step.tenant]
            if isinstance(query, CommitGroup):
                items = dict(enumerate(pools.list_items(process)))
                query = msgspec.structs.replace(query, items=list(map(items.get, query.positions)))
        running = next(filter(self._worker.host.hosted, reversed(numbers)), None)
        addresses = map(self._worker.persistent_steps.find_address, reversed(numbers) if running is None else [running])
        if (address := next(filter(None, addresses), None)) is None or address.leader != step.leader:
            return describe_failure("outlived its job")
        answer = await self._ask(step.leader, query, address.step, item)
        step.wants_stalls = answer.wants_stalls
        self._blocks.suggest(step.demand, answer.suggested)
        return msgspec.structs.replace(answer, suggested=[])

    async def _ask_neighbour(self, peer: PeerId, query: ReadInBulk) -> ViewAnswer:
        if peer not in self._linked() and peer not in self._dials:
            self._dials[peer] = self._spawn(asyncio.wait([self._spawn(self._mesh.reach(peer))], timeout=DIAL_S))
            self._loop.call_later(REDIAL_S, self._dials.pop, peer)
        if peer in self._dials:
            # Several transfers wait for one dial, and the timeout of one must not cancel it.
            await wait_shielded(self._dials[peer])
        if peer not in self._linked():
            return ViewAnswer()
        if self._mesh.is_remote(peer) or not self._mesh.is_own(peer):
            return describe_failure("could not use its neighbour")
        return await self._ask(peer, query)

    async def _ask(self, peer: PeerId, query: ViewQuery, step: int = 0, item: int | None = None) -> ViewAnswer:
        if peer != self._me and peer not in self._linked():  # no answer would come, and the task would keep its slot
            return describe_failure(_UNREACHABLE)
        if IS_DEBUGGING:
            log_debug("query %s", type(query).__name__)
        key, asked_at = (peer, next(self._serials)), self._loop.time()
        waiting: asyncio.Future[ViewAnswer] = self._loop.create_future()
        self._pending[key] = waiting
        try:
            self._say(peer, ViewRequest(step, key[1], item, takes_buffers=True), [msgspec.msgpack.encode(query)])
            while not (await asyncio.wait([waiting], timeout=SILENCE_S / 4))[0]:
                # Any answer counts as a sign of life, since on a slow link this query may be queued behind many blocks.
                silent_s = self._loop.time() - max(asked_at, self._heard_at.get(peer, 0.0))
                # A commit takes as long as its files, and may still be applied.
                if silent_s > SILENCE_S and not isinstance(query, CommitChanges | CommitGroup):
                    return describe_failure(f"got no answer from the caller's device for {SILENCE_S:g} s")
        finally:
            del self._pending[key]
        return waiting.result()
