"""Connects the file views of this device with the peers that lead their jobs. Shell.

Views connect over loopback, with a secret for their step. Blocks are fetched here, so that the slots of a device share
each transfer. The leader's end is `caller_access.served_views`.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import secrets
import socket
import sys
from collections import deque
from collections.abc import Coroutine, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.cache.block_folder import open_block_folder
from meshwit.peer.jobs.caller_access.served_views import ServedViews
from meshwit.peer.leader.worker_reports import Fetch
from meshwit.peer.protocol.folders import ViewRequest, ViewResponse
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.worker.worker_service import WorkerService
from meshwit.workspace.file_view.availability import ViewAccess
from meshwit.workspace.file_view.block_cache import BlockCache, name_version
from meshwit.workspace.file_view.queries import (
    BLOCK_BYTES,
    CommitChanges,
    FileBlocks,
    NeedBlobs,
    NeedBlocks,
    ReadBlocks,
    ReportReads,
    ViewAnswer,
    ViewQuery,
)
from meshwit.workspace.observations import ViewFault, ViewFaultKind

SILENCE_S: Final = 30.0
"""Queries fail if their leader has answered none for this long. Until then, their tasks cannot even be killed."""
RUN_BLOCKS_MAX: Final = 8
AHEAD_BYTES_MAX: Final = 2 << 20
"""Prefetched bytes in transit for one step. A block that a task waits for queues behind them."""
BUNDLED_FILES_MAX: Final = 100
"""In one query. Each query costs both peers about as much as sending twenty small files."""
QUEUED_FILES_MAX: Final = 20_000
TENANTS_MAX: Final = 256
_SECRET_BYTES: Final = 32
_queries: Final = msgspec.msgpack.Decoder(ViewQuery)
_answers: Final = msgspec.msgpack.Decoder(ViewAnswer)


@dataclass(slots=True)
class _Step:
    """One hosted step, or all those of one Python caller, whose processes outlast them."""

    numbers: list[int]
    leader: PeerId
    tenant: str
    queue: deque[Iterator[FileBlocks]] = field(default_factory=deque)
    in_transit: int = 0
    takes_bundles: bool = True
    is_home_idle: bool = False


def _count_bytes(runs: Sequence[FileBlocks]) -> int:
    return sum(min(len(run.blocks) * BLOCK_BYTES, run.status.size - run.blocks[0] * BLOCK_BYTES) for run in runs)


def _fail(detail: str) -> ViewAnswer:
    return ViewAnswer(fault=ViewFault(ViewFaultKind.SERVING, detail))


class ViewService:
    """For one peer."""

    def __init__(
        self,
        say: MessageSender[ViewRequest | ViewResponse],
        worker: WorkerService,
        served: ServedViews,
        fetch: Fetch,
    ) -> None:
        self._say, self._worker, self._served, self._fetch = say, worker, served, fetch
        self._cleanup = contextlib.ExitStack()
        self._cache = BlockCache(self._cleanup.enter_context(open_block_folder()))
        self._tasks: set[asyncio.Task[Any]] = set()
        self._listener: socket.socket | None = None
        self._steps: dict[bytes, _Step] = {}
        self._serials = itertools.count()
        self._pending: dict[tuple[PeerId, int], asyncio.Future[ViewAnswer]] = {}
        self._heard_at: dict[PeerId, float] = {}
        self._transfers: dict[tuple[str, int], asyncio.Task[ViewAnswer]] = {}
        self._loop = asyncio.get_running_loop()

    def close(self) -> None:
        """Stop serving."""
        for task in self._tasks:
            task.cancel()
        self._cleanup.close()

    def access_for(self, step: int, leader: PeerId, tenant: str = "") -> ViewAccess:
        """For the processes of a hosted step. Raises OSError."""
        if self._listener is None:
            self._listener = socket.create_server(("127.0.0.1", 0))
            self._spawn(self._listen())
        for age, (secret, known) in enumerate(reversed(list(self._steps.items()))):
            known.numbers = [number for number in known.numbers if self._worker.host.hosted(number)]
            if not known.numbers and (not known.tenant or age >= TENANTS_MAX):
                del self._steps[secret]
        found = (
            key for key, known in self._steps.items() if tenant and (known.leader, known.tenant) == (leader, tenant)
        )
        secret = next(found, None) or secrets.token_bytes(_SECRET_BYTES)
        self._steps.setdefault(secret, _Step([], leader, tenant)).numbers.append(step)
        return ViewAccess(self._listener.getsockname()[1], secret, str(self._cache.folder))

    def received(self, peer: PeerId, message: ViewRequest | ViewResponse, buffers: Sequence[Buffer]) -> None:
        """Handle a message from any peer."""
        if isinstance(message, ViewRequest):
            self._spawn(self._respond(peer, message, b"".join(buffers)))
        elif (waiting := self._pending.get((peer, message.serial))) and not waiting.done():
            self._heard_at[peer] = self._loop.time()
            try:
                waiting.set_result(_answers.decode(b"".join(buffers)))
            except msgspec.MsgspecError as reason:
                waiting.set_result(_fail(f"got an invalid answer ({reason})"))

    def unlinked(self, peer: PeerId) -> None:
        """Fail the queries that wait for a peer."""
        self._heard_at.pop(peer, None)
        for (leader, _), waiting in self._pending.items():
            if leader == peer and not waiting.done():
                waiting.set_result(_fail("could not reach the caller's device"))

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        self._tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self._tasks.discard)
        return task

    async def _respond(self, peer: PeerId, request: ViewRequest, body: bytes) -> None:
        try:
            answer = await self._served.answer(peer, request, _queries.decode(body))
        except Exception as reason:  # without an answer, the task would wait
            answer = _fail(f"could not be served ({reason!a})")
        self._say(peer, ViewResponse(request.serial), [msgspec.msgpack.encode(answer)])

    async def _listen(self) -> None:
        server = await asyncio.start_server(lambda *ends: self._spawn(self._serve(*ends)), sock=self._listener)
        with contextlib.closing(server):
            await asyncio.Event().wait()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, KeyError, msgspec.MsgspecError):
            step = self._steps[await asyncio.wait_for(reader.readexactly(_SECRET_BYTES), 10)]
            while True:
                query = _queries.decode(await reader.readexactly(int.from_bytes(await reader.readexactly(4), "little")))
                if (answer := await self._handle(step, query)) is not None:
                    data = msgspec.msgpack.encode(msgspec.structs.replace(answer, is_home_idle=step.is_home_idle))
                    writer.write(len(data).to_bytes(4, "little") + data)

    async def _handle(self, step: _Step, query: ViewQuery) -> ViewAnswer | None:
        if isinstance(query, NeedBlocks):
            return await self._provide(step, query)
        if isinstance(query, ReportReads):
            self._spawn(self._request(step, query))
            return None
        if isinstance(query, NeedBlobs):
            failure = await self._fetch(query.blobs, [step.leader])
            return _fail(f"lacks its input: {failure}") if failure else ViewAnswer()
        was_queued = step.in_transit > 0
        return msgspec.structs.replace(await self._request(step, query), was_queued=was_queued)

    async def _request(self, step: _Step, query: ViewQuery) -> ViewAnswer:
        numbers, item, is_commit = step.numbers, None, isinstance(query, CommitChanges)
        if isinstance(query, CommitChanges):
            item, number = self._worker.pools.item_of(query.process), self._worker.pools.step_of(query.process)
            numbers = [known for known in numbers if known == number or not step.tenant]
        hosted = next(filter(None, map(self._worker.host.hosted, reversed(numbers))), None)
        if hosted is None or hosted.leader != step.leader:
            return _fail("outlived its job")
        key, asked_at = (step.leader, next(self._serials)), self._loop.time()
        waiting = self._pending[key] = self._loop.create_future()
        try:
            self._say(step.leader, ViewRequest(hosted.opened.step, key[1], item), [msgspec.msgpack.encode(query)])
            while not (await asyncio.wait([waiting], timeout=SILENCE_S / 4))[0]:
                silent_s = self._loop.time() - max(asked_at, self._heard_at.get(step.leader, 0.0))
                if silent_s > SILENCE_S and not is_commit:  # that takes as long as its files, and may still be applied
                    return _fail(f"got no answer from the caller's device for {SILENCE_S:g} s")
        finally:
            del self._pending[key]
        answer: ViewAnswer = waiting.result()
        step.is_home_idle = answer.is_home_idle
        if answer.suggested:
            room = max(0, QUEUED_FILES_MAX - len(step.queue))
            step.queue.extend(self._split(step, file) for file in answer.suggested[:room])
            self._prefetch(step)
        return msgspec.structs.replace(answer, suggested=[])

    async def _provide(self, step: _Step, query: NeedBlocks) -> ViewAnswer | None:
        file = query.file
        awaited = msgspec.structs.replace(file, blocks=file.blocks[: query.awaited])
        version = name_version(step.leader, file.path, file.status)
        for run in self._split(step, awaited):
            self._start(step, [run])
        transfers = {transfer for block in awaited.blocks if (transfer := self._transfers.get((version, block)))}
        step.queue.appendleft(self._split(step, msgspec.structs.replace(file, blocks=file.blocks[query.awaited :])))
        self._prefetch(step)
        if not query.awaited:
            return None
        if transfers:
            await asyncio.wait(transfers)
        # If a bundle has failed, the view asks again, and gets the answer for its own file.
        answers = (transfer.result() for transfer in transfers)
        return next((answer for answer in answers if answer.fault or answer.error), ViewAnswer())

    def _split(self, step: _Step, file: FileBlocks) -> Iterator[FileBlocks]:
        """Short runs of the blocks that are neither here nor on their way, as of when each run is taken."""
        version, run = name_version(step.leader, file.path, file.status), list[int]()
        for block in file.blocks:
            if run and (block != run[-1] + 1 or len(run) == RUN_BLOCKS_MAX):
                yield FileBlocks(file.path, file.status, run)
                run = []
            if (version, block) not in self._transfers and not self._cache.has(version, block):
                run.append(block)
        if run:
            yield FileBlocks(file.path, file.status, run)

    def _prefetch(self, step: _Step) -> None:
        while step.queue and step.in_transit < AHEAD_BYTES_MAX:
            runs, room = list[FileBlocks](), RUN_BLOCKS_MAX * BLOCK_BYTES // 2
            while step.queue and room > 0 and len(runs) < (BUNDLED_FILES_MAX if step.takes_bundles else 1):
                if (run := next(step.queue[0], None)) is None:
                    step.queue.popleft()
                else:
                    runs.append(run)
                    room -= _count_bytes([run])
            if runs:
                self._start(step, runs)

    def _start(self, step: _Step, runs: list[FileBlocks]) -> None:
        versions = [name_version(step.leader, run.path, run.status) for run in runs]
        step.in_transit += _count_bytes(runs)
        transfer = self._spawn(self._transfer(step, runs, versions))
        for run, version in zip(runs, versions, strict=True):
            self._transfers |= {(version, block): transfer for block in run.blocks}

    async def _transfer(self, step: _Step, runs: list[FileBlocks], versions: list[str]) -> ViewAnswer:
        def store() -> None:
            for run, version, data in zip(runs, versions, [answer.data, *answer.other_data], strict=False):
                self._cache.store(version, run.blocks[0], data)

        try:
            answer = await self._request(step, ReadBlocks(runs[0], runs[1:]))
            if answer.data:
                step.takes_bundles &= len(answer.other_data) == len(runs) - 1
                await asyncio.to_thread(store)
        except OSError as reason:
            answer = _fail(f"could not cache a file in {self._cache.folder}: {reason.strerror}")
        finally:
            step.in_transit -= _count_bytes(runs)
            for run, version in zip(runs, versions, strict=True):
                for block in run.blocks:
                    self._transfers.pop((version, block), None)
        is_lost = answer.fault is not None and answer.fault.kind is ViewFaultKind.SERVING
        if is_lost:
            step.queue.clear()
        self._prefetch(step)
        return ViewAnswer(fault=answer.fault, error=answer.error) if is_lost or len(runs) == 1 else ViewAnswer()
