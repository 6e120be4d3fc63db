"""Reads the files that runs get from outside the caller's folder into `layers`. `outside_listing` chooses them."""

import glob
import os
import posixpath
import stat
import threading
from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Protocol

import msgspec

from meshwit.workspace.copies.layers import (
    FILE_END,
    FOLDER_LOCK,
    LAYER_FILES_MAX,
    SIBLINGS_MAX,
    FolderView,
    Layer,
    NotPortableError,
    find_excess,
)
from meshwit.workspace.copies.outside_listing import OutsideListing, Route
from meshwit.workspace.entries import ABSENT_ENTRY, ContentPacker, Entries, EntryKind, PathEntry
from meshwit.workspace.folder_listing import FolderSurvey, Listing
from meshwit.workspace.paths import locate


class InsideSnapshot(Protocol):
    """What is used of a `FolderSnapshot`."""

    def view(self, paths: Iterable[str], patterns: Sequence[str], append_only: Iterable[str] = ()) -> FolderView:
        """Return what a run sees of the folder."""

    def describe_path(self, path: str, status: os.stat_result, packer: ContentPacker | None) -> PathEntry:
        """Return the entry of a path."""

    def describe_stand_ins(self, survey: FolderSurvey) -> Entries:
        """Return the entries for what a survey does not send."""

    def store_layer(self, entries: Entries) -> Layer:
        """Store entries that many runs share."""

    def make_packer(self) -> ContentPacker | None:
        """Return a packer for one message."""


class OutsideSnapshot:
    """One state of the paths outside a folder. Thread-safe."""

    def __init__(self, folder: Path, listing: OutsideListing, inside: InsideSnapshot, *, is_home: bool) -> None:
        self._folder, self._listing, self._inside, self._is_home = folder, listing, inside, is_home
        self._lock = threading.Lock()
        self._matches = lru_cache(256)(self._read_matches)
        self._children = lru_cache(256)(self._describe_children)

    def view(self, paths: Sequence[str], patterns: Sequence[str], append_only: Sequence[str]) -> FolderView:
        """Return what a run sees, inside the folder too. Raises NotPortableError and OSError."""
        routes = {path: self._listing.follow(path) for path in _select_outside([*paths, *append_only])}
        named = [routes[path].path if path in routes else path for path in paths]
        appended = [routes[path].path if path in routes else path for path in append_only]
        view = self._inside.view(_select_inside(named), _select_inside(patterns), _select_inside(appended))
        files, folders = self._read_named(_select_outside(named), _select_outside(appended))
        # As inside the folder, one in which the command also names a file is a place, and not an input.
        places = {posixpath.dirname(os.fsdecode(path)) for path, file in files.items() if file is not ABSENT_ENTRY}
        trees = [glob.escape(path) for path in sorted(folders - places) if not self._listing.is_mere_place(path)]
        with self._lock:
            layers = list(map(self._matches, (*_select_outside(patterns), *trees)))
            listings = self._list_ways(routes.values(), folders, layers)
        files |= _describe_links(routes.values())
        return view._replace(layers=[*view.layers, *listings, *layers], files=view.files | files)

    def _read_named(self, paths: Sequence[str], appended: Sequence[str]) -> tuple[Entries, set[str]]:
        """Return the entries of these paths and of their siblings, and apart from them the folders among them."""
        siblings = (sibling for path in paths for sibling in self._listing.list_siblings(path, SIBLINGS_MAX))
        found: Listing = {}
        files: Entries = {}
        for path in (*paths, *siblings, *appended):
            try:
                found[path] = locate(self._folder, path).lstat()
            except OSError, ValueError:
                files[os.fsencode(path)] = ABSENT_ENTRY
        folders = {path for path, status in found.items() if stat.S_ISDIR(status.st_mode)}
        packer = self._inside.make_packer()
        for path in found.keys() - folders:
            is_only_end = path in appended and path not in paths and stat.S_ISREG(found[path].st_mode)
            entry = (
                FILE_END if is_only_end and not self._is_home else self._inside.describe_path(path, found[path], packer)
            )
            files[os.fsencode(path)] = entry
        return files, folders

    def _list_ways(self, routes: Collection[Route], folders: set[str], layers: Sequence[Layer]) -> list[Layer]:
        """Return the entries of the named `folders`, and of all that lead to a named path. Parents come first."""
        to_files = (route for route in routes if route.path.startswith("/") and route.path not in folders)
        holders = folders.union(*(route.folders[-1:] for route in to_files), *(layer.holders for layer in layers))
        passed = holders.union(*(route.folders for route in routes), *(layer.passed for layer in layers))
        return [self._children(path, path in holders) for path in sorted(passed.union(self._listing.list_above()))]

    def _describe_children(self, folder: str, holds_named: bool) -> Layer:
        survey = self._listing.survey(folder, holds_named=holds_named)
        if survey.unlisted and (self._is_home or not holds_named):
            raise NotPortableError(f"works in {folder}, a folder that has too many files to copy")
        return self._inside.store_layer(self._describe(survey))

    def _read_matches(self, pattern: str) -> Layer:
        """All that matches a pattern, with the contents of folders."""
        routes, survey = list(map(self._listing.follow, self._listing.match(pattern))), FolderSurvey()
        with FOLDER_LOCK:
            for route in routes:
                self._listing.survey_tree(route.path, survey, LAYER_FILES_MAX)
        if excess := find_excess(pattern, len(survey.sent), sum(status.st_size for status in survey.sent.values())):
            raise NotPortableError(excess)
        layer = self._inside.store_layer(self._describe(survey) | _describe_links(routes))
        passed = {path for route in routes for path in route.folders}
        return layer._replace(
            passed=list(passed), holders=list({path for route in routes for path in route.folders[-1:]})
        )

    def _describe(self, survey: FolderSurvey) -> Entries:
        entries, packer = self._inside.describe_stand_ins(survey), self._inside.make_packer()
        for path, status in survey.sent.items():
            entry = self._inside.describe_path(path, status, packer)
            entries[os.fsencode(path)] = msgspec.structs.replace(entry, is_partial=path in survey.partial)
        return entries


def _select_outside(paths: Iterable[str]) -> list[str]:
    return [path for path in paths if path.startswith("/")]


def _select_inside(paths: Iterable[str]) -> list[str]:
    return [path for path in paths if not path.startswith("/")]


def _describe_links(routes: Iterable[Route]) -> Entries:
    links = (link for route in routes for link in route.links.items())
    return {os.fsencode(path): PathEntry(EntryKind.LINK, os.fsencode(target)) for path, target in links}
