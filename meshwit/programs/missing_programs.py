"""Notices when a run needs a program that its caller has and its device lacks.

A pipeline or a script can hide that failure behind exit code 0. So each such program gets a stub at the end of the
PATH, which records that it was started.
"""

import contextlib
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from meshwit.named_paths.shell_syntax import quote
from meshwit.programs.error_messages import build_pattern
from meshwit.programs.portability.git_tools import find_program, with_git_tools
from meshwit.system import SYSTEM
from meshwit.workspace.paths import display_path, remove_tree

_SHELL_ERROR: Final = re.compile(rb"(?m)^\S+: ?[^:\d\n]{0,20}\d+[^:\d\n]{0,20}: (.+)$")
"""The name of the shell or script, the number of a line in any language, and the message."""
_NAME: Final = re.compile(rb"\w[\w.+-]*")
_WINDOWS_EXTENSIONS: Final = (b"", b".exe", b".com", b".bat", b".cmd")
_STUBS_MAX: Final = 20_000


def list_programs(search_path: str | None) -> set[bytes]:
    """The names in the folders of a PATH. On Windows, they are those by which other systems know the programs."""
    names: set[bytes] = set()
    folders = SYSTEM.portable_search_path(with_git_tools({"PATH": search_path or os.defpath})["PATH"])
    for folder in folders.split(os.pathsep):
        with contextlib.suppress(OSError):
            names.update(os.listdir(os.fsencode(folder)) if os.path.isabs(folder) else ())
    if os.sep == "/":
        return names
    return {stem for stem, extension in map(os.path.splitext, names) if extension.lower() in _WINDOWS_EXTENSIONS}


def select_installed(names: Iterable[str], search_path: str | None) -> list[str]:
    """Return the programs among these that this device has."""
    return [name for name in names if _NAME.fullmatch(os.fsencode(name)) and find_program(name, search_path)]


def find_reported(stderr: bytes, search_path: str | None) -> list[str]:
    """The programs of this device that a shell with other programs has reported as not found."""
    if not (messages := _SHELL_ERROR.findall(stderr)):
        return []
    pattern = (b"%s: not found|" + build_pattern("%s: command not found", "bash")).replace(b"%s", rb"([\w.+-]+)")
    matches = filter(None, map(re.compile(pattern).fullmatch, messages))
    names = (display_path(name) for found in matches for name in found.groups() if name)
    return select_installed(dict.fromkeys(names), search_path)


class ProgramStubs:
    """The stubs of one workspace, in its `private` folder. Methods raise OSError."""

    def __init__(self, private: Path) -> None:
        self.private = private
        self._folder, self._log = private / "programs", private / "missing-programs"
        self._made_for: tuple[bytes, str] | None = None

    def extend(self, search_path: str, caller_programs: bytes) -> str:
        """The PATH for a run."""
        if not caller_programs or os.sep != "/":
            return search_path
        if (caller_programs, search_path) != self._made_for:
            remove_tree(self._folder)
            missing = set(filter(_NAME.fullmatch, caller_programs.split(b"/"))) - list_programs(search_path)
            if missing:
                self._make(sorted(missing)[:_STUBS_MAX])
            self._made_for = caller_programs, search_path
        return f"{search_path}{os.pathsep}{self._folder}" if self._folder.exists() else search_path

    @property
    def has_started(self) -> bool:
        """Whether `take_started` would return any."""
        return self._log.exists()

    def take_started(self) -> list[str]:
        """The stubs that have run since the last call."""
        if not self._log.exists():
            return []
        names = self._log.read_bytes()[:10_000].split()
        self._log.unlink()
        return list(dict.fromkeys(map(display_path, names)))

    def _make(self, names: Iterable[bytes]) -> None:
        self._folder.mkdir()
        script = (
            f'#!/bin/sh\necho "${{0##*/}}" >> {quote(str(self._log))}\necho "${{0##*/}}: not found" >&2\nexit 127\n'
        )
        (stub := self._folder / ".stub").write_bytes(os.fsencode(script))
        stub.chmod(0o700)
        for name in names:
            with contextlib.suppress(FileExistsError):
                (self._folder / os.fsdecode(name)).symlink_to(stub.name)
