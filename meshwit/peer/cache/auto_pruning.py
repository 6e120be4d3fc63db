"""Prunes the cache in the background of every process that runs jobs."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Final

from meshwit.files.blob_store import BlobStore
from meshwit.files.cache_budget import is_pruning_due
from meshwit.lazy import lazy_module
from meshwit.peer.cache.job_leases import hold_lease
from meshwit.peer.cache.known_profiles import register_profile
from meshwit.peer.timers.ticks import next_tick

if TYPE_CHECKING:
    from meshwit.peer.cache import stores
else:
    stores = lazy_module("meshwit.peer.cache.stores")

POLL_S: Final = 60.0
"""Far below `eviction.RECENT_S`, which protects the blobs of a new job until it has a lease."""


@contextlib.asynccontextmanager
async def keep_pruned(blobs: BlobStore, has_jobs: Callable[[], bool], poll_s: float = POLL_S) -> AsyncIterator[None]:
    """Within the block, prune the cache whenever that is due, and hold a lease while this process `has_jobs`."""
    if blobs.promised is not None:
        with contextlib.suppress(OSError):
            register_profile(blobs.promised.parent)
    task = asyncio.create_task(_watch(blobs, has_jobs, poll_s))
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


async def _watch(blobs: BlobStore, has_jobs: Callable[[], bool], poll_s: float) -> None:
    idle_at, is_leased = time.time(), False
    with contextlib.ExitStack() as lease:
        while True:
            if not (is_starting := blobs.is_held):
                await asyncio.to_thread(_prune_if_due, blobs)
            await next_tick(min(1.0, poll_s) if is_starting else poll_s)
            if not has_jobs():
                lease.close()
                idle_at, is_leased = time.time(), False
            elif not (is_leased or is_starting):
                with contextlib.suppress(OSError):
                    lease.enter_context(hold_lease(idle_at))
                    is_leased = True


def _prune_if_due(blobs: BlobStore) -> None:
    with contextlib.suppress(OSError):
        if is_pruning_due(has_grown=blobs.has_grown):
            blobs.has_grown = False
            stores.prune_cache(stores.list_stores(blobs))
