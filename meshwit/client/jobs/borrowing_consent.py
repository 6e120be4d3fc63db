"""What a user is shown before work leaves the mesh."""

import contextlib
import sys
from collections.abc import Iterable
from typing import Final

from meshwit.client import console
from meshwit.client.errors import CommandError
from meshwit.model.job_options import JobOptions
from meshwit.peer.control.runtime_file import home_folder
from meshwit.reporting.borrowed_work import file_lines

NOTICE: Final = (
    "With --borrow, people outside your mesh can read and keep this work: its script or commands, its input files and "
    "its results. Add --plan to list the files first."
)
NEEDS_PEER: Final = "only a peer can borrow", "start it with `meshwit up`, and leave out --here"
_SEEN_FILE: Final = "borrowing-confirmed"


def confirm_borrowing(queue: JobOptions) -> None:
    """Show the notice until a user has confirmed it at a terminal. Raises CommandError if they decline."""
    if not queue.borrow or (seen := home_folder() / _SEEN_FILE).exists():
        return
    console.say(NOTICE)
    if console.is_interactive():
        console.say("Borrow? [y/N] ", end="")
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            raise CommandError("nothing was started")
        with contextlib.suppress(OSError):
            seen.touch()


def show_plan(files: Iterable[object], queue: JobOptions, besides: str) -> None:
    """Print the files that other devices would get, and what lenders learn `besides`."""
    verb = "would leave the mesh" if queue.borrow else "would go to other devices of the mesh"
    console.show("\n".join(file_lines(files, verb)) or f"no files {verb}")
    if queue.borrow:
        console.show(f"lenders can also read {besides}")
