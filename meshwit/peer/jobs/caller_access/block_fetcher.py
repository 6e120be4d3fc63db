"""Fills this device's block cache for its views, and shares that cache with the owner's other devices. Shell.

Blocks are requested from the leader in bulk. It sends some, and names neighbours for the rest; see `block_holders`.
An answer may come back incomplete for any reason. Only if a task still lacks a block afterwards is the leader asked for
that block alone, and that answer carries the error for the task.
"""

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.workspace.file_view.batches.path_forecast import list_expected_blocks
from meshwit.workspace.file_view.blocks.block_cache import BlockCache, name_version
from meshwit.workspace.file_view.blocks.block_size import BLOCK_BYTES, PIECE_BLOCKS
from meshwit.workspace.file_view.queries import (
    ExaminePaths,
    FileBlocks,
    NeedBlocks,
    ReadBlocks,
    ReadInBulk,
    ViewAnswer,
    ViewQuery,
    describe_failure,
)
from meshwit.workspace.observations import ViewFaultKind

_zstd = lazy_module("compression.zstd")

BULK_READS_IN_TRANSIT: Final = 3
"""One is read, one is sent and one is stored. More would be smaller, and each query costs the leader time."""
BULK_FILES_MAX: Final = 100
AHEAD_BYTES_MIN, AHEAD_BYTES_MAX = 2 << 20, 12 << 20
"""The limit on prefetched bytes in transit for one step varies between these."""
QUEUEING_S: Final = 0.15
"""The limit grows while bulk reads arrive sooner than this. A block that a task waits for queues behind them."""
QUEUED_FILES_MAX: Final = 20_000
NEIGHBOUR_S: Final = 10.0
"""A step stops using a neighbour that takes longer to answer, which includes the wait for its own copy."""

type _Transfer = asyncio.Task[ViewAnswer]


@dataclass(slots=True)
class BlockDemand:
    """What the views of one step need from one leader, which `ask` reaches.

    Attributes:
        lacks_own_files: the files of the latest batch were not cached, so those of the next come with their statuses.
    """

    leader: PeerId
    ask: Callable[[ViewQuery], Awaitable[ViewAnswer]]
    queue: deque[Iterator[FileBlocks]] = field(default_factory=lambda: deque(maxlen=QUEUED_FILES_MAX))
    in_transit: int = 0
    in_transit_max: int = AHEAD_BYTES_MIN
    avoided: set[str] = field(default_factory=set)
    lacks_own_files: bool = True


def _count_bytes(runs: Sequence[FileBlocks]) -> int:
    return sum(min(len(run.blocks) * BLOCK_BYTES, run.status.size - run.blocks[0] * BLOCK_BYTES) for run in runs)


def _is_lost(answer: ViewAnswer) -> bool:
    return answer.fault is not None and answer.fault.kind is ViewFaultKind.SERVING


