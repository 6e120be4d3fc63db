"""Check a requirement's conditions on programs against this device."""

import contextlib
import os
import re
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Final

from meshwit.programs.portability.git_tools import find_program
from meshwit.requirements.expressions import Compare, parse_requirement
from meshwit.requirements.installed_programs import PROGRAM, conditions
from meshwit.requirements.unmet_conditions import unmet_conditions

ANSWER_S: Final = 20.0
"""Time for a program to print its version. Large ones need seconds on a busy device."""
ANSWER_BYTES_MAX: Final = 4096
_OPTIONS: Final = ("--version", "-version", "-v", "-V", "version")
_LABELLED: Final = r"(?i)\bversion:? +\"?[a-z]{0,2}(\d+(?:\.\d+)*)"
_DOTTED: Final = r"(?<![\w./-])v?(\d+(?:\.\d+)+)"
_TRAILING: Final = r"\A(?:[\w+-]+ )*(?:[A-Za-z]+-)?v?(\d+(?:\.\d+)*)\s"

type RunCommand = Callable[[Sequence[str]], tuple[int, bytes]]
"""Runs a command; returns its exit code and the start of its output. Raises OSError and TimeoutExpired."""


def unmet_programs(requirement: str, path: str | None, run: RunCommand | None) -> str:
    """Why this device does not meet conditions on programs; empty if it does. Blocks.

    Args:
        path: the folders to search, as in `PATH`; None for this process's.
        run: how to ask a program for its version; None if the requester may not run code here.
    """
    try:
        parsed = parse_requirement(requirement)
    except ValueError as error:
        return str(error)
    found: dict[str, object] = {}
    for condition in conditions(parsed):
        program = condition.name.removeprefix(PROGRAM)
        if (file := find_program(program, path)) is None:
            continue
        found.setdefault(condition.name, True)
        if isinstance(condition, Compare):
            if run is None:
                return f"would have to run {program} to learn its version, and runs programs only for its owner"
            found[condition.name] = "of unknown version"
            with contextlib.suppress(OSError, subprocess.TimeoutExpired):
                status = os.stat(file)
                if version := _version_of(file, (status.st_ino, status.st_size, status.st_mtime_ns), run):
                    found[condition.name] = version
    return " and ".join(unmet_conditions(parsed, found))


@lru_cache(256)
def _version_of(file: str, stamp: object, run: RunCommand) -> str:
    for option in _OPTIONS:
        code, output = run([file, option])
        if version := version_in(output.decode(errors="replace"), failed=code != 0):
            return version
    return ""


def version_in(output: str, *, failed: bool = False) -> str:
    """The first version in a program's output; empty if none. After a failure, only a labelled number counts."""
    patterns = (_LABELLED,) if failed else (_LABELLED, _DOTTED, _TRAILING)
    for line in output.splitlines():
        matches = [found for pattern in patterns if (found := re.search(pattern, line[:200] + "\n"))]
        if matches:
            return matches[0][1]
    return ""


def run_unconfined(command: Sequence[str]) -> tuple[int, bytes]:
    """A `RunCommand` in an empty folder, since a program may take an unknown option for a file to write."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, tempfile.TemporaryFile() as output:
        code = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd=folder,
            timeout=ANSWER_S,
            check=False,
            env={**os.environ, "LC_ALL": "C"},
        ).returncode
        output.seek(0)
        return code, output.read(ANSWER_BYTES_MAX)
