"""Check, plan, pause, resume or cancel a job by a single request, without following it."""

import contextlib
from collections.abc import AsyncIterator, Collection
from typing import Final

from meshwit.events import JobEvent
from meshwit.peer.control.api import JobRun, JobsApi
from meshwit.peer.control.job_views import CheckedScript, TypedJob, TypedScript

LED: Final = ("running", "paused")
"""States of a job that has a leader."""
UNLED: Final = ("interrupted", "held", "scheduled")


async def pause_job(jobs: JobsApi, job: str) -> None:
    """Start no new task of the job. Raises PeerError, as all functions here do."""
    async with _attach(jobs, job) as run:
        await run.pause()


async def cancel_job(jobs: JobsApi, job: str) -> None:
    """Cancel the job, even if it has no leader."""
    if await _state(jobs, job) in UNLED and await jobs.abandon(job):
        return
    async with _attach(jobs, job) as run:
        await run.cancel()


async def resume_job(jobs: JobsApi, job: str, again: bool | None, items: Collection[int] | None = None) -> str:
    """Continue a paused job, or lead one from here that nobody leads, see `JobsApi.resume`; returns its id."""
    if await _state(jobs, job) not in LED:
        return await jobs.resume(job, again, items)
    async with _attach(jobs, job) as run:
        await run.resume()
    return job


async def _state(jobs: JobsApi, job: str) -> str:
    """The state of the job; empty if it is unknown."""
    return next((one.state for one in await jobs.jobs(job) if one.id == job), "")


@contextlib.asynccontextmanager
async def _attach(jobs: JobsApi, job: str) -> AsyncIterator[JobRun]:
    run = await jobs.attach(job, ignore_event)
    try:
        yield run
    finally:
        run.detach()


def ignore_event(event: JobEvent) -> None:
    """Ignore the event."""


async def list_controllers(jobs: JobsApi) -> list[str]:
    """The controllers, as `module:class`, that other devices can run for a job that starts here."""
    return jobs.list_controllers()


async def check_script(jobs: JobsApi, asked: TypedScript) -> CheckedScript:
    """A script's errors, jobs and parameters."""
    return await jobs.check(asked)


async def plan_job(jobs: JobsApi, asked: TypedJob) -> list[str]:
    """Each device's share of each Grid step, as human-readable lines; runs nothing."""
    return await jobs.plan(await jobs.typed(asked))
