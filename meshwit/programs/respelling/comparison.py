"""Finds out whether the result of a program depends on how its absolute paths are spelled.

Nothing shows what a program does with an argument besides opening it. It may draw the path into an image, hash it, or
take its third folder for a label. So a worker process makes its first such run twice, in two copies, and the result
counts only if both agree. A result that differs for any other reason, such as a date, looks the same.
"""

import itertools
from typing import Final

from meshwit.blob import BlobSource
from meshwit.programs.messages import RunReply, RunRequest
from meshwit.workspace.entries import Content, open_content
from meshwit.workspace.path_kinds import classify_by_names
from meshwit.workspace.paths import display_path

COMPARED_S_MAX: Final = 30.0
"""A longer run counts unchecked. It would delay its job by as much, and its log rarely is the same twice."""
VERDICTS_MAX: Final = 64
_CAUSES: Final = "in a second copy, so it uses an absolute path as text, or has a date or random number"


class SpellingVerdicts:
    """What the comparisons of one worker process have shown. The runs of a job are alike, so one is enough."""

    def __init__(self) -> None:
        self._differences: dict[tuple[str, str], str] = {}

    def recall(self, request: RunRequest) -> str | None:
        """Return the `find_difference` of a like run; None if there was no comparison."""
        return self._differences.get((request.job, request.usage))

    def add(self, request: RunRequest, difference: str) -> None:
        """Note the result of a comparison."""
        self._differences[request.job, request.usage] = difference
        if len(self._differences) > VERDICTS_MAX:
            del self._differences[next(iter(self._differences))]


def is_worth_comparing(reply: RunReply) -> bool:
    """A run without a result has only effects elsewhere, such as an upload, which a second run would repeat."""
    return bool(reply.stdout or reply.changes) and not reply.failure and reply.seconds <= COMPARED_S_MAX


def have_same_inputs(first: RunReply, second: RunReply) -> bool:
    """On the caller's device, a copy gets the files as they are now, and another run may just have changed one."""
    seen = second.findings.seen
    return all(seen.get(path, entry).version == entry.version for path, entry in first.findings.seen.items())


def find_difference(first: RunReply, second: RunReply, store: BlobSource) -> str:
    """Return how a successful run differs in its second copy, which completes "it ..."; empty if it does not.

    Standard error does not count, since it often has times, nor does tool state such as bytecode. Raises OSError.
    """
    if second.failure:
        return "failed in a second copy, where its absolute paths had another spelling"
    if not _are_equal(first.stdout, second.stdout, store):
        return f"printed something else {_CAUSES}"
    changed = first.changes.keys() | second.changes.keys()
    for path in sorted(itertools.filterfalse(classify_by_names(changed).is_tool_state, changed)):
        one, other = first.changes.get(path), second.changes.get(path)
        if not (one and other and one.kind is other.kind and _are_equal(one.content, other.content, store)):
            return f"changed {display_path(path)} in another way {_CAUSES}"
    return ""


def _are_equal(one: Content | None, other: Content | None, store: BlobSource) -> bool:
    """A reply has room for only some of its small files, and stores the others."""
    if one is None or other is None or type(one) is type(other):
        return one == other
    inline, stored = (one, other) if isinstance(one, bytes) else (other, one)
    assert isinstance(inline, bytes)
    with open_content(stored, store) as file:
        return file.read(len(inline) + 1) == inline
