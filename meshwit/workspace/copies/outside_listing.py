"""Chooses what a copy holds of the paths outside the job's folder.

Only what is named is sent. The folders on the way to it are listed, so that a run which needs more is noticed: the
files beside a named path get placeholders, and everything else gets a guard.
"""

import bisect
import contextlib
import glob
import os
import posixpath
import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Final

from meshwit.files.python_sources import BYTECODE_FOLDER
from meshwit.workspace.copies.layers import NotPortableError
from meshwit.workspace.credentials import PrivatePaths
from meshwit.workspace.folder_listing import ENTRIES_MAX, UNASKED_BYTES_MAX, FolderSurvey, Listing, is_internal_name
from meshwit.workspace.path_kinds import is_mere_place
from meshwit.workspace.paths import listed_spelling, locate, name_outside

GUARDS_MAX: Final = 1000
"""For the subfolders of one folder that are not named. Beyond that, a search of this folder causes a repeat."""
FOLDER_BYTES_MAX: Final = 100_000_000
"""For a folder that a run has missed. It may need only one file of it."""
_LINKS_MAX: Final = 16
_JUNCTION_TAG: Final = 0xA0000003


@dataclass
class Route:
    """How a path is reached.

    Attributes:
        path: the same without links. It is relative if it is inside the folder.
        folders: the existing folders on the way that are not inside it, outermost first.
        links: the links on the way, each with a relative target.
    """

    path: str
    folders: list[str] = field(default_factory=list)
    links: dict[str, str] = field(default_factory=dict)


