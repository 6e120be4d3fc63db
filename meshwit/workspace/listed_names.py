"""How a caller's folder spells and orders its names, for tasks on devices whose disks do that differently."""

import contextlib
import os
import time
import unicodedata
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Final

from meshwit.system.disks.name_order import ntfs_key

LISTED_FILES_MAX: Final = 20_000
"""The most files that one access of a remote call gets, such as the listing of a folder."""
_LISTING_SHARE: Final = 0.05
"""The share of its time that a stand-in may spend on listing a folder again, in search of a missing name."""


def case_key(name: str, system_name: str) -> str:
    """Equal for the spellings that a disk of this system takes for one name, if it ignores case."""
    return (unicodedata.normalize("NFD", name) if system_name == "macos" else name).lower()


def sort_like(names: Sequence[str], listed: Sequence[str], system_name: str) -> list[str]:
    """Put the names of a folder's copy in the order in which the caller's disk has `listed` the original.

    NTFS keeps folders sorted, so the place of a new name is known. Other disks give it no predictable place, and here
    it comes last.
    """
    if system_name == "windows" and list(listed) == sorted(listed, key=ntfs_key):
        return sorted(names, key=ntfs_key)
    places = {name: place for place, name in enumerate(listed)}
    return sorted(names, key=lambda name: places.get(name, len(places)))


@dataclass
class _Listing:
    names: dict[str, str] = field(default_factory=dict)
    current_until: float = 0.0


class ListedNames:
    """Finds the names in one folder that paths in any letter case mean. Thread-safe, and blocking.

    Args:
        imitates: the folder's own disk may respect case, so it cannot say whether a name exists in another one.
    """

    def __init__(self, folder: Path, system_name: str, *, imitates: bool) -> None:
        self._folder, self._system_name, self._imitates = folder, system_name, imitates
        self._listing_of = lru_cache(256)(lambda _folder: _Listing())

    def spell(self, path: str, start: Path | None = None) -> str:
        """A relative path with `/` as its folders list it. The parts that do not exist stay as they are.

        Args:
            start: takes the place of the folder.
        """
        parts: list[str] = []
        for name in path.split("/"):
            parts.append(self._find((start or self._folder).joinpath(*parts), name))
        return "/".join(parts)

    def _find(self, parent: Path, name: str) -> str:
        """Listings are kept, or the cost of a job would grow with the square of its files."""
        exists = os.path.lexists(parent / name)
        if not (exists or self._imitates):
            return name
        key, listing = case_key(name, self._system_name), self._listing_of(parent)
        if (known := listing.names.get(key)) and os.path.lexists(parent / known):
            return known
        if (began := time.monotonic()) < listing.current_until and not exists:
            return name
        with contextlib.suppress(OSError):
            listing.names = {case_key(each, self._system_name): each for each in os.listdir(parent)}
        listing.current_until = began + (time.monotonic() - began) / _LISTING_SHARE
        return listing.names.get(key, name)
