"""`meshwit run`: compile a script, run one of its jobs, show the progress, and write the results.

Options and the parameters of the script share the command line: any option that the command does not have is a
parameter.
"""

import itertools
import json
import math
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import click
import msgspec

from meshwit.bench.cores import usable_cores
from meshwit.cli.command_line import JOB_OPTIONS, Argument, CommandLine, DescribedCommand, Option
from meshwit.cli.job_names import reattach_hints
from meshwit.cli.option_values import read_duration, read_size
from meshwit.cli.output.print_diagnostics import show
from meshwit.cli.output.run_report import print_report
from meshwit.cli.output.terminal import sanitize
from meshwit.cli.parameters import PREFIX, list_parameters, split_arguments
from meshwit.cli.result_options import result_flags
from meshwit.cli.run_job import pick_job, plan_job, run_job, run_unchecked, submit_detached
from meshwit.cli.run_options import RunOptions, check_roots
from meshwit.client.connection.activity_notice import first_running
from meshwit.client.connection.waiting_peers import warn_awaiting_admission
from meshwit.client.device.in_process_peer import in_process_peer
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.borrowing_consent import confirm_borrowing
from meshwit.client.jobs.job_placement import add_peer_hints
from meshwit.client.jobs.script_sources import ScriptSource, read_source
from meshwit.lang.compiled_script import CheckedJob
from meshwit.lang.diagnostic_output import to_json
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.gc_pause import startup_imports
from meshwit.lazy import lazy_module
from meshwit.model.job_options import NO_OPTIONS, JobOptions, parse_whole_number

if TYPE_CHECKING:
    from meshwit.client.jobs import compiling
    from meshwit.client.render import package_setup
    from meshwit.peer.exec import process_start
else:  # needed only where no peer runs
    compiling, process_start = (
        lazy_module("meshwit.client.jobs.compiling"),
        lazy_module("meshwit.peer.exec.process_start"),
    )
    package_setup = lazy_module("meshwit.client.render.package_setup")

app = CommandLine()
_UNDECIDED = "--option-or-parameter."

_SHARED_NAMES = {name: name for name in JOB_OPTIONS.keys() - {"detach", "on_end", "resources"}} | {
    "resource": "resources"
}
"""Words that name a parameter if the script has one, and otherwise this field of `JobOptions`."""
EPILOG = """\b
Parameters of the script:
  --frames 1:240          1 to 240, both included; 1:240:10 takes every tenth
  --sizes 1,2,3           a collection; also --sizes 1 2 3, or --sizes '[1, 2, 3]'
  --scene room.xml        a file, for a Blob, an Image or a Video; a collection also takes 'in/*.jpg'
  --fast, --fast false    a Bool
  --param.json x          a parameter with the name of an option above, here `json`;
                          everything after a lone -- is a parameter too
After SCRIPT, a parameter takes precedence over a job option of the same name, such as
--title, --cores or --timeout; before SCRIPT, these are always options.
`meshwit run SCRIPT --help` lists the parameters of that script.

\b
Results:
  Variables of the job are printed on stdout, messages on stderr. Files (Blob, Image,
  Video) are written to --out: result.mp4, images/0000.png, ... If a job fails, the
  finished items of its steps are written to <name>.partial/.

\b
Ctrl-C cancels the job, a second Ctrl-C kills it. A job that a peer leads continues
if the terminal is closed: see meshwit attach and meshwit result.
Exit codes: 0 completed, 1 failed or held, 2 usage, 3 script has errors, 130 cancelled.
"""


