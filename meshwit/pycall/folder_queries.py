"""What a remote Python call asks the caller's device, besides fetching and committing files."""

import contextlib
import hashlib
import os
import platform
import re
import stat
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Literal

import msgspec

from meshwit.lazy import lazy_module
from meshwit.workspace.entries import Entries, EntryKind, PathEntry
from meshwit.workspace.folder_listing import FolderListing

_psutil = lazy_module("psutil")

CLOCK_SLACK_NS: Final = 2 * 10**9
"""File times lag behind the clock, by up to two seconds on FAT."""
_UNCHANGED_MAX: Final = 1000
"""A folder with more children does not list its unchanged ones, so the asking device checks those that it has."""
_OF_TOOLS: Final = re.compile(r"\.(git|hg|svn|jj|meshwit.*)")
type UserFolder = Literal["", "home", "temporary"]


class Locate(msgspec.Struct, frozen=True, tag=16):
    """Asks for the `Location` of a path outside the caller's folder, and then for that of its counterpart.

    Attributes:
        folder: the user's folder that holds the path on the asking device, if any.
        relative: the path within that folder, with `/`. The counterpart has this path in the caller's such folder.
    """

    path: bytes
    folder: UserFolder = ""
    relative: bytes = b""


class Conclude(msgspec.Struct, frozen=True, tag=17):
    """Asks that the exception of a running call be its outcome. Refused if the caller's device can repeat the call."""

    process: int


class ListRecent(msgspec.Struct, frozen=True, tag=18):
    """Asks for `recent_entries`. The time is that of the caller's clock."""

    since_ns: int


class Lock(msgspec.Struct, frozen=True, tag=19):
    """Asks for the lock of a file in the caller's folder, for a connected call. It is held until that call ends."""

    path: bytes
    process: int


type CallQuery = Locate | Conclude | ListRecent | Lock


class Location(msgspec.Struct, frozen=True, array_like=True):
    """How much of a path exists on one device.

    Attributes:
        missing: the number of its last components that do not exist.
        identity: of the rest; equal on two peers only if they share that file or folder.
    """

    missing: int
    identity: str


def locate(path: str) -> Location:
    """Look up an absolute path on this device."""
    missing = 0
    while True:
        try:
            status = os.stat(path)
        except OSError, ValueError:
            if (parent := os.path.dirname(path)) == path:
                return Location(missing + 1, "")
            path, missing = parent, missing + 1
        else:
            # Cloned machines have equal inodes, but not the same name and time of booting.
            parts = platform.node(), _boot_time(), status.st_dev, status.st_ino
            return Location(missing, hashlib.blake2b(repr(parts).encode(), digest_size=8).hexdigest())


def locate_for_caller(query: Locate, environment: Mapping[str, str]) -> list[Location]:
    """Answer a query for a caller that has these environment variables."""
    paths = [os.fsdecode(query.path)]
    if query.folder:
        is_home = query.folder == "home"
        names = ("USERPROFILE", "HOME") if is_home else ("TMPDIR", "TEMP", "TMP")
        default = str(Path.home()) if is_home else tempfile.gettempdir()
        folder = next(filter(None, map(environment.get, names)), default)
        paths.append(os.path.join(folder, *os.fsdecode(query.relative).split("/")))
    return list(map(locate, paths))


def recent_entries(folder: Path, since_ns: int) -> Entries:
    """The files and folders that changed since a time, without contents. Raises OSError.

    The other children of such a folder are `OMITTED`, so that deletions show. The top folder is `.`. Hidden entries
    may hold secrets, so they count only if they were certainly written since, and never those of version control.
    """
    listing, entries = FolderListing(folder), Entries()
    waiting = [(".", folder.stat(), False)]
    for parent, parent_status, is_in_hidden in waiting:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            children = listing.children(parent)
            if is_changed := _is_recent(parent_status, since_ns, is_hidden=is_in_hidden):
                entries[os.fsencode(parent)] = PathEntry(EntryKind.FOLDER, mode=parent_status.st_mode & 0o777)
            for path, status in children.items():
                name = os.path.basename(path)
                is_hidden, is_shared = is_in_hidden or name.startswith("."), not _OF_TOOLS.fullmatch(name)
                if is_shared and stat.S_ISREG(status.st_mode) and _is_recent(status, since_ns, is_hidden=is_hidden):
                    version = status.st_mode & 0o777, status.st_size, status.st_mtime_ns
                    entries[os.fsencode(path)] = PathEntry(EntryKind.FILE, None, *version)
                elif is_changed and len(children) <= _UNCHANGED_MAX:
                    entries[os.fsencode(path)] = PathEntry(EntryKind.OMITTED)
                if is_shared and stat.S_ISDIR(status.st_mode) and not (folder / path / "pyvenv.cfg").exists():
                    waiting.append((path, status, is_hidden))
    return entries


def _is_recent(status: os.stat_result, since_ns: int, *, is_hidden: bool) -> bool:
    return max(status.st_mtime_ns, status.st_ctime_ns) >= since_ns - (0 if is_hidden else CLOCK_SLACK_NS)


def _boot_time() -> int:
    try:
        return int(_psutil.boot_time())
    except OSError, RuntimeError:  # Android and sandboxes hide it
        return 0
