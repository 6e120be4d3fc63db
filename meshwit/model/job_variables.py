"""Pass a command's environment to its job: unchanged on this device, and without its tools' paths on others."""

import json
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from meshwit.lazy import lazy_pattern
from meshwit.system import SYSTEM
from meshwit.system.known_entries import KnownNames
from meshwit.system.known_tools import LOGIN_PATHS, SHELL_BOOKKEEPING, TOOL_PATHS, WINDOWS_VARIABLES

IN_RUN_VARIABLE: Final = "MESHWIT_IN_RUN"
"""Set for a program that occupies slots, and so must not wait for others."""
_OF_THE_PEER: Final = ("MESHWIT_", "PYTHON")
"""Prefixes of the variables that determine what a peer offers."""
_OF_THE_PROCESS: Final = frozenset({"TZ", "TMPDIR", "TEMP", "TMP", "PWD", *SHELL_BOOKKEEPING.names})
"""Not passed on: a job uses its leader's clock, Python caches its temporary folder, and the rest describe a shell."""
_PLAIN_NAME: Final = lazy_pattern(r"\w+")
_WINDOWS_PATH: Final = lazy_pattern(r"[A-Za-z]:(\\|/(?!/))|\\\\[\w.?$-]+\\")
_LIST_NAME: Final = lazy_pattern(r"(?i).*(PATH|DIRS|LIBS?\w*)")
_TOP_FOLDERS: Final = lazy_pattern(
    r"Users|Volumes|Applications|Library|System|private|home|root|usr|opt|etc|var|tmp|run|mnt|media|srv|snap|nix|"
    r"data|scratch|storage|sdcard|cygdrive|[cd]"
)
"""Where the supported systems keep files. They distinguish a path from a value such as `/api/v1`."""


class AdoptedVariables(NamedTuple):
    """The variables of a task on another device than its caller's.

    Attributes:
        dropped: the caller's values that the task does not get because they are paths, by name.
    """

    variables: dict[str, str]
    dropped: dict[str, str]


class CallerEnvironment(msgspec.Struct, frozen=True):
    """A command's environment. It is in no job record, and is sent only to its owner's devices.

    Attributes:
        variables: environment variables.
        umask: file mode mask; None for the peer's.
    """

    variables: dict[str, str] = {}
    umask: int | None = None

    def within(self, bytes_max: int) -> CallerEnvironment:
        """Drop the longest variables until the rest fit in `bytes_max` of JSON."""
        kept: dict[str, str] = {}
        for name, text in sorted(self.variables.items(), key=lambda each: len(each[1])):
            bytes_max -= len(json.dumps({name: text}))
            if bytes_max >= 0:
                kept[name] = text
        return CallerEnvironment(kept, self.umask)

    def over(self, own: Mapping[str, str]) -> dict[str, str]:
        """Overlay these variables on a process's, keeping the programs on its path reachable."""
        given = {
            name: text
            for name, text in self.variables.items()
            if not name.startswith(_OF_THE_PEER) and name not in _OF_THE_PROCESS
        }
        if "PATH" in given and "PATH" in own:
            folders = [*given["PATH"].split(os.pathsep), *own["PATH"].split(os.pathsep)]
            given["PATH"] = os.pathsep.join(dict.fromkeys(folders))
        return {**own, **{name: text for name, text in given.items() if _can_be_set(name, text)}}


def current_environment() -> CallerEnvironment:
    """The environment of this process."""
    return CallerEnvironment(
        {name: text for name, text in os.environ.items() if _can_be_set(name, text)}, SYSTEM.umask()
    )


