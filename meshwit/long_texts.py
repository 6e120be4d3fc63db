"""Works through long texts in parts, so that other threads run in between; see `long_lists`."""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from meshwit.long_lists import PART_ITEMS, parts_of

PART_CHARS: Final = 128 * 1024
"""Characters of one part, which take up to 5 ms to be split into words."""
_BETWEEN_WORDS: Final = re.compile(r"[\t\n\r ,;0-9]")
"""Neither case nor accents depend on what stands on the other side of these."""


class _Span:
    """A part of a text, which is copied only when it is asked for."""

    __slots__ = ("start", "stop", "text")

    def __init__(self, text: str, start: int, stop: int) -> None:
        self.text, self.start, self.stop = text, start, stop

    def __str__(self) -> str:
        text, self.text = self.text, ""  # so that the parts are freed one by one, too
        return text[self.start : self.stop]


def _spans(text: str, start: int, stop: int) -> Iterator[_Span]:
    return (_Span(text, at, min(at + PART_CHARS, stop)) for at in range(start, stop, PART_CHARS))


def _written(spans: Iterable[_Span]) -> str:
    """`join` copies all in one go. `%` writes into one growing text, and calls Python for each part."""
    parts = tuple(spans)
    return "%s" * len(parts) % parts


def text_parts(text: str) -> Iterator[str]:
    """The text in parts."""
    return map(str, _spans(text, 0, len(text)))


def concatenated(texts: Iterable[str]) -> str:
    """A few long texts as one."""
    return _written(span for text in texts for span in _spans(text, 0, len(text)))


def joined_texts(separator: str, texts: Sequence[str]) -> str:
    """As `str.join`."""
    if len(texts) <= PART_ITEMS and _are_short(separator, texts):
        return separator.join(texts)
    return concatenated(_separated(separator, texts))


def _are_short(separator: str, texts: Sequence[str]) -> bool:
    return sum(map(len, texts)) + len(separator) * len(texts) <= 32 * PART_CHARS


def _separated(separator: str, texts: Sequence[str]) -> Iterator[str]:
    before = ""
    for part in parts_of(texts):
        for text in [separator.join(part)] if _are_short(separator, part) else part:
            yield before
            yield text
            before = separator


def sliced(text: str, start: int, stop: int) -> str:
    """As `text[start:stop]`, for places from 0 on."""
    stop = min(stop, len(text))
    return _written(_spans(text, start, stop)) if PART_CHARS < stop - start < len(text) else text[start:stop]


def stripped(text: str) -> str:
    """As `str.strip`."""
    if len(text) <= PART_CHARS:
        return text.strip()
    start, stop = 0, len(text)
    while (part := text[start : start + PART_CHARS])[:1].isspace():
        start += len(part) - len(part.lstrip())
    while (part := text[max(start, stop - PART_CHARS) : stop])[-1:].isspace():
        stop -= len(part) - len(part.rstrip())
    return sliced(text, start, stop)


def find(text: str, sought: str, start: int = 0) -> int:
    """As `str.find`."""
    size = PART_CHARS + len(sought)
    while start + size < len(text):
        if (place := text.find(sought, start, start + size + len(sought))) >= 0:
            return place
        start += size
    return text.find(sought, start)


def parts_around(text: str, sought: str) -> Iterator[str]:
    """The text in parts, in which `count` and `replace` find the same as in the whole."""
    start, size = 0, PART_CHARS + 2 * len(sought)
    while start + size < len(text):
        part = text[start : start + size]
        if text.find(sought, start + size - len(sought) + 1, start + size + len(sought) - 1) >= 0:  # across the cut
            part = part[: size - min(len(part.split(sought)[-1]), len(sought) - 1)]
        yield part
        start += len(part)
    yield text[start:]


def occurrences(text: str, sought: str) -> int:
    """As `str.count`."""
    if len(text) <= PART_CHARS:
        return text.count(sought)
    return sum(part.count(sought) for part in parts_around(text, sought))


def substituted(text: str, old: str, new: str) -> str:
    """As `str.replace`."""
    if len(text) <= PART_CHARS:
        return text.replace(old, new)
    return text if find(text, old) < 0 else concatenated(part.replace(old, new) for part in parts_around(text, old))


def split_in_parts(text: str, separator: str) -> list[str]:
    """As `str.split`."""
    if len(text) <= PART_CHARS:
        return text.split(separator)
    found: list[str] = []
    begun: list[str] = []
    for part in parts_around(text, separator):
        first, *others = part.split(separator)
        begun.append(first)
        if others:
            found.append(joined_texts("", begun))
            begun = [others.pop()]
            found += others
    found.append(joined_texts("", begun))
    return found


def word_by_word(change: Callable[[str], str], text: str) -> str:
    """As `change(text)`, for a change of case or of the form of accents."""
    return change(text) if len(text) <= PART_CHARS else concatenated(map(change, _whole_words(text)))


def _whole_words(text: str) -> Iterator[str]:
    start = 0
    for at in range(PART_CHARS, len(text), PART_CHARS):
        if text[at - 2 : at + 2].isascii() and text[at - 2 : at + 2].isalpha():  # no words, as in a genome
            stop = at
        elif gap := _BETWEEN_WORDS.search(text, at, at + PART_CHARS):
            stop = gap.start()
        else:
            continue
        yield text[start:stop]
        start = stop
    yield text[start:]


def from_utf8(data: memoryview) -> str:
    """As `str(data, "utf-8")`."""
    parts = (bytes(data[at : at + PART_CHARS]) for at in range(0, len(data), PART_CHARS))
    return concatenated(codecs.iterdecode(parts, "utf-8"))
