"""Completes work even if its caller is cancelled, such as ending processes.

anyio has a shield too, but its backend takes 25 ms to import, which every `meshwit run` would pay.
"""

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import Any


async def wait_shielded[T](work: Awaitable[T]) -> T:
    """Return the result of the work. A cancellation ends only the waiting.

    With `asyncio.shield`, Python would then log the work's error, even if another task handles it.
    """
    future = asyncio.ensure_future(work)
    if not future.done():
        await asyncio.wait([future])
    return future.result()


async def run_shielded(work: Coroutine[Any, Any, None]) -> None:
    """Wait until the work is done; a cancellation meanwhile is raised afterwards."""
    task = asyncio.ensure_future(work)
    cancelled: asyncio.CancelledError | None = None
    while not task.done():
        try:
            await wait_shielded(task)
        except asyncio.CancelledError as reason:
            cancelled = reason
    if cancelled is not None:
        raise cancelled
