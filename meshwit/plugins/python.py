"""The Python controller: calls functions of installed packages by name.

Choosing the function means choosing the code that runs, so only functions allowed by the device's owner can be
called: those of named packages (`meshwit up --functions numpy`), or everything with `--allow-pickle`, since a pickle
is a program. Worker processes check this before importing anything.

A package covers only the functions it defines. Names that reach another package through a module
(`mypackage:os.system`), or that the package merely imported, are refused. The owner must know what the package's
functions do: one in `numpy.testing` executes any string.
"""

import importlib
import math
from collections.abc import Callable, Iterable, Sequence
from types import ModuleType
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.codec import Codec, CodecError
from meshwit.outcome import PickledError
from meshwit.plugins.annotations import Array, Object, String
from meshwit.plugins.argument_copies import copy_value
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.pycall.pickling.array_buffers import snapshot_buffer
from meshwit.pycall.pickling.call_loading import CallLoading, CallWithdrawn
from meshwit.pycall.pickling.call_pickles import (
    ALONE_BYTES_MAX,
    pickled_reason,
    pickled_result,
    run_call,
    trim_traceback,
    with_short_head,
)
from meshwit.pycall.pickling.call_pickles import restored as restored  # stored pickles name it here
from meshwit.pycall.pickling.chained_results import ChainedResults
from meshwit.requirements.allowed_functions import PLAIN

RECORDED_BYTES_MAX: Final = 256 * 1024
"""The same for a stored map, whose leader keeps all other results in memory."""
REASON_BYTES_MAX: Final = 64 * 1024
"""Larger exceptions are sent like results and are final: no other device retries the call."""
NOT_PLAIN: Final = "without `meshwit up --allow-pickle`, the caller accepts only plain values from this device"
NO_PICKLE: Final = (
    "this device runs arbitrary code only for its owner, who can claim both devices with `meshwit mine`, or "
    "allow it to all members, with `meshwit up --sandbox` or `meshwit up --allow-pickle`"
)
_chained_results: Final = ChainedResults()


class Python(Controller):
    """Functions of Python packages that the owner of a device allows to be called."""

    @activity(requires="python.functions", calls_function=True)
    def Call(
        self, context: Context, function: String, arguments: Array | None = None, named: Object | None = None
    ) -> Object:
        """Calls a function of a package that the device allows, `"numpy:hypot"`, with an array of arguments."""
        found = find_function(function, context.functions)
        arguments, named = (with_own_arrays if context.for_program else copy_value)((arguments, named))
        CallLoading.end()
        return found(*(arguments or ()), **(named or {}))

    @activity(requires="python.pickle")
    def CallPickled(
        self, context: Context, call: Object, buffers: Array | None = None, code: Object | None = None
    ) -> Object:
        """Calls a pickled function with its arguments, if the device allows pickles. Intended for Python callers,
        which pass a function that cannot be imported here as `code`."""
        if not context.pickles:
            raise PermissionError(NO_PICKLE)
        if not isinstance(call, bytes):
            raise ValueError("a pickle is bytes")
        if context.plain_results:
            return _plain_result(run_call(call, buffers or (), code), context)
        try:
            head, results = with_short_head(*pickled_result(run_call(call, buffers or (), code)))
            # Copy: results are sent after later calls, which may overwrite the same array.
            most, copy = (ALONE_BYTES_MAX, snapshot_buffer) if context.for_program else (math.inf, bytes)
            if context.for_program and context.is_remote and context.own:
                _chained_results.note_call(
                    buffers or (), (part for part in results if part.nbytes <= most), context.blobs
                )
            return True, head, [context.blobs.put(part) if part.nbytes > most else copy(part) for part in results]
        except BaseException as reason:
            if isinstance(reason, CallWithdrawn) or not (context.for_program or isinstance(reason, Exception)):
                raise
            head, parts = pickled_reason(reason)
            if context.for_program and not parts and len(head) <= REASON_BYTES_MAX:
                raise PickledError(reason.with_traceback(trim_traceback(reason)), head) from None
            return False, head, parts

    @activity(requires="mine")
    def CallStored(self, context: Context, call: Object) -> Object:
        """Makes one call of a named `meshwit.map`. Scripts cannot use it."""
        if not (context.for_program and context.own):
            raise PermissionError("the modules and variables of the map's caller are not available")
        _label, *pickles, _file = call
        has_returned, head, parts = self.CallPickled(context, *pickles)
        head, parts = with_short_head(head, parts, RECORDED_BYTES_MAX) if not parts else (head, parts)
        is_inline = [isinstance(part, Blob) or len(part) <= RECORDED_BYTES_MAX for part in parts]
        stored = [
            part if inline else context.blobs.put(memoryview(part))
            for part, inline in zip(parts, is_inline, strict=True)
        ]
        return has_returned, head, stored


