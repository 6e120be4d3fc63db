"""Cache what installed programs report about themselves, and query again when it is stale."""

import contextlib
import json
import logging
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from meshwit.files.atomic_write import open_atomically
from meshwit.plugins.programs.locations import Command, file_of
from meshwit.system import SYSTEM

_log = logging.getLogger(__name__)


def survey_program(
    name: str,
    commands: Iterable[Command],
    ask: Callable[[Command], Any],
    is_current: Callable[[Command, Any], bool] = lambda _command, _answer: True,
) -> list[tuple[Command, Any]]:
    """The commands of a program, each with its answer; those that gave none are left out.

    Args:
        name: of the program.
        commands: see `places.installed_commands`.
        ask: starts a program for its answer, something that JSON can hold. Raises OSError or RuntimeError.
        is_current: checks a stored answer for changes that the file of the program does not show.
    """
    store = SYSTEM.cache_folder() / "programs" / f"{name}.json"
    known: dict[str, Any] = {}
    with contextlib.suppress(OSError, ValueError):
        known = dict(json.loads(store.read_bytes()))
    found: list[tuple[Command, Any]] = []
    for command in commands:
        key = "\n".join(command)
        try:
            file = file_of(command)
            status = file.stat()
            stamp = [status.st_size, status.st_mtime_ns, str(file)]
            if known.get(key, [None])[0] != stamp or not is_current(command, known[key][1]):
                known[key] = [stamp, ask(command)]
        except (OSError, RuntimeError) as reason:  # asked again next time: a library may be missing
            _log.warning("%s cannot be used: %s", " ".join(command), reason)
            continue
        found.append((command, known[key][1]))
    _write(store, known)
    return found


def _write(store: Path, known: dict[str, Any]) -> None:
    text = json.dumps(known)
    with contextlib.suppress(OSError):
        if store.exists() and store.read_text(encoding="utf-8") == text:
            return
        store.parent.mkdir(parents=True, exist_ok=True)
        with open_atomically(store) as file:
            file.write(text.encode())
