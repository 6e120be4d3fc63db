"""Suggests known names for unknown ones."""

from collections.abc import Iterable
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import difflib
else:
    difflib = lazy_module("difflib")

NAME_CHARS_MAX = 80
"""Longer names get no suggestion: nobody mistypes them, and comparing is quadratic."""


def did_you_mean(name: str, names: Iterable[str]) -> str:
    """`did you mean ...?` with the nearest known name, or an empty string."""
    if len(name) > NAME_CHARS_MAX:
        return ""
    whole, tails = _known_names(tuple(names))
    near = _find_nearest(name.casefold(), whole, 0.6)
    if not near and "." not in name and len(name) > 2:
        near = _find_nearest(name.casefold(), tails, 0.8)
    return f"did you mean `{near}`?" if near else ""


class _Candidate(NamedTuple):
    """A known name, or its last part, as it is compared."""

    text: str
    letters: int
    name: str


@lru_cache(maxsize=8)
def _known_names(names: tuple[str, ...]) -> tuple[list[_Candidate], list[_Candidate]]:
    """The names, and the last parts of dotted ones."""
    whole = [_candidate(name, name) for name in names]
    return whole, [_candidate(name.rpartition(".")[2], name) for name in names if "." in name]


@lru_cache(maxsize=20_000)
def _candidate(text: str, name: str) -> _Candidate:
    return _Candidate(text.casefold(), _letters(text.casefold()), name)


def _find_nearest(text: str, candidates: Iterable[_Candidate], cutoff: float) -> str:
    """The name that `difflib` finds most similar, or an empty text. Compares only few of them thoroughly."""
    letters, length = _letters(text), len(text)
    bounds = []
    for candidate in candidates:
        others, size = candidate.letters, len(candidate.text)
        # Each letter that the other name lacks is a character that cannot match.
        matching = length - (letters & ~others).bit_count()
        if 2 * matching >= cutoff * (length + size):
            matching = min(matching, size - (others & ~letters).bit_count())
            bounds.append((2 * matching / (length + size), candidate))
    best, found = cutoff, ""
    matcher = difflib.SequenceMatcher()
    matcher.set_seq2(text)
    for bound, candidate in sorted(bounds, reverse=True):
        if bound < best:
            break
        matcher.set_seq1(candidate.text)
        ratio = matcher.ratio() if matcher.quick_ratio() >= best else 0
        if ratio >= best and (ratio > best or not found) and _parts_are_near(text, candidate.text):
            best, found = ratio, candidate.name
    return found


def _parts_are_near(text: str, other: str) -> bool:
    """True if every part of two dotted names is similar: `files.append` is not near `files.read`, despite the
    overlap."""
    parts, others = text.split("."), other.split(".")
    if len(parts) == 1:
        return True
    near = (difflib.SequenceMatcher(None, *pair).ratio() >= 0.6 for pair in zip(parts, others, strict=False))
    return len(parts) == len(others) and all(near)


def _letters(text: str) -> int:
    """The set of characters of a text, as bits; some characters share one."""
    bits = 0
    for character in text:
        bits |= 1 << (ord(character) & 63)
    return bits
