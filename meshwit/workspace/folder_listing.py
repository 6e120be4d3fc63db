"""Lists the caller's folder, and chooses what a copy holds of it.

A copy has the small files. It stands in for the others in a way that reveals when a run needs them: a file has a
placeholder, and a folder that is not listed has a guard. See `copies.placeholders`.
"""

import contextlib
import enum
import itertools
import os
import posixpath
import re
import stat
import uuid
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from meshwit.files.text_encodings import decode_text
from meshwit.lazy import lazy_module
from meshwit.workspace.path_kinds import PathKinds

_pathspec = lazy_module("pathspec")

IGNORE_FILE: Final = ".meshwitignore"
KEPT_FOLDER: Final = ".meshwit-undo"
"""Holds replaced files if the folder is on another disk than the journals."""
SMALL_FILE_BYTES: Final = 1_000_000
SMALL_FILES_MAX: Final = 1000
SMALL_TOTAL_BYTES: Final = 32_000_000
ENTRIES_MAX: Final = 20_000
"""The limit for one copy. Every run checks all entries for changes, at about 5 µs each."""
DEEP_ENTRIES_MAX: Final = 3000
"""Folders below the first level are listed only within this number of entries. With `lists_all`, this
is the limit for private folders alone."""
NAMES_FOR_OTHERS_MAX: Final = 1000
FOLDERS_FOR_OTHERS_MAX: Final = 300
LISTED_MAX: Final = 100_000
UNASKED_BYTES_MAX: Final = 2 * 10**9
"""A run that missed more than this is repeated where the data is."""
UNASKED: Final = "/."
"""After the path of a folder, this stands for all in it that may be sent without being named."""
_SF_DATALESS: Final = 0x40000000
_RECALLED_ON_WINDOWS: Final = stat.FILE_ATTRIBUTE_OFFLINE | 0x40000 | 0x400000
"""The others are RECALL_ON_OPEN and RECALL_ON_DATA_ACCESS."""
_NOT_FOR_PROGRAMS: Final = (".DS_Store", ".directory", IGNORE_FILE)
_INTERNAL_NAME: Final = re.compile(r"\.[0-9a-f]{32}\.part|" + re.escape(KEPT_FOLDER))

type Listing = dict[str, os.stat_result]


def staging_name() -> str:
    """A new name for a temporary file that listings leave out."""
    return f".{uuid.uuid4().hex}.part"


def is_internal_name(name: str | bytes) -> bool:
    """Whether a name is that of staged or kept files, which no task may come across."""
    return name[0] in (".", ord(".")) and bool(_INTERNAL_NAME.fullmatch(os.fsdecode(name)))


def is_evicted(status: os.stat_result) -> bool:
    """Whether a file is only in the cloud, as with iCloud or OneDrive. Reading or cloning it would download it."""
    is_recalled = getattr(status, "st_file_attributes", 0) & _RECALLED_ON_WINDOWS
    return bool(is_recalled or getattr(status, "st_flags", 0) & _SF_DATALESS) and stat.S_ISREG(status.st_mode)


def list_names(folder: Path) -> Iterator[str]:
    """Yield all paths below a folder that can be listed. This is much faster than asking for their status."""
    waiting = [""]
    for prefix in waiting:
        with contextlib.suppress(OSError), os.scandir(os.path.join(folder, prefix)) as entries:
            for entry in entries:
                yield prefix + entry.name
                if entry.is_dir(follow_symlinks=False):
                    waiting.append(f"{prefix}{entry.name}/")


class Audience(enum.IntEnum):
    """Who gets a copy."""

    OTHERS = 0
    """Other people. They learn only some names of what is not sent."""
    OWNER = 1
    """The owner's other devices. They learn all names, sizes and times, but no private contents."""
    HOME = 2
    """The caller's device. Nothing is private."""
    HOME_UNGUARDED = 3
    """The same on a disk that does not record accesses, so that all folders must be listed."""


@dataclass
class FolderSurvey:
    """The part of a folder that every run sees.

    Attributes:
        sent: folders, links and small files.
        described: files that get a placeholder.
        guarded: other paths, mostly folders.
        partial: folders whose listing would mislead.
        withheld: the private and ignored entries of the top folder, except those that no program reads.
        unlisted: the number of further paths, which runs do not see at all.
    """

    sent: Listing = field(default_factory=dict)
    described: Listing = field(default_factory=dict)
    guarded: list[str] = field(default_factory=list)
    partial: set[str] = field(default_factory=set)
    withheld: list[str] = field(default_factory=list)
    unlisted: int = 0


