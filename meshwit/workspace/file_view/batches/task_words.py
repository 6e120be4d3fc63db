"""Finds the *words* of tasks that have not started: the strings and numbers from which they may build paths."""

import io
import itertools
import os
import pickle
from collections.abc import Callable, Iterator
from typing import Any, Final

from meshwit.workspace.file_view.batches.slot_batch import SlotBatch

type Words = list[bytes]
WORDS_MAX: Final = 32
TASKS_MAX: Final = 1024
PICKLE_BYTES_MAX: Final = 16 * 1024
"""A larger call brings its data along, and reading it twice would cost more than a query."""
_WORD_CHARS_MAX: Final = 1024
_DEPTH_MAX: Final = 8


def list_words(batch: SlotBatch, find_words: Callable[[Any], Words]) -> dict[int, Words]:
    """Return the words of the running task and of those after it, by position."""
    positions = range(batch.position, min(len(batch.items), batch.position + TASKS_MAX))
    return {position: find_words(batch.items[position])[:WORDS_MAX] for position in positions}


def find_call_words(item: Any) -> Words:
    """Return the words among the arguments of a pickled call, without importing or running anything."""
    parts = item if isinstance(item, tuple | list) else ()
    call = next((part for part in parts if isinstance(part, bytes) and part.startswith(pickle.PROTO)), b"")
    if len(call) > PICKLE_BYTES_MAX:
        return []
    try:
        _, *arguments = _InertUnpickler(io.BytesIO(call), buffers=itertools.repeat(b"")).load()
        return list(itertools.islice(_walk(arguments, _DEPTH_MAX), WORDS_MAX))
    except Exception:  # a pickle can need anything of its classes, and the call works without a forecast
        return []


class _Inert:
    """Stands for any object, and keeps what it was made of."""

    parts: list[Any]

    def __new__(cls, *arguments: Any, **named: Any) -> _Inert:
        made = super().__new__(cls)
        made.parts = [*arguments, *named.values()]
        return made

    def __setstate__(self, state: Any) -> None:
        self.parts.append(state)

    def __setitem__(self, key: Any, value: Any) -> None:
        self.parts.append(value)

    def extend(self, values: Any) -> None:
        self.parts += values


class _InertPath(_Inert):
    """Stands for a class of `pathlib`."""


class _InertUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        return _InertPath if module.startswith("pathlib") else _Inert


def _walk(value: Any, depth: int) -> Iterator[bytes]:
    if isinstance(value, _InertPath):
        value = os.path.join("", *value.parts)
    if type(value) in (str, int, float):
        if len(text := str(value)) <= _WORD_CHARS_MAX and "\0" not in text:
            yield os.fsencode(text)
        return
    parts = value.parts if isinstance(value, _Inert) else list(value.values()) if isinstance(value, dict) else value
    if depth and isinstance(parts, list | tuple):
        for part in parts[:WORDS_MAX]:
            yield from _walk(part, depth - 1)
