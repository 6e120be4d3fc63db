"""The command table, the lazily importing command group, and fatal error handling."""

import errno
import gc
import importlib
import io
import os
import signal
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import click
from click.shell_completion import CompletionItem

from meshwit.cli.output.terminal import colorize
from meshwit.client.errors import CommandError, ExitCode
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import difflib

    from meshwit.cli import completion
else:
    completion, difflib = lazy_module("meshwit.cli.completion"), lazy_module("difflib")


OBJECTS_PER_COLLECTION: Final = 20_000
"""Allocations between garbage collections. If lower, they take a tenth of a short command; if higher, a peer keeps
garbage longer."""


COMMAND_GROUPS: Final = {
    "Get started": {
        "up": "Start a peer on this device: join a mesh, or create one.",
        "invite": "Show a code with which another device can join.",
        "status": "Show an overview of the mesh, or the state of one job.",
        "dashboard": "Open the dashboard to watch and manage devices and jobs.",
        "examples": "List the example scripts, or copy one.",
        "down": "Stop the peer of this device.",
    },
    "Run work": {
        "run": "Run a script and write its results to files.",
        "each": "Run a program once per input, on all devices.",
        "exec": "Run one command on the best free device.",
        "make": "Run a Makefile with its recipes on all devices.",
        "render": "Render a Blender scene on all devices.",
        "train": "Run a torchrun script on several devices.",
    },
    "Follow jobs": {
        "jobs": "List the jobs of the mesh.",
        "attach": "Follow a running job, wherever it was started.",
        "logs": "Show what the tasks of a job printed.",
        "result": "Print the results of a finished job and write its files.",
        "items": "List, watch, requeue or skip the items of a job.",
        "explain": "Explain why a job waits, or why an item ran where it did.",
        "top": "Show devices and jobs live.",
    },
    "Control jobs": {
        "cancel": "Cancel a job.",
        "pause": "Pause a job: no new task starts.",
        "resume": "Continue a job that is paused, interrupted, held or cancelled.",
        "queue": "Show the order of jobs, or change a title or priority.",
        "undo": "Restore the files that a job's programs replaced or deleted.",
    },
    "Manage devices": {
        "peers": "List the peers of the mesh.",
        "peer": "Show all details of one peer.",
        "device": "Set when your devices work, and their cores and memory.",
        "rest": "Like `device --rest`, for this device.",
        "limit": "Like `device --cores`, until the peer stops.",
        "drain": "Take a device out of service, or return it.",
        "cluster": "Start peers on Slurm, Dask, Ray or ssh hosts when work waits.",
    },
    "Manage members": {
        "people": "List, invite, change and remove people.",
        "approve": "Admit a device that waits to join.",
        "mine": "Mark a device as yours.",
        "expel": "Remove another device from the mesh permanently.",
        "forget": "Remove an absent peer from the list.",
        "leave": "Remove this device from the mesh permanently.",
        "usage": "Show device hours by person, job or day.",
    },
    "Share with other meshes": {
        "lend": "Lend the idle time of your devices to other meshes.",
        "exchange": "Pair with other meshes, add boards and search their offers.",
        "board": "Host a board, where lenders and borrowers find each other.",
    },
    "Write scripts": {
        "check": "Check scripts for errors without running them.",
        "fmt": "Format scripts in the standard layout.",
        "activities": "List the activities and types that scripts can use.",
        "new": "Create a package for your own controller.",
        "install": "Install a package with controllers on all of your devices.",
        "lsp": "Run the language server; editors start it themselves.",
    },
    "Set up and maintain": {
        "doctor": "Find out why devices do not see each other.",
        "cache": "Show or prune what meshwit stores on this device.",
        "service": "Start the peer automatically when you log in.",
        "update": "Install this device's version on your other devices.",
        "blender": "Install the Blender add-on on this device.",
        "bench": "Measure how fast this device is.",
        "metrics": "Print metrics for Prometheus.",
        "version": "Show the version.",
    },
}
"""The summary of each command, by heading. Its code is the module of that name in `cli.commands`."""
COMMANDS: Final = {name: summary for group in COMMAND_GROUPS.values() for name, summary in group.items()}

EPILOG = """\b
Exit codes:
  0    completed without errors
  1    the job failed or is held, a result could not be written, or the
       request was refused or unanswered
  2    invalid usage or parameters, or a file was not found
  3    the script has errors
  70   a bug in meshwit
  130  cancelled
"""


def load(name: str) -> click.Command:
    """Import the module of a command and return the command."""
    command: click.Command = importlib.import_module(f"meshwit.cli.commands.{name}").app.build()
    command.name = name
    return command


