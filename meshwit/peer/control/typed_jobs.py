"""Check, plan and start jobs from user-typed scripts and parameters, via JSON requests."""

from __future__ import annotations

from typing import Any

import msgspec

from meshwit.peer.control.api import JobsApi
from meshwit.peer.control.job_control import ignore_event


class TypedScript(msgspec.Struct, frozen=True):
    """A script; `filename` is its name in messages."""

    text: str
    filename: str = "script.wit"


class TypedJob(msgspec.Struct, frozen=True, kw_only=True):
    """A job of a script, with the texts of its parameters, as `meshwit run` takes them.

    Attributes:
        job: its name; empty for the first one.
        parameters: by name; the others keep their defaults.
        folder: an absolute path; activities may read and write there. Empty for none.
        files: parameters may name files of this device.
    """

    text: str
    filename: str = "script.wit"
    job: str = ""
    parameters: dict[str, str] = {}
    folder: str = ""
    files: bool = True


class ParameterView(msgspec.Struct, frozen=True):
    """A parameter of a job; `usage` says in a few words how it is written."""

    name: str
    type: str
    is_required: bool
    usage: str


class TypedJobView(msgspec.Struct, frozen=True):
    """A job in a script."""

    name: str
    parameters: list[ParameterView]


class CheckedScript(msgspec.Struct, frozen=True):
    """What `meshwit check --json` says of a script, and its jobs if it has no errors."""

    diagnostics: list[dict[str, Any]]
    jobs: list[TypedJobView] = []


async def check_script(jobs: JobsApi, asked: TypedScript) -> CheckedScript:
    """A script's errors, jobs and parameters."""
    return await jobs.check(asked)


async def plan_job(jobs: JobsApi, asked: TypedJob) -> list[str]:
    """Each device's share of each Grid step, as human-readable lines; runs nothing."""
    return await jobs.plan(await jobs.typed(asked))


async def start_job(jobs: JobsApi, asked: TypedJob) -> str:
    """Start a job, and return its id."""
    run = await jobs.submit(await jobs.typed(asked), ignore_event)
    run.detach()
    return run.id
