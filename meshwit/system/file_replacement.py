"""Files that one program replaces or removes while others read them.

Windows refuses to replace or remove an open file, and to open one that is being replaced. Our own readers hold a file
only briefly, so each operation is retried there for about half a second. A virus scanner can hold a new file for much
longer, so operations on the results of tasks use `await_release`.
"""

import os
import random
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from meshwit.system import SYSTEM

HELD_S_MAX: Final = 60.0
"""As long as the package graceful-fs waits for scanners. A file that a person keeps open delays a job by this time."""
_ROUNDS: Final = 50
_TRIES_PER_ROUND: Final = 4
_WAIT_MAX_S: Final = 0.02
_RANDOM: Final = random.Random()
"""A generator of its own, because the user's code may have seeded the shared one."""


def replace_file(source: Path | str, target: Path) -> None:
    """Rename `source` to `target`, atomically. Raises OSError."""
    _retry(lambda: os.replace(source, target))


def await_release[T](call: Callable[[], T], *paths: Path) -> T:
    """The result of a call, which is repeated while Windows refuses it and a program holds one of these files."""
    deadline = time.monotonic() + HELD_S_MAX
    while True:
        try:
            return _retry(call)
        except PermissionError:
            if SYSTEM.can_remove_open_files:
                raise
            if time.monotonic() > deadline or not any(map(SYSTEM.is_held, paths)):
                return call()  # the file may have been released just now


def replace_when_released(source: Path, target: Path) -> None:
    """`replace_file` for the result of a task. Raises OSError."""
    await_release(lambda: os.replace(source, target), source, target)


def replace_with_same_content(source: Path | str, target: Path) -> None:
    """`replace_file` for a target that is named by its content, and that another process may have just written.

    Its readers can keep it open for long, so a complete target counts as success. Raises OSError.
    """
    try:
        replace_file(source, target)
    except PermissionError:
        if not target.is_file() or target.stat().st_size != os.path.getsize(source):
            replace_when_released(Path(source), target)
        else:
            await_release(Path(source).unlink, Path(source))


def remove_file(path: Path) -> None:
    """Remove a file if it exists. Raises OSError."""
    _retry(lambda: path.unlink(missing_ok=True))


def read_start(path: Path, bytes_max: int) -> bytes:
    """The first bytes of a file. Raises OSError."""
    with open_for_reading(path) as file:
        return file.read(bytes_max)


def open_for_reading(path: Path) -> BinaryIO:
    """Open a file, although Windows refuses that while another process renames it or sets its time. Raises OSError."""
    return _retry(lambda: path.open("rb"))


def _retry[T](call: Callable[[], T]) -> T:
    """The result of the call, repeated while Windows refuses it.

    A wait tends to end together with that of a reader that polls, which then has the file open. So each round has
    several tries without a wait, and the waits differ.
    """
    for _ in range(0 if SYSTEM.can_remove_open_files else _ROUNDS):
        for _ in range(_TRIES_PER_ROUND):
            with suppress(PermissionError):
                return call()
        time.sleep(_RANDOM.uniform(0, _WAIT_MAX_S))
    return call()
