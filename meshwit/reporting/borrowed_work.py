"""Describes borrowed work: the files that it would disclose, and how much of it was verified."""

import shlex
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Final

from meshwit.events import Borrowed
from meshwit.model.display_text import count_text, one_line

FILES_MAX: Final = 10_000
_COUNTS: Final = ("items", "verified", "not_reproducible", "discarded")
_FINDINGS: Final = ("reason", "blocked", "differed", "unchecked")
NOTES_MAX: Final = 10


class BorrowedWork:
    """The totals of a job's `Borrowed` events; `lenders` has the fields of that event, by name."""

    def __init__(self) -> None:
        self.lenders: dict[str, dict[str, Any]] = {}
        self._notes: dict[str, str] = {}
        self._borrows = False

    def note(self, event: Borrowed) -> None:
        """Add an event."""
        self._borrows = True
        self._notes |= event.notes
        if event.lender:
            total = self.lenders.setdefault(event.lender, {"lender": event.lender})
            total |= {name: total.get(name, 0) + getattr(event, name) for name in _COUNTS}
            total |= {name: total.get(name) or getattr(event, name) for name in _FINDINGS}

    def lines(self) -> Iterator[str]:
        """The report."""
        if self._borrows and not self.lenders:
            yield "no borrowed results were used"
            yield from (f"  {one_line(note, 300)}" for note in islice(filter(None, self._notes.values()), NOTES_MAX))
        for total in self.lenders.values():
            yield from borrowed_lines(Borrowed(**total, at=0.0))


def borrowed_lines(event: Borrowed) -> Iterator[str]:
    """Describe the results of one lender, or the notes."""
    yield from (one_line(note, 300) for note in event.notes.values() if note)
    if not event.lender:
        return
    name, share = one_line(event.lender, 80), 100 * event.verified / max(1, event.items)
    if event.items:
        items = count_text(event.items, "item")
        yield f"borrowed {items} from {name}; {event.verified:,} verified by a run in this mesh ({share:.0f} %)"
    if event.unchecked:
        yield f"  not checked, because it also varies between runs in this mesh: {one_line(event.unchecked, 400)}"
    if event.reason:
        discarded = f"; {count_text(event.discarded, 'result')} discarded and recomputed" if event.discarded else ""
        yield f"{'  it' if event.items else name} {one_line(event.reason, 400)}{discarded}"
    if event.blocked:
        yield f"  it is blocked; to undo that: meshwit exchange unblock {shlex.quote(name)}"
    elif event.differed:
        yield f"  it has left this job; to refuse it in others too: meshwit exchange block {shlex.quote(name)}"


def file_lines(files: Iterable[object], verb: str = "would leave the mesh") -> Iterator[str]:
    """A heading and the files; nothing if there are none."""
    if names := sorted(set(map(str, files))):
        yield f"{count_text(len(names), 'file')} {verb}:"
        yield from (f"  {one_line(name, 1000)}" for name in names[:FILES_MAX])
    if len(names) > FILES_MAX:
        yield f"  and {len(names) - FILES_MAX:,} more"
