"""Finds what a command names: paths, variables and its program.

The shell functions and small shell scripts that it calls count as part of it. Naming too much only costs time.
"""

from __future__ import annotations

import contextlib
import glob
import os
import posixpath
import re
from collections.abc import Container, Mapping, Sequence
from pathlib import Path
from typing import Final

from meshwit.programs.shell_syntax import UNKNOWN, ShellScanner, Word, split_calls

SCRIPT_BYTES_MAX: Final = 64 * 1024
COMPUTED: Final = "..."
"""Stands for a name that is unknown, and so matches no file."""
_INSIDE_WORD: Final = re.compile(r"""[\s=,:;'"()<>|@\[\]]+|^-[A-Za-z]""")
"""Separates the paths in `--in=a.txt`, `-Iinclude` and `open('a.txt')`."""
_SERIES: Final = re.compile(r"%0?\d*d|\{[^{}]*(?:,|\.\.)[^{}]*\}")
"""`frame%04d.png` and `part{1..9}.txt`."""
_ON_EVERY_DEVICE: Final = re.compile(r"/dev/(null|zero|full|u?random|std(in|out|err)|tty|fd/\d+)|(/usr)?/s?bin/[^/]+")
_SHELL_SCRIPT: Final = re.compile(rb"#!.*\b(ba|da|z|k)?sh\b")
_PRINT_ABSOLUTE_PATHS: Final = ("pwd", "realpath")
_BUILT_IN: Final = re.compile(
    r"[:.\[]|\[\[|case|cd|command|declare|echo|eval|exit|export|false|for|function|kill|let|local|mapfile|printf|"
    r"pushd|pwd|read|set|shopt|source|test|trap|true|type|ulimit|umask|unset|wait"
)
_DIRECTORIES_MAX: Final = 8


def is_built_in(name: str) -> bool:
    """Whether the shell provides a command itself."""
    return _BUILT_IN.fullmatch(name) is not None


def function_variable(name: str) -> str:
    """The environment variable in which bash exports a function."""
    return f"BASH_FUNC_{name}%%"


