"""Prepare strings from scripts, activities and other peers for display."""

from __future__ import annotations


def sanitize(text: str) -> str:
    """Strip terminal control characters from script or activity output, keeping line breaks and tabs."""
    if text.isprintable():
        return text
    return "".join(one if one.isprintable() or one in "\n\t" else "\ufffd" for one in text)


def one_line(text: str, chars_max: int) -> str:
    """The text on one line, cut with `…` where it is longer than `chars_max`."""
    lines = sanitize(text[: 4 * chars_max]).replace("\t", "\n").split("\n")
    joined = " ".join(filter(None, map(str.strip, lines)))  # keep other spaces: they may be part of a file name
    cut = len(text) > 4 * chars_max or len(joined) > chars_max
    return f"{joined[: chars_max - 1]}…" if cut else joined


def count_text(count: int, noun: str, nouns: str = "") -> str:
    """`1 error`, `2 errors`."""
    return f"{count:,} {noun if count == 1 else nouns or f'{noun}s'}"


def list_some(names: list[str], shown_max: int = 3) -> str:
    """The first names, and how many others there are."""
    more = f" and {len(names) - shown_max:,} more" if len(names) > shown_max else ""
    return ", ".join(names[:shown_max]) + more
