"""Whether this device can run a request, and with which variables."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.blob import BlobSource
from meshwit.file_view.support import ViewAccess
from meshwit.file_view.view_variables import select_own
from meshwit.model.job_environment import IN_RUN_VARIABLE, adopt_variables, has_missing_path
from meshwit.programs.messages import RunRequest
from meshwit.programs.process import shell_arguments
from meshwit.programs.shell_syntax import ShellScanner
from meshwit.system import SYSTEM

PROBE_VALID_S: Final = 30
_SCRIPT_BYTES_MAX: Final = 256 * 1024
_ASSIGNED: Final = re.compile(r"CUDA_VISIBLE_DEVICES|CUDA_DEVICE_ORDER")
_THREAD_LIMIT: Final = re.compile(r"\w+_(NUM|MAX|MAXIMUM)_THREADS")
_LOCALE: Final = re.compile(
    r"LANG|LC_(ALL|CTYPE|COLLATE|MESSAGES|MONETARY|NUMERIC|TIME|ADDRESS|IDENTIFICATION|MEASUREMENT|NAME|PAPER|TELEPHONE)"
)
_UTF_8: Final = re.compile(r"(?i)utf-?8")
_NEUTRAL_LOCALES: Final = ("C.UTF-8", "C.utf8", "UTF-8", "en_US.UTF-8")
"""Stand-ins for a missing locale, best first. Older versions of macOS have only the last two."""
_USES_LOCALE: Final = re.compile(r"sort|ls|comm|join|date|cal|printf|seq|numfmt|[gm]?awk|iconv|locale|R|Rscript|java")
"""Programs whose output depends on the order or the formats of a locale."""
_OF_SYSTEM32: Final = frozenset({"convert", "expand", "fc", "find", "more", "ping", "sort", "timeout", "tree"})


class RunHost(NamedTuple):
    """The device of a run.

    Attributes:
        scratch: a folder for temporary files.
        is_home: it is the caller's device.
        variables: those of the caller that this device may know.
        is_own: it belongs to the caller's owner.
        view_access: None if its peer offers the step no view, or if there is no mesh.
    """

    name: str
    store: BlobSource
    scratch: Path
    is_home: bool
    variables: Mapping[str, str]
    is_own: bool = True
    view_access: ViewAccess | None = None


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
        without_locale = {name: value for name, value in own.items() if not _LOCALE.fullmatch(name)}
        variables, dropped = adopt_variables(without_locale, host.variables)
        if not _is_from_windows(host) and "PATH" in variables:
            variables["PATH"] = SYSTEM.portable_search_path(variables["PATH"])
    elif host.variables:
        variables = {name: value for name, value in own.items() if _THREAD_LIMIT.fullmatch(name)} | dict(host.variables)
    else:
        variables = dict(own)
    explicit = {os.fsdecode(name): os.fsdecode(value) for name, value in request.variables.items()}
    variables |= explicit
    variables.pop("PWD", None)
    variables[IN_RUN_VARIABLE] = "1"
    variables |= {name: value for name, value in own.items() if _ASSIGNED.fullmatch(name)}
    missing = {} if host.is_home else find_missing_locales(variables)
    variables |= dict.fromkeys(missing, next(filter(_has_locale, _NEUTRAL_LOCALES), "C"))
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


def _is_from_windows(host: RunHost) -> bool:
    return host.variables.get("OS") == "Windows_NT"


def find_missing_locales(variables: Mapping[str, str]) -> dict[str, str]:
    """The variables that select a locale which this device lacks."""
    names = ["LC_ALL"] if variables.get("LC_ALL") else filter(_LOCALE.fullmatch, variables)
    return {name: variables[name] for name in names if variables[name] and not _has_locale(variables[name])}


_has_locale: Final = lru_cache(64)(SYSTEM.has_locale)


def check_device(request: RunRequest, host: RunHost, search_path: str | None) -> None:
    """Raise OSError or ValueError if this device cannot run the request."""
    if not host.is_home:
        if request.folder or request.in_place:
            raise PermissionError("the run needs the caller's device")
        for name in request.programs:
            if not shutil.which(name, path=search_path):
                raise FileNotFoundError(f"{name} is not installed")
        if _is_from_windows(host) and SYSTEM.name != "windows":
            words = ShellScanner().feed(os.fsdecode(request.command)).words()
            if name := next((word.text for word in words if word.is_program and word.text in _OF_SYSTEM32), ""):
                raise FileNotFoundError(f"Windows has another program called {name}")
        if len(request.command) > SYSTEM.command_bytes_max:
            raise ValueError(f"the command is longer than {SYSTEM.command_bytes_max:,} bytes")
        _check_locale(request)
    if request.probe and probe_output(request.probe[0], search_path) != request.probe[1]:
        raise ValueError(f"`{request.probe[0]}` prints something else than for the caller")


def _check_locale(request: RunRequest) -> None:
    """A neutral locale has the same characters, but another order and other formats."""
    missing = find_missing_locales({os.fsdecode(name): os.fsdecode(value) for name, value in request.variables.items()})
    for locale in missing.values():
        words = ShellScanner().feed(os.fsdecode(request.command)).words()
        uses_locale = any(
            _USES_LOCALE.fullmatch(word.text.rpartition("/")[2]) or "*" in word.pattern.replace("[*]", "")
            for word in words
        )
        if not _UTF_8.search(locale) or (uses_locale and locale not in _NEUTRAL_LOCALES[:-1]):
            raise ValueError(f"the locale {locale} is not installed")


def probe_output(command: str, search_path: str | None) -> bytes:
    """The output of a command that identifies a program, cached for a short time. Raises OSError."""
    return _probed(command, search_path, int(time.monotonic() // PROBE_VALID_S))


@lru_cache(64)
def _probed(command: str, search_path: str | None, _period: int) -> bytes:
    environment = {**os.environ, "LC_ALL": "C", "PATH": search_path or os.defpath}
    arguments = shell_arguments(command, search_path)
    return subprocess.run(arguments, env=environment, input=b"", capture_output=True).stdout
