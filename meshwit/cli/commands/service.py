"""`meshwit service`: start the peer whenever its owner logs in (systemd, launchd, Task Scheduler)."""

from __future__ import annotations

import getpass
import importlib
import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

import click

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, errors_reported
from meshwit.client.errors import CommandError, ExitCode
from meshwit.system import SYSTEM
from meshwit.system.service_plans import Account, ServicePlan, System, plan
from meshwit.system.shared_files import remove_file

app = CommandLine(no_args_is_help=True)

COMMAND_TIMEOUT_S: Final = 60
TRY_AGAIN_S: Final = 1.0
_SYSTEMS: Final[dict[str, System]] = {"linux": "linux", "macos": "macos", "windows": "windows"}

Options = Annotated[list[str] | None, Argument(metavar="[-- OPTIONS]", help="Options of `meshwit up`: -- --slots 4.")]
DryRun = Annotated[bool, Option("--dry-run", help="Show what would be done, without doing it.")]


@app.group()
def service() -> None:
    """Start the peer automatically at login, using systemd, launchd or Windows Task Scheduler."""


@app.command("install")
def install(options: Options = None, dry_run: DryRun = False, as_json: AsJson = False) -> None:
    """Install the service for this user and start it. To change its options, run it again."""
    with errors_reported(as_json):
        made = this_plan(options or [])
        if not dry_run:
            _write(made)
        done = _run_commands(made.prepare, dry_run=dry_run, must=False)
        done += _run_commands(made.install, dry_run=dry_run, must=True, hint=made.hint, patience_s=made.patience_s)
        _report("installed", made, done, dry_run=dry_run, as_json=as_json)


@app.command("remove")
def remove(dry_run: DryRun = False, as_json: AsJson = False) -> None:
    """Stop and remove the service; the device stays a member of its mesh."""
    with errors_reported(as_json):
        made = this_plan([])
        if not dry_run and not Path(made.path).exists():
            raise CommandError("the service is not installed", f"there is no {made.path}", ExitCode.FAILED)
        done = _run_commands(made.stop, dry_run=dry_run, must=False)
        if not dry_run:
            remove_file(Path(made.path))
        done += _run_commands(made.after_removal, dry_run=dry_run, must=False)
        _report("removed", made, done, dry_run=dry_run, as_json=as_json)


@app.command("status")
def status(as_json: AsJson = False) -> None:
    """Show whether the service is installed and running."""
    with errors_reported(as_json):
        made = this_plan([])
        installed = Path(made.path).exists()
        output = _output(made.status)[0] if installed else ""
        running = installed and _runs(made)
    if as_json:
        print(json.dumps({"installed": installed, "running": running, "file": str(made.path), "output": output}))
    elif installed:
        print(output.rstrip())
        if not running:
            print("the service is installed, but its peer is not running", file=sys.stderr)
    else:
        print("the service is not installed; install it: meshwit service install", file=sys.stderr)
    if not running:
        raise click.exceptions.Exit(ExitCode.FAILED)


@app.command("print")
def print_file(options: Options = None, as_json: AsJson = False) -> None:
    """Print the file that `install` would write."""
    with errors_reported(as_json):
        made = this_plan(options or [])
        text = made.content.decode("utf-16" if made.content[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8")
        if as_json:
            print(json.dumps({"file": str(made.path), "content": text}))
        else:
            print(text.rstrip("\n"))
            print(f"`install` writes this to {made.path}", file=sys.stderr)


def this_plan(options: Sequence[str]) -> ServicePlan:
    """The plan for this system and user, with options of `meshwit up`. Raises CommandError."""
    system = _SYSTEMS.get(SYSTEM.name)
    if system is None:
        raise CommandError(f"there is no service for {SYSTEM.title}", "start it yourself: meshwit up --log")
    return plan(system, [sys.executable, "-m", "meshwit", "up", *checked_options(options)], _account())


def checked_options(options: Sequence[str]) -> list[str]:
    """The options, with the home folder of this process. Raises CommandError, or the error of `meshwit up`."""
    up = importlib.import_module("meshwit.cli.commands.up").app.built()
    given = up.make_context("meshwit up", list(options)).params
    for name, why in {
        "invite": "a token expires: join with it once, then the service needs none",
        "background": "a service already runs in the background",
        "child": "it is for background processes only",
        "as_json": "nobody would read the output",
    }.items():
        if given[name] and not (name == "invite" and "--invite" not in " ".join(options)):
            raise CommandError(f"--{name.removeprefix('as_')} cannot be used with a service", why)
    remaining = [option for option in options if option not in ("--plain", "--log")]
    home = os.environ.get("MESHWIT_HOME", "").strip()
    if home and given["home"] is None:
        remaining += ["--home", str(Path(home).expanduser().absolute())]
    return remaining


def _account() -> Account:
    user = getpass.getuser()
    if SYSTEM.name == "windows":
        user = f"{os.environ.get('USERDOMAIN', '.')}\\{user}"
        return Account(str(Path.home()), 0, user)
    uid = SYSTEM.user_id()
    screen = SYSTEM.name != "macos" or _output(["launchctl", "print", f"gui/{uid}"])[1] == 0
    return Account(str(Path.home()), uid, user, os.environ.get("XDG_CONFIG_HOME", ""), screen)


def _write(made: ServicePlan) -> None:
    path = Path(made.path)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(made.content)
    except OSError as error:
        raise CommandError(f"cannot write {path}: {error.strerror or error}", code=ExitCode.FAILED) from None


def _runs(made: ServicePlan) -> bool:
    """True if the system reports the service's peer as running."""
    output, code = _output(made.state)
    return code == 0 and made.running in output


def _run_commands(
    commands: Sequence[Sequence[str]], *, dry_run: bool, must: bool, hint: str = "", patience_s: float = 0.0
) -> list[Sequence[str]]:
    """Run commands one after another. Raises CommandError if one fails for `patience_s` and `must` is set."""
    until = time.monotonic() + patience_s
    for command in () if dry_run else commands:
        output, code = _output(command)
        while code and time.monotonic() < until:
            time.sleep(TRY_AGAIN_S)
            output, code = _output(command)
        if code and must:
            details = "\n".join(filter(None, (output.strip(), hint)))
            raise CommandError(f"`{shlex.join(command)}` failed with exit code {code}", details, ExitCode.FAILED)
    return list(commands)


def _output(command: Sequence[str]) -> tuple[str, int]:
    """The output of a command, and its exit code. Raises CommandError if the command does not exist."""
    try:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
    except FileNotFoundError:
        hint = "start the peer by other means of this system, with: meshwit up --log"
        raise CommandError(f"there is no `{command[0]}` here", hint, ExitCode.FAILED) from None
    except subprocess.TimeoutExpired:
        return f"it did not end within {COMMAND_TIMEOUT_S} s", 1
    return done.stdout, done.returncode


def _report(state: str, made: ServicePlan, done: Sequence[Sequence[str]], *, dry_run: bool, as_json: bool) -> None:
    if as_json:
        answer = {
            "state": "planned" if dry_run else state,
            "file": str(made.path),
            "commands": [list(each) for each in done],
        }
        print(json.dumps(answer))
        return
    if not dry_run:
        print(f"{state}: {made.path}", file=sys.stderr)
        if state == "installed" and made.hint and SYSTEM.name == "linux":
            print(made.hint, file=sys.stderr)
        return
    print(f"{'write' if state == 'installed' else 'remove'} {made.path}")
    for command in done:
        print(f"run {shlex.join(command)}")
