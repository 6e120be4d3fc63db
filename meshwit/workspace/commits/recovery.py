"""Reverses a half-applied transaction as soon as its process is killed. As a program, it takes the lock file."""

import contextlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from meshwit.system import SYSTEM
from meshwit.workspace.commits.journal import recover
from meshwit.workspace.commits.journal_folders import lock_path
from meshwit.workspace.commits.sync_groups import sync_all_groups


@contextlib.contextmanager
def recovery_after_kill(folder: Path) -> Iterator[None]:
    """Watch this process from a shell. Without one, the next job in the folder, or `meshwit undo`, recovers it."""
    if os.sep != "/" or not (shell := shutil.which("sh")):
        yield
        return
    # A normal end sends a line. A kill only closes the pipe, so `read` fails, and only then is Python started.
    script = 'read _ || exec "$1" -P -m "$2" "$0"'
    watcher = subprocess.Popen(
        [shell, "-c", script, lock_path(folder), sys.executable, __spec__.name],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        **SYSTEM.own_group_options,
    )
    try:
        yield
    finally:
        sync_all_groups()
        watcher.communicate(b"\n")


if __name__ == "__main__":
    recover([Path(sys.argv[1])])
