"""Sends a call with the source of its module, so that workers of any release and any version of Python can run it."""

import inspect
import sys
from collections.abc import Callable, Sequence
from functools import cache
from typing import Any


def send_as_source(function: Callable[..., object], *arguments: object) -> tuple[str, dict[str, object]]:
    """Return the arguments with which `exec` calls a function. Its module may import only the standard library."""
    source = f"{_read_module(function.__module__)}\n{function.__name__}(*arguments)\n"
    return source, {"__name__": function.__module__, "arguments": arguments}


def read_arguments(call: Sequence[Any], function: Callable[..., object]) -> tuple[Any, ...] | None:
    """Return the arguments in what `send_as_source` has made for this function; None for any other arguments."""
    names = call[1] if len(call) == 2 and isinstance(call[1], dict) else {}
    return tuple(names["arguments"]) if names.get("__name__") == function.__module__ else None


@cache
def _read_module(name: str) -> str:
    return inspect.getsource(sys.modules[name])
