"""Searches the scripts and binaries that a run has read, to learn what its programs can have used."""

from __future__ import annotations

import posixpath
import re
import stat
from collections.abc import Iterable, Mapping
from functools import cached_property, lru_cache
from typing import Final

from meshwit.programs.run_cache.file_contents import read_version
from meshwit.programs.run_cache.program_traits import CodeHint, ProgramTraits, TimeUse
from meshwit.programs.run_cache.run_settings import find_session_names
from meshwit.workspace.observations import FileStatus
from meshwit.workspace.paths import is_shared_library

SEARCHED_BYTES_MAX: Final = 2 * 10**6
"""A larger binary or script counts as naming everything, and any other larger file as data."""
_HEAD_BYTES: Final = 256
_DATA: Final = re.compile(
    rb".*\.([ct]sv|jsonl|log|f(ast)?[aq]|sam|vcf|bed|html|md)|/etc/(passwd|group|locale.alias)", re.S
)
_SCRIPT: Final = re.compile(rb".*\.(py|p[lm]|(ba)?sh)", re.S)
_OF_PYTHON: Final = re.compile(rb"/lib(64)?/python[\d.]+t?/")
_OF_PACKAGE: Final = re.compile(rb"/(site|dist)-packages/(?!_distutils_hack|_virtualenv|__editable__|[^/]*\.pth$)")
_COMPILED: Final = re.compile(rb"\.(cpython-[\w-]+\.so|abi3t?\.so|pyc|pyz|zip|egg|whl)$")
_BASE_LIBRARY: Final = re.compile(
    rb"/(ld-[\w-]+|lib(c|m|dl|rt|pthread|gcc_s|stdc\+\+|tinfo|selinux|acl|attr|pcre2-8|z))[-\d.]*\.so[\d.]*$"
)
"""These pass no times to a program that does not ask for them by name."""


class RunCode:
    """Methods raise as `read_version`.

    Args:
        inline: the command, stdin, the variables, and the arguments of all programs.
        files: those that the run has read.
        readers: the programs that have opened each of them, if known.
    """

    def __init__(
        self, inline: Iterable[bytes], files: Mapping[bytes, FileStatus], readers: Mapping[bytes, list[ProgramTraits]]
    ) -> None:
        self._inline, self._readers = b"\n".join(inline), readers
        self._files = {path: status for path, status in files.items() if stat.S_ISREG(status.mode)}
        self._hints: dict[CodeHint, bool] = {}

    @cached_property
    def _scripts(self) -> dict[bytes, FileStatus]:
        """Any text may be code, except for the formats of data, as long as no shell sources a file."""
        own = {path: status for path, status in self._files.items() if not _OF_PYTHON.search(path)}
        code = {path: own[path] for path in own if not _DATA.fullmatch(path) and _may_be_script(path, own[path])}
        if self._is_in(code, CodeHint.SHELL_SOURCING):
            return {path: status for path, status in own.items() if _may_be_script(path, status)}
        return code

    def _is_relevant(self, path: bytes, hint: CodeHint) -> bool:
        readers = self._readers[path]
        return not readers or any(reader.is_relevant(hint) for reader in readers)

    def _is_in(self, scripts: Mapping[bytes, FileStatus], hint: CodeHint) -> bool:
        found = (_search(path, status, hint) for path, status in scripts.items() if self._is_relevant(path, hint))
        return bool(re.search(hint.value, self._inline)) or any(found)

    @cached_property
    def _has_packages(self) -> bool:
        """Whether Python has loaded anything but scripts and the standard library."""
        return any(
            _OF_PACKAGE.search(path) or (_COMPILED.search(path) and not _OF_PYTHON.search(path)) for path in self._files
        )

    @cached_property
    def has_bare_script(self) -> bool:
        """Whether an executable script lacks `#!`. bash runs it without starting a program."""
        return any(
            status.mode & 0o111 and read_version(path, status, 2) != b"#!" for path, status in self._scripts.items()
        )

    def names(self, hint: CodeHint) -> bool:
        """Whether any script does."""
        if hint not in self._hints:
            self._hints[hint] = self._is_in(self._scripts, hint)
        return self._hints[hint]

    def has_unsearched_code(self, program: ProgramTraits) -> bool:
        """Whether an interpreter has loaded or computed code that `names` does not cover."""
        if (hint := program.dynamic_hint) is None:
            return False
        if program.script == b"-" or (program.is_python and self._has_packages):
            return True
        skipped = self._files.keys() - self._scripts.keys()
        if program.script and posixpath.basename(program.script) in map(posixpath.basename, skipped):
            return True
        opened = (path for path in skipped if program in self._readers[path])
        has_text = (b"\0" not in read_version(path, self._files[path], _HEAD_BYTES) for path in opened)
        return self.names(hint) or (program.is_shell and self.names(CodeHint.SHELL_SOURCING) and any(has_text))

    def list_session_names(self) -> frozenset[bytes]:
        """See `SettingsDigest`."""
        return find_session_names(self._inline).union(*map(_list_session_names, self._scripts, self._scripts.values()))

    def find_time_use(self, program: ProgramTraits) -> TimeUse:
        """What the searched code says about a program."""
        if (known := program.known_time_use) is not None:
            return known
        if (hint := program.time_hint) is not None:
            return TimeUse.EVIDENT if self.names(hint) else TimeUse.NONE
        return TimeUse.POSSIBLE if self._may_examine(program.executable) else TimeUse.NONE

    def _may_examine(self, executable: bytes) -> bool:
        status = self._files.get(executable)
        if status is None or _search(executable, status, CodeHint.NATIVE_STATUS):
            return True
        if b"\0libc.so" not in read_version(executable, status, status.size):  # a static binary imports nothing
            return True
        libraries = (path for path in self._files if is_shared_library(path) and not _BASE_LIBRARY.search(path))
        return any(_search(path, self._files[path], CodeHint.NATIVE_STATUS) for path in libraries)


@lru_cache(10_000)
def _may_be_script(path: bytes, status: FileStatus) -> bool:
    head = read_version(path, status, _HEAD_BYTES)
    is_script = head.startswith(b"#!") or bool(_SCRIPT.fullmatch(path))
    return is_script or (status.size <= SEARCHED_BYTES_MAX and b"\0" not in head)


@lru_cache(10_000)
def _search(path: bytes, status: FileStatus, hint: CodeHint) -> bool:
    return status.size > SEARCHED_BYTES_MAX or bool(re.search(hint.value, read_version(path, status, status.size)))


@lru_cache(10_000)
def _list_session_names(path: bytes, status: FileStatus) -> frozenset[bytes]:
    return find_session_names(read_version(path, status, min(status.size, SEARCHED_BYTES_MAX)))
