"""Whether this system forks its worker processes. Unlike most of this package, it can be imported on every system."""

from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from meshwit.lazy import lazy_module
from meshwit.peer.exec.process_start import ChildProcess
from meshwit.system import SYSTEM

_process_sources = lazy_module("meshwit.peer.forking.process_sources")


class ForkSources(Protocol):
    """What the owner of a pool needs of `ProcessSources`, where the methods are described."""

    def start_worker(self, directory: Path, descriptors: Sequence[int], /) -> ChildProcess: ...
    async def close(self) -> None: ...


def open_sources(*modules: str) -> ForkSources | None:
    """Return sources whose server imports these modules. Only Linux has them: the libraries of macOS forbid forks."""
    return _process_sources.ProcessSources(modules) if SYSTEM.name == "linux" else None