class BlockFetcher:
    """Fetches each block once, however many slots and steps of the device need it."""

    def __init__(
        self,
        cache: BlockCache,
        spawn: Callable[[Coroutine[Any, Any, ViewAnswer]], _Transfer],
        ask_neighbour: Callable[[PeerId, ReadInBulk], Awaitable[ViewAnswer]],
    ) -> None:
        self._cache, self._spawn, self._ask_neighbour = cache, spawn, ask_neighbour
        self._transfers: dict[tuple[str, int], _Transfer] = {}

    def suggest(self, demand: BlockDemand, files: Sequence[FileBlocks]) -> None:
        """Prefetch blocks. The latest suggestion goes first, since it concerns what a task is doing now."""
        demand.queue.extendleft(self._split(demand, file) for file in reversed(files))
        self._prefetch(demand)

    async def examine_ahead(self, demand: BlockDemand, query: ExaminePaths) -> ViewAnswer:
        """Pass on a query with the expected files of a batch, and cache or prefetch what its tasks will read."""
        answer = await demand.ask(msgspec.structs.replace(query, wants_contents=demand.lacks_own_files))
        if files := list_expected_blocks(query, answer):
            versions = (name_version(demand.leader, file.path, file.status) for file in files)
            demand.lacks_own_files = not all(self._cache.has(version, 0) for version in versions)
        with contextlib.suppress(OSError):  # a task that needs such a block asks again, and learns of the error
            await self._store(demand, answer)
        sent = {run.path for run, _ in answer.contents}
        self.suggest(demand, [file for file in files if file.path not in sent])
        return msgspec.structs.replace(answer, contents=[])

    async def provide(self, demand: BlockDemand, query: NeedBlocks) -> ViewAnswer:
        """Return once the awaited blocks are cached, or have failed."""
        file = query.file
        awaited = msgspec.structs.replace(file, blocks=file.blocks[: query.awaited])
        ahead = msgspec.structs.replace(file, blocks=file.blocks[query.awaited :])
        for run in self._split(demand, awaited):
            self._start(demand, [run], in_bulk=True)
        self.suggest(demand, [ahead])
        if failure := await self._await_transfers(demand.leader, [awaited]):
            return failure
        for run in self._split(demand, awaited):  # what a bulk read has left out
            self._start(demand, [run], in_bulk=False)
        return await self._await_transfers(demand.leader, [awaited]) or ViewAnswer()

    async def share(self, query: ReadInBulk) -> ViewAnswer:
        """Answer a neighbour with those runs that are whole in the cache."""

        def read() -> Iterator[tuple[FileBlocks, bytes]]:
            for run in query.runs[:BULK_FILES_MAX]:
                version = name_version(query.caller, run.path, run.status)
                blocks = [self._cache.read(version, block) for block in run.blocks[:PIECE_BLOCKS]]
                if all(blocks):
                    yield run, b"".join(filter(None, blocks))

        # The leader refers others to this device as soon as it has asked, so the blocks may still be on their way.
        await self._await_transfers(query.caller, query.runs)
        return ViewAnswer(contents=await asyncio.to_thread(lambda: list(read())))

    async def _await_transfers(self, caller: str, runs: Iterable[FileBlocks]) -> ViewAnswer | None:
        """Wait for those of these blocks that are on their way, and return a failure if there is one."""
        transfers: set[_Transfer] = set()
        for run in runs:
            version = name_version(caller, run.path, run.status)
            transfers.update(filter(None, (self._transfers.get((version, block)) for block in run.blocks)))
        if transfers:
            # Unlike `gather`, this does not cancel the transfers with their waiter. Other views may need them too.
            await asyncio.wait(transfers)
        answers = (transfer.result() for transfer in transfers)
        return next((answer for answer in answers if answer.fault or answer.error), None)

    def _split(self, demand: BlockDemand, file: FileBlocks) -> Iterator[FileBlocks]:
        """Yield short runs of the blocks that are neither here nor on their way, as of when each run is taken."""
        version, run = name_version(demand.leader, file.path, file.status), list[int]()
        for block in file.blocks:
            if run and (block != run[-1] + 1 or block % PIECE_BLOCKS == 0):
                yield FileBlocks(file.path, file.status, run)
                run = []
            if (version, block) not in self._transfers and not self._cache.has(version, block):
                run.append(block)
        if run:
            yield FileBlocks(file.path, file.status, run)

    def _prefetch(self, demand: BlockDemand) -> None:
        while demand.queue and demand.in_transit < demand.in_transit_max:
            runs, room = list[FileBlocks](), demand.in_transit_max // BULK_READS_IN_TRANSIT
            while demand.queue and room > 0 and len(runs) < BULK_FILES_MAX:
                if (run := next(demand.queue[0], None)) is None:
                    demand.queue.popleft()
                elif run not in runs:
                    runs.append(run)
                    room -= _count_bytes([run])
            if runs:
                self._start(demand, runs, in_bulk=True)

    def _start(self, demand: BlockDemand, runs: list[FileBlocks], *, in_bulk: bool) -> None:
        versions = (name_version(demand.leader, run.path, run.status) for run in runs)
        keys = [(version, block) for run, version in zip(runs, versions, strict=True) for block in run.blocks]
        size, began = _count_bytes(runs), time.monotonic()

        async def transfer() -> ViewAnswer:
            try:
                answer = await (self._fetch_in_bulk(demand, runs) if in_bulk else self._fetch_alone(demand, runs[0]))
            except OSError as reason:
                answer = describe_failure(f"could not cache a file in {self._cache.folder}: {reason.strerror}")
            finally:
                demand.in_transit -= size
                for key in keys:
                    self._transfers.pop(key, None)
            limit = demand.in_transit_max + (size if time.monotonic() - began < QUEUEING_S else -size) // 2
            demand.in_transit_max = min(max(AHEAD_BYTES_MIN, limit), AHEAD_BYTES_MAX)
            if _is_lost(answer):
                demand.queue.clear()
            self._prefetch(demand)
            return ViewAnswer(fault=answer.fault, error=answer.error)

        demand.in_transit += size
        self._transfers |= dict.fromkeys(keys, self._spawn(transfer()))

    async def _fetch_alone(self, demand: BlockDemand, run: FileBlocks) -> ViewAnswer:
        if (answer := await demand.ask(ReadBlocks(run))).data:
            await self._store(demand, ViewAnswer(contents=[(run, answer.data)]))
        return answer

    async def _fetch_in_bulk(self, demand: BlockDemand, runs: list[FileBlocks]) -> ViewAnswer:
        answer = await demand.ask(ReadInBulk(runs, avoided=frozenset(demand.avoided)))
        await self._store(demand, answer)
        referrals = answer.referrals.items()
        await asyncio.gather(*(self._fetch_shared(demand, PeerId(peer), held) for peer, held in referrals))
        return answer

    async def _fetch_shared(self, demand: BlockDemand, peer: PeerId, runs: list[FileBlocks]) -> None:
        try:
            async with asyncio.timeout(NEIGHBOUR_S):
                answer = await self._ask_neighbour(peer, ReadInBulk(runs, caller=demand.leader))
        except TimeoutError:
            answer = describe_failure("got no answer from its neighbour")
        if answer.fault:
            demand.avoided.add(peer)
        await self._store(demand, answer)
        received = {(run.path, run.blocks[0]) for run, _ in answer.contents}
        if missing := [run for run in runs if (run.path, run.blocks[0]) not in received]:
            await self._store(demand, await demand.ask(ReadInBulk(missing)))  # a second request is never referred

    async def _store(self, demand: BlockDemand, answer: ViewAnswer) -> None:
        def store() -> None:
            for run, data in answer.contents:
                content = _decompress(data, len(run.blocks) * BLOCK_BYTES) if answer.is_compressed else data
                self._cache.store(name_version(demand.leader, run.path, run.status), run.blocks[0], content)

        if answer.contents:
            await asyncio.to_thread(store)


def _decompress(frame: bytes, limit: int) -> bytes:
    """The content of a Zstandard frame. Raises ValueError if it is incomplete or longer than `limit` bytes."""
    decompressor = _zstd.ZstdDecompressor()
    content: bytes = decompressor.decompress(frame, limit + 1)
    if len(content) > limit or not decompressor.eof:
        raise ValueError(f"compressed blocks are incomplete, or exceed {limit:,} bytes")
    return content