def adopt_variables(own: Mapping[str, str], given: Mapping[str, str]) -> AdoptedVariables:
    """Overlay the variables of a caller on another device on this device's `own`.

    A value with an absolute path, in the style of any system, is dropped if this device has its own value, or if the
    path does not exist here and the variable `describes_device`. Any other may locate data: using a missing path fails,
    whereas a program's default would silently give another result. The variables with which Windows describes a device
    are left out, and not reported.
    """
    is_from_windows = given.get("OS") == "Windows_NT"
    variables, dropped = dict(own), {}
    for name, value in given.items():
        if own.get(name) == value or (is_from_windows and _is_of_windows(name)):
            continue
        has_path = any(map(_is_absolute_path, _list_parts(name, value)))
        if (has_path and name in own) or (describes_device(name) and has_missing_path(name, value)):
            dropped[name] = value
        else:
            variables[name] = value
    return AdoptedVariables(variables, dropped)


def has_missing_path(name: str, value: str) -> bool:
    """True if a variable holds an absolute path that does not exist on this device."""
    return any(_is_absolute_path(part) and not _exists_here(part) for part in _list_parts(name, value))


def describes_session(name: str) -> bool:
    """True for a variable that differs between two terminals of one user."""
    return name in SHELL_BOOKKEEPING.names or _is_listed(name, LOGIN_PATHS) or _is_of_windows(name)


def describes_device(name: str) -> bool:
    """True if a variable is known to belong to a session or a tool, rather than to the user's program."""
    return _is_listed(name, LOGIN_PATHS) or _is_listed(name, TOOL_PATHS) or _is_of_windows(name)


def folder_variables(variables: Mapping[str, str], folder: Path) -> dict[str, list[str]]:
    """The variables that name paths in the caller's folder, as `PYTHONPATH=$PWD/src` does. Call it on that device.

    A task gives the caller's result only if it gets these variables, with the paths in its own copy of the folder.

    Returns:
        By name, the entries of the value. Those inside the folder are relative and use `/`; the rest are unchanged.
    """
    found, real = {}, Path(os.path.realpath(folder))
    for name, value in variables.items():
        if _is_listed(name, LOGIN_PATHS) or (variables.get("OS") == "Windows_NT" and _is_of_windows(name)):
            continue
        parts = _list_parts(name, value)
        inside = [_relative_path(part, real, is_path=bool(_LIST_NAME.fullmatch(name))) for part in parts]
        if any(inside):
            found[name] = [relative or part for relative, part in zip(inside, parts, strict=True)]
    return found


def _is_listed(name: str, row: KnownNames) -> bool:
    """A name that no shell can set, such as `HF_data-dir`, belongs to the user's program, whatever its prefix."""
    return _PLAIN_NAME.fullmatch(name) is not None and row.matches(name.encode())


def _is_of_windows(name: str) -> bool:
    return WINDOWS_VARIABLES.matches(name.upper().encode(errors="replace"))


def _relative_path(text: str, folder: Path, *, is_path: bool) -> str:
    """Empty unless the text is a path in the folder. A bare word counts only if it `is_path`, and exists."""
    if not os.path.isabs(text) and not (text and (is_path or "/" in text) and os.path.lexists(folder / text)):
        return ""
    for path in (Path(os.path.normpath(folder / text)), Path(os.path.realpath(folder / text))):
        if path.is_relative_to(folder):
            return path.relative_to(folder).as_posix()
    return ""


def _list_parts(name: str, value: str) -> list[str]:
    if any(map(_WINDOWS_PATH.match, parts := value.split(";"))):
        return parts
    is_list = "://" not in value and (value.startswith("/") or _LIST_NAME.fullmatch(name))
    return value.split(":") if is_list else [value]


def _is_absolute_path(text: str) -> bool:
    if not text.startswith("/"):
        return bool(_WINDOWS_PATH.match(text))
    top = text.split("/")[1]
    return bool(top) and (bool(_TOP_FOLDERS.fullmatch(top)) or os.path.lexists(f"/{top}"))


def _exists_here(path: str) -> bool:
    program = path.partition(" -")[0]  # as in `CC="/usr/bin/gcc -m32"`
    return Path(path).is_absolute() and (os.path.exists(path) or os.path.exists(program))


def _can_be_set(name: str, text: str) -> bool:
    """False for variables that the system rejects, or that contain undecodable bytes."""
    return bool(name) and "=" not in name and not re.search("[\0\ud800-\udfff]", name + text)
