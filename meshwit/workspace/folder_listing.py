"""Lists the caller's folder, and chooses the small files that every run sees."""

from __future__ import annotations

import contextlib
import os
import re
import stat
import uuid
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

from meshwit.files.encoding import decode_text
from meshwit.lazy import lazy_module

_pathspec = lazy_module("pathspec")

IGNORE_FILE: Final = ".meshwitignore"
SMALL_FILE_BYTES: Final = 1_000_000
SMALL_FILES_MAX: Final = 1000
"""Every run checks these files for changes, at about 5 µs each."""
SMALL_TOTAL_BYTES: Final = 32_000_000
PLACEHOLDERS_MAX: Final = 1000
FOLDERS_MAX: Final = 300
LISTED_MAX: Final = 100_000
CACHE_FOLDER: Final = "__pycache__"
"""Neither sent nor returned: every Python program would change the same files."""
_STAGING_NAME: Final = re.compile(r"\.[0-9a-f]{32}\.part")

Listing: TypeAlias = dict[str, os.stat_result]


def staging_name() -> str:
    """A new name for a temporary file that listings leave out."""
    return f".{uuid.uuid4().hex}.part"


class SmallFiles(NamedTuple):
    """The part of a folder that every run sees.

    Attributes:
        omitted: paths that get a placeholder, which reveals if a run tries to use them.
        unlisted: the number of further paths, which runs do not see at all.
    """

    sent: Listing
    omitted: list[str]
    unlisted: int


class FolderListing:
    """Lists one folder. Raises ValueError or OSError for an unreadable ignore file."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.is_ignored: Callable[[str], bool] = lambda _: False
        if (file := folder / IGNORE_FILE).exists():
            lines = decode_text(file.read_bytes(), "utf-8, windows-1252", IGNORE_FILE).splitlines()
            self.is_ignored = _pathspec.GitIgnoreSpec.from_lines(lines).match_file

    def children(self, path: str) -> Listing:
        """The entries of a folder that are not ignored. Raises OSError."""
        found = {}
        prefix = "" if path == "." else f"{path}/"
        with os.scandir(self._folder / path) as entries:
            for entry in entries:
                name = prefix + entry.name
                if entry.name == CACHE_FOLDER or _STAGING_NAME.fullmatch(entry.name):
                    continue
                if not self.is_ignored(name + "/" * entry.is_dir(follow_symlinks=False)):
                    with contextlib.suppress(FileNotFoundError):
                        found[name] = entry.stat(follow_symlinks=False)
        return dict(sorted(found.items()))

    def tree(self, path: str) -> Iterator[tuple[str, os.stat_result]]:
        """Everything below a folder. The private entries of `.` are left out. Raises OSError."""
        waiting = [path]
        for folder in waiting:
            for name, status in self.children(folder).items():
                if not (path == "." and self._is_private(name, status)):
                    yield name, status
                    waiting += [name] if stat.S_ISDIR(status.st_mode) else []

    def small_files(self) -> SmallFiles:
        """Choose within the limits. Files of one folder and extension go together, and the smallest groups first, so
        that thousands of inputs do not displace a script or its settings."""
        sent: Listing = {}
        omitted: list[str] = []
        groups: dict[tuple[str, str], Listing] = defaultdict(dict)
        waiting, listed = deque([(".", self._folder.stat())]), 0
        while waiting:
            folder, status = waiting.popleft()
            children = None
            if len(sent) < FOLDERS_MAX and listed < LISTED_MAX:
                with contextlib.suppress(OSError):
                    children = self.children(folder)
            if children is None:
                omitted.append(folder)
                continue
            sent[folder], listed = status, listed + len(children)
            for name, status in children.items():
                if self._is_private(name, status):
                    omitted.append(name)
                elif stat.S_ISDIR(status.st_mode):
                    waiting.append((name, status))
                elif status.st_size > SMALL_FILE_BYTES:
                    omitted.append(name)
                else:
                    groups[folder, os.path.splitext(name)[1].rstrip("0123456789")][name] = status
        files, size = SMALL_FILES_MAX, SMALL_TOTAL_BYTES
        for group in sorted(groups.values(), key=len):
            needed = sum(each.st_size for each in group.values())
            if len(group) <= files and needed <= size:
                sent |= group
                files, size = files - len(group), size - needed
            else:
                omitted += group
        sent.pop(".", None)
        omitted = [each for each in omitted if each != "."]
        return SmallFiles(sent, omitted[:PLACEHOLDERS_MAX], len(omitted[PLACEHOLDERS_MAX:]))

    def _is_private(self, path: str, status: os.stat_result) -> bool:
        """Hidden files may hold secrets, and a virtual environment works only where it is."""
        is_environment = stat.S_ISDIR(status.st_mode) and os.path.exists(self._folder / path / "pyvenv.cfg")
        return is_environment or os.path.basename(path).startswith(".")
