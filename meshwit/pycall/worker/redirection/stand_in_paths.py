"""Translates between a caller's absolute paths and those of their stand-ins on this device. It uses no files."""

import ntpath
import os
import posixpath
import re
from typing import Final

from meshwit.files.copy_paths import find_copy_paths, name_further_root
from meshwit.pycall.caller_system import CallerSystem
from meshwit.workspace.listed_names import case_key

_ON_WINDOWS: Final = re.compile(r"[A-Za-z]:[/\\]|[/\\]{2}[^/\\?.][^/\\]*[/\\][^/\\]")
"""A drive or a server's share."""


class StandInPaths:
    """The paths of one caller. Arguments may have either separator, and results have this device's.

    Args:
        folder, home: the caller's.
        copy: the stand-in for `folder`, which has the same depth below `root`.
        further_drives: the list of the `Workspace`, to which other drives are added.

    Attributes:
        drive: the caller's drive or share for which `root` stands; empty if its system has none.
    """

    def __init__(
        self, system: CallerSystem, folder: str, home: str, root: str, copy: str, further_drives: list[bytes]
    ) -> None:
        self.system, self.root, self.copy, self.further_drives = system, root, copy, further_drives
        self.folder, self.home = self.normalize(folder), self.normalize(home)
        self.drive = split_folder(system, folder)[0]

    def is_absolute(self, path: str) -> bool:
        """Whether a path would be absolute on the caller's system."""
        return bool(_ON_WINDOWS.match(path)) if self.system.is_windows else path.startswith(("/", os.sep))

    def normalize(self, path: str) -> str:
        """Return an absolute path of the caller without `.` and `..`."""
        if self.system.is_windows:
            return ntpath.normpath(path).replace("\\", os.sep)
        return posixpath.normpath(path.replace(os.sep, "/")).replace("/", os.sep)

    def find_below(self, folder: str, path: str) -> str | None:
        """Return the rest of a normalized path after a folder, if the caller's disk finds it there."""
        outer, names = folder.rstrip(os.sep).split(os.sep), path.rstrip(os.sep).split(os.sep)
        start = names[: len(outer)]
        ignores_case = self.system.ignores_case or self.system.is_windows
        if start == outer or (ignores_case and list(map(self._fold, start)) == list(map(self._fold, outer))):
            return os.sep.join(names[len(outer) :])
        return None

    def to_device(self, path: str) -> str:
        """Return the stand-in for an absolute path of the caller."""
        normal, end = self.normalize(path), os.sep * path.endswith(("/", os.sep))
        if all(self.find_below(drive, normal) is None for drive, _ in self._list_roots()):
            self.further_drives.append(_name_drive(normal))
        pairs = ((self.find_below(each, normal), stand_in) for each, stand_in in self._list_known())
        return (
            next(os.path.join(stand_in, rest) if rest else stand_in for rest, stand_in in pairs if rest is not None)
            + end
        )

    def to_caller(self, path: str) -> str:
        """Return the caller's path for a normalized path of this device. Any other than a stand-in stays as it is."""
        for drive, root in self._list_roots():
            if (path + os.sep).startswith(root + os.sep):
                return drive + (path.removeprefix(root) or os.sep)
        return path

    def find_key(self, path: str) -> str:
        """Return the outside path of `workspace.paths` for a normalized stand-in; empty for other paths."""
        for drive, root in self._list_roots():
            if (path + os.sep).startswith(root + os.sep):
                top = f"/{os.fsdecode(_name_drive(drive))}" if drive else ""
                return top + path.removeprefix(root).replace(os.sep, "/") or "/"
        return ""

    def find_stand_ins(self, words: list[str]) -> list[str]:
        """Return the stand-ins in a command: whole words, values of options, and starts of paths in longer words."""
        found: list[str] = []
        for word in words:
            value = word.partition("=")[2] if word.startswith("-") else word
            is_whole = value.startswith(self.root) and value.count(self.root) == 1
            found += [value] if is_whole else re.findall(rf"{re.escape(self.root)}[\w./-]*", word)
        return found

    def restore(self, text: bytes) -> bytes:
        """Put the caller's paths in place of their stand-ins."""
        return find_copy_paths(os.fsencode(self.root), self.drive, *self.further_drives).replace(text)

    def _list_roots(self) -> list[tuple[str, str]]:
        """Each drive of the caller, or nothing if its system has none, with its stand-in."""
        further = (name_further_root(os.fsencode(self.root), place) for place in range(len(self.further_drives)))
        drives = (os.fsdecode(drive).replace("\\", os.sep) for drive in (self.drive, *self.further_drives))
        return list(zip(drives, (self.root, *map(os.fsdecode, further)), strict=True))

    def _list_known(self) -> list[tuple[str, str]]:
        """The folder, its parents and all drives, with their stand-ins, whose letter case is not the call's."""
        names, roots = self.copy.removeprefix(self.root).split(os.sep), self._list_roots()
        tails = (os.sep.join(names[:count]) for count in range(len(names), 1, -1))
        return [*((roots[0][0] + tail, self.root + tail) for tail in tails), *roots]

    def _fold(self, name: str) -> str:
        return case_key(name, self.system.name)


def split_folder(system: CallerSystem, folder: str) -> tuple[bytes, list[bytes]]:
    """Return the drive of a caller's folder, and the names that lead there from its root."""
    path = ntpath.splitdrive(folder)[1].replace("\\", "/") if system.is_windows else folder
    return _name_drive(folder) if system.is_windows else b"", list(filter(None, os.fsencode(path).split(b"/")))


def _name_drive(path: str) -> bytes:
    drive = ntpath.splitdrive(path.replace("/", "\\"))[0]
    return os.fsencode(drive.upper() if drive.endswith(":") else drive)
