"""What a lender can return of a run, and how its reply is brought into the form that our own devices give. Core.

A lender is judged only by its output and by the data in the job's folder. So nothing else of it may be applied. Its
replies are released only after some of the same runs have counted on the members, which shows how the job uses files.
"""

import posixpath
from collections.abc import Callable, Container

from msgspec.structs import replace

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.workspace.commits.tool_state import select_tool_state
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.entries import ABSENT_ENTRY, Entries, EntryKind
from meshwit.workspace.path_kinds import classify_by_names, is_by_product
from meshwit.workspace.paths import display_path


def select_judged(changes: Entries) -> Entries:
    """Return the changes by which two runs are compared."""
    state = select_tool_state(changes, classify_by_names(changes))
    return {path: change for path, change in changes.items() if not (path.startswith(b"/") or path in state)}


class BorrowedRuns:
    """Learns from the members' runs how one job uses files, and checks the lenders' runs against that."""

    def __init__(self) -> None:
        self._has_reported = False
        self._appended: set[bytes] = set()
        self._appended_types: set[bytes] = set()
        self._by_product = self._outside = b""

    def learn(self, attempt: Attempt) -> None:
        """Note an attempt of a member."""
        for path, change in attempt.changes.items():
            if change.kind is EntryKind.FOLDER or not (attempt.kinds and attempt.kinds.is_data(path)):
                continue
            if is_by_product(path):
                self._by_product = path
            elif path.startswith(b"/"):
                self._outside = path
            elif change.kind is EntryKind.APPENDED:
                self._appended_types.add(find_file_type(path))
                if path in attempt.append_only:
                    self._appended.add(path)

    def take_unreturned(self) -> bytes:
        """Return a setting or a temporary file that the members' runs change, but only once."""
        path = b"" if self._has_reported else self._by_product
        self._has_reported |= bool(path)
        return path

    def adapt(self, attempt: Attempt, list_headless: Callable[[Entries], Container[bytes]]) -> Attempt | Discard:
        """Return a lender's attempt with its appends marked as such, unless it cannot count.

        Args:
            list_headless: selects the appends that do not repeat the first line of their file.
        """
        if self._outside:
            detail = f"ran at a lender, which cannot return files such as {display_path(self._outside)}"
            return Discard(DiscardReason.OUTSIDE, detail, [self._outside])
        if unchecked := self._find_unchecked(attempt):
            detail = f"returned {display_path(unchecked)} from a lender in a way that cannot be checked"
            return Discard(DiscardReason.UNUSABLE, detail, [unchecked])
        # In a copy, appending to an absent or empty file looks like writing it.
        logs = {path: attempt.changes[path] for path in self._appended & attempt.changes.keys()}
        begun = {
            path: replace(change, kind=EntryKind.APPENDED, source=b"")
            for path, change in logs.items()
            if change.kind is EntryKind.FILE and change.content and change.source in (b"", path)
        }
        headless = list_headless(begun)
        return attempt._replace(
            changes=attempt.changes | {path: change for path, change in begun.items() if path in headless},
            seen={**dict.fromkeys(logs, ABSENT_ENTRY), **attempt.seen} if logs else attempt.seen,
            append_only={path for path in attempt.changes if path in logs or path in attempt.append_only},
        )

    def _find_unchecked(self, attempt: Attempt) -> bytes:
        assert attempt.kinds is not None
        judged, dropped = select_judged(attempt.changes), select_tool_state(attempt.changes, attempt.kinds)
        for path, change in attempt.changes.items():
            # The comparison lets a new file pass for an append. With an existing one, that would cut off its beginning.
            replaces = change.kind is EntryKind.FILE and attempt.seen.get(path, ABSENT_ENTRY).size
            if path not in dropped and (
                path not in judged or (replaces and find_file_type(path) in self._appended_types)
            ):
                return path
        return b""


def find_file_type(path: bytes) -> bytes:
    """Return the extension of a path without its digits, so that numbered files have one type."""
    return posixpath.splitext(path)[1].translate(None, b"0123456789")
