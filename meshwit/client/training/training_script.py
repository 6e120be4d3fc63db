"""What a training script needs, as far as its source, its settings and its arguments show."""

import contextlib
import glob
import itertools
import os
import re
import stat
import time
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.environments.descriptions import DeclaredNeeds
from meshwit.environments.script_metadata import read_metadata
from meshwit.programs.run_preparation import included_pattern
from meshwit.pycall.caller_state.module_archive import archive_of
from meshwit.pycall.interpreters.script_imports import ScriptImports
from meshwit.workspace.copies.layers import NotPortableError
from meshwit.workspace.folder_listing import LISTED_MAX, SMALL_FILE_BYTES, FolderListing
from meshwit.workspace.paths import link_destination

UNNAMED_BYTES_MAX: Final = 10**9
"""Files that nothing names are sent up to this total size. More would delay the start for data that the script may
never read."""
UNNAMED_FILES_MAX: Final = 5000
_SETTINGS: Final = (".json", ".yaml", ".yml", ".toml", ".ini", ".cfg", ".conf")


class SentFiles(NamedTuple):
    """Patterns for what other devices get, and the visible paths that they lack."""

    patterns: list[str]
    left_out: list[str]


class _Part(NamedTuple):
    """A file or a folder that can be sent whole."""

    size: int
    files: int
    path: str


class TrainingScript:
    """A script in the current directory. Raises OSError and ValueError.

    Attributes:
        arguments: for the interpreter.
        modules: the installed packages that it and the caller's own modules import.
        needs: those, and its inline metadata.
        search_path: the folders of its own modules, other than the script's; relative if they are in this folder.
        archive: its own modules from outside this folder, and the metadata of editable packages.
        strings: those of its arguments and sources; `list_named` adds those of its settings.
        began_ns: the time of this analysis.
    """

    def __init__(self, script: Path, arguments: Sequence[str], include: Sequence[str]) -> None:
        self._folder, self.began_ns = Path.cwd(), time.time_ns()
        if not script.is_file():
            raise ValueError(f"there is no script {script}: the first argument is a Python file")
        try:
            self._included = [included_pattern(self._folder, path) for path in (str(script), *include)]
        except NotPortableError as reason:
            raise ValueError(f"the training {reason}: start it in a folder above") from None
        self.arguments = [Path(os.path.relpath(script)).as_posix(), *arguments]
        imports, declared = ScriptImports(script), read_metadata(script)
        self.strings = {part for word in arguments for part in (word, word.partition("=")[2])} | imports.strings
        self.strings |= {os.path.relpath(file) for file in imports.files if file.is_relative_to(self._folder)}
        self.modules = imports.packages
        self.needs = DeclaredNeeds(
            declared.requirements, declared.requires_python, tuple(self.modules), is_subprocess=True
        )
        in_place = {name: path for name, path in imports.own.items() if path.name.partition(".")[0] == name}
        inside = {name for name, path in in_place.items() if path.parent.is_relative_to(self._folder)}
        folders = (os.path.relpath(path.parent) if name in inside else path.parent for name, path in in_place.items())
        self.search_path = list(dict.fromkeys(Path(folder).as_posix() for folder in folders))
        self.archive = archive_of({name: path for name, path in imports.own.items() if name not in inside}, imports.own)
        for path, pattern in zip(include, self._included[1:], strict=True):
            if not any(glob.iglob(pattern, recursive=True)):
                raise ValueError(f"there is no file or folder {path} to send")

    def files(self, *, is_restart: bool) -> SentFiles:
        """What it names, at a restart all that was written since the start, and then the smallest other parts."""
        named, listing = self.list_named(), FolderListing(self._folder)
        with contextlib.suppress(OSError):
            for path, status, is_sent in itertools.islice(listing.tree("."), LISTED_MAX if is_restart else 0):
                if is_sent and stat.S_ISREG(status.st_mode) and status.st_mtime_ns >= self.began_ns:
                    named.add(glob.escape(path))
        covered = {Path(path).as_posix() for pattern in named for path in glob.iglob(pattern, recursive=True)}
        left_out: list[str] = []
        size = files = 0
        for part in sorted(self._split(listing, ".", covered, left_out)[0]):
            if size + part.size <= UNNAMED_BYTES_MAX and files + part.files <= UNNAMED_FILES_MAX:
                size, files = size + part.size, files + part.files
                named.add(glob.escape(part.path))
            else:
                left_out.append(part.path)
        return SentFiles(sorted(named), sorted(left_out))

    def list_named(self) -> set[str]:
        """Patterns for the paths among its strings, and in the settings files among those."""
        named, strings = set(self._included), list(self.strings)
        for text in strings:
            with contextlib.suppress(NotPortableError, OSError):
                if os.path.isabs(text) or not os.path.exists(text):
                    continue
                if (pattern := included_pattern(self._folder, text)) not in named and pattern != ".":
                    named.add(pattern)
                    if text.endswith(_SETTINGS) and os.path.getsize(text) <= SMALL_FILE_BYTES:
                        settings = Path(text).read_text(errors="replace")
                        strings += {*re.findall(r"[\w./-]+", settings), *re.findall(r'"([^"\n]+)"', settings)}
        self.strings.update(strings)
        return named

    def _split(
        self, listing: FolderListing, folder: str, covered: Collection[str], left_out: list[str]
    ) -> tuple[list[_Part], bool]:
        """The largest parts of a folder that are not `covered`, and True if they are all that it holds."""
        if folder in covered:
            return [], False
        try:
            children = listing.children(folder)
        except OSError:
            left_out.append(folder)
            return [], False
        parts, is_whole = [], True
        if len(children) > LISTED_MAX and folder != ".":
            return [_Part(0, len(children), folder)], True
        for path, status in children.items():
            is_folder = stat.S_ISDIR(status.st_mode)
            is_private = os.path.basename(path).startswith(".") or (is_folder and Path(path, "pyvenv.cfg").exists())
            if is_private or path in covered:
                is_whole = False
            elif is_folder:
                inner, is_complete = self._split(listing, path, covered, left_out)
                size, files = sum(part.size for part in inner), sum(part.files for part in inner)
                parts += [_Part(size, files + 1, path)] if is_complete else inner
                is_whole &= is_complete
            elif stat.S_ISREG(status.st_mode) or _is_inner_link(path, status):
                parts.append(_Part(status.st_size, 1, path))
            else:
                left_out.append(path)
                is_whole = False
        return parts, is_whole


def _is_inner_link(path: str, status: os.stat_result) -> bool:
    if not stat.S_ISLNK(status.st_mode):
        return False
    return link_destination(os.fsencode(path), os.fsencode(os.readlink(path))) is not None
