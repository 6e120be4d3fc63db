"""The folders above a copy. They have the real depth, so that a run which reaches above the folder is noticed.

On the caller's device their entries are links to the real ones. Hidden folders such as `.git` describe the tree by its
real paths, so they get guards instead. On the owner's other devices all entries are guards. Where links
or guards do not work, `decoys` take their place. Windows lets few users link a file, so small ones are copied there.
"""

import contextlib
import os
import stat
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.system.disks.file_times import read_times
from meshwit.system.file_copies import link_to
from meshwit.workspace.copies.decoys import make_decoy, make_hollow_folder
from meshwit.workspace.copies.layers import NotPortableError
from meshwit.workspace.copies.placeholders import OLD_ACCESS_NS, OLD_CHANGE_NS, AccessRecording, make_guard
from meshwit.workspace.folder_listing import ENTRIES_MAX, Audience, is_evicted
from meshwit.workspace.paths import join_inside, status_of

NAMES_MAX: Final = 1000
"""Per parent, for other devices. Hidden names go first, since programs search their parents for settings."""
COPIED_FILE_BYTES_MAX: Final = 100_000
COPIED_FILES_MAX: Final = 100
"""Enough for the settings of a project, which come first since the nearest parent does."""
_REPOSITORIES: Final = (b".git", b".hg", b".svn")

Lineage = list[tuple[bytes, list[bytes]]]
"""From the root to the folder: the name of each step, and the other names beside it.

For other devices, a folder is listed a second time with a final `/`.
"""


def describe_lineage(folder: Path, audience: Audience) -> Lineage:
    """What an audience learns about the parents of a folder. Raises NotPortableError."""
    lineage: Lineage = []
    for path in reversed([folder, *folder.parents][:-1]):
        names: list[bytes] = []
        folders: set[bytes] = set()
        if audience > Audience.OTHERS:
            with contextlib.suppress(OSError), os.scandir(os.fsencode(path.parent)) as entries:
                for entry in entries:
                    names.append(entry.name)
                    if entry.is_dir(follow_symlinks=False):  # a link may lead to a drive that does not answer
                        folders.add(entry.name)
        if audience >= Audience.HOME and len(names) > ENTRIES_MAX:
            raise NotPortableError(f"works below {path.parent}, which has too many files to link")
        name = b"folder" if audience is Audience.OTHERS else os.fsencode(path.name)
        others = sorted(set(names) - {name}, key=lambda other: (not other.startswith(b"."), other))
        if audience < Audience.HOME:
            others = others[:NAMES_MAX]
            others += [other + b"/" for other in others if other in folders]
        lineage.append((name, others))
    return lineage


def list_project_settings(folder: Path) -> list[str]:
    """The hidden entries of the parents below the user's home, where programs look for a project's settings."""
    found = []
    for level, parent in enumerate(list(folder.parents)[:-2], 1):
        if parent == Path.home():
            break
        with contextlib.suppress(OSError):
            found += sorted("../" * level + name for name in os.listdir(parent) if name.startswith("."))
    return found


class _CopiedFile(NamedTuple):
    """A file of a parent. `stamp` has the times of the copy, and `modified_ns` is that of the original."""

    name: bytes
    original: Path
    stamp: tuple[int, ...]
    modified_ns: int


