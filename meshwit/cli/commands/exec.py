"""`meshwit exec`: run one command on the best free device."""

from typing import Annotated

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.program_commands import (
    AttachedOptions,
    CacheBy,
    LiveOption,
    ProgramCommand,
    parse_attached_options,
    unify_exit_codes,
)
from meshwit.client.launching.invocation import current_invocation
from meshwit.client.launching.single_command import run_command
from meshwit.model.job_options import NO_OPTIONS
from meshwit.workspace.live_paths import check_live_paths

app = CommandLine()


@app.command("exec", cls=ProgramCommand, no_args_is_help=True, headings={"Failures": "--no-repeat --group"})
def execute(
    command: Annotated[list[str], Argument("COMMAND", "A program and its arguments, or one line for the shell.")],
    cache: Annotated[
        bool, Option("--cache", help="Restore the output and files of an earlier run that had the same inputs.")
    ] = False,
    cache_by: CacheBy = None,
    include: Annotated[
        list[str] | None, Option("--with", metavar="PATH", help="Also send this to devices without a file view.")
    ] = None,
    local: Annotated[
        list[str] | None, Option(metavar="PATH", help="Use each device's own file or folder at this path.")
    ] = None,
    live: LiveOption = None,
    no_repeat: Annotated[
        bool, Option("--no-repeat", help="Fail instead of repeating the command, even if it has not connected.")
    ] = False,
    group: Annotated[
        bool, Option("--group", help="Print the output at the end, so that a repeat cannot contradict it.")
    ] = False,
    verbose: Annotated[bool, Option("--verbose", "-v", help="Name the job and the device on stderr.")] = False,
    queue: AttachedOptions = NO_OPTIONS,
) -> None:
    """Run one command on the best free device of yours, as if it ran here.

    \b
      meshwit exec --gpus 1 python train.py
      zcat reads.gz | meshwit exec --memory 32GB sort > sorted.txt

    The command gets your files, variables, stdin and signals. Its output appears as it is written, and its files are
    in place when it returns. The exit code is the command's, 124 after --timeout, and 255 for an error of meshwit.

    It may use all cores that are free when it starts, but reserves only one. --cores N reserves and uses N.
    """
    with unify_exit_codes():
        options, placement = parse_attached_options(queue, local or ())
        options = options._replace(
            include=include or (),
            allows_repeats=not no_repeat,
            cache=cache or bool(cache_by),
            cache_by=cache_by or "",
            live=check_live_paths(live or ()),
        )
        run_command(command, current_invocation(), options, placement, is_live=not group, is_verbose=verbose)
