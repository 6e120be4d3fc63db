"""Finds the job that a person names: by its id, by the start of the id, or by its name."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final, Protocol

from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import JobView, PeerView


class Lists(Protocol):
    """A peer that lists jobs; `control.client` is one."""

    def jobs(self) -> list[JobView]: ...
    def jobs_like(self, like: str) -> list[JobView]: ...
    def peers(self) -> list[PeerView]: ...


RUNS: Final = ("running", "paused")
UNFINISHED: Final = (*RUNS, "interrupted", "held")
CLOCKS_APART_S: Final = 300.0
OF_A_PROGRAM: Final = "that was a Python program: what its tasks gave went to the program itself"


def jobs_for(name: str, peer: Lists) -> tuple[list[JobView], str]:
    """The jobs among which somebody at this device means one, and the name of the device, if that matters. Raises
    PeerError."""
    jobs = peer.jobs_like(name) or peer.jobs()
    matters = len({one.submitter for one in jobs}) > 1 or any(map(is_ahead, jobs))
    return jobs, next((one.name for one in peer.peers() if one.me), "") if matters else ""


def jobs_meant(name: str, jobs: Sequence[JobView], me: str = "") -> list[JobView]:
    """The jobs that the name may mean.

    A full id comes first. Then a name: of the running jobs that have it, else of the unfinished ones, else of the one
    that began last; jobs of the device `me` come before those of others, and of its own those from before its
    clock was set back count as older. Then the start of an id.
    """
    wanted = name.strip().casefold()
    named = [one for one in jobs if one.name.casefold() == wanted]
    named = [one for one in named if one.submitter == me] or named
    ways = (
        [one for one in jobs if one.id.casefold() == wanted],
        [one for one in named if one.state in RUNS],
        [one for one in named if one.state in UNFINISHED],
        sorted(named, key=lambda one: (not (one.submitter == me and is_ahead(one)), one.started))[-1:],
        [one for one in jobs if wanted and one.id.casefold().startswith(wanted)],
    )
    return next((way for way in ways if way), [])


def is_ahead(job: JobView) -> bool:
    """True if a job began in the future: this clock or that of its device was wrong."""
    return job.started > time.time() + CLOCKS_APART_S


def check_kept(job: JobView) -> None:
    """Raises PeerError for a job of which no peer has results, whichever device it ran on."""
    if job.program and job.state not in UNFINISHED:
        raise PeerError(OF_A_PROGRAM, f"see what they printed: meshwit logs {job.id}")
