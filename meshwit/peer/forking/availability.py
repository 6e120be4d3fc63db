"""Whether this system forks its worker processes. It imports quickly on every system."""

from __future__ import annotations

from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    from meshwit.peer.forking import process_sources
else:
    process_sources = lazy_module("meshwit.peer.forking.process_sources")


def open_sources(*modules: str) -> process_sources.ProcessSources | None:
    """Return sources whose server imports these modules. Only Linux has them: the libraries of macOS forbid forks."""
    return process_sources.ProcessSources(modules) if SYSTEM.name == "linux" else None
