"""Pickle what another process cannot import: `__main__` functions and classes, lambdas, and objects holding them.

Built on cloudpickle. Code objects keep their file name and line numbers for tracebacks and warnings, and load only
in the same minor Python version.

Each function gets a private snapshot of its globals at pickling time. The exception is globals set by an executor's
initializer, which functions share as in a single process. A class sent back to its defining process is left
unchanged there.
"""

import importlib
import io
import marshal
import pickle
import pkgutil
import sys
import weakref
from collections import ChainMap
from collections.abc import Callable
from contextvars import ContextVar
from enum import EnumType
from functools import cache, lru_cache, singledispatch
from operator import methodcaller
from types import CodeType, FunctionType
from typing import Any, Final, cast

from meshwit.lazy import lazy_module
from meshwit.pycall.pickling.class_pickles import (
    MEMBERS,
    annotations_of,
    class_reducers,
    complete_class,
    list_keyword_hooks,
    make_class_without_hooks,
)
from meshwit.pycall.pickling.function_globals import (
    DeferredCall,
    complete_globals,
    optional_globals,
    reduce_context_variable,
)
from meshwit.pycall.pickling.imported_objects import (
    find_definition,
    find_export,
    find_import,
    find_module_name,
    is_main_function,
    is_sent_by_name,
)
from meshwit.pycall.pickling.main_import import IMPORTED_MAIN
from meshwit.pycall.pickling.namespace_watch import NamespaceWatch
from meshwit.pycall.pickling.native_paths import loads
from meshwit.pycall.pickling.package_versions import is_installed_module
from meshwit.pycall.pickling.pool_stand_ins import reduce_pool
from meshwit.pycall.pickling.process_generators import generator_reducers
from meshwit.pycall.pickling.used_names import names_in, submodules

cloudpickle = lazy_module("cloudpickle")
_WITHOUT_REFERENCES: Final = 2
"""Version of marshal's format in which equal code gives equal bytes."""
OPTIONAL_BYTES_MAX: Final = 1 << 20
"""A larger global variable is sent only with functions that name it in their code."""
_DISPATCHING: Final = cast(FunctionType, singledispatch(repr)).__code__
_OF_MODULE: Final = ("__package__", "__name__", "__path__", "__file__")


def dumps_by_value(
    value: object,
    protocol: int = 5,
    buffer_callback: Callable[[Any], object] | None = None,
    reducers: tuple[tuple[type, Callable[[Any], Any]], ...] = (),
    main_names: frozenset[str] = frozenset(),
    persistent_id: Callable[[Any], object] | None = None,
    *,
    replaces_pools: bool = False,
) -> bytes:
    """Pickle a value. Raises the errors of pickling.

    Args:
        reducers: for further types.
        main_names: the globals that the recipient has from its own import of the main file.
        persistent_id: as the method of `pickle.Pickler`.
        replaces_pools: see `pool_stand_ins`. A module's variable must not get one, or tasks would not create their own.
    """
    file = io.BytesIO()
    kind = pickler_class((*reducers, *generator_reducers().items()))
    if persistent_id is None:
        pickler = kind(file, protocol=protocol, buffer_callback=buffer_callback)
    else:
        pickler = _with_persistent_ids(kind)(file, protocol=protocol, buffer_callback=buffer_callback)
        pickler.find_id = persistent_id
    pickler.main_names, pickler.replaces_pools = main_names, replaces_pools
    main_globals = vars(sys.modules["__main__"])
    pickler.globals_ref[id(main_globals)] = _Globals(
        {name: main_globals[name] for name in _OF_MODULE if name in main_globals}
    )
    pickler.dump(value)
    return file.getvalue()


def is_named_export(value: object) -> bool:
    """True for an object of an installed package that `dumps_by_value` replaces by its name."""
    return bool(name := find_export(value)) and is_sent_by_name(name, value, pickler_class(()).copy)


class FunctionLoader:
    """Loads functions pickled by value in a worker process."""

    def __init__(self) -> None:
        self._initial: dict[str, Any] = {}

    def initialize(self, data: bytes) -> None:
        """Call a pickled function with its arguments; all functions share the globals that it sets or modifies."""
        (function, arguments), made = _with_namespaces(data)
        watches = list(map(NamespaceWatch, made))
        class_watches = {kind: NamespaceWatch(vars(kind)) for kind in list(_given_names)}
        try:
            function(*arguments)
        except Exception as reason:
            message = f"the initializer failed: {type(reason).__name__}: {reason}"
            raise RuntimeError(message).with_traceback(reason.__traceback__) from None
        for watch in watches:
            self._initial |= watch.list_changed()
        _initial_attributes.update({kind: watch.list_changed() for kind, watch in class_watches.items()})

    def load(self, data: bytes) -> Any:
        """Load a function. Raises pickle errors."""
        function, made = _with_namespaces(data)
        for found in made:
            found.update(self._initial)
        return function

    def clear_caches(self) -> None:
        """Clear the caches of all loaded `functools.cache` functions."""
        for cached in _caches:
            cached.cache_clear()


