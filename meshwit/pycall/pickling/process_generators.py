"""Passes the random generators behind `random.random` and `numpy.random.rand` by their names.

Each process has its own. Functions imported from these modules hold them, and so do the distributions of scipy: with
copies, all worker processes would draw the same numbers.
"""

import pkgutil
import random
import sys
from collections.abc import Callable
from typing import Any, Final

_PLACES: Final = {"random": "_inst", "numpy.random.mtrand": "_rand"}


def name_of_generator(value: object) -> str:
    """The name of a generator of the process, for `pkgutil.resolve_name`; empty for any other value."""
    own = (
        f"{module}:{name}" for module, name in _PLACES.items() if getattr(sys.modules.get(module), name, ...) is value
    )
    return next(own, "")


def _reduce(generator: Any) -> Any:
    name = name_of_generator(generator)
    return (pkgutil.resolve_name, (name,)) if name else generator.__reduce__()


def generator_reducers() -> dict[type, Callable[[Any], Any]]:
    """Return the reducers for random number generators."""
    of_numpy = getattr(sys.modules.get("numpy.random"), "RandomState", random.Random)
    return {random.Random: _reduce, of_numpy: _reduce}
