"""Recognizes shell commands whose text shows all that the shell itself does. Core.

A plain command has only literal words, `*`, operators, and builtins that evaluate nothing. Any other
syntax makes it an arbitrary program.
"""

import re
from typing import Final, NamedTuple

_QUOTED: Final = re.compile(rb"""'([^']*)'|"([^"$`\\]*)"|\\([^\n])""")
_TOKEN: Final = re.compile(
    rb"[ \t]+|\\\n|\d*[<>]&[\d-](?![^\s;&|)])|(?P<redirection>\d*(>>|>\||>|<)(?![<>&(]))|"
    rb"(?P<separator>[;&|)\n]|\((?![(\\]))|"
    rb"(?P<word>([][{}!]|(~/)?(?>([\w./:,=+@%%*\x80-\xff-]|%s)+))(?![^ \t\n;&|<>)]))" % _QUOTED.pattern
)
_BEFORE_PROGRAM: Final = re.compile(rb"[A-Za-z_]\w*\+?=.*|[{}!]|if|then|elif|else|fi", re.S)
_OF_SHELL: Final = re.compile(
    rb"[.\[]|(un)?alias|[bf]g|bind|break|builtin|caller|case|cd|chdir|command|comp(gen|lete|opt)|continue|coproc|declare|"
    rb"dirs|disown|do|done|enable|esac|eval|export|fc|for|function|getopts|hash|help|history|jobs|let|local|logout|"
    rb"mapfile|(pop|push)d|printf|read(array|only)?|return|select|(un)?set|shift|shopt|source|test|times?|trap|"
    rb"type(set)?|until|while"
)
"""The keywords and builtins of bash and dash, except those that evaluate no argument, such as `echo` and `exec`."""
_PLAIN_ARGUMENTS: Final = {
    b"cd": rb"-[-LP]|[^-].*",
    b"export": rb"\w+=(?!\().*",
    b"set": rb"-[euo]+|pipefail",
    b"unset": rb"\w+",
    **dict.fromkeys((b"[", b"test", b"printf"), rb"(?!-[vR]).*"),
}
"""These are plain if they have arguments, and all match."""


class PlainCommand(NamedTuple):
    """The words of a command without their quotes, and the patterns by which it selects names in folders."""

    words: tuple[bytes, ...]
    patterns: tuple[bytes, ...]


def parse_plain(command: bytes) -> PlainCommand | None:
    """Parse a shell command, or return None if it is not plain."""
    calls: list[list[bytes]] = [[]]
    words: list[bytes] = []
    at, is_target = 0, False
    while token := _TOKEN.match(command, at):
        at = token.end()
        if token["separator"]:
            calls.append([])
        elif token["redirection"]:
            is_target = True
        elif word := token["word"]:
            words.append(word)
            if not is_target and (calls[-1] or not _BEFORE_PROGRAM.fullmatch(word)):
                calls[-1].append(word)
            is_target = False
    if at < len(command) or not all(map(_is_plain_call, filter(None, calls))):
        return None
    parts = (part for word in filter(_is_pattern, words) for part in _unquote(word).split(b"/"))
    # In a plain pattern, a bracket can only have been quoted, so `fnmatch` must take it literally.
    patterns = {part.replace(b"[", b"[[]") for part in parts if b"*" in part}
    return PlainCommand(tuple(map(_unquote, words)), tuple(sorted(patterns)))


def _is_plain_call(words: list[bytes]) -> bool:
    program, *arguments = map(_unquote, words)
    if not _OF_SHELL.fullmatch(program):
        return not _is_pattern(words[0])
    if program not in _PLAIN_ARGUMENTS or not arguments or any(map(_is_pattern, words)):
        return False
    return all(re.fullmatch(_PLAIN_ARGUMENTS[program], argument, re.S) for argument in arguments)


def _unquote(word: bytes) -> bytes:
    return _QUOTED.sub(rb"\1\2\3", word)


def _is_pattern(word: bytes) -> bool:
    return b"*" in _QUOTED.sub(b"", word)
