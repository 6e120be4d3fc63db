"""Runs all calls to the job store in one thread, in order. Shell."""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from meshwit.peer.replication.store.job_store import JobStorage, StoreError

_log = logging.getLogger(__name__)


class StoreThread:
    """Serializes job store calls on one thread. Create it on the running loop.

    Args:
        open_store: opens the store; raises StoreError if this device cannot store jobs.

    Attributes:
        notice: a storage problem to show the user; empty if none.
    """

    def __init__(self, open_store: Callable[[], JobStorage]) -> None:
        self.notice = ""
        self._open_store = open_store
        self._loop = asyncio.get_running_loop()
        self._thread = ThreadPoolExecutor(1, "journal")
        self._store: JobStorage | None = None

    @property
    def store(self) -> JobStorage:
        """The open store. Raises StoreError if it is not open, or this device cannot store jobs."""
        if self._store is None:
            raise StoreError("this device stores no jobs")
        return self._store

    async def open(self) -> None:
        """Open the store. If that fails, `notice` says why, and `store` raises."""
        try:
            await self.run(self._open)
            self.notice = self.store.notice
        except StoreError as problem:
            self.problem(problem)

    async def close(self) -> None:
        """Finish the waiting calls, and close the store."""
        with contextlib.suppress(StoreError):
            await self.run(lambda: self.store.close())
        self._store = None
        self._thread.shutdown(wait=False)

    def _open(self) -> None:
        self._store = self._open_store()  # assigned in the thread, so that `close` finds it after a cancelled `open`

    async def run[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function in the thread, after all earlier calls, and wait for its result."""
        return await self._loop.run_in_executor(self._thread, function, *arguments)

    def start[T](self, function: Callable[..., T], *arguments: Any) -> asyncio.Future[T]:
        """Call a function in the thread, after all earlier calls, without waiting."""
        return self._loop.run_in_executor(self._thread, function, *arguments)

    def problem(self, problem: BaseException) -> None:
        """Log a problem of the store, and show it in `notice`."""
        if str(problem) != self.notice:
            _log.warning("%s", problem)
        self.notice = str(problem)
