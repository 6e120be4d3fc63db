"""Fetches the large outputs of tasks from the devices that made them, in large pieces. Shell.

Other blobs travel in small hashed chunks, so that many devices can pass them on. An output is a transient blob, which
has one source and one reader, and needs neither. Threads read and write the pieces; the event loop only sends them.
"""

import asyncio
import contextlib
import math
import os
import re
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from meshwit.blob import is_transient
from meshwit.files.blob_store import BlobStore
from meshwit.files.cache_quota import record_write_error
from meshwit.model.ids import PeerId
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.workspace.file_view.queries import ReadOutput, ViewAnswer

PIECE_BYTES_MIN, PIECE_BYTES_MAX = 256 * 1024, 4 << 20
PIECES_IN_TRANSIT: Final = 3
"""From one device: one is read, one is sent and one is written."""
QUEUEING_S: Final = 0.2
"""Pieces grow while they take at most this much longer than the fastest. Heartbeats and queries wait behind them."""
PATIENCE_S: Final = 20.0
"""A transfer that has begun waits this long for a lost link."""
_RETRY_S: Final = 0.5


class _Source:
    """What the transfers from one device share."""

    def __init__(self) -> None:
        self.turns = asyncio.Semaphore(PIECES_IN_TRANSIT)
        self.piece_bytes = PIECE_BYTES_MIN
        self._fastest_s = math.inf

    def note_piece(self, took_s: float) -> None:
        self._fastest_s = min(self._fastest_s, took_s)
        factor = 1.5 if took_s - self._fastest_s < QUEUEING_S else 0.5
        self.piece_bytes = min(max(PIECE_BYTES_MIN, int(self.piece_bytes * factor) & ~0xFFFF), PIECE_BYTES_MAX)


class OutputFetcher:
    """Moves transient blobs between the stores of the owner's devices.

    Args:
        ask: sends a query to a peer.
    """

    def __init__(self, store: BlobStore, ask: Callable[[PeerId, ReadOutput], Awaitable[ViewAnswer]]) -> None:
        self._store, self._ask = store, ask
        self._sources: defaultdict[PeerId, _Source] = defaultdict(_Source)

    async def read(self, query: ReadOutput) -> ViewAnswer:
        """Answer with a piece of an output. Raises OSError and ValueError."""
        if not (is_transient(query.hash) and re.fullmatch("[0-9a-f]{64}", query.hash)):
            raise ValueError("it is no output")

        def read_piece() -> bytes:
            with BlobStore.place_in(self._store.folder, query.hash).open("rb") as file:
                file.seek(query.offset)
                return file.read(max(0, min(query.size, PIECE_BYTES_MAX)))

        return ViewAnswer(data=await asyncio.to_thread(read_piece))

    async def fetch(self, peer: PeerId, name: str, size: int) -> bool:
        """Put an output into this device's store. Returns False if that fails."""
        part = self._store.part_path(name)
        try:
            await asyncio.to_thread(_create, part)
            await self._fill(peer, name, size, part)
            await asyncio.to_thread(part.replace, BlobStore.place_in(self._store.folder, name))
        except BaseException as reason:
            with contextlib.suppress(OSError):
                part.unlink()
            if not isinstance(reason, OSError):
                raise
            record_write_error(reason, self._store.folder)
            return False
        return True

    async def _fill(self, peer: PeerId, name: str, size: int, part: Path) -> None:
        source, requested, heard_at = self._sources[peer], 0, -math.inf

        async def fetch_pieces() -> None:
            nonlocal requested, heard_at
            while requested < size:
                async with source.turns:
                    if requested == size:  # the others have taken the rest meanwhile
                        return
                    query = ReadOutput(name, requested, min(source.piece_bytes, size - requested))
                    requested, began = requested + query.size, time.monotonic()
                    while len(data := (await self._ask(peer, query)).data) != query.size:
                        if time.monotonic() - heard_at > PATIENCE_S:
                            raise ConnectionError("it has not sent the output")
                        await asyncio.sleep(_RETRY_S)
                    heard_at = time.monotonic()
                    source.note_piece(heard_at - began)
                    await asyncio.to_thread(_write, part, query.offset, data)

        fetchers = [asyncio.create_task(fetch_pieces()) for _ in range(PIECES_IN_TRANSIT)]
        try:
            await asyncio.gather(*fetchers)
        finally:
            for fetcher in fetchers:
                fetcher.cancel()


def _create(part: Path) -> None:
    part.parent.mkdir(parents=True, exist_ok=True)
    part.write_bytes(b"")


def _write(part: Path, offset: int, data: bytes) -> None:
    # Each piece opens the file, since a thread can outlast a cancelled transfer and any descriptor of that.
    with open(open_descriptor(part, os.O_WRONLY), "wb") as file:
        file.seek(offset)
        file.write(data)
