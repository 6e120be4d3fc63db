"""`meshwit train`: run a `torchrun` script on several devices."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import click

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import errors_reported
from meshwit.client.each.printing import say
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.training import group

app = CommandLine()


@app.command(context_settings={"allow_interspersed_args": False})
def train(
    script: Annotated[Path, Argument("SCRIPT", "The Python file.")],
    arguments: Annotated[list[str] | None, Argument("ARGUMENT", "The arguments of the script.")] = None,
    processes: Annotated[
        int, Option("--processes", "-n", min=0, metavar="N", help="By default one per device or GPU.")
    ] = 0,
    min_processes: Annotated[int, Option(min=1, metavar="N", help="The smallest group that continues.")] = 1,
    cores: Annotated[int, Option(min=0, metavar="N", help="Cores per process; by default all, shared equally.")] = 0,
    gpu: Annotated[bool, Option("--gpu", help="Give each process a GPU.")] = False,
    requires: Annotated[str, Option(metavar="CONDITION", help="Use only such devices.")] = "",
    include: Annotated[
        list[str] | None, Option("--with", metavar="PATH", help="Also send this file or folder.")
    ] = None,
    local: Annotated[
        list[str] | None, Option(metavar="PATH", help="Use each device's own file or folder at this path.")
    ] = None,
    restarts: Annotated[int, Option(min=0, metavar="N", help="Restart at most N times after lost devices.")] = 10,
) -> None:
    """Run a script that is written for torchrun on your devices.

    Each process gets RANK, WORLD_SIZE, MASTER_ADDR and the other variables of torchrun. Files that it writes come back
    to this folder. If a device is lost, the group restarts on the others, and the script loads its own checkpoint.
    """
    try:
        with errors_reported(False):
            group.train(
                script, *(arguments or ()), processes=processes, min_processes=min_processes, cores=cores, gpu=gpu,
                requires=requires, include=include or (), local=local or (), restarts=restarts, report=say,
            )  # fmt: skip
    except group.TrainingError as error:
        raise CommandError(str(error), code=ExitCode.FAILED) from None
    except (OSError, ValueError) as error:
        raise CommandError(str(error)) from None
    except KeyboardInterrupt:
        raise click.exceptions.Exit(ExitCode.CANCELLED) from None
