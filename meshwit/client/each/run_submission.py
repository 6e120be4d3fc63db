"""Submits a detached or scheduled `each` as a job that any of its owner's devices can lead."""

import glob
import os
import re
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from meshwit.client.connection import job_client
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.delivery.folder_sending import add_folder, describe_folder
from meshwit.client.delivery.sending_ahead import store_details
from meshwit.client.each.printing import print_message
from meshwit.client.each.run_recorder import RecordFiles
from meshwit.client.each.runner import RunInput
from meshwit.client.jobs import job_submission
from meshwit.codec import Codec
from meshwit.model.delivery import DeliveryTerms, JobKind
from meshwit.model.job_options import JobOptions
from meshwit.named_paths.classifier import PathClassifier
from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.peer.control.job_messages import Submit
from meshwit.peer.delivery.named_programs import NamedSoftware, find_software
from meshwit.programs.recorded_commands import CommandPlan, pack_input
from meshwit.programs.run_preparation import CommandOptions
from meshwit.programs.templates import Inputs
from meshwit.workspace.ahead.outside_inputs import matches_outside_input
from meshwit.workspace.file_view.availability import require_local_paths

SCRIPT: Final = """
Job:each(Object:plan, ObjectCollection:inputs)
{
    MapCollection:runs = Grid.ForEach(input in inputs, ProcessingOptions(OnError: "Skip"))
        => Program.RunInput(plan, input);
}
"""
KEEP_S: Final = 7 * 86_400.0
"""From its end, once it has been delivered."""
SCANNED_RUNS_MAX: Final = 1000
"""The commands of this many runs are searched for programs, which an input may name too."""


class EachDetails(msgspec.Struct, frozen=True):
    """What delivery needs.

    Attributes:
        inputs: those of each item, for `unpack_input`.
        home: the name of the submitter's device.
        output_folder: gets the files `stdout` and `stderr` there; empty if a command prints them.
    """

    plan: CommandPlan
    inputs: list[bytes]
    records: RecordFiles
    keep_order: bool
    tag: bytes | None
    verbose: bool
    home: str
    output_folder: bytes
    submitted_ns: int = msgspec.field(default_factory=time.time_ns)


def find_obstacle(peer: ControlClient | None, options: CommandOptions, queue: JobOptions) -> str:
    """Why only a process on this device can lead a job with these options; empty if any device can."""
    if peer is None or peer.runtime.pid == os.getpid():
        return "no peer is running"
    needs = {
        "--in-place": options.in_place,
        "--live": options.live,
        "--no-repeat": not options.allows_repeats,
        "--borrow": queue.borrow,
        "a requirement on `home`": re.search(r"\bhome\b", queue.requires),
    }
    return next((f"it has {name}" for name, is_given in needs.items() if is_given), "")


def submit_runs(
    peer: ControlClient, details: EachDetails, runs: Sequence[RunInput], queue: JobOptions, *, tasks_per_slot: int = 0
) -> tuple[str, DeliveryTerms]:
    """Store the inputs, and start or schedule the job. Returns its id. Raises OSError, ValueError and PeerError."""
    plan, records = details.plan, details.records
    items = [pack_input(run.number, run.values) for run in runs]
    stored = store_details(msgspec.structs.replace(details, inputs=[encoded for _, encoded in items]))
    named, software = list(_list_named(plan, runs)), _find_software(plan, runs)
    manifest = describe_folder(Path.cwd(), [*named, *software.patterns])
    late = (os.path.realpath(path) for path in (records.joblog.removeprefix(b"+"), records.table) if path)
    late_paths = [path.replace(os.sep.encode(), b"/").removeprefix(manifest.folder + b"/") for path in late]
    manifest = msgspec.structs.replace(manifest, late_paths=late_paths, has_unknown_outputs=bool(records.results))
    programs = CommandNeeds(os.fsdecode(plan.text), Path.cwd(), os.environ).programs
    manifest = msgspec.structs.replace(manifest, programs=list(filter(str.isascii, programs)))
    terms = DeliveryTerms(
        JobKind.EACH,
        details=stored,
        tasks_per_slot=tasks_per_slot,
        command=os.fsencode(plan.text).decode(errors="replace"),
        programs=software.programs,
        modules=software.modules,
        names_outside=any(os.path.isabs(path) or path.startswith(("/", "../")) for path in named)
        or matches_outside_input(software.patterns, Path.cwd()),
    )
    terms = add_folder(terms, manifest, queue, peer, print_message)
    parts = queue.requires, require_local_paths(plan.local_paths).removesuffix(" and not home")
    requires = " and ".join(f"({part})" for part in parts if part)
    submit = job_client.make_first_message(
        Submit,
        text=SCRIPT,
        filename="",
        job="each",
        arguments=[msgspec.msgpack.encode(plan), items],
        codec=Codec(),
        roots=[Path.cwd()],
        keep_s=KEEP_S,
        queue=msgspec.structs.replace(queue, requires=requires, timeout=""),  # the plan has the timeout
        delivery=terms,
    )
    return job_submission.submit_detached(peer, submit, Codec(), print_message), terms


def _find_software(plan: CommandPlan, runs: Sequence[RunInput]) -> NamedSoftware:
    sample = runs[:: 1 + len(runs) // SCANNED_RUNS_MAX]
    commands = (plan.template.command(Inputs(run.values, run.number), os.path.lexists) for run in sample)
    return find_software(commands, Path.cwd(), os.environ, {value for run in sample for value in run.values})


def _list_named(plan: CommandPlan, runs: Sequence[RunInput]) -> Iterator[str]:
    folder, variables = Path.cwd(), dict(os.environ)
    classifier, output_folders = PathClassifier(folder, variables, plan.local_paths), set[str]()
    yield from (glob.escape(path) if os.path.lexists(path) else path for path in plan.options.include)
    for run in runs:
        command = plan.template.command(Inputs(run.values, run.number), os.path.lexists)
        for pattern in CommandNeeds(command, folder, variables, run.values, classifier=classifier).list_inputs():
            if pattern.startswith("/") and not any(glob.iglob(pattern)):
                if (parent := os.path.dirname(pattern)) in output_folders:
                    continue  # one new file is enough to have its folder listed
                output_folders.add(parent)
            yield pattern
