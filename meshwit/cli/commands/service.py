"""`meshwit service`: start the peer whenever its owner logs in (systemd, launchd, Task Scheduler)."""

import importlib
import json
import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any

import click

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.local_peer import AsJson, report_errors
from meshwit.cli.output.terminal import sanitize
from meshwit.client import console
from meshwit.client.device.login_service import (
    install_service,
    plan_service,
    remove_service,
    service_status,
)
from meshwit.client.device.service_handover import examine_service, find_previous_peer, hand_over, list_reached
from meshwit.client.errors import CommandError, ExitCode
from meshwit.client.render.package_setup import set_up_blender
from meshwit.system import SYSTEM
from meshwit.system.login_services import ServicePlan

app = CommandLine(no_args_is_help=True)


Options = Annotated[list[str] | None, Argument(metavar="[-- OPTIONS]", help="Options of `meshwit up`: -- --slots 4.")]
DryRun = Annotated[bool, Option("--dry-run", help="Show what would be done, without doing it.")]


@app.group()
def service() -> None:
    """Start the peer automatically at login, using systemd, launchd or Windows Task Scheduler."""


@app.command("install")
def install(options: Options = None, dry_run: DryRun = False, as_json: AsJson = False) -> None:
    """Install the service for this user and start it in place of a running peer. Run it again to change options."""
    with report_errors(as_json):
        made = plan_service(check_options(options or []))
        home = _parse(options or [])["home"]
        if not dry_run:
            set_up_blender()  # here, the user sees its progress
        previous = None if dry_run else find_previous_peer(home)
        if previous is not None:
            previous.check_protocol()  # the handover relies on its locks and answers
        reached = list_reached(previous)
        done = install_service(made, dry_run=dry_run)
        if previous is not None:
            hand_over(previous, lambda: service_status(made).running)
        _report("installed", made, done, dry_run=dry_run, as_json=as_json)
        if made.lacks_terminal_rights and not dry_run:
            console.say("a service lacks some rights of your terminal; `meshwit doctor` checks them at any time")
            for finding in examine_service(home, reached):
                lines = finding.what, finding.why, finding.do and f"to do: {finding.do}"
                console.say(sanitize(f"{finding.state}: " + "\n      ".join(filter(None, lines))))


@app.command("remove")
def remove(dry_run: DryRun = False, as_json: AsJson = False) -> None:
    """Stop and remove the service; the device stays a member of its mesh."""
    with report_errors(as_json):
        made = plan_service([])
        done = remove_service(made, dry_run=dry_run)
        _report("removed", made, done, dry_run=dry_run, as_json=as_json)


@app.command("status")
def status(as_json: AsJson = False) -> None:
    """Show whether the service is installed and running."""
    with report_errors(as_json):
        found = service_status(plan_service([]))
    if as_json:
        console.show(json.dumps(found._asdict()))
    elif found.installed:
        console.show(found.output.rstrip())
        if not found.running:
            console.say("the service is installed, but its peer is not running")
    else:
        console.say("the service is not installed; install it: meshwit service install")
    if not found.running:
        raise click.exceptions.Exit(ExitCode.FAILED)


@app.command("print")
def print_file(options: Options = None, as_json: AsJson = False) -> None:
    """Print the file that `install` would write."""
    with report_errors(as_json):
        made = plan_service(check_options(options or []))
        text = made.content.decode("utf-16" if made.content[:2] in (b"\xff\xfe", b"\xfe\xff") else "utf-8")
        if as_json:
            console.show(json.dumps({"file": str(made.path), "content": text}))
        else:
            console.show(text.rstrip("\n"))
            console.say(f"`install` writes this to {made.path}")


def check_options(options: Sequence[str]) -> list[str]:
    """The options, with the home folder of this process. Raises CommandError, or the error of `meshwit up`."""
    given = _parse(options)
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


def _parse(options: Sequence[str]) -> dict[str, Any]:
    up = importlib.import_module("meshwit.cli.commands.up").app.build()
    return dict(up.make_context("meshwit up", list(options)).params)


def _report(state: str, made: ServicePlan, done: Sequence[Sequence[str]], *, dry_run: bool, as_json: bool) -> None:
    if as_json:
        answer = {
            "state": "planned" if dry_run else state,
            "file": str(made.path),
            "commands": [list(each) for each in done],
        }
        console.show(json.dumps(answer))
        return
    if not dry_run:
        console.say(f"{state}: {made.path}")
        if state == "installed" and made.hint and SYSTEM.name == "linux":
            console.say(made.hint)
        return
    console.show(f"{'write' if state == 'installed' else 'remove'} {made.path}")
    for command in done:
        console.show(f"run {shlex.join(command)}")
