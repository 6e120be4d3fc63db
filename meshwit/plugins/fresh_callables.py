"""Gives each call its own copy of the data that is bound into its callable, as it has its own arguments.

That is the object of a method, the arguments of a `partial`, or an object that can be called. Plain functions are used
again, with their global variables. Large arrays are copied only where a call changes them.
"""

from __future__ import annotations

import io
import mmap
import pickle
import tempfile
from collections.abc import Callable
from functools import cache, partial
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, Final, TypeAlias

from meshwit.plugins.process_generators import generator_reducers, name_of_generator

Function: TypeAlias = Callable[..., Any]
MAPPED_BYTES_MIN: Final = 1024 * 1024
_SHARED: Final = (FunctionType, type, ModuleType, type(cache(int)))
FIXED: Final = frozenset({int, float, complex, str, bytes, bool, type(None)})
"""Types of values that no call can change."""


def fresh(function: Function) -> Function:
    """The function, which finds its bound data as they are now in each call."""
    if not _has_data(function):
        return function
    try:
        copy = _copier(function)
        if copy() is function:  # it goes by its name, as those of numpy
            return function
    except Exception:  # it holds what only cloudpickle can write, such as a `property`
        return function
    return lambda *arguments, **named: copy()(*arguments, **named)


def _has_data(value: Any) -> bool:
    if type(value) is partial:
        return any(map(_has_data, (value.func, *value.args, *value.keywords.values())))
    if isinstance(value, BuiltinFunctionType):
        return _has_data(value.__self__)
    return not (type(value) in FIXED or isinstance(value, _SHARED))


def _copier(function: Function) -> Callable[[], Function]:
    """A function that returns a copy of the callable, which it holds as a pickle. Raises the errors of pickling."""
    shared: list[object] = []
    buffers: list[pickle.PickleBuffer] = []
    generators = generator_reducers()

    class Writer(pickle.Pickler):
        def persistent_id(self, value: object) -> int | None:
            # Calls write to the file of a memmap, and go on drawing from a generator of the process.
            is_of_process = type(value) in generators and name_of_generator(value)
            if not (isinstance(value, _SHARED) or is_of_process or type(value).__name__ == "memmap"):
                return None
            shared.append(value)
            return len(shared) - 1

    class Reader(pickle.Unpickler):
        def persistent_load(self, place: int) -> object:
            return shared[place]

    file = io.BytesIO()
    Writer(file, 5, buffer_callback=buffers.append).dump(function)
    head, copies = file.getvalue(), [_copies_of(each.raw()) for each in buffers]
    return lambda: Reader(io.BytesIO(head), buffers=[copy() for copy in copies]).load()


def _copies_of(data: memoryview) -> Callable[[], Any]:
    """A function that returns a copy of the bytes."""
    if data.nbytes >= MAPPED_BYTES_MIN:
        try:
            file = tempfile.TemporaryFile()  # noqa: SIM115 - it lives as long as the function
            file.write(data)
            file.flush()
        except OSError:  # a full disk only costs time
            pass
        else:
            return lambda: mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
    return partial(bytearray, data)