class ScriptFirst(DescribedCommand):
    """Shows in the usage line that parameters come after the script."""

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """The words after the name of the command."""
        return ["SCRIPT", "[OPTIONS]", "[--PARAMETER VALUE]..."]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Leave queue options after the script undecided: scripts may have parameters of those names."""
        with_value = {
            name
            for parameter in self.params
            if isinstance(parameter, click.Option) and not parameter.is_flag
            for name in parameter.opts
        }
        words, is_after_script, is_value = list(args), False, False
        for index, word in enumerate(itertools.takewhile("--".__ne__, args)):
            name = word[2:].partition("=")[0].replace("-", "_")
            if not is_value and is_after_script and word.startswith("--") and name in _SHARED_NAMES:
                words[index] = f"{_UNDECIDED}{word[2:]}"
            is_after_script |= not (is_value or word.startswith("--"))
            is_value = not is_value and words[index] in with_value
        return super().parse_args(ctx, words)


@app.command(
    epilog=EPILOG,
    cls=ScriptFirst,
    headings={
        "Output": "--only --json --watch --quiet --keep",
        "Devices and resources": "--workers",
        "Failures": "--standbys --memory-limit",
    },
    add_help_option=False,
    context_settings={"allow_extra_args": True, "ignore_unknown_options": True},
)
def run(
    context: click.Context,
    script: Annotated[str, Argument(metavar="SCRIPT", help="The script; `-` reads it from stdin.")] = "",
    job: Annotated[str, Option(metavar="NAME", help="The job to run; by default the first one.")] = "",
    params: Annotated[
        Path | None, Option(metavar="FILE", help="Read parameters from a JSON, .toml or .msgpack file.")
    ] = None,
    out: Annotated[Path, Option(metavar="FOLDER", help="Folder for results that are files.")] = Path(),
    only: Annotated[list[str] | None, Option(metavar="NAME", help="Return only this result; repeatable.")] = None,
    as_json: Annotated[bool, Option("--json", help="Print one JSON object; with --watch, one per event.")] = False,
    watch: Annotated[bool, Option("--watch", help="Report every event, even without a terminal.")] = False,
    quiet: Annotated[bool, Option("--quiet", help="Show errors only: no progress, no messages.")] = False,
    workers: Annotated[
        int | None,
        Option(
            min=1, max=10_000, metavar="N", help="Number of worker processes, by default one per core; implies --here."
        ),
    ] = None,
    here: Annotated[bool, Option("--here", help="Run in this process, on this device alone.")] = False,
    plan: Annotated[bool, Option("--plan", help="Show how the peers would share the work; run nothing.")] = False,
    keep: Annotated[str, Option(metavar="DURATION", help="How long the mesh keeps the results: 12h, 7d.")] = "1d",
    standbys: Annotated[
        int,
        Option(min=0, max=16, metavar="N", help="Number of standbys: peers that take over if the leader fails."),
    ] = 2,
    root: Annotated[
        list[Path] | None,
        Option(metavar="FOLDER", help="Folder that activities may read and write; by default the current one."),
    ] = None,
    memory_limit: Annotated[str, Option(metavar="SIZE", help="Memory limit for one worker process: 2GiB.")] = "",
    queue: JobOptions = NO_OPTIONS,
    show_help: Annotated[
        bool, Option("--help", help="Show this help, and the parameters of the script if one is given.")
    ] = False,
) -> None:
    """Run a script on the mesh, or on this device alone if it is in no mesh, and write the results to files."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # ends like Ctrl-C, with a clean-up
    if show_help or script == "-h":
        print(context.get_help())
        if script not in ("", "-h"):
            print(f"\n{_script_help(script, job)}")
        raise click.exceptions.Exit
    if not script or script.startswith("--"):
        raise CommandError("a script is needed, before all parameters", "meshwit run SCRIPT [--PARAMETER VALUE]...")
    options = RunOptions(
        script=script,
        job=job,
        params=params,
        only=tuple(only or ()),
        out=out,
        as_json=as_json,
        watch=watch,
        quiet=quiet,
        workers=workers,
        roots=check_roots(root or []),
        time_limit_s=read_duration(str(queue.timeout), "--timeout", needs_unit=False, days_max=math.inf) or None,
        memory_limit_bytes=read_size(memory_limit, "--memory-limit") if memory_limit else None,
        arguments=tuple(context.args),
        here=here,
        plan=plan,
        detach=queue.detach,
        keep_s=read_duration(keep, "--keep"),
        standbys=standbys,
        on_end=queue.on_end,
        queue=msgspec.structs.replace(queue, timeout=""),  # it is in `time_limit_s`
        typed=frozenset(
            parameter.opts[0][2:].replace("-", "_")
            for parameter in context.command.params
            if context.get_parameter_source(parameter.name or "") is click.core.ParameterSource.COMMANDLINE
        ),
    )
    if watch and quiet:
        raise CommandError("--watch and --quiet cannot be used together")
    if watch and queue.detach:
        raise CommandError("--watch and --detach cannot be used together", "follow it afterwards: meshwit attach JOB")
    if queue.on_end and (options.alone or not first_running()):
        hint = "start it: meshwit up --background" if not options.alone else "leave out --here and --workers"
        raise CommandError("--on-end is handled by the peer of this device, which outlives this command", hint)
    try:
        with in_process_peer() as block:
            code = run_script(options)
            block.patient = code is not ExitCode.CANCELLED
        raise click.exceptions.Exit(code)
    except CommandError as error:
        if as_json:
            state = "refused" if error.code is ExitCode.USAGE else "failed"
            print(json.dumps({"state": state, "error": {"message": error.message, "hint": error.hint}}))
        raise


