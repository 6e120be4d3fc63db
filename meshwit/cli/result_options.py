"""Options that commands share: how a followed job is shown, and where its results go."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NamedTuple, Protocol

from meshwit.cli.command_line import Option
from meshwit.client.errors import CommandError
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import subprocess
else:
    subprocess = lazy_module("subprocess")

Out = Annotated[Path | None, Option(metavar="FOLDER", help="Write the files of the job to this folder.")]
Only = Annotated[list[str] | None, Option(metavar="NAME", help="Return only this result; repeatable.")]
AsJsonEvents = Annotated[bool, Option("--json", help="Print one JSON object; with --watch, one per event.")]
Watch = Annotated[bool, Option("--watch", help="Report every event, even without a terminal.")]
Quiet = Annotated[bool, Option("--quiet", help="Show errors only: no progress, no messages.")]


class ShownOptions(Protocol):
    """Options that say how a followed job is shown."""

    @property
    def as_json(self) -> bool:
        """Print one JSON object on stdout."""

    @property
    def watch(self) -> bool:
        """Report every event."""

    @property
    def quiet(self) -> bool:
        """Show nothing but errors."""

    @property
    def out(self) -> Path:
        """Folder for results that are files."""

    @property
    def only(self) -> Sequence[str]:
        """The results that are asked for; empty for all."""


class ResultOptions(NamedTuple):
    """Options of a command that follows a job submitted earlier, and prints its results."""

    only: tuple[str, ...] = ()
    out: Path = Path()
    as_json: bool = False
    watch: bool = False
    quiet: bool = False
    given_out: Path | None = None
    """`out`, if the user has named it."""


def check_result_options(options: ResultOptions) -> ResultOptions:
    """Return the options. Raises CommandError if they exclude each other."""
    if options.watch and options.quiet:
        raise CommandError("--watch and --quiet cannot be used together")
    return options


def result_flags(options: ShownOptions) -> str:
    """`--out` and `--only` for the end of a suggested command, so that it writes what this one would."""
    words = [] if options.out == Path() else ["--out", str(options.out)]
    words += [word for name in options.only for word in ("--only", name)]
    return f" {SYSTEM.shell_line(words)}" if words else ""
