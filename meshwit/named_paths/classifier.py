"""Decides whether a string names a path, and where that is. The rules are the same for every language."""

import enum
import os
import posixpath
import re
from collections.abc import Container, Mapping, Sequence
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.workspace.credentials import PrivatePaths
from meshwit.workspace.path_kinds import PathKind, PathKinds, find_roots
from meshwit.workspace.paths import fold_name, locate, name_outside

PATH_CHARS_MAX: Final = 4096
"""A longer string is data."""
_ON_EVERY_DEVICE: Final = re.compile(r"/dev/(null|zero|full|u?random|std(in|out|err)|tty|fd/\d+)|(/usr)?/s?bin/[^/]+")
_OF_KERNEL: Final = re.compile(r"/(dev|proc|sys)(/|\Z)")
_POSIX_TOP: Final = re.compile(r"(?P<root>~[^/]*)|/[^/]+|/\Z")
_WINDOWS_TOP: Final = re.compile(r"(?P<root>~[^/]*|[A-Za-z]:(?=/)|//[\w.$-]+/[^/]+)|/[^/]+|/\Z")
_BINARY_STARTS: Final = (b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe", b"MZ")
_has_share: Final = lru_cache(64)(os.path.isdir)
"""A server that does not exist takes seconds to say so."""


class PathPlace(enum.Enum):
    """Where a path leads, by its spelling."""

    INSIDE = enum.auto()
    OUTSIDE = enum.auto()
    KERNEL = enum.auto()
    """To `/dev`, `/proc` or `/sys`, which describe the caller's device."""


class NamedPath(NamedTuple):
    """What a string means.

    Attributes:
        path: in the form of `workspace.paths`, so relative if it is inside the folder.
        root: the part of the string that leads to a root: a drive, a share, `~` or nothing. None if it is relative.
        is_plain: it is relative and never leaves the folder, so it works in any copy as it is.
    """

    place: PathPlace
    path: str
    root: str | None = None
    is_plain: bool = False


class PathClassifier:
    """Classifies the strings of one caller.

    Args:
        local_paths: these are each device's own, so they name nothing of the caller.
        top_names: if the caller is another device, the names in its root folder. `separator` is then its own.
    """

    def __init__(
        self,
        folder: Path,
        variables: Mapping[str, str],
        local_paths: Sequence[bytes] = (),
        top_names: Container[bytes] | None = None,
        separator: str = os.sep,
    ) -> None:
        self.folder, self.variables, self.separator = folder, variables, separator
        self._top_names = top_names
        self._local = tuple(os.fsdecode(path).replace(separator, "/") + "/" for path in local_paths)

    @cached_property
    def folder_path(self) -> str:
        """The folder as an outside path."""
        return name_outside(self.folder)

    def is_local(self, text: str) -> bool:
        """Whether a string names one of the `local_paths`, or something below it."""
        return bool(self._local) and f"{os.path.expanduser(text.replace(self.separator, '/'))}/".startswith(self._local)

    def classify(self, text: str, directory: str = "") -> NamedPath | None:
        """Return the path that a string means, which need not exist; None if it can be no path of the caller.

        Args:
            directory: the path of the current folder, if that is not the job's.
        """
        text = text.replace(self.separator, "/")
        if not text or len(text) > PATH_CHARS_MAX or "\0" in text or _ON_EVERY_DEVICE.fullmatch(text):
            return None
        if self.is_local(text):
            return None
        if _OF_KERNEL.match(text):
            return NamedPath(PathPlace.KERNEL, text, "")
        top = (_WINDOWS_TOP if self.separator == "\\" else _POSIX_TOP).match(text)
        if top and self._has_top(top[0]):
            root = top["root"] or ""
            return self._place(self.name_root(root) + text[len(root) :], root)
        if text.startswith("/"):  # such as the script in `sed /x/d`
            return None
        path = posixpath.normpath(posixpath.join(directory, text))
        if path.partition("/")[0] not in ("..", ""):
            return NamedPath(PathPlace.INSIDE, path, is_plain=True)
        return self._place(posixpath.join(self.folder_path, path), None)

    def name_root(self, root: str) -> str:
        """Return the outside path for which the `root` of a `NamedPath` stands, without a final `/`."""
        if root.startswith("~"):
            home = self.variables.get("HOME") if root == "~" else None
            return name_outside(Path(home or os.path.expanduser(root))).rstrip("/")
        if root:
            return "/" + (root.upper() if root.endswith(":") else root.replace("/", "\\"))
        return name_outside(Path(self.folder.anchor)).rstrip("/")

    def _has_top(self, top: str) -> bool:
        if self._top_names is not None:
            return top == "/" or not top.startswith("/") or os.fsencode(top[1:]) in self._top_names
        if top.startswith("//"):
            return _has_share(top + "/")
        top = os.path.expanduser(top + "/" * top.endswith(":"))
        return (top.startswith("/") or os.path.isabs(top)) and os.path.lexists(top)

    def _place(self, absolute: str, root: str | None) -> NamedPath:
        path = posixpath.normpath(absolute or "/")
        start, rest = path[: len(self.folder_path)], path[len(self.folder_path) :]
        is_same = start == self.folder_path or (os.sep == "\\" and fold_name(start) == fold_name(self.folder_path))
        if is_same and rest[:1] in ("", "/"):
            return NamedPath(PathPlace.INSIDE, rest[1:] or ".", root)
        return NamedPath(PathPlace.OUTSIDE, path, root)

    # --- what a path is, for a caller on this device -----------------------------------------------------------------

    @cached_property
    def private(self) -> PrivatePaths:
        """The paths whose contents stay on this device."""
        return PrivatePaths(self.variables)

    def find_obstacle(self, path: str) -> str:
        """Return why no copy can stand in for an outside path, as a phrase that follows the path; empty if one can."""
        file = locate(self.folder, path)
        real = name_outside(Path(os.path.realpath(file)))
        if self.private.holds(os.fsencode(path)) or self.private.holds(os.fsencode(real)):
            return "which may hold credentials"
        if _OF_KERNEL.match(real):
            return "which belongs to this device"
        if os.path.isfile(file):
            return "a program outside the folder" if _is_binary_program(file) else ""
        is_software = self._kinds.classify(os.fsencode(real)) is PathKind.SOFTWARE
        return "which is installed software" if is_software else ""

    @cached_property
    def _kinds(self) -> PathKinds:
        return PathKinds(os.fsencode(self.folder_path), find_roots(self.variables))


def _is_binary_program(file: Path) -> bool:
    """It would look for its libraries beside it, and may not suit another device."""
    if not (file.suffix.lower() in (".exe", ".com") if os.sep == "\\" else os.access(file, os.X_OK)):
        return False
    try:
        with file.open("rb") as opened:
            return opened.read(4).startswith(_BINARY_STARTS)
    except OSError:
        return True
