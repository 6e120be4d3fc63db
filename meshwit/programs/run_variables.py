"""Decides which environment variables a run gets: those that its caller sends, and those of its device."""

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from meshwit.model.job_variables import IN_RUN_VARIABLE, adopt_variables, has_missing_path
from meshwit.named_paths.command_needs import CommandNeeds, function_variable
from meshwit.programs.locales import (
    LOCALE_VARIABLE,
    find_missing_locales,
    find_neutral_locale,
)
from meshwit.programs.messages import RunRequest
from meshwit.programs.portability.git_tools import with_git_tools
from meshwit.system import SYSTEM
from meshwit.workspace.file_view.view_variables import select_own

if TYPE_CHECKING:
    from meshwit.programs.run_host import RunHost

_SCRIPT_BYTES_MAX: Final = 256 * 1024
_ASSIGNED: Final = re.compile(r"CUDA_VISIBLE_DEVICES|CUDA_DEVICE_ORDER")
_THREAD_LIMIT: Final = re.compile(r"\w+_(NUM|MAX|MAXIMUM)_THREADS")
_CHANGES_OUTPUT: Final = re.compile(r"LANG|LC_\w+|TZ")
_OF_DEVICE: Final = frozenset({"PATH", "HOME", "PWD", "HOSTNAME", "TMPDIR", "_"})


class SentVariables:
    """Selects the caller's variables that a request carries, even to other people's devices."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        self._locale = {name: value for name, value in environment.items() if _CHANGES_OUTPUT.fullmatch(name)}
        self._locale |= dict.fromkeys(find_missing_locales(self._locale), "C")  # what programs fall back to here

    def select(self, needs: CommandNeeds, requested: Sequence[str]) -> dict[str, str]:
        """The locale, the variables that the command names, and the variables and functions that the user requested."""
        variables = self._locale | {name: value for name, value in needs.variables.items() if name not in _OF_DEVICE}
        for name in (*requested, *map(function_variable, requested)):
            variables |= {name: self._environment[name]} if name in self._environment else {}
        return variables


class RunVariables(NamedTuple):
    """The variables of a run, and how they differ from the caller's.

    Attributes:
        dropped: the caller's paths that the run does not get, by name.
        missing_locales: those that this device lacks. The run gets a neutral one with UTF-8 instead.
    """

    variables: dict[str, str]
    dropped: dict[str, str]
    missing_locales: list[str]


def adapt_variables(request: RunRequest, host: RunHost) -> RunVariables:
    """Combine the caller's variables with those of this device."""
    own = dict(os.environ)
    dropped: dict[str, str] = {}
    if not host.is_home:
        without_locale = {name: value for name, value in own.items() if not LOCALE_VARIABLE.fullmatch(name)}
        variables, dropped = adopt_variables(without_locale, host.variables)
        if b"VIRTUAL_ENV" in request.variables:  # the peer's packages must not hide those of that environment
            variables = {name: value for name, value in variables.items() if name not in ("PYTHONPATH", "PYTHONHOME")}
        if not host.has_windows_caller(request) and "PATH" in variables:
            variables["PATH"] = SYSTEM.portable_search_path(variables["PATH"])
    elif host.variables:
        variables = {name: value for name, value in own.items() if _THREAD_LIMIT.fullmatch(name)} | dict(host.variables)
    else:
        variables = dict(own)
    explicit = {os.fsdecode(name): os.fsdecode(value) for name, value in request.variables.items()}
    # A user of Git's own shell means its `sort` and `find`, and not those of Windows.
    variables = with_git_tools(variables | explicit, come_first="MSYSTEM" in host.variables)
    variables.pop("PWD", None)
    variables[IN_RUN_VARIABLE] = "1"
    variables |= {name: value for name, value in own.items() if _ASSIGNED.fullmatch(name)}
    missing = {} if host.is_home else find_missing_locales(variables)
    variables |= dict.fromkeys(missing, find_neutral_locale())
    dropped = {name: value for name, value in dropped.items() if name not in explicit}
    return RunVariables(variables, dropped, sorted(set(missing.values())))


def adopt_all_variables(given: Mapping[bytes, bytes]) -> dict[str, str]:
    """The variables of a run that has the caller's software on another device."""
    limits = {name: value for name, value in os.environ.items() if _THREAD_LIMIT.fullmatch(name)}
    assigned = {name: value for name, value in os.environ.items() if _ASSIGNED.fullmatch(name)}
    callers = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
    return limits | callers | select_own(os.environ) | assigned | {IN_RUN_VARIABLE: "1"}


def rebase_variables(request: RunRequest, host: RunHost, present: Mapping[str, str], copy: Path) -> dict[str, str]:
    """The variables that name paths in the caller's folder, for its copy on another device.

    One that the run has already, with relative paths only, keeps its value.
    """
    rebased = {}
    for encoded, entries in () if host.is_home else request.folder_variables.items():
        name, paths = os.fsdecode(encoded), list(map(os.fsdecode, entries))
        if list(map(Path, present.get(name, os.sep).split(os.pathsep))) != list(map(Path, paths)):
            rebased[name] = os.pathsep.join(path and str(copy / path) for path in paths)
    return rebased


def check_variables(request: RunRequest, host: RunHost, variables: Mapping[str, str], copy: Path) -> None:
    """Raise FileNotFoundError if a script of the run names a variable whose path this device lacks.

    The script might take the missing folder for an empty one, or use a default.
    """
    handled = set(map(os.fsdecode, (*request.variables, *request.folder_variables)))
    given = {} if host.is_home else host.variables
    passed = {name: value for name, value in given.items() if variables.get(name) == value != os.environ.get(name)}
    missing = [name for name, value in passed.items() if name not in handled and has_missing_path(name, value)]
    files = (copy / os.fsdecode(path) for path in request.named if missing)
    small = (file for file in files if os.path.isfile(file) and file.stat().st_size <= _SCRIPT_BYTES_MAX)
    for code in (request.command, *map(Path.read_bytes, small)):
        for name in missing:
            if re.search(rb"\b%s\b" % re.escape(os.fsencode(name)), code):
                raise FileNotFoundError(f"{passed[name]}, from the variable {name}, does not exist")
