"""`meshwit each`: run a program once per input, on all devices."""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

import click
import msgspec

from meshwit.bench.cores import usable_cores
from meshwit.cli.command_line import Argument, CommandLine, DescribedCommand, Option
from meshwit.cli.interrupts import Interrupts
from meshwit.cli.program_commands import CacheBy, LiveOption, unify_exit_codes
from meshwit.client.connection.activity_notice import first_running
from meshwit.client.device.in_process_peer import in_process_peer
from meshwit.client.each import detaching
from meshwit.client.each.command_inputs import CommandInputs
from meshwit.client.each.command_job import CommandJob
from meshwit.client.each.commands import open_job_streams
from meshwit.client.each.options import InputOptions, OutputOptions, parse_jobs
from meshwit.client.each.printing import print_message
from meshwit.client.each.run_streams import Placement, RunStreams
from meshwit.client.each.saved_commands import CommandFolder
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.borrowing_consent import confirm_borrowing, show_plan
from meshwit.lazy import lazy_module
from meshwit.model.durations import parse_duration
from meshwit.model.job_options import NO_OPTIONS, JobOptions
from meshwit.peer.protocol.stream_needs import StreamNeeds, parse_needs, parse_timeout
from meshwit.programs.halting import Halting
from meshwit.programs.run_preparation import CommandOptions
from meshwit.workspace.file_view.availability import resolve_local_paths
from meshwit.workspace.live_paths import check_live_paths

app = CommandLine()

_job_start = lazy_module("meshwit.client.each.job_start")
_WITH_ASSIGNMENTS: Final = ("--grid", "--collect")


