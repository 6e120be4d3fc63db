"""Finds what a shell command names: paths, variables and its program.

The shell functions and small shell scripts that it calls count as part of it.
"""

import contextlib
import glob
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.named_paths.classifier import NamedPath, PathClassifier, PathPlace
from meshwit.named_paths.shell_syntax import UNKNOWN, ShellScanner, Word, split_calls
from meshwit.workspace.paths import locate

SCRIPT_BYTES_MAX: Final = 64 * 1024
COMPUTED: Final = "(computed)"
"""Stands for a name that is unknown, and so matches no file."""
_IN_PATH: Final = r"""[^\s=,:;'"()<>|@\[\]]"""
_INSIDE_WORD: Final = re.compile(rf"(?>(?:^-[A-Za-z])?)(?:\w\w+://{_IN_PATH}*|((?:[A-Za-z]:(?=[/\\]))?{_IN_PATH}+))")
"""Finds the paths in `--in=a.txt`, `-Iinclude` and `open('C:/a.txt')`, and skips URLs."""
_SERIES: Final = re.compile(r"%0?\d*d|\{(?![^{}]*[$;])[^{}]*(?:,|\.\.)[^{}]*\}")
"""`frame%04d.png` and `part{1..9}.txt`, but not the code in `awk '{print $1, $2}'`."""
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


@dataclass(eq=False)
class ShellSource:
    """Shell code: the command itself, a script or a function. `words` are those of the code."""

    code: str
    words: Sequence[Word] = ()


class Mention(NamedTuple):
    """A place in a command where a path is spelled that is not plain.

    Attributes:
        text: as it is spelled, as far as that is known.
        offset: where the text begins in the word.
        pattern: for `glob`, in the form of `named.path`; empty if the shell does not expand the word.
        is_computed: the command computes the rest of the path.
    """

    named: NamedPath
    text: str
    source: ShellSource
    word: Word
    offset: int
    pattern: str
    is_computed: bool