CALL_BEGINS: Final = "meshwit.call"
"""Audit event with an unpickled function and its arguments."""
FUNCTIONS: Final = FunctionLoader()
"""This process's loader."""
SENT_FUNCTIONS: Final[set[str]] = set()
"""The qualified names of the main module's functions that have been pickled for other processes."""


class _Globals(dict[str, Any]):
    """Placeholder for the caller's globals; unpickles as a new namespace."""

    def __reduce__(self) -> tuple[Any, ...]:
        return new_globals, (dict(self),)


_caches: weakref.WeakSet[Any] = weakref.WeakSet()
_made: list[list[dict[str, Any]]] = []
"""The namespaces of each pickle that `_with_namespaces` is reading, the innermost last."""


def _with_namespaces(data: bytes) -> tuple[Any, list[dict[str, Any]]]:
    """The value of a pickle, and the namespaces of its functions. A module that it imports may read further ones."""
    _made.append([])
    try:
        return loads(bytes(data)), _made[-1]
    finally:
        _made.pop()


def new_globals(names: dict[str, Any]) -> dict[str, Any]:
    """The namespace of functions that are being read."""
    if _made:
        _made[-1].append(names)
    return names


@cache
def pickler_class(reducers: tuple[tuple[type, Callable[[Any], Any]], ...]) -> Any:
    """The class of picklers; made on first use, since most processes never import cloudpickle."""

    class Pickler(cloudpickle.Pickler):  # type: ignore[name-defined, misc]
        dispatch_table = ChainMap(
            {
                CodeType: _reduced_code,
                type(cache(int)): _reduced_cache,
                ContextVar: reduce_context_variable,
                **class_reducers(),
                **dict(reducers),
            },
            cloudpickle.Pickler.dispatch_table,
        )

        main_names: frozenset[str] = frozenset()
        replaces_pools = False
        is_trial = False
        is_round_trip = False
        """Nothing is replaced by its name then, or the copy of an object could share parts with the original."""

        has_finalizer = False

        def reducer_override(self, value: Any) -> Any:
            if self.is_round_trip and hasattr(type(value), "__del__"):
                self.has_finalizer = True
            if self.is_trial and isinstance(value, io.TextIOBase):
                raise pickle.PicklingError("an open file")
            if name := find_module_name(value):
                return importlib.import_module, (name,)
            if not self.is_trial and is_main_function(value):
                SENT_FUNCTIONS.add(value.__code__.co_qualname)
            if self.main_names and (name := find_definition(value, self.main_names)):
                return pkgutil.resolve_name, (f"{IMPORTED_MAIN}:{name}",)
            if not self.is_round_trip and (name := find_export(value)) and is_sent_by_name(name, value, self.copy):
                return pkgutil.resolve_name, (name,)
            if self.replaces_pools and (stand_in := reduce_pool(value)):
                return stand_in
            try:
                reduced = super().reducer_override(value)
            except NameError:
                reduced = super().reducer_override(copy_function(value))
            if not isinstance(reduced, tuple) or len(reduced) < 6:  # pickled by name
                return reduced
            make, arguments, state, *_, set_state = reduced
            if isinstance(value, type):
                _is_defined_here.setdefault(value, True)
                complete_class(value, arguments, state, self._is_copyable)
                if self.is_round_trip and not isinstance(value, EnumType) and _is_of_package(value):
                    arguments = *arguments[:4], None, *arguments[5:]  # without its id, it is rebuilt as in a worker
                if not isinstance(value, EnumType) and list_keyword_hooks(value.__bases__):
                    make, arguments = make_class_without_hooks, (make, *arguments)
                return make, arguments, (set_state, state), None, None, set_up_class
            if isinstance(value, FunctionType) and value.__code__ is _DISPATCHING:
                parts = vars(value)
                return singledispatch, (parts["__wrapped__"],), dict(parts["registry"]), None, None, register_all
            if isinstance(value, FunctionType):
                self._add_globals(value, state[1])
            return reduced

        def _is_copyable(self, value: object) -> bool:
            return not self.is_trial and is_copyable(value)  # a trial starts no further trials, which might never end

        def _add_globals(self, function: FunctionType, slots: dict[str, Any]) -> None:
            sent = slots["__globals__"]
            complete_globals(function, sent, self._is_copyable)
            for name, value in () if self.is_trial else optional_globals(function).items():
                if name not in sent and is_copyable(value, OPTIONAL_BYTES_MAX):
                    sent[name] = value
            slots["_cloudpickle_submodules"] += submodules(sent.values(), names_in(function.__code__))
            if not self.is_round_trip and is_main_function(function):
                for name, value in sent.items():
                    if name in self.main_names:
                        sent[name] = DeferredCall(pkgutil.resolve_name, (f"{IMPORTED_MAIN}:{name}",))
                    elif (place := find_import(value)) and is_sent_by_name(place, value, self.copy):
                        sent[name] = DeferredCall(pkgutil.resolve_name, (place,))

        @staticmethod
        def copy(value: object) -> object:
            file, buffers = io.BytesIO(), list[pickle.PickleBuffer]()
            trial = Pickler(file, protocol=5, buffer_callback=buffers.append)
            trial.is_trial = trial.is_round_trip = True
            trial.dump(value)
            if trial.has_finalizer:  # discarding the copy could release what the original owns, such as a file
                return value
            return pickle.loads(file.getvalue(), buffers=buffers)

    def is_copyable(value: object, bytes_max: int = sys.maxsize) -> bool:
        trial = Pickler(_Sink(bytes_max), protocol=5)
        trial.is_trial = True
        try:
            trial.dump(value)
        except Exception:  # pickle raises all kinds
            return False
        return True

    return Pickler


