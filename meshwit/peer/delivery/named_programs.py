"""Finds the software that commands name, before any of them has run.

A word counts wherever it stands, since `nice` or `xargs` may start it. Naming too much costs a needless transfer, or
advice to keep a device on that could have been off.
"""

import contextlib
import glob
import os
import shutil
import sys
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from meshwit.model.delivery import NamedProgram
from meshwit.named_paths.classifier import PathClassifier
from meshwit.named_paths.command_needs import SCRIPT_BYTES_MAX, CommandNeeds
from meshwit.named_paths.python_values import list_source_patterns
from meshwit.named_paths.script_strings import list_command_patterns
from meshwit.named_paths.shell_syntax import UNKNOWN, ShellScanner, Word, split_calls
from meshwit.pycall.interpreters.command_lines import INTERPRETER, PythonScript, read_arguments
from meshwit.pycall.interpreters.probing import ProbedPython, probe_python
from meshwit.system.known_entries import name_tool
from meshwit.system.known_tools import COMPILERS, PYTHONS, SHELLS, STANDARD_TOOLS
from meshwit.workspace.ahead.program_files import list_resource_folders
from meshwit.workspace.ahead.stand_in import is_system_path


class NamedSoftware(NamedTuple):
    """What some commands run.

    Attributes:
        programs: with their interpreters, and those that their scripts name.
        modules: the top-level modules of installed packages that their Python scripts import.
        patterns: for the sources of those scripts, and for the paths that these name.
    """

    programs: list[NamedProgram]
    modules: list[str]
    patterns: list[str]


def find_software(
    commands: Iterable[str],
    folder: Path,
    variables: Mapping[str, str],
    inputs: Container[str] = (),
    scripts: Iterable[PythonScript] = (),
) -> NamedSoftware:
    """Search commands, and the shell scripts and Python scripts that they run.

    Args:
        inputs: words that are data unless the shell runs them.
        scripts: further ones, which this Python runs.
    """
    search = _ProgramSearch(folder, variables, inputs)
    for command in commands:
        for code in CommandNeeds(command, folder, variables).codes:
            search.scan(code)
    search.unread[sys.executable, ()] += scripts
    search.read_python_scripts()
    programs = [program for program in search.found.values() if program is not None]
    return NamedSoftware(programs, sorted(search.modules), sorted(search.patterns))


def is_python(program: NamedProgram) -> bool:
    """Whether a program is a Python interpreter, or a wrapper with the name of one."""
    return INTERPRETER.fullmatch(os.path.basename(os.fsdecode(program.file))) is not None


def relies_on_installed(programs: Sequence[NamedProgram]) -> bool:
    """Whether only a run can complete a job's software, of which a standby may have its own installation.

    Sending a part of it before that run would hide that installation.
    """
    is_of_system = all(program.is_system or program.is_in_folder for program in programs)
    return is_of_system and not all(program.is_standalone or is_python(program) for program in programs)


