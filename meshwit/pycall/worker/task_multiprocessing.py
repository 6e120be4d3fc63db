"""Let tasks use `multiprocessing` as a child of their caller could.

Its modules are patched on import, so tasks that do not use them pay nothing.
"""

import math
import os
import pickle
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from types import FunctionType, ModuleType
from typing import Any, Final

from meshwit.attempts.running_task import RunningTask
from meshwit.pycall.pickling.by_value import dumps_by_value
from meshwit.pycall.pickling.class_pickles import reuse_known_classes
from meshwit.pycall.worker.caller_settings import value_in
from meshwit.pycall.worker.conventions.adoption import Conventions
from meshwit.pycall.worker.file_guard import ForeignFiles
from meshwit.pycall.worker.import_watch import ImportWatch
from meshwit.pycall.worker.main_module import MainNames
from meshwit.system import SYSTEM

_POLL_S: Final = 0.2


class TaskMultiprocessing:
    """Creating it adapts this process; unpickling it adapts a child that was not forked from this one.

    Args:
        authkey: of the caller; empty to keep that of this process.
        foreign_files: the watch that children are under too, on another device than the caller's.
        conventions: those of the caller's system, which children follow too.
        names: see `MainNames`.
    """

    def __init__(
        self, authkey: bytes, foreign_files: ForeignFiles | None, conventions: Conventions, names: bytes = b""
    ) -> None:
        self._authkey = authkey
        self._foreign_files, self._conventions = foreign_files, conventions
        self._main = MainNames(names)
        self._adapters: dict[str, Callable[[Any], None]] = {
            "multiprocessing.process": self._become_child,
            "multiprocessing.spawn": self._prepare_children,
            "multiprocessing.reduction": _pickle_unnamed_by_value,
            "multiprocessing.resource_tracker": _keep_shared_memory,
            "cloudpickle": reuse_known_classes,
        }
        for name in self._adapters.keys() & sys.modules.keys():
            self._adapters[name](sys.modules[name])
        sys.meta_path.insert(0, ImportWatch(self._adapters, self._importing))

    def __reduce__(self) -> tuple[Any, ...]:
        return TaskMultiprocessing, (b"", self._foreign_files, self._conventions, self._main.snapshot())

    @contextmanager
    def _importing(self, module: ModuleType) -> Iterator[None]:
        yield
        self._adapters[module.__name__](module)

    def _become_child(self, process: Any) -> None:
        if process.parent_process() is None:  # libraries recognize a worker by these
            current, number = process.current_process(), RunningTask.process_number
            current.name, current._identity = f"MeshwitProcess-{number}", (number,)
            process._parent_process = _parent_process(process._ParentProcess)
        if self._authkey:
            process.current_process().authkey = self._authkey

    def _prepare_children(self, spawn: Any) -> None:
        SYSTEM.restore_base_executable()
        original = spawn.get_preparation_data

        def get_preparation_data(name: str) -> dict[str, Any]:
            data = {**original(name), "meshwit": self}  # the child unpickles this first
            data.pop("init_main_from_name", None)
            if self._foreign_files is not None:
                del data["dir"]  # the child inherits it, and a `chdir` would be refused
            return data

        spawn.get_preparation_data = get_preparation_data


def _parent_process(base: Any) -> object:
    """The peer, as `multiprocessing.parent_process` describes a parent."""

    class PeerProcess(base):  # type: ignore[misc]
        def is_alive(self) -> bool:
            return SYSTEM.process_exists(self.pid)

        def join(self, timeout: float | None = None) -> None:
            deadline = time.monotonic() + (math.inf if timeout is None else timeout)
            while self.is_alive() and (left := deadline - time.monotonic()) > 0:
                time.sleep(min(left, _POLL_S))

        @cached_property
        def sentinel(self) -> int:
            self._ends = socket.socketpair()  # never ready: a worker process ends with its peer
            return self._ends[0].fileno()

    return PeerProcess("MainProcess", os.getppid(), None)


def _pickle_unnamed_by_value(reduction: Any) -> None:
    """A function of the caller that came as an argument is in no namespace of this process."""

    def reducer_override(_: object, value: object) -> Any:
        if (
            isinstance(value, FunctionType | type)
            and value.__module__ == "__main__"
            and value_in(sys.modules["__main__"], value.__qualname__) is not value
        ):
            return pickle.loads, (dumps_by_value(value),)
        return NotImplemented

    reduction.ForkingPickler.reducer_override = reducer_override


def _keep_shared_memory(tracker: Any) -> None:
    """Children of a caller share its resource tracker. That of a worker process would unlink the caller's
    `SharedMemory` when the worker ends."""

    def filtered(call: Callable[[str, str], None]) -> Callable[[str, str], None]:
        return lambda name, rtype: None if rtype == "shared_memory" else call(name, rtype)

    tracker.register, tracker.unregister = filtered(tracker.register), filtered(tracker.unregister)
