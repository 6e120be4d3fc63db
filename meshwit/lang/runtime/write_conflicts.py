"""Detect two items of a parallel step writing the same file."""

from pathlib import PurePath

from meshwit.lang import compiled_script as ir
from meshwit.lang.runtime.commands import failure_at
from meshwit.lang.runtime.frames import Branch
from meshwit.lang.syntax.tree import Span


def written_path(node: ir.Invoke) -> int | None:
    """The position of the argument that names the file that a call writes; None for calls that replace no file."""
    return node.find_argument(node.activity.writes) if node.activity.writes else None


def claim_file(branch: Branch | None, path: object, span: Span, activity: str) -> None:
    """Raises Failed if another item of a parallel step writes the same file, of which only the last would stay."""
    if not isinstance(path, str):
        return
    name = PurePath(path)
    while branch is not None:
        if branch.group.many and (other := branch.group.files.setdefault(name, branch.index)) != branch.index:
            raise failure_at(
                span, f'item {other} writes the file "{path}" too: give each item a path of its own', activity
            )
        branch = branch.outer