def with_own_arrays(value: Any) -> Any:
    """A plain value with its received arrays replaced by writable copies."""
    if type(value) in (list, tuple):
        return type(value)(map(with_own_arrays, value))
    if type(value) is dict:
        return {name: with_own_arrays(each) for name, each in value.items()}
    return value.copy(order="K") if hasattr(value, "__array_interface__") and not value.flags.writeable else value


def _plain_result(value: Any, context: Context) -> tuple[str, list[bytes | Blob]]:
    try:
        header, buffers = Codec().encode(value.as_plain_result() if hasattr(type(value), "as_plain_result") else value)
    except CodecError as reason:
        raise TypeError(f"{NOT_PLAIN}: {str(reason).partition(';')[0]}") from None
    parts = memoryview(header), *buffers
    return PLAIN, [context.blobs.put(each) if each.nbytes > ALONE_BYTES_MAX else bytes(each) for each in parts]


def plain_value(parts: Iterable[bytes | Blob]) -> Any:
    """Decode a `PLAIN` result. It can hold only native types, so no code of its sender runs. Raises CodecError."""
    header, *buffers = (each.read() if isinstance(each, Blob) else each for each in parts)
    return with_own_arrays(Codec().decode(header, buffers))


def find_function(name: str, allowed: Sequence[str] | None) -> Callable[..., Any]:
    """The function `module:qualname`.

    Args:
        name: of the function.
        allowed: packages and modules whose functions may be called; None for all.

    Raises:
        PermissionError: it belongs to none of them.
        ValueError: there is no such function.
    """
    module, _, qualname = name.partition(":")
    if not module or not qualname:
        raise ValueError(f"`{name}` names no function: for example, numpy:hypot")
    if not _is_allowed(module, allowed):
        listed = ", ".join(allowed or ()) or "none"
        hint = f"its owner allows them with `meshwit up --functions {module.partition('.')[0]}`"
        raise PermissionError(f"this device does not allow the functions of {module} (allowed: {listed}): {hint}")
    try:
        found: Any = importlib.import_module(module)
        for part in qualname.split("."):
            private = allowed is not None and part.startswith("_")
            found = None if private else getattr(found, part)
            if private or not _is_allowed(_defining_module(found), allowed):
                raise PermissionError(
                    f"`{name}` is not in a package that this device allows: {', '.join(allowed or ())}"
                )
    except (ImportError, AttributeError) as reason:
        raise ValueError(f"there is no function `{name}` here: {reason}") from None
    if not callable(found):
        raise ValueError(f"`{name}` is not a function")
    return found  # type: ignore[no-any-return]


def _defining_module(value: object) -> str:
    """The module that defines a function or class, or the class of any other object; empty for a module."""
    if isinstance(value, ModuleType):
        return ""
    home = getattr(value, "__module__", None)
    if isinstance(home, str):
        return home
    owner = getattr(value, "__objclass__", None) or getattr(value, "__self__", None) or type(value)
    if isinstance(owner, ModuleType):
        return owner.__name__
    return str((owner if isinstance(owner, type) else type(owner)).__module__)


def _is_allowed(module: str, allowed: Sequence[str] | None) -> bool:
    return allowed is None or any(module == each or module.startswith(f"{each}.") for each in allowed)
