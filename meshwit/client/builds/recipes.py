"""Decides from the text of a build step whether it may leave this device, and writes it as one command. Pure."""

import enum
import os
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from meshwit.named_paths.shell_syntax import ShellScanner
from meshwit.programs.messages import HOME_VARIABLE
from meshwit.system import known_tools

SLOT_VARIABLE: Final = "_MESHWIT_SLOT"
"""The launcher whose slot a process uses. A step that turns out to start further steps gives its slot up."""
_TRIVIAL_CMAKE: Final = re.compile(
    r"cmake (-S.*|-P .*cmake_clean.*)|"
    r"cmake -E (cmake_(depends|echo|progress|symlink)|copy|create_|echo|make_dir|re|rm|touch).*"
)
"""The modes of CMake that compute next to nothing. The table of known tools cannot match such operands."""
_OF_THIS_PROCESS: Final = re.compile(r"=jobserver\b|/dev/tty\b|/dev/fd/|[<>]&[3-9]")
_OF_THIS_PROCESSOR: Final = re.compile(r"(arch|tune|cpu)=native|-xHost")
_PARALLELISM: Final = re.compile(r"(^|(?<!\\) )(-j\d*|--jobserver-\S+)(?= |$)")
_NOT_PASSED: Final = (SLOT_VARIABLE, "MAKE_TERMOUT", "MAKE_TERMERR")
"""These variables describe how make was started. A step gets the job's, so its command is the same in any terminal."""


class StepKind(enum.Enum):
    """Where a step may run."""

    IMMEDIATE = enum.auto()
    """Here, without a slot: it is trivial, or waits for other steps."""
    LOCAL = enum.auto()
    PORTABLE = enum.auto()


class BuildStep(NamedTuple):
    """One line of a recipe, or one compilation.

    Attributes:
        variables: those that it gets on the mesh.
        programs: steps with the same ones are expected to take about as long.
    """

    arguments: Sequence[str]
    variables: Mapping[str, str]
    title: str
    programs: tuple[str, ...]
    kind: StepKind = StepKind.PORTABLE


class ProcessSetting(NamedTuple):
    """What a process inherits. The folder is free of symbolic links."""

    folder: str
    umask: int
    variables: Mapping[str, str]


def classify_recipe(call: Sequence[str], variables: Mapping[str, str]) -> tuple[StepKind, tuple[str, ...]]:
    """The kind and the programs of a line, given with its shell."""
    *shell, line = call
    is_posix = any(os.path.basename(word) in known_tools.SHELLS.names for word in shell)
    programs = _list_programs(line) if is_posix else (shell[0],)
    if all(map(_is_trivial, programs)) or any(map(_starts_build, programs)):
        return StepKind.IMMEDIATE, programs
    is_local = (
        _OF_THIS_PROCESS.search(line)
        or any(program in known_tools.DEVICE_CONTROLLERS.names for program in programs)
        or any(map(_OF_THIS_PROCESSOR.search, (line, *variables.values())))
    )
    return StepKind.LOCAL if is_local else StepKind.PORTABLE, programs


def _is_trivial(program: str) -> bool:
    return program in known_tools.TRIVIAL_TOOLS.names or _TRIVIAL_CMAKE.fullmatch(program) is not None


def _starts_build(program: str) -> bool:
    return program in known_tools.BUILD_STARTERS.names or program.startswith("cmake --build")


def _list_programs(line: str) -> tuple[str, ...]:
    words, programs = ShellScanner().feed(line).words(), []
    for place, word in enumerate(words):
        if word.is_program:
            name = os.path.basename(word.text)
            mode = [following.text for following in words[place + 1 : place + 3]] if name == "cmake" else []
            programs.append(" ".join([name, *mode]))
    return tuple(programs)


def write_command(arguments: Sequence[str], step: ProcessSetting, job: ProcessSetting) -> str:
    """A command that turns the job's setting into that of a step, apart from make's jobserver, and runs the step.

    It names only what differs, since the run cache takes whatever a command names for an input.
    """
    wanted = {name: value for name, value in step.variables.items() if name not in _NOT_PASSED}
    wanted |= {name: _PARALLELISM.sub("", wanted[name]) for name in ("MAKEFLAGS", "MFLAGS") if name in wanted}
    present = {name: value for name, value in job.variables.items() if name != HOME_VARIABLE}
    for name in known_tools.SHELL_BOOKKEEPING.names:  # like `_NOT_PASSED`, they differ between terminals
        wanted.pop(name, None)
        present.pop(name, None)
    setup = [] if step.umask == job.umask & 0o077 else [f"umask {step.umask:03o}"]
    if step.folder != job.folder:
        setup.append(f"cd -P ./{shlex.quote(os.path.relpath(step.folder, job.folder))}")
        present["PWD"] = step.folder
    removed = [f"-u{name}" for name in sorted(present.keys() - wanted.keys())]
    changed = [f"{name}={value}" for name, value in sorted(wanted.items()) if present.get(name) != value]
    return " && ".join([*setup, shlex.join(["exec", "/usr/bin/env", *removed, "--", *changed, *arguments])])
