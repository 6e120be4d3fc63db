"""Knows where a tool takes a path as text. There it must keep its spelling, since nothing could restore that later."""

import itertools
import os
import re
from collections.abc import Iterator, Sequence
from typing import Final

from meshwit.named_paths.command_needs import Mention, ShellSource
from meshwit.named_paths.shell_syntax import Word, group_calls
from meshwit.system.known_entries import name_tool
from meshwit.system.known_tools import (
    LAUNCHERS,
    PATH_KEEPERS,
    PATH_OPENERS,
    PATTERN_OPTIONS,
    PATTERN_TOOLS,
    PYTHONS,
    SHELLS,
)

_LAUNCHER_OPTION: Final = re.compile(r"-[\w-]*(=.*)?|[\d.]+[smhd]?|\w+=.*")


def select_text(words: Sequence[Word]) -> list[Word]:
    """Return those words of a command in which a path would be mere text."""
    found = [word for word in words if word.after in ("<<", "<<<")]
    for program, *arguments in group_calls(words):
        tool = _name(program)
        if PATH_KEEPERS.matches(tool):
            found += arguments
        elif PATTERN_TOOLS.matches(tool):
            found += _select_patterns(arguments)
    return found


def select_opaque(words: Sequence[Word]) -> list[Word]:
    """Return the arguments of those programs that are not known to treat a path only as a path."""
    opaque = (call for call in _list_calls(words) if not PATH_OPENERS.matches(_name(call[0])))
    return [word for call in opaque for word in call[len(_select_code(call)) :]]


def find_opaque_program(sources: Sequence[ShellSource], mentions: Sequence[Mention]) -> str:
    """Return a program that may both open an absolute path and take it as text; empty if there is none.

    Any program of a command counts, since the path may reach it through a variable or a file. So does a known tool that
    gets one path twice, as in `convert /a.png -annotate +0+9 /a.png b.png`.
    """
    calls = [call for source in sources for call in _list_calls(source.words)]
    code = {word for call in calls for word in _select_code(call)}
    arguments = [each for each in mentions if not (each.named.root is None or each.word.after or each.word in code)]
    if not arguments:
        return ""
    starters = {source.starter for source in sources}
    for program, *_ in calls:
        if program not in starters and not PATH_OPENERS.matches(_name(program)):
            return program.text
    first_words: dict[tuple[Word, str], Word] = {}
    repeated = (each for each in arguments if first_words.setdefault((each.program, each.text), each.word) != each.word)
    return next((each.program.text for each in repeated), "")


def _list_calls(words: Sequence[Word]) -> Iterator[list[Word]]:
    """Yield the calls without the likes of `nice -n 5`. An option that is not understood passes for a program."""
    for call in group_calls(words):
        started = call
        while started and LAUNCHERS.matches(_name(started[0])):
            started = list(itertools.dropwhile(lambda word: _LAUNCHER_OPTION.fullmatch(word.text), started[1:]))
        yield started or call


def _select_code(call: Sequence[Word]) -> Sequence[Word]:
    """Return the program, and the script of an interpreter. They learn where their copy is, however they are named."""
    tool = _name(call[0])
    return call[: 2 if PYTHONS.matches(tool) or SHELLS.matches(tool) else 1]


def _name(program: Word) -> bytes:
    return name_tool(os.fsencode(program.text.removesuffix(".exe")))


def _select_patterns(arguments: Sequence[Word]) -> list[Word]:
    """The first operand is the pattern or script, unless `-f` names a file with those."""
    pairs = list(zip([Word(), *arguments], arguments, strict=False))
    given = [word for before, word in pairs if PATTERN_OPTIONS.matches(os.fsencode(before.text))]
    options = [word for word in arguments if word.text.startswith("-")]
    has_script = any(word.text in ("-e", "-f") for word in options)
    taken = {*given, *options}
    operands = [word for word in arguments if word not in taken]
    return given + options + ([] if has_script else operands[:1])