class _ProgramSearch:
    def __init__(self, folder: Path, variables: Mapping[str, str], inputs: Container[str]) -> None:
        self.found: dict[str, NamedProgram | None] = {}
        self.modules: set[str] = set()
        self.patterns: set[str] = set()
        self.unread: defaultdict[tuple[str, tuple[str, ...]], list[PythonScript]] = defaultdict(list)
        """The scripts by their interpreter and its options, so that each of those is started once."""
        self._folder, self._variables, self._inputs = folder, dict(variables), inputs
        self._classifier = PathClassifier(folder, variables)
        self._scanned: set[object] = set()

    def scan(self, code: str, script: str = "") -> None:
        """Search shell code. If that is the first line of a `script`, an interpreter gets this as its last argument."""
        if (code, script) in self._scanned:
            return
        self._scanned.add((code, script))
        words = ShellScanner(self._variables).feed(code).words()
        is_for_python = False
        for before, word in zip([Word(), *words], words, strict=False):
            is_for_python &= not word.is_program
            if before.text == "-c" and " " in word.text and not is_for_python:
                self.scan(word.text)
            elif word.is_program or not (word.after or word.text in self._inputs):
                with contextlib.suppress(OSError, ValueError):
                    self._add(word.text, is_called=word.is_program)
                is_for_python |= (program := self.found.get(word.text)) is not None and is_python(program)
        for call in split_calls(words):
            self._note_python([*call, script] if script else call)

    def _note_python(self, call: Sequence[str]) -> None:
        for position, word in enumerate(call):
            if (program := self.found.get(word)) and is_python(program):
                options, script = read_arguments(call[position + 1 :])
                if script and (key := (program.file, options, script)) not in self._scanned:
                    self._scanned.add(key)
                    path = self._classifier.name_root("~") + script.path[1:] if script.path[:2] == "~/" else script.path
                    self.unread[os.fsdecode(program.file), options].append(script._replace(path=path))

    def read_python_scripts(self) -> None:
        """Have the interpreters read their scripts, and then those which these start."""
        while self.unread:
            (file, options), scripts = self.unread.popitem()
            command = [file, *options]
            if scripts and (python := probe_python(command, scripts, folder=self._folder, variables=self._variables)):
                self._add_python_needs(python)

    def _add_python_needs(self, python: ProbedPython) -> None:
        self.modules.update(python.packages)
        sources = (self._classifier.classify(path) for path in (*python.files, *python.own.values()))
        self.patterns.update(glob.escape(named.path) for named in sources if named)
        self.patterns.update(list_source_patterns(python.paths, self._classifier))
        for string in python.commands:
            # The others are single arguments, or the ends of commands.
            if (words := string.strip(" |;&").split()) and self._is_program(words[0]):
                self.scan(string)
                self.patterns.update(list_command_patterns(string, self._classifier))

    def _is_program(self, word: str) -> bool:
        with contextlib.suppress(OSError, ValueError):
            return self._locate(word) is not None
        return False

    def _add(self, word: str, *, is_called: bool) -> None:
        if word in self.found:
            if is_called and (known := self.found[word]):
                self.found[word] = known._replace(is_called=True)
            return
        self.found[word] = None
        if is_called and UNKNOWN in word:
            shown = os.fsencode(word.replace(UNKNOWN, "..."))
            self.found[word] = NamedProgram(shown, b"", is_called=False, is_system=False, is_standalone=False)
            return
        if (file := self._locate(word)) is None:
            return
        with open(file, "rb") as opened:
            start = opened.read(SCRIPT_BYTES_MAX)
        is_script = start.startswith(b"#!")
        if "/" in word and not (is_called or is_script or start.startswith(b"\x7fELF")):
            return  # on some disks, every file is executable
        self.found[word] = NamedProgram(
            word=os.fsencode(word),
            file=os.fsencode(file),
            is_called=is_called,
            is_system=is_system_path(os.fsencode(file)),
            is_standalone=is_script or _is_standalone(file),
            is_binary=not is_script and b"\0" in start,
        )
        if is_script:
            first_line, _, code = start[2:].partition(b"\n")
            self.scan(first_line.decode(errors="replace"), file)
            if any(SHELLS.matches(name_tool(part)) for part in first_line.split()):
                self.scan(code.decode(errors="replace"))

    def _locate(self, word: str) -> str | None:
        if word.startswith("~/"):
            word = self._variables.get("HOME", "~") + word[1:]
        if "/" in word:
            return shutil.which(os.path.normpath(self._folder / word))
        folders = (str(self._folder / entry) for entry in self._variables.get("PATH", os.defpath).split(os.pathsep))
        return shutil.which(word, path=os.pathsep.join(folders))


def _is_standalone(file: str) -> bool:
    """Whether nothing suggests that a binary loads more than its shared libraries."""
    real, name = Path(os.path.realpath(file)), name_tool(os.fsencode(Path(file).name))
    if SHELLS.matches(name) or (STANDARD_TOOLS.matches(name) and not COMPILERS.matches(name)):
        return True
    if PYTHONS.matches(name) or is_system_path(os.fsencode(real)):  # a package can have its files anywhere
        return False
    if real.parent != Path(file).parent.resolve():  # a link into an installation, as for Java or Blender
        return False
    return not list_resource_folders([os.fsencode(real)])
