"""Finds the running peer of this device for a command, and reports the errors of that peer."""

from __future__ import annotations

import contextlib
import json
import shlex
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Annotated, Final

import click

from meshwit.cli.command_line import Option
from meshwit.cli.output.terminal import harmless
from meshwit.client.connection.control_client import ControlClient, NoAnswerError, RunningPeer, find_all
from meshwit.client.connection.waiting_peers import waiting
from meshwit.client.device.peer_names import pick, shown
from meshwit.client.errors import CommandError, ExitCode
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.runtime_file import home_folder
from meshwit.peer.trust.errors import TrustError
from meshwit.peer.trust.file_lock import LOCK_FILE, FileLock

Home = Annotated[
    Path | None,
    Option("--home", metavar="FOLDER", help="Configuration folder; by default MESHWIT_HOME or the user's own."),
]
On = Annotated[str, Option("--on", metavar="NAME", help="Name of the peer on this device, if several run.")]
AsJson = Annotated[bool, Option("--json", help="Print one JSON object.")]
Yes = Annotated[bool, Option("--yes", "-y", help="Do not ask for confirmation.")]

GONE_WITHIN_S: Final = 15.0
PROCESS_GONE_WITHIN_S: Final = 3.0
"""Short, since the process may continue after its peer has stopped: it may be a command that runs a job."""


def reach(home: Path | None = None, on: str = "", or_else: str = "") -> RunningPeer:
    """The running peer. Raises CommandError if there is none, or several and none of them is named.

    Args:
        home: the folder of the configuration.
        on: name of the peer.
        or_else: an alternative to a name, for the hint.
    """
    running, silent = find_all(home)
    if on:
        names = [one.mesh.me for one in running]
        me = pick(on, names, "peer runs on this device")
        return next(one for one in running if one.mesh.me is me)
    if len(running) == 1:
        return running[0]
    if running:
        names_text = ", ".join(sorted(shown(one.mesh.me.name) for one in running))
        hint = f"choose one: --on {shlex.quote(running[0].mesh.me.name)}{or_else}"
        raise CommandError(f"several peers run on this device: {names_text}", hint)
    if silent:
        hint = f"if this persists, end its process: {silent[0].pid}"
        raise CommandError(silent[0].reason, hint, ExitCode.FAILED)
    if waiting(home_folder(home)):
        hint = "on a member: meshwit approve; or here, to type a code instead: meshwit up"
        raise CommandError("the peer of this device is still waiting to join a mesh", hint, ExitCode.FAILED)
    raise CommandError("no peer is running on this device", "start one: meshwit up", ExitCode.FAILED)


@contextlib.contextmanager
def errors_reported(as_json: bool) -> Iterator[None]:
    """Turn errors of the peer into errors of the command; with `--json` print them on stdout too."""
    try:
        try:
            yield
        except PeerError as error:
            raise CommandError(harmless(error.message), harmless(error.hint), ExitCode.FAILED) from None
    except CommandError as error:
        if as_json:
            print(json.dumps({"error": {"message": error.message, "hint": error.hint}}))
        raise


def confirmed(question: str, yes: bool) -> None:
    """Ask on stderr. Raises CommandError if the answer is no, or nobody can answer."""
    if yes:
        return
    try:
        sure = click.confirm(question, err=True)
    except click.Abort:  # Ctrl-C or EOF
        print(file=sys.stderr)
        if sys.stdin.isatty():
            raise CommandError("nothing was done", code=ExitCode.CANCELLED) from None
        raise CommandError("nobody answered, so nothing was done", "to confirm beforehand: --yes") from None
    if not sure:
        raise CommandError("nothing was done", code=ExitCode.CANCELLED)


def stop(client: ControlClient, ask: Callable[[], object]) -> object:
    """Send a request that stops the peer, wait until the peer is gone, and return its answer. Raises CommandError."""
    answer: object = None
    with contextlib.suppress(NoAnswerError):  # it may stop before it has answered
        answer = ask()
    if not _gone(lambda: client.stopped_serving(), GONE_WITHIN_S):
        hint = f"end its process: {client.runtime.pid}"
        raise CommandError(f"the peer has not stopped within {GONE_WITHIN_S:g} s", hint, ExitCode.FAILED)
    with contextlib.suppress(TrustError):  # or the next peer would start alongside this one
        _gone(lambda: FileLock.is_free(client.folder / LOCK_FILE), GONE_WITHIN_S)
    _gone(lambda: not client.process_lives(), PROCESS_GONE_WITHIN_S)
    return answer


def _gone(is_gone: Callable[[], bool], within_s: float) -> bool:
    until = time.monotonic() + within_s
    while not is_gone():
        if time.monotonic() > until:
            return False
        time.sleep(0.05)
    return True
