"""Before a peer starts: names the step that would give its device the file view, and offers to take Ubuntu's."""

import contextlib
import os
import select
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from meshwit.client import console
from meshwit.lazy import lazy_module
from meshwit.workspace.file_view.availability import is_wanted

_launching = lazy_module("meshwit.system.mounting.launcher_client")  # these exist only on Linux
_remedies = lazy_module("meshwit.system.mounting.remedies")
_termios = lazy_module("termios")

DECLINED_FILE: Final = "view-declined"
ANSWER_S_MAX: Final = 60.0
"""A peer may start on a terminal that nobody watches, as after an update. If lower, there is no time to read."""


def advise_on_view(home: Path, *, may_ask: bool) -> None:
    """Say nothing unless one step is known to help. Whoever has declined the offer is not asked again."""
    if not (is_wanted(os.environ) and (obstacle := _launching.probe_views().obstacle)):
        return
    if not (remedy := _remedies.find_remedy(obstacle)).advice:
        return
    console.say(f"this device has no file view, so its tasks use copies and its own programs: {obstacle}")
    if may_ask and remedy.steps and shutil.which("sudo") and not (home / DECLINED_FILE).exists():
        console.say(f"to {remedy.advice}, meshwit can run this with sudo:")
        for step in remedy.steps:
            console.say(f"  {step}")
        if _confirm("this lifts a protection of the system, until you delete those files. Apply it? [y/N] "):
            _apply(remedy.command)
            return
        with contextlib.suppress(OSError):
            home.mkdir(0o700, parents=True, exist_ok=True)
            (home / DECLINED_FILE).touch()
    console.say(f"to get the view, {remedy.describe()}")


def _confirm(question: str) -> bool:
    _termios.tcflush(sys.stdin, _termios.TCIFLUSH)  # what was typed or pasted before the question is no answer
    console.say(question, end="")
    if not select.select([sys.stdin], [], [], ANSWER_S_MAX)[0]:
        console.say("no answer")
        return False
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _apply(command: list[str]) -> None:
    code = subprocess.call(command)
    _launching.probe_views.cache_clear()
    if code:
        console.say(f"sudo ended with exit code {code}; the peer starts without a view")
    elif obstacle := _launching.probe_views().obstacle:
        console.say(f"the change was applied, but there is still no view: {obstacle}")
    else:
        console.say("this device now has the file view")
