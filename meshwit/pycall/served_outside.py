"""Describes the paths outside a Python caller's folder for its calls, and keeps its credentials out of every answer.

Python reports each access, so a call gets exactly what it asks for, without the guards that a program needs.
"""

import glob
import os
import posixpath
import stat
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.named_paths.classifier import PathClassifier
from meshwit.workspace.copies.layers import SIBLINGS_MAX, NotPortableError
from meshwit.workspace.copies.outside_listing import OutsideListing, is_link
from meshwit.workspace.entries import ABSENT_ENTRY, Entries, EntryKind, PathEntry
from meshwit.workspace.folder_listing import is_internal_name
from meshwit.workspace.listed_names import LISTED_FILES_MAX
from meshwit.workspace.paths import check_outside, locate

_WITHHELD: Final = PathEntry(EntryKind.OMITTED)


class ServedOutside:
    """The surroundings of one folder. Methods raise OSError, ValueError and NotPortableError.

    Paths are those of `workspace.paths`.
    """

    def __init__(self, folder: Path, environment: Mapping[str, str]) -> None:
        self.classifier = PathClassifier(folder, environment)
        self._folder, self._listing = folder, OutsideListing(folder, self.classifier.private)
        self._is_in_store = self.classifier.private.holds(os.fsencode(self.classifier.folder_path))

    def check(self, path: str) -> None:
        """Refuse a path that no copy may stand in for."""
        if path.startswith("/"):
            if path.count("/") > 1:
                check_outside(os.fsencode(path))
            obstacle = self.classifier.find_obstacle(path)
        else:
            obstacle = "which may hold credentials" if self._is_private(path) else ""
        if obstacle:
            raise NotPortableError(
                obstacle.removeprefix("which ") if obstacle.startswith("which ") else f"is {obstacle}"
            )

    def withhold(self, entries: Entries) -> Entries:
        """Replace the files with credentials that a listing or a pattern has found."""
        files = (path for path, entry in entries.items() if entry.kind is EntryKind.FILE)
        return entries | {path: _WITHHELD for path in files if self._is_private(os.fsdecode(path))}

    def lacks_store(self, path: str) -> bool:
        """Whether an outside path would hold credentials, but does not exist. Libraries look for several such."""
        is_store = path.startswith("/") and self.classifier.private.holds(os.fsencode(path))
        file = locate(self._folder, path)
        return is_store and not (
            os.path.lexists(file) or self.classifier.private.holds(os.fsencode(posixpath.dirname(path)))
        )

    def resolve(self, path: str, found: Entries) -> str:
        """Return a path without links, and add what leads to it. Links that stay inside the folder are left alone."""
        route = self._listing.follow(path)
        if not any(each.startswith("/") for each in (path, route.path, *route.links)):
            self.check(route.path)
            return path
        self.check(path if path.startswith("/") else posixpath.join(self.classifier.folder_path, path))
        passed = (parent for link in route.links for parent in _list_parents(link) if not link.startswith("/"))
        found |= {os.fsencode(each): self._describe(each) for each in (*route.folders, *passed)}
        found |= {os.fsencode(link): PathEntry(EntryKind.LINK, os.fsencode(to)) for link, to in route.links.items()}
        return route.path

    def describe(self, paths: Iterable[str], listed: Iterable[str], trees: Iterable[str], found: Entries) -> list[str]:
        """Add outside paths without links: single ones, folders with their children, and whole trees.

        Returns:
            The paths inside the folder to which their links lead.
        """
        inside: list[str] = []
        found |= {os.fsencode(path): self._describe(path) for path in paths}
        waiting = [(path, False) for path in listed]
        for path in trees:
            if self._listing.is_mere_place(path):
                raise NotPortableError("is a folder that holds much else")
            siblings = self._listing.list_siblings(path, SIBLINGS_MAX)
            found |= {os.fsencode(each): self._describe(each) for each in siblings}
            waiting.append((path, True))
        for folder, is_tree in waiting:
            entry = found[os.fsencode(folder)] = self._describe(folder)
            names = os.listdir(locate(self._folder, folder)) if entry.kind is EntryKind.FOLDER else []
            if len(found) + len(names) > LISTED_FILES_MAX:
                raise NotPortableError(f"needs more than {LISTED_FILES_MAX:,} files")
            for name in (name for name in names if name != BYTECODE_FOLDER and not is_internal_name(name)):
                real = self._add_child(posixpath.join(folder, name), found)
                if not real.startswith("/"):
                    inside += filter(None, [real])
                elif is_tree and found[os.fsencode(real)].kind is EntryKind.FOLDER:
                    self.check(real)
                    waiting += [] if (real, True) in waiting else [(real, True)]
        return inside

    def match(self, pattern: str) -> list[str]:
        """Return the paths that match an outside pattern."""
        check_outside(os.fsencode(pattern.translate(str.maketrans("*?", "__"))))
        return list(self._listing.match(pattern)) if glob.has_magic(pattern) else [pattern]

    def _add_child(self, path: str, found: Entries) -> str:
        """Return where an entry leads; empty if it is withheld. Hidden files must be named."""
        entry = self._describe(path)
        name = posixpath.basename(path)
        if entry.kind is EntryKind.LINK:
            try:
                path = self.resolve(path, route := Entries())
                found |= route
            except NotPortableError:
                entry = _WITHHELD
            else:
                entry = self._describe(path)
        elif entry.kind is EntryKind.FILE and name.startswith("."):
            entry = _WITHHELD
        if path.startswith("/"):
            found.setdefault(os.fsencode(path), entry)
        return "" if entry is _WITHHELD else path

    def _describe(self, path: str) -> PathEntry:
        try:
            status = locate(self._folder, path).lstat()
        except PermissionError:
            raise
        except OSError:  # Windows has several errors for a name that cannot exist
            return ABSENT_ENTRY
        if is_link(status):
            return PathEntry(EntryKind.LINK)
        if stat.S_ISDIR(status.st_mode):
            return PathEntry(EntryKind.FOLDER, mode=status.st_mode & 0o777, modified_ns=status.st_mtime_ns)
        if not stat.S_ISREG(status.st_mode):
            return _WITHHELD
        return PathEntry(EntryKind.FILE, None, status.st_mode & 0o777, status.st_size, status.st_mtime_ns)

    def _is_private(self, path: str) -> bool:
        """Whoever works inside a store of credentials means to use the files there."""
        if not path.startswith("/") and self._is_in_store:
            return False
        return self.classifier.private.holds(os.fsencode(posixpath.join(self.classifier.folder_path, path)))


def _list_parents(path: str) -> list[str]:
    names = path.split("/")
    return ["/".join(names[:end]) for end in range(1, len(names))]