@cache
def _with_persistent_ids(kind: Any) -> Any:
    """Other picklers lack the method, since it is called for every object."""
    return type(kind.__name__, (kind,), {"persistent_id": lambda pickler, value: pickler.find_id(value)})


_is_defined_here: weakref.WeakKeyDictionary[type, bool] = weakref.WeakKeyDictionary()
_given_names: weakref.WeakKeyDictionary[type, set[str]] = weakref.WeakKeyDictionary()
_initial_attributes: dict[type, dict[str, Any]] = {}
"""What an initializer has changed in classes. Each later pickle of such a class would reset that."""


def _is_of_package(kind: type) -> bool:
    return kind.__module__ != "__main__" and is_installed_module(sys.modules.get(kind.__module__))


def set_up_class(kind: type, pickled: tuple[Callable[[type, Any], object], Any]) -> None:
    """Set an unpickled class's methods, unless it was defined in this process, where they would be stale copies."""
    set_state, state = pickled
    if not _is_defined_here.setdefault(kind, False):
        for name in _given_names.get(kind, set()) - state[0].keys():  # the caller deleted it
            if name in vars(kind):
                delattr(kind, name)
        _given_names[kind] = set(state[0])
        set_state(kind, state)
        for name, value in _initial_attributes.get(kind, {}).items():
            if vars(kind).get(name) is not value:
                setattr(kind, name, value)
        for name, attributes in state[1].get(MEMBERS, {}).items():
            vars(getattr(kind, name)).update(attributes)


def received_classes() -> dict[str, type]:
    """The caller's main-module classes loaded in this process, by name."""
    return {kind.__name__: kind for kind in list(_given_names) if kind.__module__ == "__main__"}


def register_all(function: Any, registry: dict[type, Callable[..., Any]]) -> None:
    """Give a function with `functools.singledispatch` its implementations."""
    for kind, implementation in registry.items():
        function.register(kind, implementation)


class _Sink:
    """A file that discards its data, and raises OverflowError beyond a size."""

    def __init__(self, room: int) -> None:
        self._room = room

    def write(self, data: bytes) -> None:
        self._room -= memoryview(data).nbytes
        if self._room < 0:
            raise OverflowError


def copy_function(function: FunctionType) -> FunctionType:
    """Return a copy, which is pickled by value. Deferred annotations that cannot be evaluated become strings."""
    copy = FunctionType(function.__code__, function.__globals__, None, function.__defaults__, function.__closure__)
    for name in ("__name__", "__qualname__", "__module__", "__doc__", "__kwdefaults__", "__dict__"):
        setattr(copy, name, getattr(function, name))
    copy.__annotations__ = annotations_of(function)
    return copy


def _reduced_cache(cached: Any) -> str | tuple[Any, ...]:
    """A function with `functools.lru_cache`: by its name, as other functions, if another process can import it."""
    if cached.__module__ != "__main__" and "<locals>" not in cached.__qualname__:
        return str(cached.__qualname__)
    return _cached, (cached.__wrapped__, cached.cache_parameters())


def _cached(function: Callable[..., Any], parameters: dict[str, Any]) -> Any:
    cached = lru_cache(**parameters)(function)
    _caches.add(cached)
    return cached


def _reduced_code(code: CodeType) -> tuple[Any, ...]:
    try:
        return marshal.loads, (marshal.dumps(code, _WITHOUT_REFERENCES),)
    except ValueError:  # constants that this format lacks, such as slices, are left to pickle
        return methodcaller("replace", co_consts=code.co_consts), (code.replace(co_consts=()),)
