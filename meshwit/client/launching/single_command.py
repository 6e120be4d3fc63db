"""Runs the command of `meshwit exec`, as a job of its own."""

import contextlib
import os
import re
import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from meshwit.client.device.in_process_peer import in_process_peer
from meshwit.client.each.commands import join_command, open_job_streams
from meshwit.client.each.run_streams import Placement, RunStreams
from meshwit.client.launching.attached_job import AttachedJob
from meshwit.client.launching.command_input import CommandInput
from meshwit.client.launching.invocation import Invocation
from meshwit.client.launching.shell_pipelines import is_piped_to_exec
from meshwit.client.launching.stream_relay import StreamRelay
from meshwit.client.task_errors import StreamEndedError
from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.programs.portability.git_tools import find_program, with_git_tools
from meshwit.programs.process import shell_arguments
from meshwit.programs.run_preparation import CommandOptions
from meshwit.reporting.closing_line import JobTime, format_closing
from meshwit.requirements.resources import NO_RESOURCES
from meshwit.system.standard_streams import is_ready
from meshwit.workspace.attempt_log import WORKFLOW_VARIABLE, AttemptLog
from meshwit.workspace.file_view.availability import RECALL_VARIABLE

OF_LOCAL_PROCESS: Final = re.compile(r"/dev/tty\b|/(dev|proc/self)/fd/(?![012]\b)\d+")
"""Its terminal and its further descriptors, such as those of `<(...)`."""
NOT_FOUND: Final = 127
PIPE_WAIT_S: Final = 0.5
"""The cache needs all of stdin in advance. A pipe that is never closed costs every call this time."""


def run_command(
    words: Sequence[str],
    invocation: Invocation,
    options: CommandOptions,
    placement: Placement,
    *,
    is_live: bool,
    is_verbose: bool,
) -> None:
    """Run a command, and end the invocation with its status. Raises as `AttachedJob.run`."""
    is_line = len(words) == 1 and not os.path.isfile(words[0])
    command = join_command(words, (), quoted=not is_line, appends=False)
    placement = placement._replace(uses_free_cores=not placement.resources.cores)
    variables = with_git_tools(os.environ)
    os.environ.setdefault(RECALL_VARIABLE, "off")  # moving a command for speed would repeat its output
    is_restricted = bool(placement.requires or placement.resources != NO_RESOURCES or options.timeout_s)
    status = None
    if found := OF_LOCAL_PROCESS.search(command):
        if is_restricted:
            raise ValueError(f"{found[0]} exists only in this process: use a file or stdin instead")
    else:
        _await_upstream(invocation)
        with in_process_peer():
            warn = invocation.warn if is_verbose or os.isatty(2) else lambda _: None
            streams = open_job_streams(command, options, placement, warn, here=False, kind="exec")
            streams.alert = invocation.warn
            if streams.peer or is_restricted or options.cache:
                status = _run_job(command, invocation, streams, options, is_live=is_live, is_verbose=is_verbose)
    if status is None:
        invocation.become(shell_arguments(command, variables.get("PATH")) if is_line else words, variables)
    else:
        invocation.exit(int(status))


def _await_upstream(invocation: Invocation) -> None:
    has_input = partial(is_ready, invocation.streams[0], for_writing=False)
    if not has_input(0.0) and is_piped_to_exec(invocation.pid, upstream=True):
        while not (has_input(0.1) or invocation.signals):
            pass


def _run_job(
    command: str,
    invocation: Invocation,
    streams: RunStreams,
    options: CommandOptions,
    *,
    is_live: bool,
    is_verbose: bool,
) -> int:
    began, wait_s = time.monotonic(), PIPE_WAIT_S if options.cache else 0.0
    with (
        streams.use_local_processes(),
        contextlib.closing(AttachedJob(streams, options)) as job,
        contextlib.closing(CommandInput(invocation.streams[0], invocation.pid, wait_s=wait_s)) as stdin,
    ):
        invocation.catch_signals()
        job.main.report(total=1, note=f"runs in {os.getcwd()}")
        workflow, _, step = os.environ.get(WORKFLOW_VARIABLE, "").partition(":")
        if step.isdecimal():
            job.settlement.on_attempt = lambda logged: AttemptLog(workflow).write(replace(logged, item=int(step)))
        try:
            title = command if streams.title == streams.name else streams.title
            status = job.run(command, StreamRelay(invocation, stdin, is_live=is_live), title=title)
        except StreamEndedError as error:
            program = CommandNeeds(command, streams.folder.folder, os.environ).program
            if not program or find_program(program) or program not in str(error):
                raise
            invocation.warn(f"{program}: command not found; {error}")
            return NOT_FOUND
        if not workflow:  # that has its own summary
            waste = job.settlement.waste
            for line in waste.summarize() if is_verbose else waste.list_advice():
                invocation.warn(line)
        if is_verbose and job.devices:  # otherwise stderr is the command's own
            spent, name = JobTime(time.monotonic() - began), f"job {streams.job or streams.folder.token}"
            invocation.warn(format_closing("1 run", spent, name, devices=job.devices))
        return status
