"""Says where each path of a caller is in a copy.

The copy of the job's folder has its real depth below a folder that stands for the root of the caller's disk. Paths
outside the job's folder therefore have a place too. Each further drive of Windows gets a root beside the first.
"""

import os
from pathlib import Path

from meshwit.files.copy_paths import name_further_root
from meshwit.workspace.paths import join_inside


class CopyLocations:
    """The locations in one copy.

    Args:
        root: stands for the root of the caller's disk.
        folder: the copy of the job's folder.
        drive: the caller's drive or share; empty if its system has none.

    Attributes:
        further_drives: the other drives that have been asked for, in the order of their roots.
        above: the outside paths of the folder's parents, which stay as long as the copy does.
    """

    def __init__(self, root: Path, folder: Path, drive: bytes = b"") -> None:
        self.root, self.folder = root, folder
        self._drive = drive.upper() if drive.endswith(b":") else drive
        self.further_drives: list[bytes] = []
        names = list(map(os.fsencode, folder.relative_to(root).parts)) if folder.is_relative_to(root) else []
        start = [self._drive] if drive else []
        self.above = [b"/" + b"/".join(start + names[:end]) for end in range(len(names))]
        self.folder_path = b"/" + b"/".join(start + names)

    def locate(self, path: bytes) -> Path:
        """Return the file for a path that is known to be valid."""
        top, rest = self._split(path)
        return top / os.fsdecode(rest)

    def join(self, path: bytes) -> Path:
        """The same for any path. Raises ValueError if it leaves the copy, or is not valid on this system."""
        top, rest = self._split(path)
        return join_inside(top, rest) if rest or not path.startswith(b"/") else top

    def list_tops(self) -> list[bytes]:
        """Return the outside paths of all roots."""
        return [*self.above[:1], *(b"/" + drive for drive in self.further_drives)]

    def _split(self, path: bytes) -> tuple[Path, bytes]:
        if not path.startswith(b"/"):
            return self.folder, path
        if not self._drive:
            return self.root, path[1:]
        drive, _, rest = path[1:].partition(b"/")
        if drive in (self._drive, b""):  # the parent of a drive is no further drive
            return self.root, rest
        if drive not in self.further_drives:
            self.further_drives.append(drive)
        return Path(os.fsdecode(name_further_root(os.fsencode(self.root), self.further_drives.index(drive)))), rest