class OutsideListing:
    """Lists the paths outside one folder.

    Args:
        private: what must not be sent; None on the caller's device.
    """

    def __init__(self, folder: Path, private: PrivatePaths | None) -> None:
        self._folder, self._private = folder, private
        self._top = name_outside(folder)
        self._sorted_names = lru_cache(256)(lambda path: sorted(self._list_names(path)))

    def list_above(self) -> list[str]:
        """Return the parents of the job's folder."""
        return [name_outside(parent) for parent in reversed(self._folder.parents)]

    def follow(self, path: str) -> Route:
        """Resolve a path, which need not exist. Raises NotPortableError."""
        route, full = Route(path), posixpath.normpath(posixpath.join(self._top, path))
        for _ in range(_LINKS_MAX):
            if (link := self._find_link(full, route)) is None:
                route.path = self._shorten(full)
                return route
            real = name_outside(Path(os.path.normpath((file := self._locate(link)).parent / _read_link(file))))
            if self._locate(real).anchor != file.anchor:
                raise NotPortableError(f"uses {file}, a link to another drive")
            route.links[self._shorten(link)] = posixpath.relpath(real, posixpath.dirname(link))
            full = posixpath.normpath(real.rstrip("/") + full[len(link) :] or "/")
        raise NotPortableError(f"uses {path}, which has too many links")

    def _find_link(self, full: str, route: Route) -> str | None:
        """Add the folders on the way to a path, up to the first link."""
        is_inside = self._shorten(full) != full
        for file in reversed([last := self._locate(full), *last.parents]):
            if is_inside and self._folder.is_relative_to(file):
                continue
            try:
                status = file.lstat()
            except OSError, ValueError:
                return None
            path = name_outside(file)
            if not is_inside and file.name and listed_spelling(file.parent, name := os.fsencode(file.name)) != name:
                raise NotPortableError(f"uses {file}, which its folder lists in another spelling")
            if is_link(status):
                return path
            if stat.S_ISDIR(status.st_mode) and not is_inside and file != last:
                route.folders.append(path)
        return None

    def match(self, pattern: str) -> Iterator[str]:
        """Yield the paths that match an outside pattern."""
        return (name_outside(Path(found)) for found in glob.iglob(str(self._locate(pattern)), recursive=True))

    def is_mere_place(self, path: str) -> bool:
        """See the function of that name."""
        return is_mere_place(self._locate(path), self._folder)

    def survey(self, folder: str, *, holds_named: bool) -> FolderSurvey:
        """Return stand-ins for the entries of a folder. If it `holds_named` paths, runs can also list it."""
        survey = FolderSurvey(sent={folder: self._locate(folder).stat()})
        names = self._list_names(folder)
        if len(names) > ENTRIES_MAX:
            survey.unlisted, survey.partial = len(names), {folder}
        elif not holds_named:
            self._guard_entries(folder, names, survey)
        else:
            with contextlib.suppress(OSError):
                for path, status in self._scan(folder).items():
                    self._stand_in(path, status, survey)
        return survey

    def survey_tree(self, top: str, survey: FolderSurvey, limit: int) -> None:
        """Add a path without links and everything below it, until `limit` paths are sent. Raises OSError."""
        if not top.startswith("/") or not os.path.lexists(self._locate(top)):  # a guard notices if a run needs it
            return
        waiting = [(top, self._locate(top).lstat(), not self._is_private(top))]
        for path, status, may_send in waiting:
            if not (may_send and (_is_folder(status) or stat.S_ISREG(status.st_mode))):
                self._stand_in(path, status, survey)
            elif len(survey.sent) <= limit:
                survey.sent[path] = status
                entries = self._scan(path).items() if _is_folder(status) else ()
                waiting += ((name, each, self._may_send(name)) for name, each in entries)

    def _stand_in(self, path: str, status: os.stat_result, survey: FolderSurvey) -> None:
        """A search skips a guard, so a folder shows one level. That reveals a search as well as a lookup."""
        if stat.S_ISREG(status.st_mode):
            survey.described[path] = status
        elif (names := self._list_shown(path, status, GUARDS_MAX - len(survey.sent) - len(survey.guarded))) is not None:
            survey.sent[path] = status
            self._guard_entries(path, names, survey)
        else:
            survey.guarded.append(path)
            survey.partial.update([posixpath.dirname(path)] if _is_folder(status) else ())

    def _list_shown(self, path: str, status: os.stat_result, room: int) -> list[str] | None:
        """Return the names in a folder that is not sent; None if it cannot show them."""
        if room <= 0 or not _is_folder(status) or self._is_private(path):
            return None
        return names if len(names := self._list_names(path)) <= room else None

    def _guard_entries(self, folder: str, names: list[str], survey: FolderSurvey) -> None:
        survey.guarded += (posixpath.join(folder, name) for name in sorted(names))
        survey.partial.update([folder] if names else ())

    def list_siblings(self, path: str, limit: int) -> list[str]:
        """Return the files whose names add an extension to that of a path, unless there are too many."""
        folder, name = posixpath.split(path)
        names = self._sorted_names(folder)
        start, stop = (bisect.bisect_left(names, name + each) for each in "./")
        found = [posixpath.join(folder, each) for each in names[start:stop]] if stop - start <= limit else []
        return [each for each in found if self._is_plain_file(each) and self._may_send(each)]

    def may_send_unasked(self, paths: Iterable[str]) -> bool:
        """Whether paths that a run has missed exist, and are neither hidden, private nor too large."""
        survey = FolderSurvey()
        for path in paths:
            file = self._locate(path)
            above = (name_outside(each) for each in file.parents if not self._folder.is_relative_to(each))
            if not all(map(self._may_send, (path, *above))) or self.is_mere_place(path):
                return False
            with contextlib.suppress(OSError):
                self.survey_tree(path, survey, GUARDS_MAX)
            if path not in survey.sent:
                return False
        is_file = all(stat.S_ISREG(status.st_mode) for status in survey.sent.values())
        size = sum(status.st_size for status in survey.sent.values())
        return len(survey.sent) <= GUARDS_MAX and size <= (UNASKED_BYTES_MAX if is_file else FOLDER_BYTES_MAX)

    def _may_send(self, path: str) -> bool:
        """Hidden files may hold secrets."""
        is_hidden = posixpath.basename(path).startswith(".")
        return self._private is None or not (is_hidden or self._is_private(path))

    def _is_private(self, path: str) -> bool:
        return self._private is not None and self._private.holds(os.fsencode(path))

    def _is_plain_file(self, path: str) -> bool:
        return os.path.isfile(file := self._locate(path)) and not os.path.islink(file)

    def _scan(self, folder: str) -> Listing:
        listing: Listing = {}
        with os.scandir(self._locate(folder)) as entries:
            for entry in (entry for entry in entries if _is_shown(entry.name)):
                with contextlib.suppress(FileNotFoundError):
                    listing[posixpath.join(folder, entry.name)] = entry.stat(follow_symlinks=False)
        listing.pop(self._top, None)
        return dict(sorted(listing.items()))

    def _list_names(self, folder: str) -> list[str]:
        """A folder that cannot be listed is no obstacle, since the run could not list it either."""
        try:
            return [name for name in os.listdir(self._locate(folder)) if _is_shown(name)]
        except OSError, ValueError:
            return []

    def _shorten(self, full: str) -> str:
        return "." if full == self._top else full.removeprefix(self._top.rstrip("/") + "/")

    def _locate(self, path: str) -> Path:
        return locate(self._folder, path)


def _is_shown(name: str) -> bool:
    return name != BYTECODE_FOLDER and not is_internal_name(name)


def _is_folder(status: os.stat_result) -> bool:
    return stat.S_ISDIR(status.st_mode) and not is_link(status)


def is_link(status: os.stat_result) -> bool:
    """Also true for a junction of Windows."""
    return stat.S_ISLNK(status.st_mode) or getattr(status, "st_reparse_tag", 0) == _JUNCTION_TAG


def _read_link(file: Path) -> str:
    return os.readlink(file).removeprefix("\\\\?\\")
