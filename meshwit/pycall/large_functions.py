"""Reuses the packed form of a function with large, mutable data for as long as that data is unchanged.

Even that check takes time, as does packing data that keeps changing. If a program spends most of its time on either,
it is warned.
"""

import contextlib
import logging
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from types import BuiltinFunctionType, FunctionType, MethodType
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.files.blob_store import BlobStore
from meshwit.pycall.function_calls import PackedFunction, dumps_with_files, pack_function
from meshwit.pycall.pickling.imported_objects import find_home
from meshwit.pycall.pickling.main_import import MAIN_MODULES
from meshwit.pycall.pickling.used_names import list_global_names
from meshwit.pycall.pickling.value_probes import TooManyObjectsError, ValueProbe

FUNCTIONS_MAX: Final = 64
PROBES_MAX: Final = 4
"""If lower, a program that alternates between functions packs them again. If higher, deleted data stays for longer."""
WARNING_AFTER_S: Final = 1.0
"""The time for packing a function again that is compared with the time that has passed meanwhile."""
WARNING_SHARE: Final = 0.5
_EXAMINED_MAX: Final = 200
_REMEDY: Final = (
    "if it never changes, create it in a module of its own, or pass `import_main=True` to `Pool` or `Executor`, "
    "so that each worker process makes its own; pass values that change as arguments"
)
_log = logging.getLogger("meshwit")
_warned: set[str] = set()


@dataclass(slots=True)
class _History:
    """How the functions with one code have been packed.

    Attributes:
        probe: was taken just before `packed` was made.
        spent_s: for packing them, `since` that time.
    """

    is_large: bool
    has_too_many_objects: bool = False
    is_warned: bool = False
    probe: ValueProbe | None = None
    packed: PackedFunction | None = None
    spent_s: float = 0.0
    since: float = field(default_factory=time.perf_counter)


class LargeFunctions:
    """Packs functions. Thread-safe.

    Args:
        expects_repeats: prepare for a second time at the first. That takes longer, and keeps the data in memory.
    """

    def __init__(self, *, expects_repeats: bool) -> None:
        self._expects_repeats = expects_repeats
        self._lock = threading.RLock()
        self._histories: OrderedDict[Hashable, _History] = OrderedDict()

    def pack(self, function: Callable[..., Any], blobs: BlobStore, main_names: frozenset[str]) -> PackedFunction:
        """As `pack_function`."""
        key, began = (identify_function(function), main_names), time.perf_counter()
        with self._lock:
            known = self._histories.pop(key, None)
        history = known or _History(self._expects_repeats)
        packed = _pack(history, function, blobs, main_names)
        if known is None or not history.is_large:
            history.spent_s, history.since = 0.0, time.perf_counter()
        else:
            _account(history, function, time.perf_counter() - began)
        with self._lock:
            self._histories[key] = history
            if len(self._histories) > FUNCTIONS_MAX:
                self._histories.popitem(last=False)
            probed = [each for each in self._histories.values() if each.probe] if history.probe else []
            for old in probed[:-PROBES_MAX]:
                old.probe = old.packed = None
        return packed

    def forget(self) -> None:
        """Release the data of all functions."""
        with self._lock:
            self._histories.clear()


def identify_function(function: Any) -> Hashable:
    """Return what stays the same if a loop creates its function anew in each round."""
    while type(function) in (partial, MethodType):
        function = function.func if type(function) is partial else function.__func__
    if type(function) is FunctionType:
        return function.__code__, function.__qualname__  # the name tells the results of one decorator apart
    if type(function) is BuiltinFunctionType:
        return function.__module__, function.__qualname__
    return id(function if issubclass(type(function), type) else type(function))


def _pack(history: _History, function: Callable[..., Any], blobs: BlobStore, names: frozenset[str]) -> PackedFunction:
    probe, earlier, packed = None, history.probe, history.packed
    try:
        if history.is_large and not history.has_too_many_objects:
            probe = ValueProbe(partial(dumps_with_files, function, main_names=names), earlier)
        if probe and earlier and packed and isinstance(code := packed.code, Blob) and blobs.find(code.hash, code.size):
            with code.open() as stored:
                if probe.matches(earlier, stored):
                    return packed
    except Exception as reason:  # if it is an error of pickling, packing raises it too
        history.has_too_many_objects = isinstance(reason, TooManyObjectsError)
    history.probe = history.packed = None
    packed = pack_function(function, blobs, names)
    history.is_large = isinstance(packed.code, Blob)
    if probe and isinstance(packed.code, Blob):
        with contextlib.suppress(OSError), packed.code.open() as stored:
            if probe.bind(stored):
                history.probe, history.packed = probe, packed
    return packed


def _account(history: _History, function: object, took_s: float) -> None:
    history.spent_s += took_s
    if history.spent_s < WARNING_AFTER_S or history.is_warned:
        return
    share = history.spent_s / (time.perf_counter() - history.since)
    history.spent_s, history.since, history.is_warned = 0.0, time.perf_counter(), share > WARNING_SHARE
    if history.is_warned and (name := _name_largest(function)) not in _warned:
        _warned.add(name)
        fact = f"checking and sending {name} for each map or call takes {share:.0%} of this program's time"
        _log.warning("%s: %s", fact, _REMEDY)


def _name_largest(function: object) -> str:
    """Name the variable that contributes most to the pickle of a function."""
    parts, seen = [("the data of the function", function)], {id(function)}
    sizes: dict[str, int] = {}
    for name, value in islice(parts, _EXAMINED_MAX):
        with contextlib.suppress(Exception):  # proxies can raise anything when inspected
            if not callable(value):
                sizes[name] = max(sizes.get(name, 0), len(dumps_with_files(value)))
                continue
            new = [part for part in _list_parts(value) if id(part[1]) not in seen]
            seen.update(id(part) for _, part in new)
            parts += new
    return max(sizes, key=sizes.__getitem__, default=parts[0][0])


def _list_parts(value: Any) -> Iterator[tuple[str, Any]]:
    if type(value) is partial:
        yield from (("an argument of the partial", each) for each in (value.func, *value.args))
        yield from ((f"the argument `{name}`", each) for name, each in value.keywords.items())
    elif type(value) is MethodType:
        yield from (("", value.__func__), *_list_parts(value.__self__))
    elif type(value) is FunctionType:
        code, is_sent = value.__code__, find_home(value) in MAIN_MODULES or "<" in value.__qualname__
        named = {name: value.__globals__.get(name) for name in list_global_names(code) if is_sent}
        named |= zip(code.co_freevars, (cell.cell_contents for cell in value.__closure__ or ()), strict=True)
        named |= zip(reversed(code.co_varnames[: code.co_argcount]), reversed(value.__defaults__ or ()), strict=False)
        yield from ((f"the variable `{name}`", each) for name, each in named.items())
    elif not isinstance(value, type) or find_home(value) in MAIN_MODULES:
        yield from ((f"the attribute `{name}`", each) for name, each in getattr(value, "__dict__", {}).items())
        yield "", type(value)