def run_script(options: RunOptions) -> ExitCode:
    """Compile the script, run the job and report its results. Raises CommandError if an option cannot be satisfied."""
    source = read_source(options.script)
    if options.alone or not (options.plan or options.detach or first_running()):
        others = usable_cores() - 1  # one core is busy with the script
        process_start.start_early(min(options.workers or others, others))
        if not (options.alone or options.quiet):
            warn_awaiting_admission()
        with startup_imports():
            compiling.installed_registry()
    try:
        if (
            not (options.plan or options.detach or options.queue.is_scheduled or options.queue.borrow)
            and (finished := run_unchecked(source, options)) is not None
        ):
            _warn_shadowed_parameters(finished[2], options)
            return print_report(*finished, options)
        compiled = compiling.compile_or_raise(source)
        if not (options.as_json or options.quiet):
            show(compiled.warnings, source)
        job = pick_job(compiled, options.job)
        options = _split_queue_options(job, options)
        _warn_shadowed_parameters(job, options)
        if options.plan:
            _print_plan(plan_job(compiled, job, options), options)
            return ExitCode.COMPLETED
        confirm_borrowing(options.queue)
        if options.alone or not first_running():
            package_setup.set_up_blender_for(compiled, job.name)
        if options.detach or (options.queue.is_scheduled and not (options.watch or options.alone)):
            _print_detached(submit_detached(compiled, job, options), options)
            return ExitCode.COMPLETED
        return print_report(run_job(compiled, job, options), compiled, job, options)
    except ScriptError as error:
        _refuse(error, source, options)
        return ExitCode.SCRIPT_ERRORS


def _split_queue_options(job: CheckedJob, options: RunOptions) -> RunOptions:
    """Turn each undecided word into a parameter if the job has one of that name, and otherwise into a queue option."""
    parameters, queue = {one.name for one in job.parameters}, msgspec.structs.asdict(options.queue)
    arguments, words = [], iter(options.arguments)
    for word in words:
        name, equals, value = word.removeprefix(_UNDECIDED).partition("=")
        if not word.startswith(_UNDECIDED):
            arguments.append(word)
        elif (field := name.replace("-", "_")) in parameters:
            arguments.append(f"--{name}{equals}{value}")
        elif isinstance(queue.get(field), bool):
            if equals:
                raise CommandError(f"--{name} takes no value")
            queue[field] = True
        else:
            value = value if equals else next(words, "")
            if not value or (not equals and value.startswith("--")):
                raise CommandError(f"--{name} needs a value")
            field = _SHARED_NAMES[field]
            queue[field] = _parse_like(queue[field], value, name)
    return options._replace(arguments=tuple(arguments), queue=JobOptions(**queue))


def _parse_like(earlier: object, text: str, option: str) -> object:
    if isinstance(earlier, tuple):
        return (*earlier, text)
    try:
        return parse_whole_number(text, f"--{option}") if isinstance(earlier, int) else text
    except ValueError as reason:
        raise CommandError(str(reason)) from None


def _warn_shadowed_parameters(job: CheckedJob, options: RunOptions) -> None:
    """Warn about an option that may be meant as a script parameter of the same name."""
    given = split_arguments(options.arguments)
    for name in (one.name for one in job.parameters if one.name in options.typed and one.name not in given):
        option = f"--{name.replace('_', '-')} is an option of `meshwit run`"
        print(f"warning: {option}: the parameter `{name}` is set by --{PREFIX}{name}", file=sys.stderr)


def _print_plan(lines: list[str], options: RunOptions) -> None:
    if options.as_json:
        print(json.dumps({"plan": lines}))
    else:
        print("\n".join(sanitize(line) for line in lines))


def _print_detached(job: str, options: RunOptions) -> None:
    """Print the id of a detached job: on stdout the id alone."""
    print(
        json.dumps({"state": "scheduled" if options.queue.is_scheduled else "running", "id": job})
        if options.as_json
        else job
    )
    if not options.quiet:
        print("\n".join(reattach_hints(job, result_flags(options))), file=sys.stderr)


def _refuse(error: ScriptError, source: ScriptSource, options: RunOptions) -> None:
    errors = add_peer_hints(error.diagnostics)
    if options.as_json:
        found = [to_json(one, source.text, source.name) for one in errors]
        print(json.dumps({"state": "refused", "diagnostics": found}))
    else:
        show(errors, source)


def _script_help(script: str, job: str) -> str:
    """The parameters of a script's job, for `--help`."""
    source = read_source(script)
    try:
        compiled = compiling.compile_or_raise(source)
    except ScriptError as error:
        show(error.diagnostics, source)
        raise click.exceptions.Exit(ExitCode.SCRIPT_ERRORS) from None
    picked = pick_job(compiled, job)
    lines = list_parameters(picked.parameters, compiled.offer.types)
    others = [name for name in compiled.jobs if name != picked.name]
    more = [f"Other jobs, for --job: {', '.join(others)}"] if others else []
    return "\n".join([f"Parameters of {picked.name} in {source.name}:", *(f"  {line}" for line in lines), *more])
