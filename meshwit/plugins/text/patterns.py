"""Regular expressions and replacements from scripts."""

import re
import warnings
from collections.abc import Iterator
from functools import lru_cache

from meshwit.lang.types import describe
from meshwit.model.activity_warnings import warn

PATTERN_CHARS_MAX = 1000
_REFERENCE = re.compile(r"\\(?:(\d{1,2})|g<(\w+)>|([\\nt])|)")
_LITERAL = re.compile(r"\\.|\[(?:\\.|[^\]])*\]")
"""Parts of a pattern in which `$` is literal."""
_SEES_RETURN = re.compile(r"\\r|\\s[?*]\$")
_ESCAPED = {"\\": "\\", "n": "\n", "t": "\t"}


@lru_cache(maxsize=64)
def compile_pattern(pattern: str, ignore_case: bool) -> re.Pattern[str]:
    """Compile a pattern. Raises ValueError with the error's position."""
    if len(pattern) > PATTERN_CHARS_MAX:
        raise ValueError(f"a pattern of {len(pattern):,} characters; at most {PATTERN_CHARS_MAX:,} are allowed")
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            return re.compile(pattern, re.IGNORECASE if ignore_case else 0)
    except re.error as reason:
        where = "" if reason.pos is None else f" at character {reason.pos + 1}"
        raise ValueError(f'the pattern "{pattern}" is invalid{where}: {reason.msg}') from None
    except OverflowError, RecursionError:
        raise ValueError(f"the pattern {describe(pattern)} is too large") from None


def warn_line_endings(text: str, pattern: re.Pattern[str]) -> None:
    """Warn if `$` is meant to match line ends but misses Windows ones."""
    is_at_ends = pattern.flags & re.MULTILINE and "$" in _LITERAL.sub("", pattern.pattern)
    if is_at_ends and not _SEES_RETURN.search(pattern.pattern) and "\r\n" in text:
        warn("no-match", f'the text has Windows line endings: in "{pattern.pattern}" write \\r?$ for $')


def replacement_parts(replacement: str, pattern: re.Pattern[str]) -> list[str | int]:
    """Parse a replacement into literals and group numbers. Raises ValueError with the error's position."""
    parts: list[str | int] = []
    end = 0
    for found in _REFERENCE.finditer(replacement):
        number, name, character = found.groups()
        group = int(number) if number else pattern.groupindex.get(name or "", -1)
        if character is None and not 0 <= group <= pattern.groups:
            where = f"at character {found.start() + 1} of the replacement {describe(replacement)}"
            raise ValueError(f"{found[0]} {where}: the pattern has no such group, and a backslash is written twice")
        parts += [replacement[end : found.start()], group if character is None else _ESCAPED[character]]
        end = found.end()
    return [part for part in (*parts, replacement[end:]) if part != ""]


def replace_matches(text: str, pattern: re.Pattern[str], parts: list[str | int]) -> Iterator[str]:
    """The text in pieces, with its matches replaced."""
    end = 0
    for match in pattern.finditer(text):
        yield text[end : match.start()]
        for part in parts:
            yield part if isinstance(part, str) else match[part] or ""
        end = match.end()
    yield text[end:]


def group_names(pattern: re.Pattern[str]) -> list[str]:
    """A column name for each group. Raises ValueError."""
    named = {number: name for name, number in pattern.groupindex.items()}
    names = [named.get(number, f"Group{number}") for number in range(1, pattern.groups + 1)]
    if not names:
        raise ValueError(f'the pattern "{pattern.pattern}" has no groups: put parts of it in parentheses')
    if len(set(names)) < len(names):
        raise ValueError(f'two groups of the pattern "{pattern.pattern}" have the same name: {", ".join(names)}')
    return names
