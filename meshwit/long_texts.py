"""Works through long texts in parts, so that other threads run in between; see `long_lists`."""

from __future__ import annotations

import codecs
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from typing import Any, Final, TypeAlias

from meshwit.lazy import lazy_module
from meshwit.long_lists import PART_ITEMS, parts_of

ctypes = lazy_module("ctypes")

PART_CHARS: Final = 128 * 1024
"""Characters of one part, which take up to 5 ms to be split into words."""
_BETWEEN_WORDS: Final = re.compile(r"[\t\n\r ,;0-9]")
"""Neither case nor accents depend on what stands on the other side of these."""
_Span: TypeAlias = tuple[str, slice]
"""A part of a text, which is copied only when it is needed."""


def _spans(text: str, start: int, stop: int) -> Iterator[_Span]:
    return ((text, slice(at, min(at + PART_CHARS, stop))) for at in range(start, stop, PART_CHARS))


def _written(spans: Iterable[_Span]) -> str:
    """`join` copies all in one go, and so does a text that outgrows its place. Only Python's C API fills a new text
    part by part; it allows that as long as no second reference exists."""
    left = deque(spans)
    length = sum(part.stop - part.start for _, part in left)
    widest = max((_widest(text[part]) for text, part in left if not text.isascii()), default=0x7F)
    new, copy, release = _c_api()
    address, at = new(length, widest), 0
    try:
        while left:
            text, part = left.popleft()  # so that they are freed one by one, too
            at += copy(address, at, text[part], 0, part.stop - part.start)
        return str(ctypes.cast(address, ctypes.py_object).value)
    finally:
        release(address)


def _widest(text: str) -> int:
    """The limit of the narrowest form that holds a text. In a wider one, it would equal no other."""
    if text.isascii():
        return 0x7F
    if len(text.encode("latin-1", "ignore")) == len(text):
        return 0xFF
    return 0xFFFF if len(text.encode("utf-16-le", "surrogatepass")) == 2 * len(text) else 0x10FFFF


@cache
def _c_api() -> tuple[Any, Any, Any]:
    address, size, function, api = ctypes.c_void_p, ctypes.c_ssize_t, ctypes.PYFUNCTYPE, ctypes.pythonapi
    return (
        function(address, size, ctypes.c_uint32)(("PyUnicode_New", api)),
        function(size, address, size, ctypes.py_object, size, size)(("PyUnicode_CopyCharacters", api)),
        function(None, address)(("Py_DecRef", api)),
    )


def text_parts(text: str) -> Iterator[str]:
    """The text in parts."""
    return (text[at : at + PART_CHARS] for at in range(0, len(text), PART_CHARS))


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
