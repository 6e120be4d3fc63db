"""Outline of a job whose script only the peer has checked: what its client needs to show the results.

So a command that gives a script to a running peer needs no controllers, which take most of its start.
"""

from __future__ import annotations

import msgspec

from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.offer import Offer
from meshwit.lang.program import Block, CheckedJob, Program


class JobOutline(msgspec.Struct, frozen=True):
    """The name of a job, name and type of each variable that is a result, and the warnings of the script."""

    name: str
    results: list[tuple[str, str]] = []
    warnings: list[Diagnostic] = []


def outline_of(program: Program, job: str) -> JobOutline:
    """The outline of a job."""
    return JobOutline(job, [(name, kind) for name, _, kind in program.jobs[job].results], program.warnings)


def outlined(outline: JobOutline, text: str, filename: str) -> tuple[Program, CheckedJob]:
    """The program with its job as a client shows them; they cannot run."""
    results = tuple((name, slot, kind) for slot, (name, kind) in enumerate(outline.results))
    job = CheckedJob(outline.name, (), Block(()), 0, results)
    return Program({job.name: job}, outline.warnings, text, filename, Offer((), (), (), {})), job
