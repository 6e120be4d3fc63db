"""Files that a job writes: an error if two items of a parallel step write the same one, and a note if a loop does."""

from __future__ import annotations

from collections import Counter
from pathlib import PurePath
from typing import Any, Final

from meshwit.lang import program as ir
from meshwit.lang.frames import Branch
from meshwit.lang.tree import Span
from meshwit.lang.wishes import CallWish, failed_at

NOTED_MAX: Final = 100_000
"""Files that are remembered for one job."""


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
