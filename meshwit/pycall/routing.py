"""Finds the name by which another process can import a function."""

from __future__ import annotations

import importlib
from functools import partial
from typing import Any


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
    except (ImportError, AttributeError):
        found = None
    if found is not fn and found != fn:
        raise TypeError(f"{dotted_name} cannot be imported by that name")
    return f"{module}:{qualname}"
