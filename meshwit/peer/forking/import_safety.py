"""Finds what an import has left in a process that its forks must not share."""

import contextlib
import gc
import os
import sys
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.peer.forking.fork_server import fork_quietly
from meshwit.peer.forking.random_generators import RandomGenerators
from meshwit.pycall.own_code import is_own_file
from meshwit.system import SYSTEM

_ALLOCATOR_THREADS: Final = "jemalloc"
"""These only return free memory, and their library is prepared for forks."""


class _WatchedArguments(list[str]):
    """Stands in for `sys.argv`, which differs from one program to the next."""

    was_read = False

    def __getitem__(self, index: Any) -> Any:
        self.was_read = True
        return super().__getitem__(index)

    def __iter__(self) -> Iterator[str]:
        self.was_read = True
        return super().__iter__()

    def __len__(self) -> int:
        self.was_read = True
        return super().__len__()

    def __contains__(self, value: object) -> bool:
        self.was_read = True
        return super().__contains__(value)


class ImportSafety:
    """Compares this process with its state at creation, which replaces `sys.argv`.

    All objects that it has seen are frozen for the collector.
    """

    def __init__(self, generators: RandomGenerators) -> None:
        self._generators = generators
        self._arguments = sys.argv = _WatchedArguments(sys.argv[:1])
        self._references = sys.getrefcount(self._arguments)
        self._descriptors, self._modules = _list_descriptors(), set(sys.modules)
        gc.freeze()

    def find_obstacle(self, written: Iterable[str]) -> str:
        """Return what the imports since the last call have done that rules out forking; it completes "it ..."."""
        modules, self._modules = sys.modules.keys() - self._modules, set(sys.modules)
        gc.collect()
        can_reseed = self._generators.adopt(gc.get_objects())
        # Collections write to each object that they visit, and would so copy all pages into every fork.
        gc.freeze()
        if not can_reseed:
            return "seeds a random generator or draws from one"
        if self._arguments.was_read or sys.getrefcount(self._arguments) != self._references:
            return "uses sys.argv"
        if threading.active_count() > 1 or _has_native_threads():
            return "starts a thread"
        if SYSTEM.descendants(os.getpid()):
            return "starts a process"
        if opened := _list_descriptors() - self._descriptors:
            return f"keeps {min(opened)[1]} open"
        if path := next(filter(os.path.lexists, written), ""):
            return f"writes {path}"
        if own := next(filter(_is_own_module, modules), ""):
            return f"imports the program's module {own}"
        return ""


def _has_native_threads() -> bool:
    """Libraries such as OpenBLAS end their threads before a fork, so only those count that outlast one."""
    if _list_other_threads():
        if not (pid := fork_quietly()):
            os._exit(0)
        os.waitpid(pid, 0)
    return bool(_list_other_threads())


def _list_other_threads() -> list[str]:
    names = []
    for thread in Path("/proc/self/task").iterdir():
        with contextlib.suppress(OSError):  # it has ended
            names += [(thread / "comm").read_text(errors="replace")] if int(thread.name) != os.getpid() else []
    return [name for name in names if not name.startswith(_ALLOCATOR_THREADS)]


def _list_descriptors() -> set[tuple[str, str]]:
    """A GPU that has been initialized is among these too."""
    found = set()
    for name in os.listdir("/proc/self/fd"):
        with contextlib.suppress(OSError):  # that of the listing
            found.add((name, os.readlink(f"/proc/self/fd/{name}")))
    return {(name, target) for name, target in found if target not in (os.devnull, "/dev/urandom")}


def _is_own_module(name: str) -> bool:
    module = sys.modules.get(name)
    file = getattr(module, "__dict__", {}).get("__file__")
    is_of_worker = name.partition(".")[0] in ("meshwit", "__mp_main__")
    return isinstance(file, str) and os.path.isabs(file) and is_own_file(file) and not is_of_worker
