"""Look up a job by id, id prefix or name."""

import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, Protocol

from meshwit.model.display_text import one_line
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.views import OF_A_PROGRAM, RUNS, UNFINISHED, JobView, PeerView
from meshwit.peer.protocol.job_script import JobScript
from meshwit.reporting.changed_files import JobFolder


class JobLister(Protocol):
    """A peer that lists jobs; `connection.control_client` is one."""

    def jobs(self) -> list[JobView]: ...
    def jobs_like(self, like: str) -> list[JobView]: ...
    def peers(self) -> list[PeerView]: ...


CLOCKS_APART_S: Final = 300.0
NAMED_MAX: Final = 5
_HEARD_EVERY_S: Final = 5.0


def jobs_for(name: str, peer: JobLister) -> tuple[list[JobView], str]:
    """The candidate jobs for a name, and this device's name if relevant. Raises PeerError."""
    jobs = peer.jobs_like(name) or peer.jobs()
    matters = len({one.submitter for one in jobs}) > 1 or any(map(is_ahead, jobs))
    return jobs, next((one.name for one in peer.peers() if one.me), "") if matters else ""


def matching_jobs(name: str, jobs: Sequence[JobView], me: str = "") -> list[JobView]:
    """The jobs matching a name.

    A full id wins. Next comes the name or title: running jobs, else unfinished ones, else the latest. Jobs from device
    `me` take precedence, and those from before its clock was set back count as older. Last comes an id prefix.
    """
    wanted = name.strip().casefold()
    named = [one for one in jobs if wanted in (one.name.casefold(), one.title.casefold() or None)]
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
    """True if a job's start is in the future, so our clock or its device's was wrong."""
    return job.started > time.time() + CLOCKS_APART_S


def is_later(one: JobView, other: JobView) -> bool:
    """True if a job started after another, going by the clocks."""
    return one.started > other.started and not is_ahead(one)


def staleness_warning(meant: JobView, name: str, jobs: Sequence[JobView], client: JobLister) -> str:
    """Why a finished job may not be the latest match for a name or id; empty if it is."""
    if meant.state in UNFINISHED:
        return ""
    is_named = meant.name.casefold() == name.strip().casefold()
    return _name_warning(meant, jobs, client) if is_named else _outcome_warning(meant, client)


def _name_warning(meant: JobView, jobs: Sequence[JobView], client: JobLister) -> str:
    """Say which run a name resolved to, if offline members or wrong clocks may hide a later one."""
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(meant.started))
    if away := describe_unreachable(client, meant.started):
        return f"this is {meant.id} of {when}; {away}, and may have a later run"
    others = [one for one in jobs if one.name.casefold() == meant.name.casefold() and one.id != meant.id]
    if any(is_later(one, meant) for one in others):
        return ""  # a command names that one
    is_open = any(one.submitter != meant.submitter or is_ahead(one) for one in (meant, *others))
    return f"this is {meant.id} of {meant.submitter}, begun {when}: the latest by their clocks" if is_open else ""


def _outcome_warning(meant: JobView, client: JobLister) -> str:
    """Warn that a job may have continued elsewhere: it is resumable, or lost standbys before it finished."""
    away = [one for one in client.peers() if one.state != "alive"]
    is_open = meant.state == "failed" or (meant.state == "completed" and meant.failed)
    if is_open and any(one.name == meant.leader for one in away):
        return f"{meant.leader} is unreachable, and may have resumed this job since"
    began_ago_s = time.time() - meant.started + _HEARD_EVERY_S
    lost = [one.name for one in away if one.state != "left" and (one.seen_s or 0.0) < began_ago_s]
    if lost and not meant.standbys and not meant.program and meant.state != "cancelled":
        return f"{lost[0]} is unreachable: if it has continued this job alone, its outcome will replace this one"
    return ""


def describe_unreachable(client: JobLister, since: float = 0.0) -> str:
    """`den, attic are out of reach`; empty if all members are here, but for those that were stopped before `since`."""
    now = time.time()
    away = [one for one in client.peers() if one.state != "alive"]
    names = [one_line(one.name, 60) for one in away if one.state != "left" or now - (one.seen_s or 0.0) >= since]
    more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
    return f"{', '.join(names[:NAMED_MAX])}{more} {'is' if len(names) == 1 else 'are'} unreachable" if names else ""


def check_kept(job: JobView) -> None:
    """Raises PeerError for a job of which no peer has results, whichever device it ran on."""
    if job.program and job.state not in UNFINISHED:
        raise PeerError(OF_A_PROGRAM, f"see what they printed: meshwit logs {job.id}")


def local_job_folder(job: JobView, script: JobScript | None, peer: JobLister) -> JobFolder | None:
    """The folder of a job that was submitted on this device. Raises PeerError."""
    if script is None or not script.folder or not any(one.me and one.name == job.submitter for one in peer.peers()):
        return None
    return JobFolder(Path(script.folder), job.started)
