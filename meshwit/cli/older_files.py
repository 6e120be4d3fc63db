"""Notes on files that stay among the results of a script, such as a photo that is no longer picked."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from meshwit.cli.terminal import count_text, one_line


def older_files(root: Path, filled: Mapping[str, Mapping[str, int]]) -> Iterator[str]:
    """For people, the folders that hold more files of a kind than were written; `filled` has the numbers of these."""
    for folder, written in filled.items():
        with suppress(OSError):
            there = Counter(os.path.splitext(name)[1] for name in os.listdir(root / folder) if name[0] != ".")
            if more := sum(max(0, there[ending] - count) for ending, count in written.items() if ending):
                yield f"{one_line(folder, 200)}/ also holds {count_text(more, 'file')} that this run has not written"
