"""Resume jobs interrupted by a mesh-wide power cut, once enough devices are back. Shell.

Jobs that a user paused, cancelled or must decide on are left alone. A job that needs its submitter's files resumes
there when that device returns. Any peer with a job's records may resume it: only the latest results can be missing,
and those are recomputed. If two start at once, failover keeps one. A job that has connected must not repeat them, so it
waits for all devices that may have later records.
"""

import asyncio
import contextlib
import random
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

import msgspec

from meshwit.model.display_text import list_some
from meshwit.peer.control.api import JobView, PeerError
from meshwit.peer.jobs.known_jobs import HELD, INTERRUPTED
from meshwit.peer.timers.ticks import next_tick
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.private_files import save_private

FILE: Final = "resumed.json"
TIMES_MAX: Final = 3
"""Automatic resumes allowed, in case the job crashes its devices; after that a user must resume it."""
OFFER_AFTER_S: Final = 3.0
OFFERED_MAX: Final = 5
LOOK_EVERY_S: Final = 0.5
REST_S: Final = 5.0
"""Polling interval while no job is interrupted."""
SETTLE_S: Final = 1.5
"""How long enough devices must be back before resuming; each immediately announces the jobs it leads."""
ALONE_S: Final = 300.0
"""How long to wait for missing devices."""
OTHERS_FIRST_S: Final = 6.0
"""Maximum head start for the submitter, which has the job's files. Others wait a random fraction of it."""


class ResumableJobs(Protocol):
    """The jobs of this peer; `JobRequests` in the product."""

    def interrupted(self) -> list[JobView]:
        """Stored jobs that have not ended and that no known peer leads."""

    async def needs_person(self, job: str) -> bool:
        """True if a user paused the job or must decide on it. Raises PeerError."""

    async def resume(self, job: str, again: bool | None, *, is_asked: bool) -> str:
        """Resume a leaderless job. Raises PeerError."""


class InterruptedJobs:
    """Resumes interrupted jobs automatically.

    Args:
        name: this peer's name, as jobs record their submitter.
        enough: returns true if enough devices are back.
        notify: reports an event's kind and message to users.
        folder: the profile folder, where attempts are counted.
    """

    def __init__(
        self,
        jobs: ResumableJobs,
        name: str,
        enough: Callable[[], bool],
        notify: Callable[[str, str], None],
        folder: Path,
    ) -> None:
        self._jobs = jobs
        self._name = name
        self._enough = enough
        self._notify = notify
        self._file = folder / FILE
        self._started_at = asyncio.get_running_loop().time()
        self._enough_since: float | None = None
        self._due: dict[str, float] = {}

    async def run(self) -> None:
        """Monitor the jobs until cancelled, reporting those that do not resume at once."""
        offering = asyncio.create_task(self._offer())
        try:
            while True:
                found = await self.look()
                await next_tick(LOOK_EVERY_S if found else REST_S)
        finally:
            offering.cancel()

    async def _offer(self) -> None:
        await asyncio.sleep(OFFER_AFTER_S)
        for job in self._jobs.interrupted()[:OFFERED_MAX]:
            how = f"it waits for {list_some(job.awaited)}, or for you" if job.awaited else "it is waiting for you"
            with contextlib.suppress(PeerError):
                if self._may_resume(job) and not await self._waits_for_person(job.id):
                    how = "it continues when half of the devices are back, or at once"
            text = f"the job {job.id} ({job.name} of {job.file}) was interrupted; {how}: meshwit resume {job.id}"
            self._notify("interrupted", text)

    async def look(self) -> bool:
        """Resume the jobs that are due. Returns True if any need monitoring."""
        now = asyncio.get_running_loop().time()
        found = {view.id: view for view in self._jobs.interrupted() if self._may_resume(view)}
        self._due = {job: due for job, due in self._due.items() if job in found}
        if found and self._is_time(now):
            await self._resume_due_jobs(found, now)
        return bool(found)

    def _may_resume(self, view: JobView) -> bool:
        return not view.awaited and (view.state == INTERRUPTED or (view.state == HELD and view.submitter == self._name))

    def _is_time(self, now: float) -> bool:
        """True if enough devices have been back for a moment, or if they were waited for long enough."""
        if not self._enough():
            self._enough_since = None
            return now - self._started_at > ALONE_S
        if self._enough_since is None:
            self._enough_since = now
        return now - self._enough_since >= SETTLE_S

    async def _resume_due_jobs(self, found: dict[str, JobView], now: float) -> None:
        for job, view in found.items():
            later = 0.0 if view.submitter in ("", self._name) else random.uniform(OTHERS_FIRST_S / 3, OTHERS_FIRST_S)
            if now >= self._due.setdefault(job, now + later):
                self._due[job] = float("inf")  # one attempt for each time that it is interrupted
                with contextlib.suppress(PeerError):
                    await self._resume_job(view)

    async def _resume_job(self, view: JobView) -> None:
        if await self._waits_for_person(view.id):
            return
        times = self._read_resume_counts()
        with contextlib.suppress(TrustError):  # a full disk
            counted = dict([*times.items(), (view.id, times.get(view.id, 0) + 1)][-1000:])
            save_private(self._file, msgspec.json.encode(counted))
        await self._jobs.resume(view.id, None, is_asked=False)
        self._notify("resumed", f"the job {view.id} ({view.name} of {view.file}) was interrupted and continues here")

    async def _waits_for_person(self, job: str) -> bool:
        return self._read_resume_counts().get(job, 0) >= TIMES_MAX or await self._jobs.needs_person(job)

    def _read_resume_counts(self) -> dict[str, int]:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=dict[str, int])
        except OSError, msgspec.MsgspecError, UnicodeDecodeError:
            return {}
