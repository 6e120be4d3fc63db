"""The Python controller: calls functions of installed packages by name.

Choosing the function means choosing the code that runs, so only functions allowed by the device's owner can be
called: those of named packages (`meshwit up --functions numpy`), or everything with `--allow-pickle`, since a pickle
is a program. Worker processes check this before importing anything.

A package covers only the functions it defines. Names that reach another package through a module
(`mypackage:os.system`), or that the package merely imported, are refused. The owner must know what the package's
functions do: one in `numpy.testing` executes any string.
"""

from __future__ import annotations

import importlib
import math
import mmap
import operator
import pickle
import pkgutil
import sys
import traceback
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache, partial
from types import ModuleType, TracebackType
from typing import Any, Final

from meshwit.bench.allowed_functions import PLAIN
from meshwit.blob import Blob
from meshwit.codec import Buffer, Codec, CodecError
from meshwit.outcome import PickledError
from meshwit.plugins.annotations import Array, Object, String
from meshwit.plugins.context import Context
from meshwit.plugins.controller import Controller, activity
from meshwit.pycall.pickling.array_buffers import make_writable, snapshot_buffer
from meshwit.pycall.pickling.by_value import CALL_BEGINS, FUNCTIONS, dumps_by_value
from meshwit.pycall.pickling.fresh_callables import fresh
from meshwit.pycall.pickling.function_globals import DeferredCall
from meshwit.pycall.pickling.native_paths import loads

TRACEBACK_LINES: Final = 12
ALONE_BYTES_MAX: Final = 64 * 1024 * 1024
"""Larger result buffers are sent as blobs."""
RECORDED_BYTES_MAX: Final = 256 * 1024
"""The same for a stored map, whose leader keeps all other results in memory."""
REASON_BYTES_MAX: Final = 64 * 1024
"""Larger exceptions are sent like results and are final: no other device retries the call."""
SMALL_FUNCTIONS_MAX: Final = 256
"""Number of recent by-value functions that a worker process caches."""
LARGE_FUNCTIONS_MAX: Final = 2
"""The same limit for functions large enough to be sent as blobs."""
NOT_PLAIN: Final = "without `meshwit up --allow-pickle`, the caller accepts only plain values from this device"
NO_PICKLE: Final = (
    "this device runs arbitrary code only for its owner, who can claim both devices with `meshwit mine`, or "
    "allow it to all members, with `meshwit up --sandbox` or `meshwit up --allow-pickle`"
)


class Python(Controller):
    """Functions of Python packages that the owner of a device allows to be called."""

    @activity(requires="python.functions")
    def Call(
        self, context: Context, function: String, arguments: Array | None = None, named: Object | None = None
    ) -> Object:
        """Calls a function of a package that the device allows, `"numpy:hypot"`, with an array of arguments."""
        found = find_function(function, context.functions)
        if context.for_program:
            arguments, named = with_own_arrays((arguments, named))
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
            return _plain_result(_called(call, buffers or (), code), context)
        try:
            head, results = with_short_head(*pickled_result(_called(call, buffers or (), code)))
            # Copy: results are sent after later calls, which may overwrite the same array.
            most, copy = (ALONE_BYTES_MAX, snapshot_buffer) if context.for_program else (math.inf, bytes)
            return True, head, [context.blobs.put(part) if part.nbytes > most else copy(part) for part in results]
        except BaseException as reason:
            if not (context.for_program or isinstance(reason, Exception)):
                raise
            head, parts = pickled_reason(reason)
            if context.for_program and not parts and len(head) <= REASON_BYTES_MAX:
                raise PickledError(reason.with_traceback(_inner(reason)), head) from None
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


def answer_of(
    call: bytes, buffers: Iterable[Buffer | Blob] = (), code: object = None
) -> tuple[bool, bytes, list[bytes]]:
    """The outcome of a pickled call, as `CallPickled` returns it: True with its result, or False with its exception."""
    try:
        good, (head, parts) = True, pickled_result(_called(call, buffers, code))
    except BaseException as reason:
        good, (head, parts) = False, pickled_reason(reason)
    return good, head, [bytes(each) for each in parts]


def _called(call: bytes, buffers: Iterable[Buffer | Blob], code: object) -> Any:
    function, arguments, named = loaded(call, buffers)
    function = function if code is None else function_of(code)
    sys.audit(CALL_BEGINS, function, arguments)
    return function(*arguments, **named)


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


def pickled(value: object, dumps: Callable[..., bytes] = pickle.dumps) -> tuple[bytes, list[memoryview]]:
    """Pickle a value with its large buffers out of band, without copying them. Raises pickle errors."""
    buffers: list[pickle.PickleBuffer] = []
    head = dumps(value, protocol=5, buffer_callback=buffers.append)
    return head, [each.raw() for each in buffers]


def with_short_head(head: bytes, buffers: list[memoryview], bytes_max: int = 0) -> tuple[bytes, list[memoryview]]:
    """Wrap a very large pickle as a buffer of another pickle, since only buffers can be sent as blobs."""
    return (head, buffers) if len(head) <= (bytes_max or ALONE_BYTES_MAX) else pickled(_Enclosed(head, buffers))


