"""Options, error reporting and confirmation for commands that talk to the local peer."""

import contextlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import click

from meshwit.cli.command_line import Option
from meshwit.cli.output.terminal import sanitize
from meshwit.client import console
from meshwit.client.errors import CommandError, ExitCode
from meshwit.peer.control.api import PeerError

Home = Annotated[
    Path | None,
    Option("--home", metavar="FOLDER", help="Configuration folder; by default MESHWIT_HOME or the user's own."),
]
On = Annotated[str, Option("--on", metavar="NAME", help="Name of the peer on this device, if several run.")]
AsJson = Annotated[bool, Option("--json", help="Print one JSON object.")]
Yes = Annotated[bool, Option("--yes", "-y", help="Do not ask for confirmation.")]


@contextlib.contextmanager
def report_errors(as_json: bool) -> Iterator[None]:
    """Turn errors of the peer into errors of the command; with `--json` print them on stdout too."""
    try:
        try:
            yield
        except PeerError as error:
            raise CommandError(sanitize(error.message), sanitize(error.hint), ExitCode.FAILED) from None
    except CommandError as error:
        if as_json:
            console.show(json.dumps({"error": {"message": error.message, "hint": error.hint}}))
        raise


def require_confirmation(question: str, yes: bool) -> None:
    """Ask on stderr. Raises CommandError if the answer is no, or nobody can answer."""
    if yes:
        return
    try:
        sure = click.confirm(question, err=True)
    except click.Abort:  # Ctrl-C or EOF
        console.say("")
        if sys.stdin.isatty():
            raise CommandError("nothing was done", code=ExitCode.CANCELLED) from None
        raise CommandError("nobody answered, so nothing was done", "to confirm beforehand: --yes") from None
    if not sure:
        raise CommandError("nothing was done", code=ExitCode.CANCELLED)


def print_answer(text: str, as_json: bool) -> None:
    """Print the peer's reply to a command: as JSON on stdout, or as a message."""
    if as_json:
        print(json.dumps({"text": text}))
    else:
        print(sanitize(text), file=sys.stderr)
