"""Schedule this device's benchmarks (scores and activity rates) and announce the results. Shell.

Only one benchmark runs per device: a user's peers share a lock, and a peer that waited for it reuses the previous
holder's measurements. The owner's requests run immediately. Rates needed by a job wait until the device may work and
a core is free; scores are refreshed after the device has been idle for a while. Both are checked only in
`update_load`, so an idle peer needs no timer.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final, Protocol

from meshwit.bench.fingerprint import hardware
from meshwit.bench.load import DeviceLoad, is_idle
from meshwit.bench.score_cache import cached_scores, default_folder, refresh_due, scores
from meshwit.bench.scores import Scores, encode_scores
from meshwit.peer.mesh import benchmark_queue, peer_records
from meshwit.peer.mesh.benchmark_queue import AnnouncedNeeds, BenchmarkQueue
from meshwit.peer.policy.work_permission import When, may_work
from meshwit.peer.rates.activity_rates import Rate, RateBook, RateError, encode_rates, format_rate, has_benchmark
from meshwit.peer.rates.isolated_benchmark import LIMIT_S, measure_in_subprocess
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.file_lock import FileLock
from meshwit.plugins.discovery import installed

_log = logging.getLogger(__name__)

LOCK_FILE: Final = "measuring.lock"
LOCK_EVERY_S: Final = 0.25
LOCK_PATIENCE_S: Final = LIMIT_S + 30.0
"""After this time the holder of the lock counts as stuck, and two benchmarks run at once."""
REFRESH_LOOK_EVERY_S: Final = 300.0
"""Interval of checks for outdated scores. Scores take hours to become outdated, so more checks would only cost."""
IDLE_LOOKS: Final = 10
"""Consecutive load readings, some seconds apart, that must show an idle device before scores are refreshed."""
FREE_CORES: Final = 0.75
"""Free cores needed to measure a rate, which is for one core, and too low if that core is shared."""
BUSY_PATIENCE_S: Final = 15.0
"""Longest wait for that core. The job that needs the rate may occupy all cores, and a rate that is too low, corrected
while tasks run, is better than none."""


class RecordPublisher(Protocol):
    """Publishes a record to all peers, this one included."""

    def __call__(self, topic: str, payload: bytes, expires_at: int = 0) -> None: ...


class BenchmarkService:
    """Runs benchmarks while `run` runs; the other methods may be called before.

    Args:
        notify: publishes a record.
        when: the setting that says when the device may work.
        capabilities: returns the capabilities of the device.
        folder: of the caches; None for the user's own.
    """

    def __init__(
        self,
        notify: RecordPublisher,
        when: When,
        capabilities: Callable[[], Mapping[str, object]],
        folder: Path | None = None,
    ) -> None:
        self._notify = notify
        self.when = when
        self._capabilities = capabilities
        self._folder = folder or default_folder()
        self._registry = installed()
        self._book: RateBook | None = None
        self._fingerprint = ""
        self._scores: Scores | None = None
        self._asked: dict[str, None] = {}
        self._queue = BenchmarkQueue()
        self._announced = AnnouncedNeeds()
        self._load: DeviceLoad | None = None
        self._idle_looks = 0
        self._waiting_since: float | None = None
        self._refresh_look_at = 0.0
        self._refresh_look_due = False
        self._woken = asyncio.Event()
        self._turn = asyncio.Lock()
        self._loop = asyncio.get_running_loop()

    @property
    def own_score(self) -> float:
        """The score of this device; 0 until it is known."""
        return self._scores.score if self._scores is not None else 0.0

    async def run(self) -> None:
        """Announces the stored results, measures the scores if there are none, then serves requests. Runs for ever."""
        self._refresh_look_at = self._loop.time() + REFRESH_LOOK_EVERY_S
        book = await self._open_rate_book()
        if book.rates:
            self._report_rates(book)
        await self._run_logging_errors(self.scores(refresh=False))
        while True:
            await self._woken.wait()
            self._woken.clear()
            if self._refresh_look_due:
                self._refresh_look_due = False
                await self._run_logging_errors(self._refresh_scores())
            while (activity := self._next_due(book)) is not None:
                await self._run_logging_errors(self._measure_needed(book, activity))

    @staticmethod
    async def _run_logging_errors(work: Awaitable[object]) -> None:
        """Log an exception and continue: errors such as a full disk may be transient."""
        try:
            await work
        except Exception:
            _log.exception("measuring failed")

    # --- input -------------------------------------------------------------------------------------------------

    def update_load(self, load: DeviceLoad | None) -> None:
        """Takes a new reading of the load; called every few seconds. With None nothing is measured until the next."""
        self._load = load
        if load is None:
            return
        self._idle_looks = self._idle_looks + 1 if is_idle(load) else 0
        now = self._loop.time()
        if now >= self._refresh_look_at and self._idle_looks >= IDLE_LOOKS:
            self._refresh_look_at = now + REFRESH_LOOK_EVERY_S
            self._refresh_look_due = True
        if self._refresh_look_due or self.has_requests:
            self._woken.set()

    @property
    def has_requests(self) -> bool:
        """Whether a measurement waits for this device to be idle."""
        return bool(self._asked) or self._queue.first() is not None

    def need(self, activities: Iterable[str]) -> None:
        """Requests the rates of these activities, for a job of the owner, here and on all other peers."""
        offered = self._registry.offer.activities
        measurable = [offered[name].name for name in activities if has_benchmark(self._registry, name)]
        announcement = self._announced.add(measurable, self._loop.time())
        if announcement:
            self._notify(
                benchmark_queue.TOPIC,
                benchmark_queue.encode_need(announcement),
                int(time.time() + benchmark_queue.KEPT_S),
            )
        self._ask(measurable)

    def need_announced(self, payload: bytes) -> None:
        """Handles a `need` record of another peer."""
        self._ask(benchmark_queue.decode_need(payload))

    def _ask(self, activities: Iterable[str]) -> None:
        for activity in activities:
            if activity in self._registry.offer.activities and len(self._asked) < benchmark_queue.ACTIVITIES_MAX:
                self._asked[activity] = None
                self._woken.set()

    # --- scores ------------------------------------------------------------------------------------------------

    async def scores(self, *, refresh: bool) -> Scores:
        """The scores of this device, from the cache or measured now; they are announced to all peers."""
        async with self._lock_device():
            return await self._measure_scores(refresh)

    async def _measure_scores(self, refresh: bool) -> Scores:
        found = await asyncio.to_thread(scores, self._folder, refresh)
        if self._scores is None or (found.measured_at, found.score) != (self._scores.measured_at, self._scores.score):
            self._scores = found
            self._notify(peer_records.SCORE, encode_scores(found))
        return found

    async def _refresh_scores(self) -> None:
        """Measures the scores again if they are outdated; also announces newer ones that another process measured."""
        if self._load is None or may_work(self.when, self._load):
            return
        async with self._lock_device():
            fingerprint = (await asyncio.to_thread(hardware)).fingerprint
            cached = await asyncio.to_thread(cached_scores, self._folder, fingerprint)
            due = refresh_due(cached, fingerprint, self._idle_looks > 0, time.time())
            if due:
                _log.info("measuring this device again: its scores are old")
            await self._measure_scores(due)

    # --- rates -------------------------------------------------------------------------------------------------

    async def rate(self, activity: str, *, refresh: bool) -> Rate:
        """The rate of this device at an activity, stored or measured now; it is announced to all peers.

        Raises:
            RateError: there is no rate; the message has the reason.
        """
        found = self._registry.offer.activities.get(activity)
        if found is None:
            raise RateError(f"there is no activity `{activity}`")
        book = await self._open_rate_book()
        async with self._lock_device():
            await asyncio.to_thread(book.read_again)
            stored = None if refresh else book.rates.get(found.name)
            return stored or await self._measure_rate(book, found.name)

    async def _measure_rate(self, book: RateBook, activity: str) -> Rate:
        rate = await measure_in_subprocess(activity)
        await asyncio.to_thread(book.add, rate)
        self._report_rates(book)
        return rate

    def _next_due(self, book: RateBook) -> str | None:
        """The requested activity to measure now; None if there is none, or if the device is too busy."""
        now = self._loop.time()
        asked, self._asked = list(self._asked), {}
        self._queue.add(book.needed(asked, self._capabilities()), now)
        first = self._queue.first()
        if first is None or self._load is None or may_work(self.when, self._load):
            self._waiting_since = None
            return None
        if self._waiting_since is None:
            self._waiting_since = now
        free = self._load.busy_cores <= max(0.0, self._load.cores - FREE_CORES)
        return first if free or now - self._waiting_since >= BUSY_PATIENCE_S else None

    async def _measure_needed(self, book: RateBook, activity: str) -> None:
        async with self._lock_device():
            try:
                await asyncio.to_thread(book.read_again)
                if book.needed([activity], self._capabilities()):
                    rate = await self._measure_rate(book, activity)
                    _log.info("measured %s: %s", activity, format_rate(rate.per_s, rate.unit))
                else:
                    self._report_rates(book)
            except RateError as reason:
                _log.info("%s", reason)
            finally:
                self._queue.remove_tried(activity, self._loop.time())

    def _report_rates(self, book: RateBook) -> None:
        self._notify(peer_records.RATES, encode_rates(book.rates.values()))

    async def _open_rate_book(self) -> RateBook:
        async with self._turn:
            if self._book is None:
                self._book = await asyncio.to_thread(self._open)
            return self._book

    def _open(self) -> RateBook:
        return RateBook(self._folder, hardware().fingerprint, self._registry)

    # --- one benchmark at a time -------------------------------------------------------------------------------

    @asynccontextmanager
    async def _lock_device(self) -> AsyncIterator[None]:
        """Holds the lock that all peers of this user share for benchmarks."""
        async with self._turn:
            lock = await self._acquire_lock()
            try:
                yield
            finally:
                if lock is not None:
                    lock.release()

    async def _acquire_lock(self) -> FileLock | None:
        """The lock; None if it cannot be created, or its holder is stuck."""
        until = self._loop.time() + LOCK_PATIENCE_S
        try:
            self._folder.mkdir(parents=True, exist_ok=True)
            while (lock := FileLock.take(self._folder / LOCK_FILE)) is None and self._loop.time() < until:
                await asyncio.sleep(LOCK_EVERY_S)
        except OSError, TrustError:
            return None
        return lock
