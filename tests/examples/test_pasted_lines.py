"""Pastes the manual's lines into interactive shells, and compares the arguments that the programs receive.

The programs only record their arguments here; `test_first_pages.py` runs the real ones. bash and zsh get every line
outside the reference, and the `meshwit` lines of the reference and of `--help`. PowerShell gets all lines that begin
with `meshwit`, except those of a block marked `posix`.
"""

import inspect
import os
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import click
import pytest

from meshwit.cli.app import COMMANDS, load
from tests.examples.terminals import Terminal
from tests.test_docs import ROOT, blocks, commands

pytestmark = pytest.mark.processes

RECORDER = """#!/bin/sh
printf '%s\\0' "${0##*/}" "$@" > "$CALLS/$$"
"""
PROGRAM = re.compile(r"(?:^|&&|[|;])\s*(?:\w+=\S+ )*((?:\./|\.venv/bin/)?\w[\w.-]*)(?= |$)")
"""The first word of each command in a line. Matches inside quotes only add recorders that are not used."""
ABSOLUTE_PATH = re.compile(r"(?:^|&&|[|;>])\s*/")
"""A program or a redirection that the recorders do not intercept."""
READERS_FILES = ("a.mov", "b c.mov", "a.mp4", ".venv/bin/activate")
READERS_FOLDERS = ("editors/vscode", "examples/beam", "examples/clips", "examples/primes", "meshwit", "notes")


class Line(NamedTuple):
    """A line to paste, and where it stands."""

    place: str
    text: str
    is_posix: bool = False

    @property
    def suits_powershell(self) -> bool:
        return self.text.startswith("meshwit ") and not self.is_posix


class Effect(NamedTuple):
    """What a line did. The calls are sorted, since those of a pipeline have no order."""

    code: int
    output: str
    calls: list[list[str]]


def list_page_lines() -> Iterator[Line]:
    for block in blocks():
        if block.language not in ("sh", "console"):
            continue
        texts = block.text.splitlines() if block.language == "sh" else [text for text, _ in commands(block.text)]
        for text in texts:
            if block.page.parent.name != "reference" or text.startswith("meshwit "):
                yield Line(f"{block.page.relative_to(ROOT)}:{block.line}", text, "posix" in block.words)


def list_help_lines() -> Iterator[Line]:
    for name in COMMANDS:
        command = load(name)
        for described in (command, *getattr(command, "commands", {}).values()):
            text = inspect.cleandoc(f"{described.help}\n{described.epilog or ''}")
            for example in re.findall(r"^ +(meshwit .*)", text, re.MULTILINE):
                if "[--" not in example:  # a synopsis
                    yield Line(f"meshwit {name} --help", example)


@pytest.fixture(scope="module")
def lines() -> list[Line]:
    return [*list_page_lines(), *list_help_lines()]


@pytest.fixture(scope="module")
def folder(tmp_path_factory, lines) -> Path:
    """A reader's folder, in which `bin` has a recorder for each program. It is also the home folder."""
    folder = tmp_path_factory.mktemp("pasted")
    for name in (*READERS_FOLDERS, ".venv/bin", "bin", "calls"):
        (folder / name).mkdir(parents=True)
    for name in READERS_FILES:
        (folder / name).touch()
    for name in {name for line in lines for name in PROGRAM.findall(line.text)}:
        recorder = folder / (name if "/" in name else f"bin/{name}")
        recorder.write_text(RECORDER)
        recorder.chmod(0o755)
    return folder


def paste(shell: str, lines: list[Line], folder: Path) -> dict[Line, Effect]:
    variables = {"PATH": os.environ["PATH"], "HOME": str(folder), "CALLS": str(folder / "calls")}
    effects = {}
    with Terminal(shell, folder, variables) as terminal:
        # The real programs must be out of reach, but PowerShell needs some to start.
        assert terminal.run('$env:PATH = "$HOME/bin"' if shell == "pwsh" else 'PATH="$HOME/bin"') == (0, "")
        for line in lines:
            assert not ABSOLUTE_PATH.search(line.text), f"{line} would reach outside the folder"
            result = terminal.run(line.text)
            records = list((folder / "calls").iterdir())
            effects[line] = Effect(*result, sorted(record.read_text().split("\0")[:-1] for record in records))
            for record in records:
                record.unlink()
            if "cd " in line.text:
                terminal.run("cd")
    return effects


@pytest.fixture(scope="module")
def in_bash(lines, folder) -> dict[Line, Effect]:
    return paste("bash", lines, folder)


def test_bash_runs_every_line(in_bash):
    assert {line: effect for line, effect in in_bash.items() if effect.code or effect.output} == {}
    assert {"README.md", "docs/tutorial.md", "meshwit each --help"} <= {line.place.split(":")[0] for line in in_bash}


def test_meshwit_accepts_the_arguments(in_bash):
    for line, effect in in_bash.items():
        calls = [arguments for program, *arguments in effect.calls if program == "meshwit"]
        assert calls or not line.text.startswith("meshwit "), line
        for name, *arguments in calls:
            command = load(name)
            if isinstance(command, click.Group) and arguments and arguments[0] in command.commands:
                command = command.commands[arguments.pop(0)]
            if "--help" not in arguments:
                command.make_context(f"{line.place}: {name}", arguments)


@pytest.mark.parametrize("shell", ["zsh", "pwsh"])
def test_shell_passes_the_same_arguments_as_bash(shell, lines, folder, in_bash):
    chosen = [line for line in lines if shell != "pwsh" or line.suits_powershell]
    effects = paste(shell, chosen, folder)
    differences = [
        f"{line.place}: {line.text}\n  bash: {in_bash[line]}\n  {shell}: {effect}"
        for line, effect in effects.items()
        if effect != in_bash[line]
    ]
    assert not differences, "\n".join(differences)


def test_lines_suit_windows_powershell(lines):
    """Version 5.1, which Windows has, lacks `&&` and `||`, and drops double quotes inside an argument."""
    for line in lines:
        if line.suits_powershell:
            assert [word for word in shlex.split(line.text) if word in ("&&", "||") or '"' in word] == [], line


def test_a_terminal_shows_no_erased_progress_bar(tmp_path):
    with Terminal("bash", tmp_path, {"PATH": os.environ["PATH"]}) as terminal:
        assert terminal.run(r"printf 'first\n\r1 of 2\r2 of 2\r      \rdone\n'") == (0, "first\ndone\n")
