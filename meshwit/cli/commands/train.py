"""`meshwit train`: run a `torchrun` script on several devices."""

import contextlib
import json
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Annotated

import click
import msgspec

from meshwit.cli.command_line import Argument, CommandLine, Option, Without
from meshwit.cli.local_peer import AsJson, report_errors
from meshwit.client.each.printing import print_message
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.option_keywords import check_job_options
from meshwit.client.training import process_group
from meshwit.client.training.python_api import train_attached
from meshwit.client.training.training_plan import UNSUPPORTED, TrainingPlan
from meshwit.client.training.training_submission import submit_training
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.reporting.closing_line import JobTime, format_closing

app = CommandLine()


@app.command(
    context_settings={"allow_interspersed_args": False},
    headings={
        "Failures": "--min-processes --restarts",
    },
)
def train(
    script: Annotated[Path, Argument("SCRIPT", "The Python file.")],
    arguments: Annotated[list[str] | None, Argument("ARGUMENT", "The arguments of the script.")] = None,
    processes: Annotated[
        int,
        Option("--processes", "-n", min=0, metavar="N", help="Number of processes; by default one per device or GPU."),
    ] = 0,
    min_processes: Annotated[
        int, Option(min=1, metavar="N", help="Minimum number of processes needed to continue.")
    ] = 1,
    cores: Annotated[int, Option(min=0, metavar="N", help="Cores per process; by default all, shared equally.")] = 0,
    gpus: Annotated[int, Option(min=0, metavar="N", help="GPUs per process.")] = 0,
    include: Annotated[
        list[str] | None, Option("--with", metavar="PATH", help="Also send this file or folder.")
    ] = None,
    local: Annotated[
        list[str] | None, Option(metavar="PATH", help="Use each device's own file or folder at this path.")
    ] = None,
    restarts: Annotated[int, Option(min=0, metavar="N", help="Restart at most N times after lost devices.")] = 10,
    as_json: AsJson = False,
    queue: Annotated[JobOptions, Without(*UNSUPPORTED)] = NO_OPTIONS,
) -> None:
    """Run a script that is written for torchrun on your devices.

    Each process gets RANK, WORLD_SIZE, MASTER_ADDR and the other variables of torchrun. Files that it writes come back
    to this folder. If a device is lost, the group restarts on the others, and the script loads its own checkpoint.
    With --detach, that includes this device. Resources count per process; --timeout and --retries count for the group.
    """
    plan = TrainingPlan(
        script=str(script),
        arguments=arguments or [],
        processes=processes,
        min_processes=min_processes,
        include=include or [],
        local=local or [],
        restarts=restarts,
        options=msgspec.structs.replace(queue, cores=cores, gpus=gpus),
    )
    with report_errors(as_json):
        _start(plan, as_json=as_json)


def _start(plan: TrainingPlan, *, as_json: bool) -> None:
    try:
        check_job_options(plan.options)
        if plan.options.is_unattended:
            job = submit_training(plan, print_message)
            print(json.dumps({"id": job}) if as_json else job)
            return
        began = time.monotonic()
        with contextlib.redirect_stdout(sys.stderr if as_json else sys.stdout):
            devices = train_attached(plan, print_message)
        print_message(format_closing("completed", JobTime(time.monotonic() - began), devices=Counter(devices)))
        if as_json:
            print(json.dumps({"state": "completed", "devices": devices}))
    except process_group.TrainingError as error:
        raise CommandError(str(error), code=ExitCode.FAILED) from None
    except (OSError, ValueError) as error:
        raise CommandError(str(error)) from None
    except KeyboardInterrupt:
        raise click.exceptions.Exit(ExitCode.CANCELLED) from None
