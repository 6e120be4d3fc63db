"""Install, remove and inspect the service that starts the peer at login."""

import getpass
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.client.errors import CommandError, ExitCode
from meshwit.peer.control.peer_options import SERVICE_VARIABLE
from meshwit.system import SYSTEM
from meshwit.system.file_replacement import remove_file
from meshwit.system.login_services import Account, ServicePlan, System, peer_variables, plan

COMMAND_TIMEOUT_S: Final = 60
TRY_AGAIN_S: Final = 1.0
_SYSTEMS: Final[dict[str, System]] = {"linux": "linux", "macos": "macos", "windows": "windows"}


class ServiceStatus(NamedTuple):
    """The state of the service; `output` is the system's own description."""

    installed: bool
    running: bool
    file: str
    output: str


def install_service(service: ServicePlan, *, dry_run: bool = False) -> list[Sequence[str]]:
    """Write the service's file and start it. Returns the system commands. Raises CommandError."""
    if not dry_run:
        _write(service)
    done = _run_commands(service.prepare, dry_run=dry_run, must=False)
    return done + _run_commands(
        service.install, dry_run=dry_run, must=True, hint=service.hint, patience_s=service.patience_s
    )


def remove_service(service: ServicePlan, *, dry_run: bool = False) -> list[Sequence[str]]:
    """Stop the service and delete its file. Returns the system commands. Raises CommandError."""
    if not dry_run and not Path(service.path).exists():
        raise CommandError("the service is not installed", f"there is no {service.path}", ExitCode.FAILED)
    done = _run_commands(service.stop, dry_run=dry_run, must=False)
    if not dry_run:
        remove_file(Path(service.path))
    return done + _run_commands(service.after_removal, dry_run=dry_run, must=False)


def service_status(service: ServicePlan) -> ServiceStatus:
    """Ask the system about the service. Raises CommandError."""
    installed = Path(service.path).exists()
    output = _capture_output(service.status)[0] if installed else ""
    return ServiceStatus(installed, installed and _is_running(service), str(service.path), output)


def plan_service(options: Sequence[str]) -> ServicePlan:
    """The plan for this system and user, with options of `meshwit up`. Raises CommandError."""
    system = _SYSTEMS.get(SYSTEM.name)
    if system is None:
        raise CommandError(f"there is no service for {SYSTEM.title}", "start it yourself: meshwit up --log")
    account = _account()._replace(variables=(*peer_variables(os.environ), (SERVICE_VARIABLE, "1")))
    return plan(system, [sys.executable, "-m", "meshwit", "up", *options], account)


def _account() -> Account:
    user = getpass.getuser()
    if SYSTEM.name == "windows":
        user = f"{os.environ.get('USERDOMAIN', '.')}\\{user}"
        return Account(str(Path.home()), 0, user)
    uid = SYSTEM.user_id()
    screen = SYSTEM.name != "macos" or _capture_output(["launchctl", "print", f"gui/{uid}"])[1] == 0
    return Account(str(Path.home()), uid, user, os.environ.get("XDG_CONFIG_HOME", ""), screen)


def _write(made: ServicePlan) -> None:
    path = Path(made.path)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o600)
        path.chmod(0o600)  # the address of an index or proxy may contain a password
        path.write_bytes(made.content)
    except OSError as error:
        raise CommandError(f"cannot write {path}: {error.strerror or error}", code=ExitCode.FAILED) from None


def _is_running(made: ServicePlan) -> bool:
    """True if the system reports the service's peer as running."""
    output, code = _capture_output(made.state)
    return code == 0 and made.running in output


def _run_commands(
    commands: Sequence[Sequence[str]], *, dry_run: bool, must: bool, hint: str = "", patience_s: float = 0.0
) -> list[Sequence[str]]:
    """Run commands one after another. Raises CommandError if one fails for `patience_s` and `must` is set."""
    until = time.monotonic() + patience_s
    for command in () if dry_run else commands:
        output, code = _capture_output(command)
        while code and time.monotonic() < until:
            time.sleep(TRY_AGAIN_S)
            output, code = _capture_output(command)
        if code and must:
            details = "\n".join(filter(None, (output.strip(), hint)))
            raise CommandError(f"`{shlex.join(command)}` failed with exit code {code}", details, ExitCode.FAILED)
    return list(commands)


def _capture_output(command: Sequence[str]) -> tuple[str, int]:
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