class EachCommand(DescribedCommand):
    """Options end at the first word of the program. `--grid` and `--collect` take all following assignments."""

    allow_interspersed_args = False
    usage_exit_code = ExitCode.EACH_ERROR

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments; an option that this command lacks is refused by name."""
        valued = {name for each in self.params if not getattr(each, "is_flag", True) for name in each.opts}
        at = 0
        while at < len(args) and args[at].startswith("-") and args[at] != "--":
            option = args[at]
            at += (
                2 if option in valued or (re.fullmatch(r"-[kqrtuv0Xm]+.", option) and f"-{option[-1]}" in valued) else 1
            )
            if option.partition("=")[0] in _WITH_ASSIGNMENTS and at < len(args) and re.match(r"[\w-]+=", args[at]):
                args.insert(at, option.partition("=")[0])
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            message, hint = f"the option {error.option_name} is not supported", "see `meshwit each --help`"
            raise CommandError(message, hint, ExitCode.EACH_ERROR) from None
        except click.UsageError as error:
            raise CommandError(error.format_message(), code=ExitCode.EACH_ERROR) from None


@app.command(
    cls=EachCommand,
    no_args_is_help=True,
    headings={
        "Inputs": "--arg-file --table --grid --link --shuf",
        "Format of inputs": "--null --delimiter --colsep --header --trim --no-run-if-empty",
        "Splitting stdin or a file": "--pipe --pipepart --block --recstart --recend",
        "Building the command": "-N -n -L -X -m -I --plus --quote",
        "Output": "--keep-order --tag --tagstring --linebuffer --ungroup -v --verbose --results --collect --out --json",
        "Files and environment": "--with --local --live --env --in-place --cache --cache-by --plan",
        "Failures": "--halt --joblog --resume --resume-failed --no-repeat --duplicates",
    },
)
def each(
    arguments: Annotated[list[str] | None, Argument("COMMAND", "The command, then ::: VALUES or :::: FILES.")] = None,
    jobs: Annotated[
        str, Option("--jobs", "-j", "-P", metavar="N", help="Concurrent runs across all devices; may exceed the slots.")
    ] = "",
    delay: Annotated[str, Option(metavar="TIME", help="Wait this long between the starts of runs.")] = "",
    keep_order: Annotated[bool, Option("--keep-order", "-k", help="Print the output in input order.")] = False,
    ungroup: Annotated[bool, Option("--ungroup", "-u", help="Print output immediately, even partial lines.")] = False,
    linebuffer: Annotated[
        bool, Option("--linebuffer", "--line-buffer", "--lb", help="Print whole lines as they arrive.")
    ] = False,
    tag: Annotated[bool, Option("--tag", help="Prefix each line with the run's inputs.")] = False,
    tagstring: Annotated[
        str, Option("--tagstring", "--tag-string", metavar="TEXT", help="Prefix each line with TEXT.")
    ] = "",
    verbose: Annotated[bool, Option("-v", help="Print each command before its output.")] = False,
    announce: Annotated[bool, Option("--verbose", "-t", help="Print each command to stderr as it starts.")] = False,
    dry_run: Annotated[bool, Option("--dry-run", "--dryrun", help="Print the commands and run nothing.")] = False,
    arg_file: Annotated[
        list[str] | None, Option("--arg-file", "-a", metavar="FILE", help="Read inputs from FILE.")
    ] = None,
    link: Annotated[
        bool, Option("--link", "--xapply", help="Pair the input sources instead of combining them.")
    ] = False,
    null: Annotated[bool, Option("--null", "-0", help="Inputs end with a NUL byte.")] = False,
    delimiter: Annotated[str, Option("--delimiter", "-d", metavar="TEXT", help="Inputs end with TEXT.")] = "\\n",
    colsep: Annotated[str, Option("--colsep", "-C", metavar="REGEX", help="Split inputs into columns.")] = "",
    header: Annotated[str, Option(metavar=":", help="The first input holds the column names.")] = "",
    skip_empty: Annotated[bool, Option("--no-run-if-empty", "-r", help="Skip blank inputs.")] = False,
    trim: Annotated[str, Option(metavar="SIDES", help="Strip white space from inputs: l, r, lr, or n for none.")] = "",
    shuffle: Annotated[bool, Option("--shuf", help="Take the inputs in random order.")] = False,
    group: Annotated[
        int | None, Option("-N", "--max-replace-args", min=0, metavar="N", help="N inputs per run.")
    ] = None,
    max_args: Annotated[
        int | None,
        Option("-n", "--max-args", min=0, metavar="N", help="Like -N, without repeating the text around {}."),
    ] = None,
    lines: Annotated[
        int | None, Option("-L", min=0, metavar="N", help="N lines per run; with --pipe, per record.")
    ] = None,
    fill: Annotated[bool, Option("-X", help="As many inputs per run as fit, divided among the slots.")] = False,
    many: Annotated[bool, Option("-m", help="Like -X, without repeating the text around {}.")] = False,
    marker: Annotated[str, Option("-I", metavar="TEXT", help="Use TEXT as the placeholder instead of {}.")] = "{}",
    plus: Annotated[bool, Option("--plus", help="More placeholders, such as {..}, {+.}, {##} and {/a/b}.")] = False,
    quoted: Annotated[bool, Option("--quote", "-q", help="Take the words of the command literally.")] = False,
    pipe: Annotated[bool, Option("--pipe", help="Split stdin at line ends, and give each run one block.")] = False,
    pipepart: Annotated[
        bool, Option("--pipepart", "--pipe-part", help="Like --pipe, for the files after -a or ::::.")
    ] = False,
    block: Annotated[
        str,
        Option(
            "--block",
            "--block-size",
            "--blocksize",
            metavar="SIZE",
            help="By default 1M. For --pipepart, -N is N blocks per slot; by default -10.",
        ),
    ] = "",
    recstart: Annotated[str | None, Option(metavar="TEXT", help="Split only before TEXT.")] = None,
    recend: Annotated[str | None, Option(metavar="TEXT", help="Split only after TEXT.")] = None,
    halt: Annotated[str, Option("--halt", "--halt-on-error", metavar="RULE", help="Stop early: now,fail=1.")] = "never",
    retries: Annotated[int, Option(min=0, metavar="N", help="Try a failing run N times in total.")] = 1,
    joblog: Annotated[str, Option(metavar="FILE", help="Log each finished run to FILE.")] = "",
    resume: Annotated[bool, Option("--resume", help="Skip the runs that are recorded.")] = False,
    resume_failed: Annotated[bool, Option("--resume-failed", help="Skip the runs that succeeded.")] = False,
    results: Annotated[
        str, Option("--results", "--res", metavar="PATH", help="Write the output of runs to files.")
    ] = "",
    env: Annotated[
        list[str] | None, Option(metavar="NAME", help="Send a variable to other people's devices too.")
    ] = None,
    table: Annotated[Path | None, Option(metavar="FILE", help="One run per row; {NAME} is a column.")] = None,
    grid: Annotated[
        list[str] | None, Option(metavar="NAME=VALUES...", help="All combinations: a=1,2 b=0:1:0.1.")
    ] = None,
    collect: Annotated[list[str] | None, Option(metavar="NAME=REGEX...", help="Read values from the output.")] = None,
    out: Annotated[Path | None, Option(metavar="FILE", help="The table of results; by default results.csv.")] = None,
    include: Annotated[
        list[str] | None, Option("--with", metavar="PATH", help="Also send this file or folder.")
    ] = None,
    local: Annotated[
        list[str] | None, Option(metavar="PATH", help="Use each device's own file or folder at this path.")
    ] = None,
    live: LiveOption = None,
    in_place: Annotated[bool, Option("--in-place", help="Run in the folder itself, on this device only.")] = False,
    cache: Annotated[bool, Option("--cache", help="Restore a run's result if nothing it read has changed.")] = False,
    cache_by: CacheBy = None,
    no_repeat: Annotated[
        bool, Option("--no-repeat", help="Fail a run instead of repeating it, even if it has not connected.")
    ] = False,
    duplicates: Annotated[bool, Option("--duplicates", help="Let a slow run start again on a faster device.")] = False,
    here: Annotated[bool, Option("--here", help="Use only this device, without a peer.")] = False,
    plan: Annotated[bool, Option("--plan", help="List the files that would be sent; run nothing.")] = False,
    as_json: Annotated[bool, Option("--json", help="Print one JSON object for each run.")] = False,
    queue: JobOptions = NO_OPTIONS,
    implied: Annotated[bool, Option("--bar", "--eta", "--progress", "--group", "--will-cite", hidden=True)] = False,
) -> None:
    """Run a program once per input, on all devices, with the syntax of GNU parallel.

    \b
      meshwit each ffmpeg -i "{}" -crf 28 "{.}.mp4" ::: *.mov
      meshwit each --grid angle=0:20:5 --collect "drag=Cd = (.+)" ./solve "{angle}"

    {} is the input, {.} drops its extension, {/} is its name, {//} its folder, {2} the second input, {#} the run's
    number, {= s/a/b/ =} the input after a Perl expression. In PowerShell, quote each word that has braces.

    Each run sees your files, privately. Its changes are applied when it ends, and `meshwit undo` reverses them. A run
    that lacked a file or program is repeated. The exit code is the number of failed runs, up to 101, or 255 for another
    error.
    """
    background, resumed = detaching.detached_folder(), CommandFolder.find_resumed()
    if resumed:
        queue = msgspec.structs.replace(queue, detach=False, at="", after="", on_end="")
    elif queue.every:
        queue = msgspec.structs.replace(queue, detach=True)
    with unify_exit_codes(), in_process_peer():
        if (ungroup or linebuffer) and (queue.detach or queue.is_scheduled):
            hint = "watch a run with: meshwit items JOB --output N --follow"
            raise CommandError("-u and --linebuffer cannot be combined with --detach, --at or --after", hint)
        if not (background or resumed or dry_run or plan):
            confirm_borrowing(queue)
            if (queue.detach or queue.on_end) and (here or not first_running()):
                raise CommandError("--detach and --on-end need a running peer", "start it: meshwit up")
            if queue.detach and (arg_file or table or pipe or _reads_files(arguments or (), has_grid=bool(grid))):
                detaching.show_id(detaching.detach(), queue, as_json=as_json)  # a pipe can be read only once
                return
        if header not in ("", ":"):
            raise ValueError("--header takes only `:`")
        local_jobs, delay_s = parse_jobs(jobs or "0", usable_cores()), parse_duration(delay, "--delay")
        halting, variables = Halting(halt), [name for names in env or () for name in names.split(",")]
        if assigned := next((name.partition("=")[0] for name in variables if "=" in name), ""):
            print_message(f"warning: --env takes a name, and sets no value: write `{assigned}=VALUE meshwit each ...`")
        options = CommandOptions(
            include or (),
            variables,
            in_place,
            parse_timeout(queue),
            allows_repeats=not no_repeat,
            local_paths=resolve_local_paths(local or ()),
            cache=cache or bool(cache_by),
            cache_by=cache_by or "",
            live=check_live_paths(live or ()),
        )
        needs = parse_needs(queue) or StreamNeeds()
        sources = InputOptions(
            arguments=arguments or (),
            arg_files=arg_file or (),
            table=table,
            grid=grid or (),
            link=link,
            delimiter="\0" if null else delimiter,
            colsep=colsep,
            header=bool(header),
            skip_empty=skip_empty,
            group=max_args if group is None else group,
            fill=fill or many,
            repeats_words=fill or group is not None or (lines is not None and not many),
            marker=marker,
            quoted=quoted,
            pipe=pipe or pipepart,
            block=block,
            pipepart=pipepart,
            record_start=recstart,
            record_end=recend,
            lines=lines,
            trim=trim,
            shuffle=shuffle,
            plus=plus,
        )
        given = CommandInputs(sources, resumed.load() if resumed else None)
        output = OutputOptions(
            keep_order=keep_order,
            tag=tagstring or ("{}" if tag else None),
            verbose=verbose,
            joblog=joblog,
            results=results,
            collect=collect or (),
            out=out,
            resume=resume,
            resume_failed=resume_failed,
            ungroup=ungroup,
            linebuffer=linebuffer,
            as_json=as_json,
            announces_starts=announce,
        )
        job = CommandJob(given, output, jobs or "0", resumed, delay_s=delay_s)
        if plan:
            files, names = job.sent_names(options)
            besides = "the commands, their input and output, and the names of other files"
            show_plan(files, queue, f"the variables {', '.join(sorted(names))}; {besides}" if names else besides)
            return
        if dry_run:
            job.list_commands()
            return
        streams = open_job_streams(
            given.text,
            options,
            Placement(needs.requires, needs.resources, duplicates=duplicates, queue=queue),
            print_message,
            here=here,
        )

        if resumed:
            streams.continue_job(resumed.job)
        if queue.is_unattended:
            rules = _job_start.RunRules(options, queue, tries=retries, halt=halt, duplicates=duplicates)
            if isinstance(outcome := _job_start.hand_over(job, streams, rules, background), int):
                raise click.exceptions.Exit(outcome)
            if queue.every:
                raise ValueError(f"the job cannot repeat, since {outcome}")
            if queue.detach and not background:
                detaching.show_id(detaching.detach(), queue, as_json=as_json)
                return
            print_message(f"keep this device on until the job ends: it cannot be sent ahead, since {outcome}")
        with streams.use_local_processes(local_jobs):
            _begin(streams, queue, background, at_home=in_place)
            with Interrupts() as interrupts:
                job.run(streams, options, retries, halting, lambda: interrupts.count > 0)
    raise click.exceptions.Exit(ExitCode.CANCELLED if interrupts.count else halting.exit_code)


def _reads_files(arguments: Sequence[str], *, has_grid: bool) -> bool:
    return any(word.startswith("::::") for word in arguments) or not (has_grid or ":::" in arguments)


def _begin(streams: RunStreams, queue: JobOptions, background: Path | None, *, at_home: bool) -> None:
    """List a job that this process leads, and wait for its start."""

    def announce(message: str = "") -> None:
        streams.stream(at_home=at_home or queue.is_scheduled)
        if message:
            print_message(message)
        if queue.on_end and streams.peer:
            streams.peer.call(f"jobs/{streams.job}/on-end", object, {"tell": queue.on_end, "folder": os.getcwd()})
        if background:
            print_message(f"its output goes to {background}")
            detaching.announce(background, streams.job)

    if queue.is_scheduled:
        lazy_module("meshwit.client.each.delayed_start").await_start(queue, streams, announce)
    else:
        announce()
