"""Distinguishes a run's deletions from those of a cleaner of old files, which must not reach the caller's folder.

A copy invites such cleaners: its files have their original modification times, and access times of 1982. So copies
avoid the folders that systems clean. But a cluster may offer no other disk, and people install cleaners of their own.
"""

import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from meshwit.files.eviction import DAY_S
from meshwit.workspace.copies.placeholders import OLD_ACCESS_NS

CLEANED_AGE_NS: Final = DAY_S * 10**9
"""Cleaners leave younger files alone. With less, more of the files that runs delete themselves would cause a repeat."""


class Bait:
    """A file beside a copy that looks older than those in it. No run sees it, so only a cleaner can remove it."""

    def __init__(self, folder: Path) -> None:
        """Raises OSError."""
        self._file = folder / "bait"
        self.renew()

    @property
    def is_taken(self) -> bool:
        """Whether a cleaner has been here."""
        return not self._file.exists()

    def renew(self) -> None:
        """Create the file. Raises OSError."""
        self._file.touch()
        os.utime(self._file, ns=(OLD_ACCESS_NS, OLD_ACCESS_NS))


def select_swept(deleted: Mapping[bytes, int], unread: Iterable[int], now_ns: int) -> list[bytes]:
    """Return the deleted files that a cleaner may have taken without passing the bait.

    A cleaner takes all unread files beyond some age. So one such file that is left shows that the run has deleted them.

    Args:
        deleted: the modification times of the files that are gone.
        unread: those of the files that are still there, and were not read.
    """
    old = {path: modified_ns for path, modified_ns in deleted.items() if now_ns - modified_ns > CLEANED_AGE_NS}
    if not old:
        return []
    newest_ns = max(old.values())
    return [] if any(modified_ns <= newest_ns for modified_ns in unread) else sorted(old)
