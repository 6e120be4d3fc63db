"""Serialize Python calls for the `Python.CallPickled` activity.

Importable objects are sent by name. The rest is sent by value (see `pickling.by_value`): lambdas, closures, functions
and classes from `__main__` or a notebook, and anything containing them.
"""

import copyreg
import io
import operator
import pickle
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

from meshwit.blob import Blob
from meshwit.files.blob_store import BlobStore
from meshwit.pycall.caller_state.main_file import MainFile
from meshwit.pycall.pickling.by_value import dumps_by_value
from meshwit.pycall.pickling.call_pickles import pickled, with_short_head
from meshwit.pycall.pickling.function_globals import DeferredCall
from meshwit.pycall.pickling.inherited_objects import inherited_reducers
from meshwit.pycall.pickling.mapped_arrays import reducers
from meshwit.pycall.pickling.process_generators import generator_reducers
from meshwit.pycall.pickling.shared_tensors import tensor_reducers
from meshwit.pycall.shared_randomness import CopiedGenerators, contains_generator

INLINE_BYTES_MAX: Final = 64 * 1024
"""Larger functions are sent once per device as a blob; smaller ones with each call."""
KEPT_BYTES_MAX: Final = 1 << 20
"""Arrays up to this size are copied when a call is made; a copy of larger ones would cost as much as sending them."""
_MAIN: Final = b"main__"
"""Substring of both main module names, `__main__` and `__mp_main__`. False matches only cost time."""
_generators = CopiedGenerators()


class PackedFunction(NamedTuple):
    """A serialized function.

    Attributes:
        by_reference: it is importable by name, and part of the pickled call.
        code: otherwise, the function itself.
        main_names: see `dumps_by_value`; they apply to its arguments too.
    """

    by_reference: Any = None
    code: bytes | Blob | None = None
    main_names: frozenset[str] = frozenset()


def pack_function(
    function: Callable[..., Any], blobs: BlobStore, main_names: frozenset[str] = frozenset()
) -> PackedFunction:
    """Pack a function. Raises pickling errors."""
    try:
        head = _dumps(function)
    except Exception:  # pickle can raise anything for unnamed objects
        head = _MAIN
    if by_value := _MAIN in head:
        head = dumps_with_files(function, main_names=main_names)
    if contains_generator(head) or b"Random" in head:  # pickle may abbreviate the module name
        _generators.check_function(function)
    if not by_value:
        return PackedFunction(function, None, main_names)
    return PackedFunction(None, head if len(head) <= INLINE_BYTES_MAX else blobs.put(head), main_names)


def pack_call(function: PackedFunction, arguments: tuple[Any, ...], named: dict[str, Any]) -> tuple[Any, ...]:
    """Pack a call as activity arguments: two, or three with the code. Raises pickling errors."""
    code = () if function.code is None else (function.code,)
    call = (function.by_reference, arguments, named)
    try:
        head, buffers = pickled(call, _dumps)
    except Exception:  # an argument that only cloudpickle can write, or none can
        head = _MAIN
    if _MAIN in head:
        head, buffers = pickled(call, partial(dumps_with_files, main_names=function.main_names))
    if contains_generator(head):
        _generators.check_call((arguments, named))
    return *_snapshot_buffers(*with_short_head(head, buffers)), *code


def pack_initializer(call: object, main: MainFile | None = None) -> bytes:
    """Pickle an initializer and its arguments, if any, after the import of `main`. Raises pickling errors."""
    if main is not None:
        call = DeferredCall(operator.getitem, ((main.load, call or (int, ())), 1))
    if call is None:
        return b""
    known = tuple((reducers() | tensor_reducers() | inherited_reducers()).items())
    return dumps_by_value(call, reducers=known, main_names=main.names if main else frozenset(), replaces_pools=True)


def _snapshot_buffers(head: bytes, buffers: list[memoryview]) -> tuple[bytes, list[memoryview]]:
    """Snapshot a pickle's buffers: the caller may reuse an array before the call is sent."""
    return head, [memoryview(bytes(each)) if each.nbytes <= KEPT_BYTES_MAX else each for each in buffers]


def _dumps(value: object, protocol: int = 5, buffer_callback: Callable[[Any], object] | None = None) -> bytes:
    file = io.BytesIO()
    pickler = pickle.Pickler(file, protocol, buffer_callback=buffer_callback)
    # Only a dict is quick.
    pickler.dispatch_table = {**copyreg.dispatch_table, **reducers(), **generator_reducers(), **tensor_reducers()}
    pickler.dump(value)
    return file.getvalue()


def dumps_with_files(
    value: object,
    protocol: int = 5,
    buffer_callback: Callable[[Any], object] | None = None,
    main_names: frozenset[str] = frozenset(),
    persistent_id: Callable[[Any], object] | None = None,
) -> bytes:
    """Pickle a call by value, with mapped arrays as file references and pools replaced. Raises pickling errors."""
    known = *reducers().items(), *tensor_reducers().items()
    return dumps_by_value(value, protocol, buffer_callback, known, main_names, persistent_id, replaces_pools=True)
