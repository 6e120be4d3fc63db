"""The application layer: what the command line and the Python API do with a mesh."""

import importlib


def __getattr__(name: str) -> object:
    """Stored pickles of the first release look here for these public names."""
    if name not in ("Session", "compile", "run", "run_async"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module("meshwit.client.session"), name)
