"""Words and their frequencies, in any script."""

import re
import unicodedata
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import chain
from typing import Any

from meshwit.lang.types import describe

PART_CHARS = 128 * 1024

_PLAIN_WORD = re.compile(r"[^\W_]+(?:'[^\W_]+)*")
_FOLDED = bytes(ord(chr(code).lower()) if code < 128 and chr(code).isalnum() else 32 for code in range(256))
_BLOCK = 256
_BLANK = re.compile(r"[ \t\n]")
_OTHER_THAN_ASCII = re.compile(r"[^\x00-\x7f]+")
_LIGATURES = "\ufb00\ufb01\ufb02\ufb03\ufb04\ufb05\ufb06"
"""Typographic ligatures, as in `ﬁn`."""


def words(text: str) -> Iterable[str]:
    """The words of a text in order, in one case: runs of letters and digits; `don't` is one word."""
    return chain.from_iterable(map(_words_of_part, _parts(text)))


def _parts(text: str) -> Iterator[str]:
    """Split text into chunks at spaces, so that a worker process can report finished tasks between them."""
    start = 0
    while blank := _BLANK.search(text, start + PART_CHARS):
        yield text[start : blank.start()]
        start = blank.start()
    yield text[start:]


def _words_of_part(text: str) -> list[str]:
    if text.isascii():
        return _PLAIN_WORD.findall(text.lower()) if "'" in text else text.encode().translate(_FOLDED).decode().split()
    folded = unicodedata.normalize("NFC", text).lower()  # `casefold` would turn `Straße` into `strasse`
    for ligature in _LIGATURES:
        folded = folded.replace(ligature, ligature.casefold())
    others = set("".join(_OTHER_THAN_ASCII.findall(folded)))
    blocks = frozenset(ord(each) // _BLOCK for each in others if _is_mark(each))
    return _word_with_marks(blocks).findall(folded.replace("\u2019", "'"))


def _is_mark(character: str) -> bool:
    return unicodedata.category(character)[0] == "M"


@lru_cache(maxsize=256)
def _word_with_marks(blocks: frozenset[int]) -> re.Pattern[str]:
    """The pattern of a word with the marks in some blocks of Unicode. `\\w` excludes them; to allow all is slow."""
    codes = (block * _BLOCK + at for block in blocks for at in range(_BLOCK))
    marks = "".join(filter(_is_mark, map(chr, codes)))
    letters = rf"(?:[^\W_]++|[{marks}])"
    return re.compile(rf"[^\W_]{letters}*(?:'{letters}+)*") if marks else _PLAIN_WORD


def rank_words(counts: Counter[str], top: int | None) -> list[tuple[Any, ...]]:
    """Tuples (word, count), the most frequent first, equally frequent ones by word.

    Raises ValueError for a negative `top`.
    """
    if top is not None and top < 0:
        raise ValueError(f"top is {top}: it must not be negative")
    count_of: Callable[[str], Any] = counts.get  # faster than indexing a subclass of dict
    ordered = sorted(sorted(counts), key=count_of, reverse=True)[:top]
    return list(zip(ordered, map(count_of, ordered), strict=True))


def merge_counts(collections: Iterable[object]) -> Counter[str]:
    """The sum of collections of (word, count), without those that are None. Raises ValueError for anything else."""
    with suppress(TypeError, ValueError):
        return _add_up(collections)
    raise next(_errors(collections))


def _add_up(collections: Iterable[object]) -> Counter[str]:
    totals: dict[str, list[int]] = {}  # a mutable cell takes one lookup per word instead of two
    for position, collection in enumerate(collections):
        for word, count in () if collection is None else _iterable(collection, position):
            if type(count) is not int:
                raise TypeError
            try:
                totals[word][0] += count
            except KeyError:
                totals[word] = [count]
    if not {str}.issuperset(map(type, totals)):
        raise TypeError
    return Counter({word: total for word, (total,) in totals.items()})


def _errors(collections: Iterable[object]) -> Iterator[ValueError]:
    for position, collection in enumerate(collections):
        for item in () if collection is None else _iterable(collection, position):
            try:
                word, count = item
            except TypeError, ValueError:
                word = count = None
            if type(word) is not str or type(count) is not int:
                yield ValueError(f"item {position} holds {describe(item)} where a tuple (word, count) is needed")


def _iterable(collection: object, position: int) -> Iterable[Any]:
    if isinstance(collection, (list, tuple)):
        return collection
    raise ValueError(f"item {position} is {describe(collection)}: a collection of (word, count) is needed")
