"""Makes `torch.distributed.barrier` order files too: what any rank wrote before it, every rank sees after it.

A rank's process loads a copy of this file as `sitecustomize`, so the script runs as it would without meshwit. It may
therefore use only the standard library.
"""

from __future__ import annotations

import functools
import importlib.machinery
import importlib.util
import os
import socket
import sys
from collections.abc import Callable, Sequence
from types import ModuleType
from typing import Any, Final

PORT_VARIABLE: Final = "MESHWIT_SYNC_PORT"
SEND: Final = b"s"
RECEIVE: Final = b"r"
_COLLECTIVES: Final = "torch.distributed.distributed_c10d"


class _CollectivesFinder:
    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> importlib.machinery.ModuleSpec | None:
        spec = importlib.machinery.PathFinder.find_spec(name, path, target) if name == _COLLECTIVES else None
        if spec and spec.loader:
            load = spec.loader.exec_module

            def exec_module(module: ModuleType) -> None:
                load(module)
                for function in vars(module).keys() & {"barrier", "monitored_barrier"}:
                    setattr(module, function, _order_files(getattr(module, function)))

            spec.loader.exec_module = exec_module  # type: ignore[method-assign]
        return spec


def _order_files(barrier: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(barrier)
    def call(*arguments: Any, **named: Any) -> Any:
        _request(SEND)
        work = barrier(*arguments, **named)
        _request(RECEIVE)
        return work

    return call


def _request(action: bytes) -> None:
    """Wait until the worker process has done this."""
    with socket.create_connection(("127.0.0.1", int(os.environ[PORT_VARIABLE]))) as connection:
        connection.sendall(action)
        connection.recv(1)


def _install() -> None:
    sys.meta_path.insert(0, _CollectivesFinder())
    others = [folder for folder in sys.path if folder != os.path.dirname(__file__)]
    if (spec := importlib.machinery.PathFinder.find_spec(__name__, others)) and spec.loader:  # which this one hides
        spec.loader.exec_module(importlib.util.module_from_spec(spec))


if __name__ == "sitecustomize":
    _install()
