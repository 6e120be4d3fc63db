"""Files that a job writes: an error if two items of a parallel step write the same one, a note if a loop does,
and those that it has read before."""

from __future__ import annotations

import posixpath
from collections import Counter
from pathlib import PurePath
from typing import Any, Final

from meshwit.lang import program as ir
from meshwit.lang.frames import Branch
from meshwit.lang.task_packing import activities_in
from meshwit.lang.tree import Span
from meshwit.lang.wishes import CallWish, StepWish, failed_at

NOTED_MAX: Final = 100_000
"""Files that are remembered for one job."""
STEP_ITEMS_MAX: Final = 10_000
"""Of one Grid step; more would hold up its leader."""
_REMOVING: Final = ("Files.Move", "Files.Delete")


def written_path(node: ir.Invoke) -> int | None:
    """The position of the argument that names the file that a call writes; None for calls that replace no file."""
    if not (node.activity.local and node.activity.effect):
        return None
    names = [parameter.name for parameter in node.activity.forms[node.form].parameters]
    return names.index("path") if "path" in names and "target" not in names else None


def claim_file(branch: Branch | None, path: object, span: Span, activity: str) -> None:
    """Raises Failed if another item of a parallel step writes the same file, of which only the last would stay."""
    if not isinstance(path, str):
        return
    name = PurePath(path)
    while branch is not None:
        if branch.group.many and (other := branch.group.files.setdefault(name, branch.index)) != branch.index:
            raise failed_at(
                span, f'item {other} writes the file "{path}" too: give each item a path of its own', activity
            )
        branch = branch.outer


class RewrittenFiles:
    """Counts how often each call of a script writes the same file: only what it writes last stays.

    That may be meant, as with a file that tells how far a job is. It may also be the end of a photo.
    """

    def __init__(self) -> None:
        self._written: Counter[tuple[Span, str]] = Counter()

    def called(self, wish: CallWish) -> None:
        """Note a call."""
        at = written_path(wish.call)
        path: Any = None if at is None else wish.arguments[at]
        if isinstance(path, str) and len(self._written) < NOTED_MAX:
            self._written[wish.span, str(PurePath(path))] += 1

    def found(self) -> dict[str, int]:
        """The files that one call wrote more than once, and how often."""
        return {path: count for (_, path), count in self._written.items() if count > 1}


class ChangedInputs:
    """Finds the files that a script moves, deletes, or reads and then writes: to run that part again would change them
    a second time.

    Attributes:
        found: their paths.
    """

    def __init__(self) -> None:
        self.found: dict[str, None] = {}
        self._read: set[str] = set()

    def wished(self, wish: CallWish | StepWish) -> None:
        """Note a call or a Grid step, whose items count as paths where a variable names the file."""
        for call in [wish.call] if isinstance(wish, CallWish) else reversed(activities_in(wish.task)):
            activity = call.activity
            names = [each.name for each in activity.forms[call.form].parameters] if activity.local else []
            if "path" not in names or len(self.found) >= NOTED_MAX:
                continue
            at = names.index("path")
            if isinstance(wish, CallWish):
                values = [wish.arguments[at]]
            else:
                values = wish.items[:STEP_ITEMS_MAX] if isinstance(call.arguments[at], ir.Load) else []
            paths = (posixpath.normpath(each) for each in values if isinstance(each, str))
            if activity.name in _REMOVING:
                self.found |= dict.fromkeys(paths)
            elif written_path(call) is not None:
                self.found |= dict.fromkeys(filter(self._read.__contains__, paths))
            elif not activity.effect and len(self._read) < NOTED_MAX:
                self._read.update(paths)
