"""The application layer: what the command line and the Python API do with a mesh.

The public names load on first use, since most commands need only `connection`.
"""

import importlib

TYPE_CHECKING = False  # importing `typing` would double the start time of a launcher
if TYPE_CHECKING:
    from typing import Any

    from meshwit.client.session import (
        WAIT_SLICE_S,
        Handle,
        JobHandle,
        Session,
        compile,
        load_program,
        run,
        run_async,
        stream,
        waited,
    )

__all__ = [
    "WAIT_SLICE_S",
    "Handle",
    "JobHandle",
    "Session",
    "compile",
    "load_program",
    "run",
    "run_async",
    "stream",
    "waited",
]


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module("meshwit.client.session"), name)
