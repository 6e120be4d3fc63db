"""Installs a staged update in the process of a peer that has just stopped.

This code stays in memory while its files are replaced, so it must import nothing later. The process then executes
whichever version is installed, and so keeps its terminal or service.
"""

import contextlib
import os
import subprocess
from collections.abc import Sequence
from importlib import metadata
from pathlib import Path
from typing import Final

from meshwit.plugins.wheels import InstallError, install_packages
from meshwit.updates.staging import INSTALLING, TRIAL_VARIABLE, UPDATED, set_state, staging_folder

START_WITHIN_S: Final = 180


def install_update(peer: str, command: Sequence[str]) -> None:
    """Install, try the `command` that starts the peer, and record the result. Never raises."""
    folder, before, state = staging_folder(peer), _pins(), UPDATED
    try:
        set_state(peer, INSTALLING)
        wheel = _install_wheel(folder / "new")
        install_packages(wheel)  # its dependencies
        _try_start(command)
    except (InstallError, OSError) as reason:
        state = f"was rolled back: {reason}"
        try:
            _install_wheel(folder / "old")
            if replaced := before - _pins():
                install_packages("--no-deps", *sorted(replaced))
        except (InstallError, OSError) as worse:
            state = f"failed ({reason}), and so did the rollback from {folder / 'old'}: {worse}"
    with contextlib.suppress(OSError):
        (folder / "state").unlink()  # even on a full disk, the peer must not try again
        set_state(peer, state)


def _install_wheel(folder: Path) -> str:
    wheel = str(next(folder.glob("*.whl"), folder))
    install_packages("--no-deps", "--force-reinstall", wheel)
    return wheel


def _pins() -> set[str]:
    return {f"{each.name}=={each.version}" for each in metadata.distributions() if each.read_text("METADATA")}


def _try_start(command: Sequence[str]) -> None:
    try:
        done = subprocess.run(
            command, env=os.environ | {TRIAL_VARIABLE: "1"}, input=b"", capture_output=True, timeout=START_WITHIN_S
        )
    except subprocess.TimeoutExpired:
        raise InstallError(f"the new version did not start within {START_WITHIN_S} s") from None
    if done.returncode:
        lines = (done.stderr or done.stdout).decode(errors="replace").strip().splitlines()[-2:]
        raise InstallError(f"the new version did not start: {' '.join(lines)[-400:]}")
