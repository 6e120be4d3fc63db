"""Stores what a delivery reports about files, such as those that it did not replace. Adapter.

A delivery mostly runs while nobody watches. So its notes stay in the job's delivery folder, one per line.
"""

import contextlib
import enum
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Final

from meshwit.files.atomic_write import open_atomically
from meshwit.model.display_text import one_line

SHOWN_MAX: Final = 20
"""More notes would bury the rest of a job's status, and slow down the peer that reads them."""
_CHARS_MAX: Final = 10_000


class NoteTopic(enum.StrEnum):
    """The parts of a delivery. Each can be repeated alone, and then replaces its own notes."""

    CHANGES = "notes-changes"
    RESULTS = "notes-results"


def store_notes(folder: Path, topic: NoteTopic, notes: Iterable[str]) -> None:
    """Replace the notes of a topic. Raises OSError."""
    if text := "".join(f"{one_line(note, _CHARS_MAX)}\n" for note in notes):
        with open_atomically(folder / topic, durable=True) as file:
            file.write(text.encode())
    else:
        (folder / topic).unlink(missing_ok=True)


def read_notes(folder: Path) -> Iterator[str]:
    """Yield all notes of a job."""
    for topic in NoteTopic:
        with contextlib.suppress(OSError), (folder / topic).open(encoding="utf-8", errors="replace") as file:
            yield from (line.removesuffix("\n") for line in file)


def summarize_notes(folder: Path) -> list[str]:
    """Return the first notes of a job, and say where any others are."""
    notes = list(islice(read_notes(folder), SHOWN_MAX + 1))
    notes[SHOWN_MAX:] = [f"`meshwit result {folder.name}` names further files" for _ in notes[SHOWN_MAX:]]
    return notes
