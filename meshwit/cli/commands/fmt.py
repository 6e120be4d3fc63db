"""`meshwit fmt`: format scripts in place."""

import difflib
import sys
from typing import Annotated

import click

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.output.print_diagnostics import show
from meshwit.cli.output.terminal import colorize, count_text
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.jobs.script_sources import STDIN, ScriptSource, expand_folders, read_source
from meshwit.files.atomic_write import write_whole
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.syntax.formatter import format_source

app = CommandLine()


@app.command()
def fmt(
    files: Annotated[
        list[str],
        Argument(metavar="FILES", help="Scripts, or folders with scripts; `-` formats stdin to stdout."),
    ],
    check: Annotated[bool, Option("--check", help="Change nothing; exit with 1 if a file would change.")] = False,
    diff: Annotated[bool, Option("--diff", help="Change nothing; print the changes as a diff.")] = False,
) -> None:
    """Format scripts in the standard layout. Only white space changes.

    A script that cannot be parsed stays unchanged; its errors are shown, and the exit code is 3.
    """
    changed = 0
    worst = ExitCode.COMPLETED
    names = expand_folders(files)
    for name in names:
        try:
            source = read_source(name)
            formatted = format_source(source.text, source.name)
            changed += _finish(source, formatted, check=check, diff=diff)
        except ScriptError as error:
            show(error.diagnostics, ScriptSource(error.text, name, None))
            worst = max(worst, ExitCode.SCRIPT_ERRORS)
        except CommandError as error:
            print(f"{colorize('error', 'red', sys.stderr)}: {error.message}", file=sys.stderr)
            worst = max(worst, error.code)
    if names == [STDIN] and not (check or diff):
        raise click.exceptions.Exit(worst)
    verb = "would change" if check or diff else "changed"
    print(f"{count_text(changed, 'file')} of {len(names)} {verb}", file=sys.stderr)
    if check and changed and worst is ExitCode.COMPLETED:
        worst = ExitCode.FAILED
    raise click.exceptions.Exit(worst)


def _finish(source: ScriptSource, formatted: str, *, check: bool, diff: bool) -> bool:
    """Write, compare or print the result; True if the layout differs from the original."""
    differs = formatted != source.text
    if diff:
        lines = difflib.unified_diff(
            source.text.splitlines(), formatted.splitlines(), source.name, f"{source.name} (formatted)", lineterm=""
        )
        sys.stdout.writelines(f"{line}\n" for line in lines)
    elif check:
        if differs:
            print(source.name)
    elif source.path is None:
        sys.stdout.write(formatted)
    elif differs:
        try:
            write_whole(source.path, [formatted.encode()])
        except OSError as reason:
            raise CommandError(f"cannot write {source.name}: {reason.strerror}", code=ExitCode.FAILED) from None
    return differs
