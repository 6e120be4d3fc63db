"""Decides who leads an `each` job: the mesh, which needs no submitter, or a process on this device."""

import os
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from meshwit.client.delivery.folder_sending import await_folder
from meshwit.client.delivery.kinds import deliver_home, find_delivery
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.each import detaching
from meshwit.client.each.command_job import CommandJob
from meshwit.client.each.options import parse_jobs
from meshwit.client.each.printing import print_message
from meshwit.client.each.run_streams import RunStreams
from meshwit.client.each.run_submission import EachDetails, find_obstacle, submit_runs
from meshwit.client.errors import ExitCode
from meshwit.model.job_options import JobOptions
from meshwit.programs.recorded_commands import CommandPlan
from meshwit.programs.run_preparation import CommandOptions

INPUT_S: Final = 10.0
"""A pipe that is still open after this time may never end."""


class RunRules(NamedTuple):
    """The options of a job besides its inputs and outputs."""

    options: CommandOptions
    queue: JobOptions
    tries: int
    halt: str
    duplicates: bool


def hand_over(job: CommandJob, streams: RunStreams, rules: RunRules, background: Path | None) -> int | str:
    """Let the mesh lead a job. Returns the exit code, or why this process must lead it.

    Raises:
        CommandError, OSError, PeerError, ValueError: it was not submitted.
    """
    peer, queue = streams.peer, rules.queue
    if obstacle := find_obstacle(peer, rules.options, queue) or ("it has --duplicates" if rules.duplicates else ""):
        return obstacle
    if obstacle := job.find_obstacle(repeats=bool(queue.every)):
        return obstacle
    assert peer is not None
    slots = sum(member.slots for member in peer.peers() if member.state == "alive" and (member.me or member.own)) or 1
    jobs = parse_jobs(job.jobs, slots)
    if (runs := job.list_finite(jobs or slots, INPUT_S)) is None:
        return "its input comes from --pipe or --pipepart, is too long or has not ended"
    folder = (background or detaching.make_output_folder()) if queue.detach else None
    job.reserve_table()
    details = _describe(job, streams, rules, jobs, folder)
    queue = msgspec.structs.replace(queue, title=streams.title)
    job_id, terms = submit_runs(peer, details, runs, queue, tasks_per_slot=streams.count_per_slot(jobs, slots))
    try:
        if folder is not None:
            print_message(f"its output goes to {folder}, and `meshwit result {job_id}` prints it")
        if not terms.starts_at_home:
            await_folder(peer, job_id, print_message, runs_programs=True, is_scheduled=queue.is_scheduled)
        if folder is None:
            deliver_home(recorded := RecordedJob(peer, job_id))
            return find_delivery(terms.kind).report(recorded, as_json=job.output.as_json)
    except KeyboardInterrupt:
        if folder is None:
            peer.cancel_job(job_id)
            return ExitCode.CANCELLED
    if background is None:
        detaching.show_id(job_id, queue, as_json=job.output.as_json)
    else:
        detaching.announce(background, job_id)
    return ExitCode.COMPLETED


def _describe(job: CommandJob, streams: RunStreams, rules: RunRules, jobs: int, folder: Path | None) -> EachDetails:
    given, output, options = job.given, job.output, rules.options
    plan = CommandPlan(
        text=os.fsencode(given.text),
        names=list(map(os.fsencode, given.names)),
        marker=os.fsencode(given.options.marker),
        repeats_words=given.options.repeats_words,
        include=list(map(os.fsencode, options.include)),
        variables=list(options.variables),
        timeout_s=options.timeout_s,
        local_paths=options.local_paths,
        jobs=jobs,
        tries=rules.tries,
        halt=rules.halt,
        view=streams.folder.view,
        is_unrestricted=streams.folder.is_unrestricted,
        cache=options.cache,
        cache_by=options.cache_by,
        system=streams.folder.system.name,
    )
    return EachDetails(
        plan=plan,
        inputs=[],
        records=job.record_files,
        keep_order=output.keep_order,
        tag=None if output.tag is None else os.fsencode(output.tag),
        verbose=output.verbose,
        home=streams.home,
        output_folder=os.fsencode(folder or ""),
    )
