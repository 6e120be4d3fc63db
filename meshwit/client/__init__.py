"""The application layer: what the command line and the Python API do with a mesh.

The public names load on first use, since most commands need only `connection`.
"""

from typing import TYPE_CHECKING, Any

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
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
    return getattr(lazy_module("meshwit.client.session"), name)