class CommandNeeds:
    """What one command names, apart from the `local_paths`, which are each device's own.

    Attributes:
        paths, patterns: the plain ones, which are relative to the folder; they need not exist.
        append_only: the plain targets of `>>`.
        rewritten: the plain targets of `>`.
        operands: the plain paths that it names other than as the target of `>` or `>>`.
        mentions: all other paths.
        prints_folder: it asks for the absolute path of its folder.
        variables: the caller's variables and functions that it uses.
        program: its first word, unless the shell provides that itself.
        programs: all words that it runs by name.
        calls: its programs, each followed by its arguments.
        sources: its own, and those of its functions and scripts.
    """

    def __init__(
        self,
        command: str,
        folder: Path,
        environment: Mapping[str, str],
        values: Sequence[str] = (),
        local_paths: Sequence[bytes] = (),
        classifier: PathClassifier | None = None,
    ) -> None:
        """A `classifier` takes the place of the `local_paths`, for a caller that is another device."""
        self._classifier = classifier or PathClassifier(folder, environment, local_paths)
        self.paths: dict[str, None] = {}
        self.patterns: dict[str, None] = {}
        self.append_only: dict[str, None] = {}
        self.rewritten: dict[str, None] = {}
        self.operands: set[str] = set()
        self.mentions: list[Mention] = []
        self.prints_folder = False
        self.programs: dict[str, None] = {}
        self.calls: list[list[str]] = []
        self.sources: list[ShellSource] = []
        self.variables: dict[str, str] = {}
        self._folder, self._environment = folder, environment
        self._arguments = {str(place): value for place, value in enumerate(values[:9], 1)}
        self._directories, self._scripts = [""], set[str]()
        first = next((each.text for each in self._read(ShellSource(command)) if each.is_program), "")
        is_function = function_variable(first) in environment or re.search(r"\(\s*\)\s*[{(]", command)
        is_name = re.fullmatch(r"[A-Za-z0-9][\w.+-]*", first, re.ASCII)
        self.program = first if is_name and not is_function and not is_built_in(first) else ""

    @property
    def codes(self) -> list[str]:
        """The code of its sources."""
        return [source.code for source in self.sources]

    @property
    def outside(self) -> str:
        """The first path that is not plain, as it is spelled; empty if there is none."""
        return self.mentions[0].text if self.mentions else str(self._folder) if self.prints_folder else ""

    @property
    def names_device(self) -> bool:
        """Whether it names a path below `/dev`, `/proc` or `/sys`, which a view takes from its own device."""
        return any(mention.named.place is PathPlace.KERNEL for mention in self.mentions)

    def list_all(self) -> list[str]:
        """Return all paths and patterns, with a wildcard for an end that the command computes."""
        others = (each.pattern or each.named.path + "*" * each.is_computed for each in self.mentions)
        return [*self.paths, *self.append_only, *self.patterns, *others]

    def list_inputs(self) -> Iterator[str]:
        """Yield patterns for what must be sent before its device goes away: what exists, and the outside outputs."""
        yield from (glob.escape(path) for path in (*self.paths, *self.append_only) if self._is_input(path))
        yield from self.patterns
        for mention in self.mentions:
            path = mention.named.path + (COMPUTED if mention.is_computed else "")
            if mention.pattern or self._is_input(path) or mention.named.place is not PathPlace.INSIDE:
                yield mention.pattern or glob.escape(path)

    def _is_input(self, path: str) -> bool:
        return path != "." and os.path.lexists(locate(self._folder, path))

    def _read(self, source: ShellSource) -> list[Word]:
        names = re.findall(r"\$\{?#?(\w+)", source.code)
        used = {name: self._environment[name] for name in names if name in self._environment}
        self.variables |= used
        self.sources.append(source)
        words = ShellScanner(used | self._arguments | {"PWD": str(self._folder)}).feed(source.code).words()
        self.calls += split_calls(words)
        source.words = words
        for before, word in zip([Word(), *words], words, strict=False):
            self._take(source, word)
            if before.is_program and before.text in ("cd", "pushd") and len(self._directories) < _DIRECTORIES_MAX:
                self._directories += [named.path for named in self._classify(word.text)]
        return words

    def _take(self, source: ShellSource, word: Word) -> None:
        name = function_variable(word.text)
        if name in self._environment and name not in self.variables:
            self.variables[name] = self._environment[name]
            self._read(ShellSource(self._environment[name]))
        if word.is_program and "/" not in word.text:
            self.programs[word.text] = None
            self.prints_folder |= word.text in _PRINT_ABSOLUTE_PATHS
            return
        if word.is_program and self._classifier.is_local(word.text):  # its parts would seem to be the caller's paths
            return
        pattern = _SERIES.sub("*", word.pattern)
        is_pattern = pattern != glob.escape(word.text) and bool(pattern.strip("[]")) and word.after != ">>"
        matching = self._classify(pattern) if is_pattern else []
        self.patterns |= {named.path: None for named in matching if named.is_plain}
        others = [named.path for named in matching if not named.is_plain]
        for offset, text in self._list_readings(word):
            known, is_computed = text.partition(UNKNOWN)[0], UNKNOWN in text
            for named in self._classify(known + COMPUTED if is_computed and known else known):
                if not named.is_plain:
                    named = named._replace(path=named.path.removesuffix(COMPUTED)) if is_computed else named
                    own = others.pop(0) if others and text == word.text else ""
                    self.mentions.append(Mention(named, known, source, word, offset, own, is_computed))
                elif not is_computed:
                    self._add(named.path, word, is_whole=text == word.text)
                if word.after != ">>" and not is_computed and (word.is_program or named.path.endswith(".sh")):
                    self._read_script(named.path)

    def _list_readings(self, word: Word) -> list[tuple[int, str]]:
        """The parts of a word that may be a path, each with its offset: all of it, an option's value, and fragments."""
        text = word.text
        found = {(0, text): None}
        if word.after != ">>":
            found |= {(text.index("=") + 1, text.partition("=")[2]): None} if text.find("=") > 0 else {}
            fragments = (each for each in _INSIDE_WORD.finditer(text) if each[1] and each[1].strip("/.~"))
            for each in fragments:
                found[each.start(1), each[1]] = None
                if each[1][1:2] == ":" and self._classifier.separator == "/":  # only Windows has drives
                    found[each.start(1) + 2, each[1][2:]] = None
        return list(found)

    def _classify(self, text: str) -> list[NamedPath]:
        """The paths that a string may mean, in any folder that the command has entered."""
        found = dict.fromkeys(filter(None, (self._classifier.classify(text, each) for each in self._directories)))
        if text.startswith("..") and any(named.is_plain for named in found):  # as in `cd build && cat ../a.txt`
            return [named for named in found if named.is_plain]
        return list(found)

    def _add(self, path: str, word: Word, *, is_whole: bool) -> None:
        if word.after == ">>":
            self.append_only[path] = None
            return
        self.paths[path] = None
        if word.after != ">":
            self.operands.add(path)
        elif is_whole:
            self.rewritten[path] = None

    def _read_script(self, path: str) -> None:
        if path in self._scripts:
            return
        self._scripts.add(path)
        with contextlib.suppress(OSError, ValueError):
            file = locate(self._folder, path)
            if file.is_file() and file.stat().st_size <= SCRIPT_BYTES_MAX:
                code = file.read_bytes()
                if path.endswith(".sh") or _SHELL_SCRIPT.match(code):
                    self._read(ShellSource(code.decode(errors="surrogateescape")))
