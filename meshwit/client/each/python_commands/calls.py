"""Finds where a command starts Python. Every job pays for this, so it starts nothing."""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.named_paths.command_needs import CommandNeeds
from meshwit.pycall.interpreters.command_lines import INTERPRETER

_LAUNCHER_OPTION: Final = re.compile(r"-(3|V:).*")
_WRAPPERS: Final = frozenset({"env", "nice", "nohup", "stdbuf", "time", "timeout", "xargs"})
_CHANGES_PATH: Final = re.compile(r"\bPATH=|\bactivate\b")
_SHEBANG_BYTES: Final = 256


class PythonCall(NamedTuple):
    """One start of an interpreter.

    Attributes:
        spelled: the words that start it.
        replacement: those that do the same in a built environment, whose only portable name is `python`.
        interpreter: the program, with the option by which Windows' `py` chooses one.
        arguments: all that the interpreter gets.
        names_version: the command asks for one minor version.
    """

    spelled: tuple[str, ...]
    replacement: tuple[str, ...]
    interpreter: tuple[str, ...]
    arguments: tuple[str, ...]
    names_version: bool

    @property
    def absolute(self) -> tuple[str, ...]:
        """The `spelled` words with an absolute path, if they name the interpreter's file; otherwise empty.

        That file is software and no input: a copy on this device must not contain it, and other devices have their own.
        """
        is_by_path = "/" in self.spelled[0] and self.spelled == self.interpreter and os.path.isfile(self.spelled[0])
        return (Path(self.spelled[0]).absolute().as_posix(), *self.spelled[1:]) if is_by_path else ()


def find_python_calls(needs: CommandNeeds) -> list[PythonCall]:
    """Return the calls of a command; none if it chooses an environment itself while it runs."""
    found = [call for words in needs.calls if (call := _read_call(words) or _read_script(words))]
    if "cd" in needs.programs and any("/" in call.spelled[0] and not os.path.isabs(call.spelled[0]) for call in found):
        return []
    return [] if found and any(map(_CHANGES_PATH.search, needs.codes)) else found


def _read_call(words: Sequence[str]) -> PythonCall | None:
    if os.path.basename(words[0]) in _WRAPPERS:
        words = next((words[at:] for at, word in enumerate(words) if INTERPRETER.fullmatch(word)), words)
    found = INTERPRETER.fullmatch(os.path.basename(words[0]))
    if found is None or (found["launcher"] and os.sep == "/"):
        return None
    count = 2 if found["launcher"] and words[1:] and _LAUNCHER_OPTION.fullmatch(words[1]) else 1
    interpreter = tuple(words[:count])
    names_version = bool(found["minor"]) or any("." in option for option in interpreter[1:])
    return PythonCall(interpreter, ("python",), interpreter, tuple(words[count:]), names_version)


def _read_script(words: Sequence[str]) -> PythonCall | None:
    """A program that the PATH provides is installed software, whatever its language. So only a path counts."""
    shebang = read_shebang(words[0]).split() if "/" in words[0] else []
    if not shebang or (call := _read_call(shebang)) is None:
        return None
    return call._replace(
        spelled=(words[0],), replacement=("python", *call.arguments, words[0]), arguments=(*call.arguments, *words)
    )


def read_shebang(path: str) -> str:
    """Return what follows the `#!` with which a file begins; empty if there is none."""
    try:
        if not os.path.isfile(path):  # opening a pipe could block
            return ""
        with open(path, "rb") as file:
            line = file.readline(_SHEBANG_BYTES)
    except OSError:
        return ""
    return line[2:].decode(errors="surrogateescape").strip() if line.startswith(b"#!") else ""
