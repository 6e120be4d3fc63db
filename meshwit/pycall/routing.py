"""Choose how a Python call reaches a worker process."""

import enum
import importlib
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple


class CallRoute(enum.Enum):
    """How calls are sent. A call that cannot complete on another route is sent again as `PICKLED`."""

    BY_NAME = enum.auto()
    """The function's name and plain arguments, which other users' devices can accept."""
    PICKLED = enum.auto()
    """One pickled call per task."""
    GROUPED = enum.auto()
    """Many pickled calls in one task."""
    DIRECT = enum.auto()
    """Over a connection to a local worker process, while the caller waits for each call."""


class CallPattern(enum.Enum):
    """How the caller makes its calls: by `submit`, by `map`, or by a `map` whose calls have proved short."""

    SINGLE = enum.auto()
    MAP = enum.auto()
    SHORT_MAP = enum.auto()


class PoolFeatures(NamedTuple):
    """Which options of a process pool an executor uses."""

    initializer: bool = False
    max_workers: bool = False
    max_tasks_per_child: bool = False


def choose_route(
    pattern: CallPattern,
    pool: PoolFeatures,
    retries: int,
    fits_by_name: Callable[[], object] = bool,
) -> CallRoute:
    """Choose the route of calls.

    Args:
        fits_by_name: true if another device allows the function by name and the arguments are plain. It is costly, so
            it is called only if the answer matters.
    """
    if not any(pool) and fits_by_name():
        return CallRoute.BY_NAME
    if retries or pool.max_tasks_per_child:  # both count tasks, so each call must be one
        return CallRoute.PICKLED
    if pattern is CallPattern.SINGLE:
        return CallRoute.DIRECT
    return CallRoute.GROUPED if pattern is CallPattern.SHORT_MAP else CallRoute.PICKLED


def import_name(fn: object) -> str:
    """`module:qualname`, by which a peer can import the function. Raises TypeError if there is no such name."""
    if isinstance(fn, partial):
        raise TypeError("a partial cannot be sent by name: pass its arguments to `submit` or `map`")
    if not callable(fn):
        raise TypeError(f"{type(fn).__name__} is not a function")
    qualname = str(getattr(fn, "__qualname__", None) or getattr(fn, "__name__", ""))
    module = getattr(fn, "__module__", None) or type(fn).__module__
    dotted_name = f"{module}.{qualname or type(fn).__name__}"
    if "<lambda>" in qualname:
        raise TypeError("a lambda has no name to import it by: define a function in a module")
    if "<locals>" in qualname:
        raise TypeError(f"{dotted_name} is defined inside a function: other processes cannot import it")
    if module == "__main__":
        raise TypeError(f"{dotted_name} is defined in the program itself: put it into a module, which peers can import")
    try:
        found: Any = importlib.import_module(module)
        for part in qualname.split("."):
            found = getattr(found, part)
    except ImportError, AttributeError:
        found = None
    if found is not fn and found != fn:
        raise TypeError(f"{dotted_name} cannot be imported by that name")
    return f"{module}:{qualname}"