class LazyCommands(click.Group):
    """Lists the commands from the table, and imports one only when it is called."""

    def list_commands(self, ctx: Any) -> list[str]:
        """All names, in the order of the table."""
        return list(COMMANDS)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """The command, or None."""
        return load(cmd_name) if cmd_name in COMMANDS else None

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the commands, without importing any of them, and then the options."""
        width = max(map(len, COMMANDS))
        for heading, group in COMMAND_GROUPS.items():
            with formatter.section(heading):
                formatter.write_dl([(name.ljust(width), summary) for name, summary in group.items()])
        click.Command.format_options(self, ctx, formatter)

    def shell_complete(self, ctx: Any, incomplete: str) -> list[Any]:
        """Commands or options with this prefix, without importing any command."""
        if incomplete.startswith("-"):
            return click.Command.shell_complete(self, ctx, incomplete)
        return [CompletionItem(name, help=summary) for name, summary in COMMANDS.items() if name.startswith(incomplete)]

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """The command that the arguments name. For an unknown name the error suggests the nearest one."""
        name = args[0]
        if name not in COMMANDS and not name.startswith("-") and not ctx.resilient_parsing:
            near = difflib.get_close_matches(name, COMMANDS, n=1)
            meant = f"run {name}" if name.endswith(".wit") else near[0] if near else ""
            hint = f" Did you mean `{ctx.command_path} {meant}`?" if meant else ""
            ctx.fail(f"There is no command `{name}`.{hint}")
        return super().resolve_command(ctx, args)


def _show_version(context: click.Context, option: click.Parameter, wanted: bool) -> None:
    if wanted:
        importlib.import_module("meshwit.cli.commands.version").version()
        raise click.exceptions.Exit


def _install_completion(context: click.Context, option: click.Parameter, wanted: bool) -> None:
    if wanted:
        print(f"installed for new terminals: {completion.install(context.command)}")
        raise click.exceptions.Exit


def _show_completion(context: click.Context, option: click.Parameter, wanted: bool) -> None:
    if wanted:
        print(completion.script(context.command, completion.detect_shell()))
        raise click.exceptions.Exit


def _make_eager_flag(
    name: str, action: Callable[[click.Context, click.Parameter, bool], None], help: str
) -> click.Option:
    return click.Option([name], is_flag=True, expose_value=False, is_eager=True, callback=action, help=help)


meshwit = LazyCommands(
    "meshwit",
    params=[
        _make_eager_flag("--version", _show_version, "Show the version and exit."),
        _make_eager_flag("--install-completion", _install_completion, "Install tab completion for this shell."),
        _make_eager_flag("--show-completion", _show_completion, "Show the completion script for this shell."),
    ],
    help="Run scripts, programs and renders on all your devices, as if they were one computer.",
    epilog=EPILOG,
    no_args_is_help=True,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120},
)


def _disk_full_error(error: OSError) -> CommandError:
    if isinstance(error.filename, str):
        path = importlib.import_module("pathlib").Path(error.filename).absolute()
        full = importlib.import_module("meshwit.system.full_disk").full_disk(path)
        return CommandError(f"{full.what}, {full.why}", full.do)
    sys.stdout = open(os.devnull, "w")  # noqa: SIM115  buffered output cannot be written any more
    hint = "the destination disk is full: free some space there, and repeat the command"
    if "run" in sys.argv[1:2]:
        hint = "the destination disk is full: free some space; `meshwit result` prints the results again"
    return CommandError(f"cannot write the output: {error.strerror}", hint)


def main() -> None:
    """Run the CLI on `sys.argv` and exit with its code."""
    gc.set_threshold(OBJECTS_PER_COLLECTION)
    _open_closed_streams()
    _buffer_output()
    for stream in (sys.stdout, sys.stderr):
        SYSTEM.prepare_output(stream)
        if hasattr(stream, "reconfigure"):
            stream.reconfigure(errors="backslashreplace")
    try:
        if asked := os.environ.get("_MESHWIT_COMPLETE"):
            _complete(asked)
        if sys.argv[1:2] == ["each"]:
            importlib.import_module("meshwit.cli.early_worker").preload_each(sys.argv[2:])
        meshwit(args=list(map(SYSTEM.expand_home, sys.argv[1:])), prog_name="meshwit", windows_expand_args=False)
    except CommandError as error:
        report(error)
        sys.exit(error.code)
    except Exception as bug:
        if isinstance(bug, OSError) and bug.errno in (errno.ENOSPC, errno.EDQUOT):
            report(_disk_full_error(bug))
            sys.exit(ExitCode.FAILED)
        if isinstance(bug, importlib.import_module("meshwit.peer.control.api").PeerError):
            report(CommandError(bug.message, bug.hint))
            sys.exit(ExitCode.FAILED)
        if os.environ.get("MESHWIT_DEBUG"):
            raise
        print(f"{colorize('bug in meshwit', 'red', sys.stderr)}: {type(bug).__name__}: {bug}", file=sys.stderr)
        hint = "run it again with MESHWIT_DEBUG=1 for the traceback, and report that together with the command"
        print(f"  {hint}", file=sys.stderr)
        sys.exit(ExitCode.BUG)
    finally:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # a late Ctrl-C must not change the exit code
        gc.freeze()  # the collection at exit finds nothing and takes a tenth of the run time


def _complete(instruction: str) -> None:
    """Answer PowerShell's completion script, then exit. Click answers those of the other shells."""
    if instruction == "complete_powershell":
        print(completion.complete_powershell(meshwit))
        sys.exit()


def _open_closed_streams() -> None:
    """Replace standard streams that the caller closed by the null device; Python sets them to None."""
    for name in ("stdin", "stdout", "stderr"):  # in the order of their descriptors, which the new files take
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, "r" if name == "stdin" else "w"))  # noqa: SIM115


def _buffer_output() -> None:
    """Give stdout a line buffer if it has none.

    With `PYTHONUNBUFFERED`, Python drops the rest of a write that Ctrl-Z or a full disk has cut short.
    """
    if isinstance(getattr(sys.stdout, "buffer", None), io.FileIO):
        encoding = sys.stdout.encoding
        sys.stdout = open(sys.stdout.fileno(), "w", buffering=1, encoding=encoding, closefd=False)  # noqa: SIM115


def report(error: CommandError) -> None:
    """Print the error that ended the command to stderr."""
    print(f"{colorize('error', 'red', sys.stderr)}: {error.message}", file=sys.stderr)
    for line in error.hint.splitlines():
        print(f"  {line}", file=sys.stderr)
