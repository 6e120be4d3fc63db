"""A pause of the garbage collector, for building large structures."""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

MANY_OBJECTS: Final = 20_000
"""The next search for cycles takes up to 10 ms for so many new objects."""
_SETTLED_OBJECTS: Final = 5_000
after_many: Final[list[Callable[[], None]]] = []
"""Called at the end of a pause that has made more, before that search."""


@contextmanager
def without_collecting() -> Iterator[None]:
    """Stops the collection of cycles in this block, which makes many objects that stay: there is nothing to collect."""
    collecting, before = gc.isenabled(), _made()
    gc.disable()
    try:
        yield
    finally:
        for call in after_many if _made() - before > MANY_OBJECTS else ():
            call()
        if collecting:
            gc.enable()


def _made() -> int:
    new, searches, _ = gc.get_count()
    return new + searches * _SETTLED_OBJECTS


def settle() -> None:
    """For a long pause in a peer, from time to time. Python stops tracking tuples of plain values when it first
    searches them; otherwise all later searches would visit the million of a long script."""
    if after_many and gc.get_count()[0] > _SETTLED_OBJECTS:
        gc.collect(0)


@contextmanager
def lasting() -> Iterator[None]:
    """For the imports at the start of a process of meshwit: no search for cycles visits the objects made up to the end
    of this block, now or at the exit."""
    with without_collecting():
        yield
        gc.freeze()
