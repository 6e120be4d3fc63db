"""Finds the job that a person names: by its id, by the start of the id, or by its name."""

from __future__ import annotations

import shlex
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import msgspec

from meshwit.cli.command_line import Argument
from meshwit.cli.exit_codes import CommandError
from meshwit.cli.peer_names import shown
from meshwit.cli.terminal import one_line
from meshwit.lang.suggestions import did_you_mean
from meshwit.peer.control.api import JobView
from meshwit.peer.control.job_names import UNFINISHED, Lists, is_ahead, jobs_for, jobs_meant

JobName = Annotated[str, Argument(metavar="JOB", help="Id of the job, the start of its id, or its name.")]

TEXT_CHARS = 400
NAMED_MAX = 5


def find_job(name: str, client: Lists) -> JobView:
    """The job of that name among all that the mesh knows. Raises as `pick_job` does, and PeerError."""
    jobs, me = jobs_for(name, client)
    try:
        meant = pick_job(name, jobs, me)
    except CommandError as error:
        if not jobs_meant(name, jobs, me) and (away := out_of_reach(client)):
            error.hint += f"\n{away}, with the jobs that no other device has"
        raise
    if meant.state not in UNFINISHED:
        is_named = meant.name.casefold() == name.strip().casefold()
        if doubt := _doubt_of_name(meant, jobs, client) if is_named else _doubt_of_end(meant, client):
            print(doubt, file=sys.stderr)
    return meant


def _doubt_of_name(meant: JobView, jobs: Sequence[JobView], client: Lists) -> str:
    """Says which run a name was taken for, if members that are away or wrong clocks may hide a later one."""
    when = time.strftime("%Y-%m-%d %H:%M", time.localtime(meant.started))
    if away := out_of_reach(client, meant.started):
        return f"this is {meant.id} of {when}; {away}, and may have a later run"
    others = [one for one in jobs if one.name.casefold() == meant.name.casefold() and one.id != meant.id]
    if any(_is_later(one, meant) for one in others):
        return ""  # `pick_job` has said so
    is_open = any(one.submitter != meant.submitter or is_ahead(one) for one in (meant, *others))
    return f"this is {meant.id} of {meant.submitter}, begun {when}: the latest by their clocks" if is_open else ""


def _doubt_of_end(meant: JobView, client: Lists) -> str:
    """Says that a job with failures may have been resumed without this device."""
    is_open = meant.state == "failed" or (meant.state == "completed" and meant.failed)
    if is_open and any(one.name == meant.leader and one.state != "alive" for one in client.peers()):
        return f"{meant.leader} is out of reach, and may have resumed this job since"
    return ""


def out_of_reach(client: Lists, since: float = 0.0) -> str:
    """`den, attic are out of reach`; empty if all members are here, but for those that were stopped before `since`."""
    now = time.time()
    away = [one for one in client.peers() if one.state != "alive"]
    names = [shown(one.name) for one in away if one.state != "left" or now - (one.seen_s or 0.0) >= since]
    more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
    return f"{', '.join(names[:NAMED_MAX])}{more} {'is' if len(names) == 1 else 'are'} out of reach" if names else ""


def pick_job(name: str, jobs: Sequence[JobView], me: str = "") -> JobView:
    """The job that the name means on the device `me`. Texts that come from peers are made fit for one line.

    Raises:
        CommandError: no job matches, or several do.
    """
    found = jobs_meant(name, jobs, me)
    if len(found) == 1:
        meant = _fit(found[0])
        later = [one for one in jobs if one.name.casefold() == name.strip().casefold() and _is_later(one, meant)]
        if later:
            last = _fit(max(later, key=lambda one: one.started))
            print(f"this is {meant.id} of {meant.submitter}; {last.id} of {last.submitter} is later", file=sys.stderr)
        return meant
    if found:
        among = ", ".join(f"{shown(one.id)} ({shown(one.name)}, {shown(one.state)})" for one in found[:10])
        raise CommandError(f"`{shown(name)}` may be any of {len(found)} jobs", f"name it by its id: {among}")
    hint = did_you_mean(name, sorted({one.name for one in jobs})) or "list them: meshwit jobs"
    raise CommandError(f"there is no job `{shown(name)}`", hint)


def _is_later(one: JobView, other: JobView) -> bool:
    return one.started > other.started and not is_ahead(one)


def _fit(job: JobView) -> JobView:
    return msgspec.structs.replace(
        job,
        id=one_line(job.id, TEXT_CHARS),
        name=shown(job.name),
        state=one_line(job.state, 20),
        file=one_line(job.file, TEXT_CHARS),
        leader=shown(job.leader),
        submitter=shown(job.submitter),
        standbys=[shown(each) for each in job.standbys],
        peers={shown(name): count for name, count in job.peers.items()},
        held_question=one_line(job.held_question, TEXT_CHARS),
    )


def ways_back(job: str, out: Path = Path()) -> list[str]:
    """The commands for a job that continues while nobody follows it; `out` is the folder for its files."""
    quoted = subprocess.list2cmdline if sys.platform == "win32" else shlex.join
    folder = "" if out == Path() else f" --out {quoted([str(out)])}"
    return [
        f"follow it:        meshwit attach {job}{folder}",
        f"wait for results: meshwit result {job} --wait{folder}",
        f"cancel it:        meshwit cancel {job}",
    ]
