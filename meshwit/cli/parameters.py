"""Parse job parameters from the command line (syntax only).

`--name value`, `--name=value`, `--name value value …` and a repeated `--name` for collections.
`meshwit.lang.parameter_parsing` parses the strings by parameter type. Values are type-checked at job start, using the
language's conversions.
"""

import datetime
import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec import msgpack

from meshwit.client.errors import CommandError
from meshwit.client.jobs.script_sources import decode_source
from meshwit.lang.compiled_script import JobParameter
from meshwit.lang.parameter_parsing import (
    NUMBERS,
    element_of,
    existing_file,
    is_media_collection,
    parse_named,
    read_items,
    read_scalar,
    usage_text,
)
from meshwit.lang.types import CollectionType, ScriptType
from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import difflib
    import tomllib

    from meshwit.plugins.file_access import parameter_files
else:
    difflib, tomllib = lazy_module("difflib"), lazy_module("tomllib")
    parameter_files = lazy_module("meshwit.plugins.file_access.parameter_files")

PREFIX = "param."
"""`--param.json x` sets the parameter `json`, since `--json` is an option of the command."""

OPTIONS = (
    "job",
    "params",
    "out",
    "only",
    "json",
    "watch",
    "quiet",
    "workers",
    "here",
    "plan",
    "detach",
    "keep",
    "standbys",
    "on_end",
    "root",
    "memory_limit",
    "help",
)
"""The options of `meshwit run`, as parameters would be named."""
_FILE_FORMS = (".json", ".toml", ".msgpack", ".mpk")
_OPTION = re.compile(r"--[^\W\d][\w.-]*(=.*)?", re.DOTALL)


def split_arguments(arguments: Sequence[str]) -> dict[str, list[list[str]]]:
    """Name -> the values of each time it was given: `--a 1 2 --a=3` gives `{"a": [["1", "2"], ["3"]]}`.

    A word that begins with one dash is a value (`--n -5`). Raises CommandError for a value without a name.
    """
    given: dict[str, list[list[str]]] = {}
    current: list[str] | None = None
    for argument in arguments:
        if _OPTION.fullmatch(argument):
            name, assigned, value = argument[2:].partition("=")
            values = [value] if assigned else []
            given.setdefault(_plain_name(name), []).append(values)
            current = None if assigned else values
        elif current is None:
            raise CommandError(f"unexpected `{argument}`", "parameters are given by name: --name value")
        else:
            current.append(argument)
    return given


def _plain_name(name: str) -> str:
    return name.removeprefix(PREFIX).replace("-", "_")


def read_parameters(
    arguments: Sequence[str], parameters: Sequence[JobParameter], types: Mapping[str, ScriptType]
) -> dict[str, object]:
    """The values on the command line, by parameter name. Raises CommandError."""
    by_name = {one.name: one for one in parameters}
    values: dict[str, object] = {}
    for name, times in split_arguments(arguments).items():
        if name not in by_name:
            raise unknown_parameter_error(name, parameters, types)
        try:
            values[name] = parse_named(by_name[name], times, types, parameter_files.LocalFiles(Path()))
        except ValueError as reason:
            raise CommandError(str(reason)) from None
    return values


def read_parameters_file(
    path: Path, parameters: Sequence[JobParameter], types: Mapping[str, ScriptType]
) -> dict[str, object]:
    """Read a JSON, TOML (`.toml`) or MessagePack (`.msgpack`) object keyed by parameter name.

    Strings for numbers, Bools and collections are parsed as on the command line (`"12"`, `"1:240"`); for file types,
    as paths relative to the file's folder. Raises CommandError.
    """
    by_name = {one.name: one for one in parameters}
    values: dict[str, object] = {}
    for name, value in _load(path).items():
        if name not in by_name:
            raise unknown_parameter_error(name, parameters, types)
        try:
            values[name] = _from_file(value, types[by_name[name].type], path.parent)
        except ValueError as reason:
            raise CommandError(f"{path}: parameter `{name}` ({by_name[name].type}): {reason}") from None
    return values


def _load(path: Path) -> dict[str, Any]:
    try:
        data = path.read_bytes()
    except OSError as reason:
        raise CommandError(f"cannot read the parameters in {path}: {reason.strerror}") from None
    ending = path.suffix.lower()
    try:
        if ending in (".msgpack", ".mpk"):
            found = msgpack.decode(data)
        else:
            text = decode_source(data, str(path))
            found = tomllib.loads(text) if ending == ".toml" else json.loads(text)
    except (ValueError, RecursionError) as reason:
        refusal = f"{path} is not a valid parameters file"
        if ending in _FILE_FORMS:
            raise CommandError(f"{refusal}: {reason}") from None
        forms = f"parameters are read from {', '.join(_FILE_FORMS)} files"
        raise CommandError(f"{refusal}: {forms}", f"read as JSON, it gives: {reason}") from None
    if not isinstance(found, dict) or not all(isinstance(name, str) for name in found):
        raise CommandError(f"{path} must hold an object with the parameters as keys", 'such as {"width": 640}')
    return found


def _from_file(value: Any, kind: ScriptType, folder: Path) -> object:
    if isinstance(value, list):
        element = element_of(kind)
        return value if element is None else [_from_file(item, element, folder) for item in value]
    if isinstance(value, (datetime.date, datetime.time)):  # of TOML; a datetime is a date too
        return str(value)
    if not isinstance(value, str):
        return value
    if kind.media and not isinstance(kind, CollectionType):
        return existing_file(folder / value)
    if element_of(kind) is not None and not is_media_collection(kind):
        return read_items([value], kind, parameter_files.LocalFiles(Path()))
    return read_scalar(value.strip(), kind) if kind.name == "Bool" or kind.name in NUMBERS else value


def unknown_parameter_error(
    name: str, parameters: Sequence[JobParameter], types: Mapping[str, ScriptType]
) -> CommandError:
    """The error for a parameter that the job does not have: the nearest name, and all parameters."""
    near = difflib.get_close_matches(name.casefold(), [one.name.casefold() for one in parameters], n=1)
    meant = [one.name for one in parameters if near and one.name.casefold() == near[0]]
    lines = [f"did you mean --{meant[0]}?"] if meant else []
    return CommandError(f"the job has no parameter `{name}`", "\n".join(lines + list_parameters(parameters, types)))


def list_parameters(parameters: Sequence[JobParameter], types: Mapping[str, ScriptType]) -> list[str]:
    """Format a job's parameters, one per line."""
    if not parameters:
        return ["it takes no parameters"]
    typed = {one.name: PREFIX * (one.name in OPTIONS) + one.name for one in parameters}
    names = max(map(len, typed.values()))
    kinds = max(len(one.type) for one in parameters)
    return [
        f"--{typed[one.name].ljust(names)}  {one.type.ljust(kinds)}  {usage_text(one, types.get(one.type))}".rstrip()
        for one in parameters
    ]