class FolderListing:
    """Lists one folder. Raises ValueError or OSError for an unreadable ignore file.

    Args:
        lists_all: as few folders as possible get a guard. One of the owner's other devices has none, or a run on the
            caller's device works deep inside a large folder.
    """

    def __init__(self, folder: Path, audience: Audience = Audience.OTHERS, *, lists_all: bool = False) -> None:
        self._folder, self._audience = folder, audience
        self._lists_all = lists_all and audience is not Audience.OTHERS
        self._kinds = PathKinds(os.fsencode(folder))
        self.is_ignored: Callable[[str], bool] = lambda _: False
        if audience < Audience.HOME and (file := folder / IGNORE_FILE).exists():
            lines = decode_text(file.read_bytes(), "utf-8, windows-1252", IGNORE_FILE).splitlines()
            self.is_ignored = _pathspec.GitIgnoreSpec.from_lines(lines).match_file

    def children(self, path: str) -> Listing:
        """The entries of a folder that are not ignored. Raises OSError."""
        return {name: status for name, status in self._scan(path).items() if not self._ignores(name, status)}

    def tree(self, path: str, *, is_unasked: bool = False) -> Iterator[tuple[str, os.stat_result, bool]]:
        """Everything below a folder, and whether it may be sent. Raises OSError.

        Args:
            is_unasked: the user has not named the folder, so its private and evicted entries stay. See `UNASKED`.
        """
        is_unasked = path == "." or (is_unasked and self._audience < Audience.HOME)
        waiting = [path]
        for folder in waiting:
            try:
                children = self._scan(folder)
            except PermissionError:
                if self._audience < Audience.HOME:
                    raise
                continue
            for name, status in children.items():
                is_ignored = self._ignores(name, status)
                is_sent = not (is_ignored or (is_unasked and (self._is_private(name, status) or is_evicted(status))))
                if self._audience > Audience.OTHERS or not is_ignored:
                    yield name, status, is_sent
                if is_sent and stat.S_ISDIR(status.st_mode):
                    waiting.append(name)

    def may_send_unasked(self, paths: Iterable[str]) -> bool:
        """Whether these paths, with all below them, are neither private nor too large."""
        size = count = 0
        try:
            for path in paths:
                is_unasked, path = path.endswith(UNASKED), path.removesuffix(UNASKED)
                parts = path.split("/")
                above = ["/".join(parts[:end]) for end in range(1, len(parts) + 1) if path != "."]
                found = [(name, os.lstat(self._folder / name), True) for name in above]
                if os.path.isdir(self._folder / path):
                    found += itertools.islice(self.tree(path, is_unasked=is_unasked), ENTRIES_MAX + 1)
                if any(sent and (self._is_private(name, s) or self._ignores(name, s)) for name, s, sent in found):
                    return False
                size, count = size + sum(status.st_size for _, status, _ in found), count + len(found)
        except OSError, ValueError:
            return False
        return size <= UNASKED_BYTES_MAX and count <= ENTRIES_MAX

    def survey(self) -> FolderSurvey:
        """Choose within the limits. Raises OSError if the folder itself cannot be listed."""
        survey, groups = FolderSurvey(), defaultdict[tuple[str, str, bool], Listing](dict)
        waiting, listed = deque([(".", self._folder.stat(), False)]), 0
        while waiting:
            folder, status, is_private = waiting.popleft()
            if (children := self._expand(folder, listed, len(survey.sent))) is None:
                survey.guarded.append(folder)
                survey.partial |= set() if is_private else {posixpath.dirname(folder) or "."}
                continue
            survey.sent[folder], listed = status, listed + len(children)
            for name, status in children.items():
                is_withheld = is_private or self._ignores(name, status) or self._is_private(name, status)
                survey.withheld += [name] if is_withheld and folder == "." and name not in _NOT_FOR_PROGRAMS else []
                if not stat.S_ISDIR(status.st_mode):
                    is_unsent = is_evicted(status) or (is_withheld and self._audience < Audience.HOME)
                    is_small = status.st_size <= SMALL_FILE_BYTES and not is_unsent
                    groups[folder, os.path.splitext(name)[1].rstrip("0123456789"), is_small][name] = status
                elif not is_withheld or self._lists_private(folder, is_private):
                    waiting.append((name, status, False))
                elif is_private or self._audience is Audience.OTHERS:
                    survey.guarded.append(name)
                    survey.partial |= {folder} if is_private else set()
                else:  # one level is enough to notice a search as well as a lookup
                    waiting.append((name, status, True))
        survey.sent.pop(".", None)
        self._choose_files(survey, groups)
        if self._lists_all and self._audience is Audience.OWNER:
            self._list_guarded(survey, min(DEEP_ENTRIES_MAX, ENTRIES_MAX - listed))
        return survey

    def _list_guarded(self, survey: FolderSurvey, room: int) -> None:
        """Replace guards by the names below them, level by level. This comes last, so that it displaces no data."""
        waiting, survey.guarded = deque(survey.guarded), []
        whole = {posixpath.dirname(folder) or "." for folder in waiting} - survey.partial
        if not survey.unlisted:  # only the guards have made folders partial
            survey.partial.clear()
        while waiting:
            folder, children = waiting.popleft(), None
            with contextlib.suppress(OSError):
                if len(os.listdir(self._folder / folder)) <= room:
                    survey.sent[folder], children = os.lstat(self._folder / folder), self._scan(folder)
            if children is None:
                survey.guarded.append(folder)
                survey.partial |= {posixpath.dirname(folder) or "."} - whole
                continue
            room -= len(children)
            waiting += (name for name, status in children.items() if stat.S_ISDIR(status.st_mode))
            survey.described |= {name: status for name, status in children.items() if not stat.S_ISDIR(status.st_mode)}

    def _lists_private(self, parent: str, is_private: bool) -> bool:
        """On the caller's device, a subfolder should be complete when a run moves or copies it as a whole."""
        is_in_subfolder = self._audience is Audience.HOME and parent != "." and not is_private
        return is_in_subfolder or self._audience is Audience.HOME_UNGUARDED

    def survey_children(self, folder: str) -> FolderSurvey:
        """Stand-ins for the entries of a folder that `survey` did not list."""
        survey = FolderSurvey(partial={folder})
        try:
            if (count := len(os.listdir(self._folder / folder))) > ENTRIES_MAX or self._audience is Audience.OTHERS:
                survey.unlisted = count
                return survey
            children = self._scan(folder)
        except OSError:
            return survey
        survey.described = {name: status for name, status in children.items() if stat.S_ISREG(status.st_mode)}
        survey.guarded = [name for name in children if name not in survey.described]
        survey.partial = survey.partial if survey.guarded else set()
        return survey

    def _expand(self, folder: str, listed: int, folders: int) -> Listing | None:
        """The children of a folder; None if there is no room for them."""
        list_children = self.children if self._audience is Audience.OTHERS else self._scan
        if folder == ".":
            return list_children(folder)
        if self._audience is Audience.OTHERS:
            room = LISTED_MAX - listed if folders < FOLDERS_FOR_OTHERS_MAX else -1
        else:
            is_deep = "/" in folder and self._audience is not Audience.HOME_UNGUARDED and not self._lists_all
            room = (DEEP_ENTRIES_MAX if is_deep else ENTRIES_MAX) - listed
        try:
            if room >= 0 and len(os.listdir(self._folder / folder)) <= room:
                return list_children(folder)
        except PermissionError:
            # No run can list it either. Windows keeps such junctions in Documents, and macOS protects its libraries.
            return {} if self._audience is Audience.HOME_UNGUARDED else None
        except OSError:
            pass
        return None

    def _choose_files(self, survey: FolderSurvey, groups: dict[tuple[str, str, bool], Listing]) -> None:
        """Files of one folder and extension go together, and the smallest groups first, so that thousands of inputs do
        not displace a script or its settings."""
        files, size = SMALL_FILES_MAX, SMALL_TOTAL_BYTES
        names = NAMES_FOR_OTHERS_MAX if self._audience is Audience.OTHERS else ENTRIES_MAX
        for (folder, _, is_small), group in sorted(groups.items(), key=lambda item: len(item[1])):
            needed = sum(status.st_size for status in group.values())
            if is_small and len(group) <= files and needed <= size:
                survey.sent |= group
                files, size = files - len(group), size - needed
            elif len(group) <= names:
                survey.described |= group
                names -= len(group)
            else:
                survey.unlisted += len(group)
                survey.partial.add(folder)

    def _scan(self, path: str) -> Listing:
        found = {}
        prefix = "" if path == "." else f"{path}/"
        # The tools on another device build their own state. A folder of it is listed only if a command names it.
        skips_state = self._audience < Audience.HOME and not self._is_tool_state(path)
        with os.scandir(self._folder / path) as entries:
            for entry in entries:
                if not (is_internal_name(entry.name) or (skips_state and self._is_tool_state(prefix + entry.name))):
                    with contextlib.suppress(FileNotFoundError):
                        found[prefix + entry.name] = entry.stat(follow_symlinks=False)
        return dict(sorted(found.items()))

    def _is_tool_state(self, path: str) -> bool:
        return path != "." and self._kinds.is_tool_state(os.fsencode(path))

    def _ignores(self, path: str, status: os.stat_result) -> bool:
        return self.is_ignored(path + "/" * stat.S_ISDIR(status.st_mode))

    def _is_private(self, path: str, status: os.stat_result) -> bool:
        """Hidden files may hold secrets, and a virtual environment works only where it is."""
        is_environment = stat.S_ISDIR(status.st_mode) and os.path.exists(self._folder / path / "pyvenv.cfg")
        if not (is_environment or path.rpartition("/")[2].startswith(".")):
            return False
        return self._audience < Audience.HOME or not self._is_tool_state(path)  # a guard there would cost a repeat
