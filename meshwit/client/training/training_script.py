"""What a training script needs, as far as its source and arguments show."""

from __future__ import annotations

import ast
import contextlib
import glob
import itertools
import os
import stat
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from meshwit.environments.descriptions import DeclaredNeeds
from meshwit.environments.script_metadata import read_metadata
from meshwit.programs.caller_folder import included_pattern
from meshwit.workspace.folder_listing import LISTED_MAX, FolderListing
from meshwit.workspace.snapshots import NotPortableError


class TrainingScript:
    """A script in the current directory. Raises OSError and ValueError.

    Attributes:
        arguments: for the interpreter.
        modules: the packages that it and its neighbouring modules always import.
        needs: those, and its inline metadata.
    """

    def __init__(self, script: Path, arguments: Sequence[str], include: Sequence[str]) -> None:
        self._folder, self._began = Path.cwd(), time.time()
        if not script.is_file():
            raise ValueError(f"there is no script {script}: the first argument is a Python file")
        try:
            self._included = [included_pattern(self._folder, each) for each in (str(script), *include)]
        except NotPortableError as reason:
            raise ValueError(f"the training {reason}: start it in a folder above") from None
        self.arguments = [Path(os.path.relpath(script)).as_posix(), *arguments]
        self._strings = {part for each in arguments for part in (each, each.partition("=")[2])}
        self.modules: list[str] = []
        sources = [script]
        for source in sources:
            for name in self._read(source):
                own = [*script.parent.glob(f"{name}.py"), *script.parent.glob(f"{name}/__init__.py")]
                sources += [each for each in own if each not in sources]
                if not (own or (script.parent / name).is_dir() or name in (*self.modules, *sys.stdlib_module_names)):
                    self.modules.append(name)
        declared = read_metadata(script)
        self.needs = DeclaredNeeds(
            declared.requirements, declared.requires_python, tuple(self.modules), is_subprocess=True
        )
        for path, pattern in zip(include, self._included[1:], strict=True):
            if not any(glob.iglob(pattern, recursive=True)):
                raise ValueError(f"there is no file or folder {path} to send")

    def files(self, *, is_restart: bool) -> list[str]:
        """Patterns for what it names, and at a restart for all that was written since the start."""
        named = set(self._included)
        for text in self._strings:
            with contextlib.suppress(NotPortableError):
                if not os.path.isabs(text) and os.path.exists(text):
                    named.add(included_pattern(self._folder, text))
        with contextlib.suppress(OSError):
            for path, status, is_sent in itertools.islice(
                FolderListing(self._folder).tree("."), LISTED_MAX * is_restart
            ):
                if is_sent and stat.S_ISREG(status.st_mode) and status.st_mtime >= self._began:
                    named.add(glob.escape(path))
        return sorted(named - ({"."} - set(self._included)))

    def _read(self, source: Path) -> list[str]:
        try:
            tree = ast.parse(source.read_bytes(), source)
        except SyntaxError as reason:
            raise ValueError(f"{source}, line {reason.lineno}: {reason.msg}") from None
        self._strings |= {
            each.value for each in ast.walk(tree) if isinstance(each, ast.Constant) and isinstance(each.value, str)
        }
        names = [alias.name for each in tree.body if isinstance(each, ast.Import) for alias in each.names]
        names += [each.module or "" for each in tree.body if isinstance(each, ast.ImportFrom) and not each.level]
        return [each.partition(".")[0] for each in names]