class _Enclosed:
    """A pickle within a pickle; reading it needs nothing but the standard library."""

    def __init__(self, head: bytes, buffers: list[memoryview]) -> None:
        self._load = partial(pickle.loads, buffers=[*map(pickle.PickleBuffer, buffers)])
        self._head = pickle.PickleBuffer(head)

    def __reduce__(self) -> tuple[Any, ...]:
        return self._load, (self._head,)


def loaded(head: bytes, buffers: Iterable[Buffer | Blob]) -> Any:
    """Unpickle a value with private buffers, so that the recipient may modify it. Raises pickle errors."""
    return loads(head, [_own(each) for each in buffers])


def _own(buffer: Buffer | Blob) -> Buffer:
    if not isinstance(buffer, Blob):
        return make_writable(buffer)
    with buffer.open() as file:  # pages are copied as they are changed
        return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY))


def function_of(code: object) -> Callable[..., Any]:
    """The function that its code defines: the same one for each call, so that it keeps its global variables."""
    if not isinstance(code, bytes | Blob):
        raise ValueError("code is bytes or a blob")
    found: Callable[..., Any] = _small_function(code) if isinstance(code, bytes) else _large_function(code)
    return found


@lru_cache(SMALL_FUNCTIONS_MAX)
def _small_function(code: bytes) -> Any:
    return fresh(FUNCTIONS.load(code))


@lru_cache(LARGE_FUNCTIONS_MAX)
def _large_function(code: Blob) -> Any:
    return fresh(FUNCTIONS.load(code.read()))


def pickled_result(value: object) -> tuple[bytes, list[memoryview]]:
    """Pickle a result; objects that only the caller can import, such as its classes, are pickled by value."""
    try:
        head, buffers = pickled(value)
    except Exception:  # pickle raises all kinds for what has no name
        return pickled(value, dumps_by_value)
    # The caller may have rebound a name in its main module by now.
    return pickled(value, dumps_by_value) if b"__main__" in head else (head, buffers)


def pickled_reason(reason: BaseException) -> tuple[bytes, list[memoryview]]:
    """The exception with the end of its traceback; only the text if the exception cannot be pickled."""
    text = "".join(traceback.format_exception(reason.with_traceback(_inner(reason)))).rstrip()
    end = text.splitlines()[-TRACEBACK_LINES:]
    first = next((at for at, line in enumerate(end) if line.startswith(("Traceback", "  File "))), 0)
    lines = "\n".join(end[first:])
    for each in (reason, _Restorable(reason)):
        try:
            head, buffers = pickled_result((each, lines))
            pickle.loads(head, buffers=buffers)  # some exceptions can be pickled but not restored
        except Exception:
            continue
        return (
            (head, buffers) if isinstance(reason, Exception) else pickled_result((_AsTaskError(each, end[-1]), lines))
        )
    return pickled((None, lines))


class _AsTaskError:
    """Is unpickled as a `TaskError` with a cause, by every release. A bare `SystemExit` would end the caller."""

    def __init__(self, cause: object, message: str) -> None:
        self._cause = cause
        self._message = message

    def __reduce__(self) -> tuple[Any, ...]:
        kind = DeferredCall(pkgutil.resolve_name, ("meshwit:TaskError",))
        return operator.call, (kind, self._message), {"__cause__": self._cause}


class _Restorable:
    """An exception whose constructor arguments differ from its stored ones; restored without calling the
    constructor."""

    def __init__(self, reason: BaseException) -> None:
        self._reason = reason

    def __reduce__(self) -> tuple[Any, ...]:
        return restored, (type(self._reason), self._reason.args, vars(self._reason))


def restored(kind: type[BaseException], arguments: tuple[Any, ...], fields: dict[str, Any]) -> BaseException:
    """The exception of that class, with these arguments and attributes."""
    reason = kind.__new__(kind, *arguments)
    vars(reason).update(fields)
    return reason


def _inner(reason: BaseException) -> TracebackType | None:
    """The frames of the traceback except the outermost ones, which belong to this module."""
    frames = reason.__traceback__
    while frames is not None and frames.tb_frame.f_code.co_filename == __file__:
        frames = frames.tb_next
    return frames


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
    if not _inside(module, allowed):
        listed = ", ".join(allowed or ()) or "none"
        hint = f"its owner allows them with `meshwit up --functions {module.partition('.')[0]}`"
        raise PermissionError(f"this device does not allow the functions of {module} (allowed: {listed}): {hint}")
    try:
        found: Any = importlib.import_module(module)
        for part in qualname.split("."):
            private = allowed is not None and part.startswith("_")
            found = None if private else getattr(found, part)
            if private or not _inside(_home(found), allowed):
                raise PermissionError(
                    f"`{name}` is not in a package that this device allows: {', '.join(allowed or ())}"
                )
    except (ImportError, AttributeError) as reason:
        raise ValueError(f"there is no function `{name}` here: {reason}") from None
    if not callable(found):
        raise ValueError(f"`{name}` is not a function")
    return found  # type: ignore[no-any-return]


def _home(value: object) -> str:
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


def _inside(module: str, allowed: Sequence[str] | None) -> bool:
    return allowed is None or any(module == each or module.startswith(f"{each}.") for each in allowed)