class CommandNeeds:
    """What one command names, apart from the `local_paths`, which are each device's own.

    Attributes:
        paths, patterns: relative to the folder; they need not exist.
        append_only: the targets of `>>`.
        rewritten: the targets of `>`.
        outside: the first path that it names outside the folder or by an absolute path, or empty.
        names_device: it names a path below `/dev`, `/proc` or `/sys`, which a view takes from its own device.
        variables: the caller's variables and functions that it uses.
        program: its first word, unless the shell provides that itself.
        operands: the paths that it names other than as the target of `>` or `>>`.
        programs: all words that it runs by name.
        calls: its programs, each followed by its arguments.
        outside_paths: all paths and patterns that it names outside the folder, or in their absolute form.
        spelled_outside: the same, but with `COMPUTED` instead of a wildcard for an end that the command computes.
        sources: its own, and those of its functions and scripts.
    """

    def __init__(
        self,
        command: str,
        folder: Path,
        environment: Mapping[str, str],
        values: Sequence[str] = (),
        local_paths: Sequence[bytes] = (),
        top_names: Container[bytes] | None = None,
        separator: str = os.sep,
    ) -> None:
        """If the caller is another device, `top_names` are those of its root folder, and `separator` is its own."""
        self._top_names, self._separator = top_names, separator
        self._local = tuple(os.fsdecode(path).replace(separator, "/") + "/" for path in local_paths)
        self.names_device = False
        self.paths: dict[str, None] = {}
        self.patterns: dict[str, None] = {}
        self.append_only: dict[str, None] = {}
        self.rewritten: dict[str, None] = {}
        self.operands: set[str] = set()
        self.programs: dict[str, None] = {}
        self.calls: list[list[str]] = []
        self.outside = ""
        self.outside_paths: set[str] = set()
        self.spelled_outside: set[str] = set()
        self.sources: list[str] = []
        self.variables: dict[str, str] = {}
        self._folder, self._environment = folder, environment
        self._arguments = {str(place): value for place, value in enumerate(values[:9], 1)}
        self._directories = [""]
        first = next((each.text for each in self._read(command) if each.is_program), "")
        is_function = function_variable(first) in environment or re.search(r"\(\s*\)\s*[{(]", command)
        is_name = re.fullmatch(r"[A-Za-z0-9][\w.+-]*", first, re.ASCII)
        self.program = first if is_name and not is_function and not is_built_in(first) else ""

    def _read(self, code: str) -> list[Word]:
        used = {
            name: self._environment[name] for name in re.findall(r"\$\{?#?(\w+)", code) if name in self._environment
        }
        self.variables |= used
        self.sources.append(code)
        words = ShellScanner(used | self._arguments | {"PWD": str(self._folder)}).feed(code).words()
        self.calls += split_calls(words)
        for before, word in zip([Word(), *words], words, strict=False):
            self._take(word)
            if before.is_program and before.text in ("cd", "pushd") and len(self._directories) < _DIRECTORIES_MAX:
                self._directories += self._resolve(word.text)
        return words

    def _take(self, word: Word) -> None:
        name = function_variable(word.text)
        if name in self._environment and name not in self.variables:
            self.variables[name] = self._environment[name]
            self._read(self._environment[name])
        if word.is_program and "/" not in word.text:
            self.programs[word.text] = None
        if word.is_program and word.text in _PRINT_ABSOLUTE_PATHS:
            self.outside = self.outside or str(self._folder)
        if word.after == ">":
            self.rewritten |= dict.fromkeys(self._resolve(word.text))
        if word.after == ">>":
            self.append_only |= dict.fromkeys(self._resolve(word.text))
        elif not (word.is_program and "/" not in word.text):
            if (pattern := _SERIES.sub("*", word.pattern)) != glob.escape(word.text) and pattern.strip("[]"):
                self.patterns |= dict.fromkeys(self._resolve(pattern))
            parts = [each for each in _INSIDE_WORD.split(word.text) if each.strip("/.~")]
            for text in dict.fromkeys([word.text, word.text.partition("=")[2], *parts]):
                for path in self._resolve(text):
                    self._add(path, is_program=word.is_program)
                    self.operands.update(() if word.after == ">" else [path])

    def _add(self, path: str, *, is_program: bool) -> None:
        if path in self.paths:
            return
        self.paths[path] = None
        if is_program or path.endswith(".sh"):
            with contextlib.suppress(OSError):
                file = self._folder / path
                if file.is_file() and file.stat().st_size <= SCRIPT_BYTES_MAX:
                    code = file.read_bytes()
                    if path.endswith(".sh") or _SHELL_SCRIPT.match(code):
                        self._read(code.decode(errors="surrogateescape"))

    def _has_top(self, top: str) -> bool:
        if self._top_names is not None:
            return top == "/" or not top.startswith("/") or os.fsencode(top[1:]) in self._top_names
        return os.path.isabs(top := os.path.expanduser(top)) and os.path.lexists(top)

    def _resolve(self, text: str) -> list[str]:
        """The paths in the folder that a string may mean. Notes one that is outside."""
        known = text.partition(UNKNOWN)[0].replace(self._separator, "/")
        if not known or _ON_EVERY_DEVICE.fullmatch(text):
            return []
        if self._local and f"{os.path.expanduser(known)}/".startswith(self._local):
            return []
        self.names_device |= known.startswith(("/dev/", "/proc/", "/sys/")) or text in ("/dev", "/proc", "/sys")
        if known.startswith(("/", "~", "..")):
            home = self._environment.get("HOME", "~") if known.startswith("~/") else known[0]
            self.outside_paths.add(home + known[1:] + "*" * (UNKNOWN in text))
            self.spelled_outside.add(home + known[1:] + COMPUTED * (UNKNOWN in text))
        if root := re.match(r"~[^/]*|/[^/]+|/$|[A-Za-z]:/", known):  # it does not exist for `sed /x/d`
            if self._has_top(root[0]):
                self.outside = self.outside or known
                return []
            if known.startswith("/"):
                return []
        paths = [posixpath.normpath(posixpath.join(each, known)) for each in self._directories]
        inside = [each for each in paths if each.split("/")[0] not in ("..", "")]
        if not inside and not known.startswith("/"):
            self.outside = self.outside or known
        return [] if UNKNOWN in text else inside
