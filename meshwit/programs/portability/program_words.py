"""Replaces the words with which a command starts a program, and leaves the same words elsewhere alone."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from meshwit.named_paths.shell_syntax import ShellScanner, quote

_SHELL_WORD: Final = re.compile(r"""(?s)(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s'"\\;&|()<>`])+""")


def replace_programs(command: str, replacements: Mapping[tuple[str, ...], Sequence[str]]) -> str:
    """Apply replacements, each for a program and possibly its first arguments."""
    tokens = list(_SHELL_WORD.finditer(command)) if replacements else []
    words = ["".join(word.text for word in ShellScanner().feed(token[0]).words()) for token in tokens]
    longest_first = sorted(replacements, key=len, reverse=True)
    for at in reversed(range(len(tokens))):
        old = next((old for old in longest_first if tuple(words[at : at + len(old)]) == old), None)
        if old and _expects_program(before := command[: tokens[at].start()]):
            command = before + " ".join(map(quote, replacements[old])) + command[tokens[at + len(old) - 1].end() :]
    return command


def _expects_program(before: str) -> bool:
    last = ShellScanner().feed(f"{before}program").words()[-1:]
    return any(word.is_program and word.text == "program" for word in last)
