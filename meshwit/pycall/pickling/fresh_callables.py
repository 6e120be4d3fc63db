"""Give each call its own copy of the data bound to its callable, as with its arguments.

This covers a method's instance, a `partial`'s arguments and callable objects. Plain functions are reused with their
globals. Large arrays are copy-on-write.
"""

import io
import mmap
import pickle
import tempfile
from collections.abc import Callable
from functools import cache, partial
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, Final

from meshwit.pycall.pickling.by_value import is_named_export
from meshwit.pycall.pickling.fixed_types import FIXED
from meshwit.pycall.pickling.process_generators import generator_reducers, name_of_generator

type Function = Callable[..., Any]
MAPPED_BYTES_MIN: Final = 1024 * 1024
_SHARED: Final = (FunctionType, type, ModuleType, type(cache(int)))


def fresh(function: Function) -> Function:
    """Wrap a function so that every call sees its bound data as it is now."""
    if not _has_data(function):
        return function
    try:
        copy = _copier(function)
        if copy() is function:  # pickled by name, like numpy's functions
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
            if type(value) in FIXED:
                return None
            # Calls write to a memmap's file, and keep drawing from a process-wide generator.
            is_of_process = (type(value) in generators and name_of_generator(value)) or type(value).__name__ == "memmap"
            if not (isinstance(value, _SHARED) or is_of_process or is_named_export(value)):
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
