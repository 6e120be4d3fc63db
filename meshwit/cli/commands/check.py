"""`meshwit check`: report script errors and warnings as text or JSON. They are the command's output, so they go to
stdout."""

import json
import sys
from typing import TYPE_CHECKING, Annotated, Any

import click

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.output.print_diagnostics import format_diagnostic
from meshwit.cli.output.terminal import colorize, count_text, wants_color
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.compiling import diagnose
from meshwit.client.jobs.script_sources import expand_folders, read_source
from meshwit.lang.diagnostic_output import to_json
from meshwit.lang.diagnostics import Severity
from meshwit.lang.lines import LineIndex
from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    from meshwit.client.jobs import job_placement
else:
    job_placement = lazy_module("meshwit.client.jobs.job_placement")

app = CommandLine()


@app.command()
def check(
    files: Annotated[list[str], Argument(metavar="FILES", help="Scripts, or folders with scripts; `-` is stdin.")],
    as_json: Annotated[bool, Option("--json", help="Print one JSON object with all diagnostics.")] = False,
) -> None:
    """Check scripts for errors without running them.

    Exits with 3 if a script has errors, 2 if a file cannot be read, and otherwise 0, even with warnings.
    """
    counts = dict.fromkeys(Severity, 0)
    records: list[dict[str, Any]] = []
    unreadable: list[CommandError] = []
    names = expand_folders(files)
    for name in names:
        try:
            source = read_source(name)
        except CommandError as error:
            unreadable.append(error)
            continue
        index = LineIndex(source.text)
        for diagnostic in job_placement.check_against_mesh(*diagnose(source)):
            counts[diagnostic.severity] += diagnostic.code != "WIT153"  # it only refers to the others
            if as_json:
                records.append(to_json(diagnostic, source.text, source.name, index=index))
            else:
                print(format_diagnostic(diagnostic, source, wants_color(sys.stdout), index), end="\n\n")
    errors, warnings = counts[Severity.ERROR], counts[Severity.WARNING]
    if as_json:
        lost = [{"message": one.message} for one in unreadable]
        print(json.dumps({"diagnostics": records, "errors": errors, "warnings": warnings, "unreadable": lost}))
    for one in unreadable:
        print(f"{colorize('error', 'red', sys.stderr)}: {one.message}", file=sys.stderr)
    checked = count_text(len(names) - len(unreadable), "file")
    found = f"{count_text(errors, 'error')}, {count_text(warnings, 'warning')}" if errors or warnings else "no errors"
    print(f"{checked}: {found}", file=sys.stderr)
    if unreadable:
        raise click.exceptions.Exit(ExitCode.USAGE)
    raise click.exceptions.Exit(ExitCode.SCRIPT_ERRORS if errors else ExitCode.COMPLETED)
