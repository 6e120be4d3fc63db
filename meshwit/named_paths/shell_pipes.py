"""Finds the pipes in shell code. Elsewhere `|` is text, or means "or"."""

import itertools
import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final

from meshwit.named_paths.shell_syntax import ShellScanner, Word

_PIPE: Final = re.compile(r"(?<![|>])\|&?(?!\|)")


@lru_cache(64)
def find_pipes(code: str) -> Sequence[int]:
    """Return the position after each pipe, except those in here-documents."""
    if "|" not in code:
        return ()
    code = _blank_documents(code)
    scanner = ShellScanner().feed(code)
    alternatives = list(_list_alternatives(code, scanner.words()))
    bars = (at for at in scanner.bars if not any(at in span for span in alternatives))
    return [pipe.end() for at in bars if (pipe := _PIPE.match(code, at))]


def _blank_documents(code: str) -> str:
    """Replace the lines of here-documents by spaces, since their quotes would mislead the scanner."""
    done = 0
    while "<<" in code[done:]:
        pairs = itertools.pairwise([*ShellScanner().feed(code).words(), Word()])
        ends = (following if word.text == "-" else word for word, following in pairs if word.after == "<<")
        if (word := next((word for word in ends if word.parts and word.parts[0].position >= done), None)) is None:
            break
        done, delimiter = word.parts[-1].position + 1, re.escape(word.text.removeprefix("-"))
        if body := re.compile(rf"(?sm)\n(.*?(?:^\t*{delimiter}$|\Z))").search(code, done):
            code = code[: body.start(1)] + re.sub(".", " ", body[1]) + code[body.end(1) :]
    return code


def _list_alternatives(code: str, words: Sequence[Word]) -> Iterator[range]:
    """Yield the parts that hold patterns: those of `case`, tests in `[[ … ]]`, and the likes of `@(a|b)`."""
    for word in words:
        if word.text in ("[[", "case") and not word.parts[0].is_quoted:
            end = r"\s\]\]" if word.text == "[[" else r"\sin\s[^)]*\)"
            if word.text == "[[" or word.is_program:
                yield from _find_spans(rf"(?s).*?{end}", code, word.parts[0].position)
    for start in re.finditer(r";[;&]&?|[?*+@!]\(", code):
        yield from _find_spans(r"(?:\s*#.*\n)*\s*+(?!esac\b)[^)\n]*\)", code, start.end())


def _find_spans(pattern: str, code: str, start: int) -> list[range]:
    return [range(*found.span())] if (found := re.compile(pattern).match(code, start)) else []
