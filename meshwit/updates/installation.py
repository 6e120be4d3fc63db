"""Installs a staged update in the process of a peer that has just stopped.

This code stays in memory while its files are replaced, so it must import nothing later. The process then starts
whichever version is installed, and so keeps its terminal or service.
"""

import os
import subprocess
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from importlib import metadata
from pathlib import Path
from typing import Final

from meshwit.plugins.wheels import InstallError, install_packages
from meshwit.system import SYSTEM
from meshwit.updates.locked_files import keep_commands, unlock_libraries
from meshwit.updates.staging import TRIAL_VARIABLE, StagingFolder

START_WITHIN_S: Final = 180


def install_update(peer: str, command: Sequence[str]) -> None:
    """Install, try the `command` that starts the peer, and record the outcome. Never raises."""
    folder, before = StagingFolder(peer), _pins()
    try:
        folder.set_failure("was interrupted while it installed the update")
        if not SYSTEM.can_remove_open_files:
            unlock_libraries()
    except OSError as reason:
        failure = f"could not begin the installation: {reason}"
    else:
        failure = _install_or_restore(folder, command, before)
    with suppress(OSError):
        folder.set_failure(failure or "has installed the update, but another meshwit comes first in its Python path")


def _install_or_restore(folder: StagingFolder, command: Sequence[str], pins: set[str]) -> str:
    """Return why the update failed; empty if it did not."""
    try:
        _install_wheel(folder.find_wheel("new"), with_dependencies=True)
        _try_start(command)
    except (InstallError, OSError) as reason:
        old = folder.find_wheel("old")
        try:
            _install_wheel(old, with_dependencies=False)
            if replaced := pins - _pins():
                install_packages("--no-deps", *sorted(replaced))
        except (InstallError, OSError) as worse:
            return f"failed ({reason}), and so did the rollback from {old}: {worse}"
        return f"was rolled back: {reason}"
    return ""


def _install_wheel(wheel: Path, *, with_dependencies: bool) -> None:
    with nullcontext(wheel) if SYSTEM.can_remove_open_files else keep_commands(wheel) as prepared:
        install_packages("--no-deps", "--force-reinstall", str(prepared))
        if with_dependencies:
            install_packages(str(prepared))


def _pins() -> set[str]:
    return {f"{each.name}=={each.version}" for each in metadata.distributions() if each.read_text("METADATA")}


def _try_start(command: Sequence[str]) -> None:
    options = SYSTEM.python_options(os.environ | {TRIAL_VARIABLE: "1"}, detached=False)
    try:
        done = subprocess.run(command, input=b"", capture_output=True, timeout=START_WITHIN_S, **options)
    except subprocess.TimeoutExpired:
        raise InstallError(f"the new version did not start within {START_WITHIN_S} s") from None
    if done.returncode:
        lines = (done.stderr or done.stdout).decode(errors="replace").strip().splitlines()[-2:]
        raise InstallError(f"the new version did not start: {' '.join(lines)[-400:]}")
