"""Recognises a Python interpreter by its name, and reads its arguments. Core."""

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

INTERPRETER: Final = re.compile(r"(?i)(?:python(?:3(?P<minor>\.\d+t?)?)?|(?P<launcher>py))(?:\.exe)?")
_OPTIONS: Final = re.compile(r"(?s)-(?P<flags>[^-cmWX]*)(?:(?P<letter>[cmWX])(?P<value>.*))?")
_CHANGES_SEARCH: Final = "EIsS"


class PythonScript(NamedTuple):
    """What an interpreter runs: a file, or for `-c` and `-m` the `source` that stands for it."""

    path: str
    source: str | None = None


def read_arguments(arguments: Sequence[str]) -> tuple[tuple[str, ...], PythonScript | None]:
    """Return the options that change where modules are found, and the script, if there is one."""
    options: tuple[str, ...] = ()
    words = iter(arguments)
    for word in words:
        if not word.startswith("-"):
            return options, PythonScript(word)
        if word == "-" or (found := _OPTIONS.fullmatch(word)) is None:
            break
        options += tuple(f"-{flag}" for flag in found["flags"] if flag in _CHANGES_SEARCH)
        value = found["letter"] and (found["value"] or next(words, ""))
        if found["letter"] == "c":
            return options, PythonScript("-c", value)
        if found["letter"] == "m":
            return options, PythonScript("-m", f"import {value}\nif __name__: import {value}.__main__")
    return options, None
