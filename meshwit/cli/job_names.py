"""Look up a job by id, id prefix or name."""

import sys
from collections.abc import Sequence
from typing import Annotated

import msgspec

from meshwit.cli.command_line import Argument
from meshwit.cli.output.terminal import one_line
from meshwit.client.device.peer_names import sanitize_name
from meshwit.client.errors import CommandError
from meshwit.client.jobs.job_names import (
    JobLister,
    describe_unreachable,
    is_later,
    jobs_for,
    matching_jobs,
    staleness_warning,
)
from meshwit.lang.hints.name_suggestions import did_you_mean
from meshwit.peer.control.api import JobView

JobName = Annotated[str, Argument(metavar="JOB", help="Job id, id prefix, name or title.")]

TEXT_CHARS = 400


def find_job(name: str, client: JobLister) -> JobView:
    """The job of that name among all that the mesh knows. Raises as `pick_job` does, and PeerError."""
    return find_job_with_warning(name, client)[0]


def find_job_with_warning(name: str, client: JobLister) -> tuple[JobView, str]:
    """Find a job; also print and return why it may not be the latest."""
    jobs, me = jobs_for(name, client)
    try:
        meant = pick_job(name, jobs, me)
    except CommandError as error:
        if not matching_jobs(name, jobs, me) and (away := describe_unreachable(client)):
            error.hint += f"\n{away}, with the jobs that no other device has"
        raise
    if ambiguity := staleness_warning(meant, name, jobs, client):
        print(one_line(ambiguity, TEXT_CHARS), file=sys.stderr)
    return meant, ambiguity


def pick_job(name: str, jobs: Sequence[JobView], me: str = "") -> JobView:
    """Resolve a job name on device `me`. Strings from peers are sanitized to one line.

    Raises:
        CommandError: no job matches, or several do.
    """
    found = matching_jobs(name, jobs, me)
    if len(found) == 1:
        meant = _sanitize(found[0])
        later = [one for one in jobs if one.name.casefold() == name.strip().casefold() and is_later(one, meant)]
        if later:
            last = _sanitize(max(later, key=lambda one: one.started))
            print(f"this is {meant.id} of {meant.submitter}; {last.id} of {last.submitter} is later", file=sys.stderr)
        return meant
    if found:
        among = ", ".join(
            f"{sanitize_name(one.id)} ({sanitize_name(one.name)}, {sanitize_name(one.state)})" for one in found[:10]
        )
        raise CommandError(f"`{sanitize_name(name)}` may be any of {len(found)} jobs", f"name it by its id: {among}")
    hint = did_you_mean(name, sorted({one.name for one in jobs})) or "list them: meshwit jobs"
    raise CommandError(f"there is no job `{sanitize_name(name)}`", hint)


def _sanitize(job: JobView) -> JobView:
    return msgspec.structs.replace(
        job,
        id=one_line(job.id, TEXT_CHARS),
        name=sanitize_name(job.name),
        title=one_line(job.title, TEXT_CHARS),
        state=one_line(job.state, 20),
        file=one_line(job.file, TEXT_CHARS),
        leader=sanitize_name(job.leader),
        submitter=sanitize_name(job.submitter),
        standbys=[sanitize_name(each) for each in job.standbys],
        peers={sanitize_name(name): count for name, count in job.peers.items()},
        held_question=one_line(job.held_question, TEXT_CHARS),
    )


def reattach_hints(job: str, flags: str) -> list[str]:
    """The commands for returning to a detached job; see `result_flags`."""
    return [
        f"follow it:        meshwit attach {job}{flags}",
        f"wait for results: meshwit result {job} --wait{flags}",
        f"cancel it:        meshwit cancel {job}",
    ]
