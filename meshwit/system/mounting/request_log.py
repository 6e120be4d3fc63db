"""Describes the requests of a mount for the debug log."""

import inspect
import sys
from annotationlib import Format
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.fuse import FuseFilesystem, NodeAttributes

_UNLOGGED: Final = "forget", "mask_mode"
_NODES: Final = "node", "folder", "new_folder"


def log_requests(files: FuseFilesystem, locate: Callable[[int], bytes], log: Callable[..., None]) -> None:
    """Replace the methods of a file system by ones that log their calls. `locate` returns the path of a node."""

    def describe_argument(name: str, value: Any) -> str:
        if isinstance(value, memoryview):
            return f"{len(value)} bytes"
        if name in ("mode", "flags") and value is not None:
            return f"{name}={value:#o}"
        return repr(locate(value)) if name in _NODES else f"{name}={value!r}"

    def wrap(method: Callable[..., Any]) -> Callable[..., Any]:
        signature = inspect.signature(method, annotation_format=Format.STRING)

        def logged(*arguments: Any, **named: Any) -> Any:
            bound = signature.bind(*arguments, **named).arguments
            call = f"{method.__name__}({', '.join(describe_argument(*pair) for pair in bound.items())})"
            try:
                result = method(*arguments, **named)
            except Exception as error:
                log("%s fails: %s", call, error)
                raise
            log("%s -> %s", call, _describe_result(result))
            return result

        return logged

    for name, _ in inspect.getmembers(FuseFilesystem, inspect.isfunction):
        if not name.startswith("_") and name not in _UNLOGGED:
            setattr(files, name, wrap(getattr(files, name)))


def _describe_result(result: object) -> str:
    if isinstance(result, NodeAttributes):
        return f"node {result.node}, mode {result.mode:#o}, {result.size} bytes, time {result.modified_ns}"
    if type(result) is tuple:
        return "; ".join(map(_describe_result, result))
    return f"{len(result)} bytes" if isinstance(result, bytes) else repr(result)
