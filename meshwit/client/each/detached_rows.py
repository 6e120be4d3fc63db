"""`meshwit.each` with `detach`, `at` or `after`: a stored job whose rows are read later."""

import os
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from meshwit.client.console import log_warning
from meshwit.client.delivery.folder_sending import await_folder
from meshwit.client.delivery.kinds import deliver_home
from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.each.run_delivery import read_ended_runs
from meshwit.client.each.run_recorder import RecordFiles
from meshwit.client.each.run_streams import RunStreams
from meshwit.client.each.run_submission import EachDetails, find_obstacle, submit_runs
from meshwit.client.each.runner import EachPlan, EndedRun
from meshwit.client.jobs.detached_job import DetachedJob
from meshwit.client.mesh import running_peer
from meshwit.client.task_errors import StreamEndedError
from meshwit.model.job_options import JobOptions
from meshwit.outcome import JobState
from meshwit.programs.halting import Halting
from meshwit.programs.recorded_commands import CommandPlan


class EachJob(DetachedJob):
    """Runs that the mesh makes without their caller."""

    def __init__(self, id: str, make_row: Callable[[EndedRun], dict[str, Any]]) -> None:
        super().__init__(id)
        self._make_row = make_row

    def result(self, timeout: float | None = None) -> list[dict[str, Any]]:
        """Wait for the files, and return the rows. Raises TimeoutError, and otherwise as `meshwit.each`."""
        self._await_end(timeout)
        deliver_home(job := RecordedJob(running_peer(), self.id))
        details = job.read_details(EachDetails)
        runs, halting = read_ended_runs(job, details), Halting(details.plan.halt)
        for run in runs:
            halting.count(run.reply.status, len(details.inputs))
        if job.state is not JobState.COMPLETED and not halting.is_reached:
            raise StreamEndedError(job.error or "the job was cancelled")
        return [self._make_row(run) for run in sorted(runs, key=lambda run: run.order)]


def detach_runs(
    plan: EachPlan, streams: RunStreams, queue: JobOptions, *, text: str, names: Sequence[str], halt: str
) -> str:
    """Submit the runs of a command, and return the job's id. Raises ValueError, OSError and PeerError."""
    if obstacle := find_obstacle(streams.peer, plan.options, queue):
        raise ValueError(f"the job cannot be detached or scheduled: {obstacle}")
    assert streams.peer is not None
    command = CommandPlan(
        text=os.fsencode(text),
        names=list(map(os.fsencode, names)),
        marker=b"{}",
        repeats_words=False,
        include=list(map(os.fsencode, plan.options.include)),
        variables=[],
        timeout_s=plan.options.timeout_s,
        local_paths=plan.options.local_paths,
        jobs=plan.jobs,
        tries=plan.tries,
        halt=halt,
        view=streams.folder.view,
        is_unrestricted=streams.folder.is_unrestricted,
        cache=plan.options.cache,
        cache_by=plan.options.cache_by,
        system=streams.folder.system.name,
    )
    details = EachDetails(
        plan=command,
        inputs=[],
        records=RecordFiles(command.names, joblog=b"", results=b"", table=b"", patterns={}, resumes=False),
        keep_order=True,
        tag=None,
        verbose=False,
        home=streams.home,
        output_folder=b"",
    )
    queue = msgspec.structs.replace(queue, title=streams.title)
    job, terms = submit_runs(streams.peer, details, list(plan.runs), queue)
    if not terms.starts_at_home:
        await_folder(streams.peer, job, log_warning, runs_programs=True, is_scheduled=queue.is_scheduled)
    return job
