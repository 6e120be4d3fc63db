"""Knows where a tool takes a path as text. There it must keep its spelling, since nothing could restore that later."""

import itertools
import os
import re
from collections.abc import Iterator, Sequence
from typing import Final

from meshwit.named_paths.command_needs import Mention, ShellSource
from meshwit.named_paths.shell_pipes import find_pipes
from meshwit.named_paths.shell_syntax import UNKNOWN, ShellScanner, Word, group_calls
from meshwit.system.known_entries import name_tool
from meshwit.system.known_tools import (
    LAUNCHERS,
    NON_READERS,
    PATH_OPENERS,
    PATTERN_OPTIONS,
    PATTERN_TOOLS,
    PYTHONS,
    SHELLS,
    TEXT_EMBEDDERS,
)

_LAUNCHER_OPTION: Final = re.compile(r"-[\w-]*(=.*)?|[\d.]+[smhd]?|\w+=.*")


def select_text(words: Sequence[Word]) -> list[Word]:
    """Return those words of a command in which a path would be mere text."""
    found = [word for word in words if word.after in ("<<", "<<<")]
    for program, *arguments in _list_calls(words):
        if PATTERN_TOOLS.matches(_name(program)):
            found += _select_patterns(arguments)
    return found


def select_opaque(words: Sequence[Word]) -> list[Word]:
    """Return the arguments of those programs that are not known to treat a path only as a path."""
    opaque = (call for call in _list_calls(words) if not PATH_OPENERS.matches(_name(call[0])))
    return [word for call in opaque for word in call[len(_select_code(call)) :]]


def explain_text_use(sources: Sequence[ShellSource], absolute: Sequence[Mention]) -> str:
    """Return how a command may compute with its absolute paths, which completes "it ..."; empty if it cannot.

    A known tool only opens or prints a path. So the command must consist of such tools, and none of them may get what
    another has printed: through a pipe, through the shell, or through a file.
    """
    command, *others = sources
    words, calls = command.words, list(_list_calls(command.words))
    for program, *_ in calls:
        is_in_folder = "/" in program.text and not os.path.isabs(program.text)
        if is_in_folder or not PATH_OPENERS.matches(_name(program)):
            return f"runs {program.text.replace(UNKNOWN, '…')}, which may take that as text"
    if others:
        return "uses a shell script or function"
    has_unknown = any(UNKNOWN in word.text or word.after == "<<" for word in words)
    if has_unknown or find_pipes(command.code) or ShellScanner().feed(command.code).has_nesting:
        return "has a pipe, a substitution or the like"
    readers = [call[0] for call in calls if not NON_READERS.matches(_name(call[0]))]
    if readers[1:] or (readers and any(">" in word.after for word in words[: words.index(readers[0])])):
        return f"runs {readers[-1].text} after another tool, whose output may have that path"
    operands = {word for call in calls for word in call[1:]} | {word for word in words if word.after}
    operands -= set(select_text(words))
    embedded = {(each.text, each.word) for each in select_embeddable(words, absolute)}
    is_repeated = len(embedded) > len(dict(embedded))  # as in `convert /a.png -annotate +0+9 /a.png b.png`
    return "may take a path as text" if is_repeated or any(each.word not in operands for each in absolute) else ""


def select_embeddable(words: Sequence[Word], mentions: Sequence[Mention]) -> list[Mention]:
    """Return the paths that a known tool may draw or store instead of opening them. Only its run shows which."""
    arguments = {word for call in _list_calls(words) if TEXT_EMBEDDERS.matches(_name(call[0])) for word in call[1:]}
    return [mention for mention in mentions if mention.word in arguments]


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
