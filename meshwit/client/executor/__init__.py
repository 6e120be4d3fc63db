"""`meshwit.Executor` and the streams that carry its calls."""

import importlib


def __getattr__(name: str) -> object:
    """Resolve the names in pickles of release f2d1104, in which this package was a module."""
    if name not in ("Executor", "map"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f"{__name__}.executor"), name)
