"""Replaces the pools that travel with a call, so that only a task that uses one fails.

Libraries keep a pool beside their functions, as DEAP's toolbox keeps `pool.map`. A child of `multiprocessing` inherits
or rebuilds such an object, whereas our workers get a pickle of it.
"""

import sys
from collections.abc import Callable
from functools import cache, partial
from types import MethodType, SimpleNamespace
from typing import Any, Final, NoReturn

_POOL_CLASSES: Final = (
    ("multiprocessing.pool", "Pool"),
    ("concurrent.futures.process", "ProcessPoolExecutor"),
    ("concurrent.futures.thread", "ThreadPoolExecutor"),
)
"""Thread pools and meshwit's own classes derive from these."""


def reduce_pool(value: object) -> tuple[Any, ...] | None:
    """Return how to pickle a pool, or one of its methods; None for any other value."""
    is_method = type(value) is MethodType
    kind: type = type(value.__self__) if type(value) is MethodType else type(value)
    if not _is_pool(kind):
        return None
    refuse = _make_refusal(kind.__name__)
    if is_method:
        return partial, (refuse,)
    methods = (name for name in dir(kind) if not name.startswith("_") and callable(getattr(kind, name)))
    return SimpleNamespace, (), dict.fromkeys(methods, refuse)


def _is_pool(kind: type) -> bool:
    for module, name in _POOL_CLASSES:
        base = getattr(sys.modules.get(module), name, None)
        if base in kind.__mro__:  # a subclass may know how to reach its workers from another process
            return all(getattr(kind, hook) is getattr(base, hook) for hook in ("__reduce__", "__getstate__"))
    return False


@cache
def _make_refusal(name: str) -> Callable[..., NoReturn]:
    def refuse(*_: object, **__: object) -> NoReturn:
        raise RuntimeError(
            f"a task has used its caller's `{name}`, which works only in the process that made it: "
            "use a plain loop there, or let each worker process create its own in an `initializer`"
        )

    return refuse