class ParentFolders:
    """Creates the parents below `root`, and moves the `copy` there. Raises OSError.

    Args:
        real: the caller's folder, if it is on this device.

    Attributes:
        folder: where the copy now is.
        is_approximate: an entry is missing, and nothing would show that a run has needed it.
    """

    def __init__(self, root: Path, lineage: Lineage, copy: Path, real: Path | None, recording: AccessRecording) -> None:
        self.folder, self.is_approximate = root, False
        self._recording, self._missing = recording, root.with_name("missing") / "entry"
        self._parents: dict[Path, tuple[bytes, set[bytes]]] = {}
        self._names: dict[Path, bytes] = {}
        self._copies: dict[Path, _CopiedFile] = {}
        for name, _ in lineage:
            self.folder = join_inside(self.folder, name)
        self.folder.parent.mkdir(parents=True, exist_ok=True)
        copy.rename(self.folder)
        for level, (_, others) in enumerate(reversed(lineage)):
            parent, prefix = self.folder.parents[level], b"../" * (level + 1)
            folders = {other[:-1] for other in others if other.endswith(b"/")}
            for other in others:
                with contextlib.suppress(FileExistsError, ValueError):  # not a separate, valid name on this system
                    original = real and real.parents[level] / os.fsdecode(other)
                    self._add(join_inside(parent, other), prefix + other, original, is_folder=other in folders)
            self._parents[parent] = prefix, set(os.listdir(os.fsencode(parent)))
            self._names[parent] = prefix[:-1]
            os.utime(parent, ns=(OLD_ACCESS_NS, OLD_CHANGE_NS))  # so that even a coarse clock shows a change
        self._watched = list(map(os.fsencode, self._names))  # each run checks all of them, so they are prepared
        self._stamps = list(map(_stamp, self._watched))

    def _add(self, path: Path, name: bytes, original: Path | None, *, is_folder: bool) -> None:
        is_folder |= original is not None and os.path.isdir(original)
        if original is None or (is_folder and path.name.startswith(".") and self._recording.links):
            if not (self._recording.links and make_guard(path, self._missing)):
                self._add_decoy(path, is_folder=is_folder)
            self._names[path] = name
        elif os.fsencode(path.name) in _REPOSITORIES:
            self.is_approximate = True
        else:
            try:
                link_to(original, path, is_folder=is_folder)
            except FileExistsError:
                raise
            except OSError:
                # A run can look for a name inside a hollow folder unnoticed.
                self.is_approximate |= is_folder or not self._recording.files
                if is_folder or not (self._recording.files and self._add_copy(path, name, original)):
                    self._add_decoy(path, is_folder=is_folder)
                    self._names[path] = name

    def _add_copy(self, path: Path, name: bytes, original: Path) -> bool:
        """Copy a small file. Returns False, and creates nothing, if that is not possible."""
        try:
            status = original.stat()
            is_small = stat.S_ISREG(status.st_mode) and status.st_size <= COPIED_FILE_BYTES_MAX
            if not is_small or is_evicted(status) or len(self._copies) >= COPIED_FILES_MAX:
                return False
            content = original.read_bytes()
        except OSError:
            return False
        with path.open("xb") as copy:
            copy.write(content)
        os.utime(path, ns=(OLD_ACCESS_NS, status.st_mtime_ns))
        self._copies[path] = _CopiedFile(name, original, _stamp(os.fsencode(path)), status.st_mtime_ns)
        return True

    def _add_decoy(self, path: Path, *, is_folder: bool) -> None:
        """False content is worse than none if nothing shows its use. A link without a target at least fails to open."""
        if self._recording.files:
            (make_hollow_folder if is_folder else make_decoy)(path)
        else:
            make_guard(path, self._missing)

    def find_use(self) -> bytes:
        """A path above the folder that has been changed, listed or missed; empty if there is none."""
        stamps = zip(self._names, self._stamps, map(_stamp, self._watched), strict=True)
        used = [path for path, before, now in stamps if before != now]
        for parent in filter(self._parents.__contains__, used):
            prefix, names = self._parents[parent]
            with contextlib.suppress(OSError):
                if changed := names ^ set(os.listdir(os.fsencode(parent))):
                    return prefix + min(changed)
        return max((self._names[path] for path in used), key=len, default=b"") or self._find_invalid_copy()

    def _find_invalid_copy(self) -> bytes:
        """A copied file that a run has written to, or has read although its original has changed."""
        for path, copied in self._copies.items():
            if (now := _stamp(os.fsencode(path))) != copied.stamp:
                status = status_of(copied.original)
                if now[1:] != copied.stamp[1:] or status is None or status.st_mtime_ns != copied.modified_ns:
                    return copied.name
        return b""


def _stamp(path: bytes) -> tuple[int, ...]:
    try:
        return read_times(path)
    except OSError:
        return ()
