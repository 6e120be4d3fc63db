"""A pause of the garbage collector, for building large structures."""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

MANY_OBJECTS: Final = 20_000
"""The next search for cycles takes up to 10 ms for so many new objects."""
after_many: Final[list[Callable[[], None]]] = []
"""Called at the end of a pause that has made more, before that search."""


@contextmanager
def without_collecting() -> Iterator[None]:
    """Stops the collection of cycles in this block, which makes many objects that stay: there is nothing to collect."""
    collecting, before = gc.isenabled(), gc.get_count()[0]
    gc.disable()
    try:
        yield
    finally:
        for call in after_many if gc.get_count()[0] - before > MANY_OBJECTS else ():
            call()
        if collecting:
            gc.enable()


@contextmanager
def lasting() -> Iterator[None]:
    """For the imports at the start of a process of meshwit: no search for cycles visits the objects made up to the end
    of this block, now or at the exit."""
    with without_collecting():
        yield
        gc.freeze()
