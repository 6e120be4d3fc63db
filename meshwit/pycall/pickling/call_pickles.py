"""Pickles and unpickles calls, results and exceptions, with their large buffers out of band."""

import mmap
import operator
import pickle
import pkgutil
import sys
import traceback
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from types import TracebackType
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.codec import Buffer
from meshwit.pycall.pickling.array_buffers import make_writable
from meshwit.pycall.pickling.by_value import CALL_BEGINS, FUNCTIONS, dumps_by_value
from meshwit.pycall.pickling.call_loading import CallLoading
from meshwit.pycall.pickling.fresh_callables import fresh
from meshwit.pycall.pickling.function_globals import DeferredCall
from meshwit.pycall.pickling.native_paths import loads

TRACEBACK_LINES: Final = 12
ALONE_BYTES_MAX: Final = 64 * 1024 * 1024
"""Larger result buffers are sent as blobs."""
SMALL_FUNCTIONS_MAX: Final = 256
"""Number of recent by-value functions that a worker process caches."""
LARGE_FUNCTIONS_MAX: Final = 2
"""The same limit for functions large enough to be sent as blobs."""
_CONTROLLER_MODULE: Final = "meshwit.plugins.python"


def answer_of(
    call: bytes, buffers: Iterable[Buffer | Blob] = (), code: object = None
) -> tuple[bool, bytes, list[bytes]]:
    """The outcome of a pickled call, as `CallPickled` returns it: True with its result, or False with its exception."""
    try:
        good, (head, parts) = True, pickled_result(run_call(call, buffers, code))
    except BaseException as reason:
        good, (head, parts) = False, pickled_reason(reason)
    return good, head, [bytes(each) for each in parts]


def run_call(call: bytes, buffers: Iterable[Buffer | Blob], code: object) -> Any:
    """Unpickle a call and make it. `code` is its function, if that was pickled separately."""
    function, arguments, named = loaded(call, buffers)
    if function is not CallLoading.group_runner:
        function = function if code is None else function_of(code)
        CallLoading.end()
    elif code is not None:
        arguments = arguments[0], code, *arguments[2:]
    sys.audit(CALL_BEGINS, function, arguments)
    return function(*arguments, **named)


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
    text = "".join(traceback.format_exception(reason.with_traceback(trim_traceback(reason)))).rstrip()
    end = text.splitlines()[-TRACEBACK_LINES:]
    first = next((at for at, line in enumerate(end) if line.startswith(("Traceback", "  File "))), 0)
    lines = "\n".join(end[first:])
    for candidate in (reason, _Restorable(reason)):
        try:
            head, buffers = pickled_result((candidate, lines))
            pickle.loads(head, buffers=buffers)  # some exceptions can be pickled but not restored
        except Exception:
            continue
        return (
            (head, buffers)
            if isinstance(reason, Exception)
            else pickled_result((_AsTaskError(candidate, end[-1]), lines))
        )
    return pickled((None, lines))


class _AsTaskError:
    """Is unpickled as a `TaskError` with a cause. A bare `SystemExit` would end the caller."""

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


def trim_traceback(reason: BaseException) -> TracebackType | None:
    """The frames of the traceback except the outermost ones, which belong to this module or the controller."""
    frames = reason.__traceback__
    while frames is not None and frames.tb_frame.f_globals.get("__name__") in (__name__, _CONTROLLER_MODULE):
        frames = frames.tb_next
    return frames
