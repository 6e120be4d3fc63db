"""Propagate settings changed in the caller's modules, such as `tools.RATE = 50`, to tasks.

Workers import the modules afresh and would see the values in the files. A name assigned a literal has changed if its
value now differs. For other names this is unknowable, and they may describe a device or hold a random generator, so
they are sent only from the caller's sibling modules, if its source may change them. Workers compare them with their
own. Data derived from a changed name is sent too, since a worker may import the module before or after that name is
set. A full scan runs only when a watched name changes.
"""

import enum
import io
import logging
import os
import pickle
import re
import sys
import threading
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path, PurePath
from types import FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from meshwit.pycall.caller_state.module_names import (
    ALL,
    CALLED,
    INSIDE,
    NamePath,
    ValueOrigin,
    changed_names,
    origins,
    sources,
)
from meshwit.pycall.caller_state.watched_names import WatchedNames
from meshwit.pycall.pickling.by_value import dumps_by_value
from meshwit.pycall.pickling.fixed_types import FIXED
from meshwit.pycall.pickling.main_source import list_main_sources, read_source
from meshwit.pycall.pickling.used_names import names_in
from meshwit.pycall.shared_randomness import contains_generator
from meshwit.pycall.worker.caller_settings import value_in

COMPARED_BYTES_MAX: Final = 256 * 1024
"""Values other than literals are pickled for each call, to see whether they have changed. Larger ones are pickled once
for each executor, and for each cell of a notebook."""
SENT_BYTES_MAX: Final = 256 * 1024 * 1024
"""Per-value limit: the caller and each worker process also hold the pickle."""
_PLAIN: Final = FIXED | {tuple, list, dict, set, frozenset}
_DATA: Final = frozenset(
    {
        "datetime",
        "decimal",
        "fractions",
        "pathlib",
        "uuid",
        "zoneinfo",
        "collections",
        "types",
        "argparse",
        "re",
        "configparser",
        "numpy",
        "pandas",
        "scipy",
        "sklearn",
        "__main__",
    }
)
"""Packages whose objects are data, as are those of the caller. Others, such as connections, belong to a process."""
type _Pickles = dict[str, dict[str, bytes]]
"""By module and name."""
_log = logging.getLogger("meshwit")
_ANY_MODULE: Final = ""
"""Placeholder module for a name imported with `from`."""
type _Place = tuple[str, str]
"""Module and name."""


class PackedSettings(NamedTuple):
    """`settings` and `values` as in a `CallerContext`, and a number that changes with them."""

    version: int = 0
    settings: bytes = b""
    values: bytes = b""


class _ModuleText(NamedTuple):
    spec: object
    origins: dict[str, Any]
    classes: list[str]
    is_beside: bool


class _ScanSnapshot(NamedTuple):
    """The inputs of the last scan. `mutable` holds `_sent_as` arguments with their results."""

    modules: Mapping[str, ModuleType]
    names: WatchedNames
    mutable: list[tuple[tuple[str, str, object, object], bytes]]


class ModuleSettings:
    """Finds changed settings. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._texts: dict[str, _ModuleText] = {}
        self._kept: dict[tuple[str, str], tuple[object, bytes]] = {}
        """Values that are not pickled for each call."""
        self._assigned: set[str] = set()
        self._derived = DerivedNames()
        self._cells = 0
        self._found: tuple[object, object] = {}, {}
        self._packed = PackedSettings()
        self._look: _ScanSnapshot | None = None

    def invalidate_cache(self) -> None:
        """Pickle large values again at the next call: they may have been changed in place."""
        with self._lock:
            self._kept.clear()

    def current(self, modules: Mapping[str, ModuleType]) -> PackedSettings:
        """The settings in the caller's modules, given by name in a mapping that is reused until they change."""
        with self._lock:
            if modules and self._read_program():
                self._look = None
            if self._look is None or not self._is_current(self._look, modules):
                self._look = None  # also if the search raises
                found, self._look = self._search(modules)
                if found != self._found:
                    self._found = found
                    packed = (pickle.dumps(each) if each else b"" for each in found)
                    self._packed = PackedSettings(self._packed.version + 1, *packed)
            return self._packed

    def follows(self, module: str, steps: Sequence[object]) -> bool:
        """True if `current` decides whether tasks get the value at these attributes of a module."""
        text = self._texts.get(module)
        names = str(steps[0]), ".".join(map(str, steps[:2]))
        return text is not None and (text.is_beside or not text.origins.keys().isdisjoint(names))

    def _is_current(self, look: _ScanSnapshot, modules: Mapping[str, ModuleType]) -> bool:
        """True if a new scan would give the same result."""
        return (
            look.modules is modules
            and look.names.are_unchanged()
            and all(self._sent_as(*named, modules) == data for named, data in look.mutable)
        )

    def _search(self, modules: Mapping[str, ModuleType]) -> tuple[tuple[_Pickles, _Pickles], _ScanSnapshot]:
        """Scan all names for `settings`, `values`, and what to recheck before the next call."""
        texts = {name: self._text_of(name, module) for name, module in modules.items()}
        for name in [name for name, text in texts.items() if text.is_beside]:
            self._follow_functions(modules[name])
        look = _ScanSnapshot(modules, WatchedNames(), [])
        settings: _Pickles = {}
        values: _Pickles = {name: {} for name, text in texts.items() if text.is_beside}
        sent: dict[int, bytes] = {}
        imported, functions = [], []
        for module, text in texts.items():
            for space, name, value, origin in _list_candidates(modules[module], text, look.names):
                is_watched = not isinstance(origin, ValueOrigin) or self._is_assigned(module, name, value)
                if is_watched:
                    look.names.add(space, name.rpartition(".")[2], value)
                if origin is ValueOrigin.IMPORTED:
                    imported.append((module, name, value))
                elif type(value) is FunctionType and value.__qualname__ == name and value.__module__ == module:
                    functions.append((module, name, value))
                elif is_watched or type(value).__module__ in modules:
                    data = self._sent_as(module, name, value, origin, modules)
                    if not _is_fixed(value):
                        look.mutable.append(((module, name, value, origin), data))
                    if data:
                        found = values if isinstance(origin, ValueOrigin) else settings
                        found.setdefault(module, {})[name] = sent[id(value)] = data
        changed = [(module, name) for each in (settings, values) for module, names in each.items() for name in names]
        derived = dict.fromkeys(self._derived.mark_changed(changed))
        for module, name in derived:
            value = value_in(modules.get(module), name)
            is_data = module in values and value is not ... and not name.startswith("__") and _is_data(value, modules)
            if is_data and (data := self._pickle(module, name, value, ValueOrigin.COMPUTED)):
                values[module][name] = sent[id(value)] = data
        for module, name, value in imported:  # `from tools import LIMITS` holds the former object
            if (name in self._assigned or self._derived.has_changed_anywhere(name)) and type(value) in FIXED:
                values[module][name] = pickle.dumps(value, 5)
            elif id(value) in sent and type(value) not in FIXED and _is_data(value, modules):
                values[module][name] = sent[id(value)]
        for module, name, function in functions if sent or derived else ():  # and so does `def f(x, limits=LIMITS)`
            for field, defaults in _defaults_among(function, sent, modules if (module, name) in derived else None):
                if data := self._pickle(module, f"{name}.{field}", defaults, ValueOrigin.COMPUTED):
                    values.setdefault(module, {})[f"{name}.{field}"] = data
        return (settings, values), look

    def _sent_as(self, module: str, name: str, value: object, origin: Any, own: Container[str]) -> bytes:
        """The pickle that tasks get for a name; empty if they make the value themselves."""
        return self._pickle(module, name, value, origin) if self._is_sent(module, name, value, origin, own) else b""

    def _is_sent(self, module: str, name: str, value: object, origin: Any, own: Container[str]) -> bool:
        if callable(value) and (hasattr(value, "__name__") or isinstance(value, partial)):
            home = getattr(value, "__module__", ""), getattr(value, "__qualname__", "")
            is_set = not isinstance(origin, ValueOrigin) or name.rpartition(".")[2] in self._assigned
            return is_set and home != (module, name)
        if isinstance(origin, ValueOrigin):
            return self._may_be_changed(module, name, value, own) and _is_data(value, own)
        return _differs(value, origin) and (type(value) in _PLAIN or _is_data(value, own))

    def _may_be_changed(self, module: str, name: str, value: object, own: Container[str]) -> bool:
        """True if the caller's source mentions the value, or one of its fields, in a mutation."""
        fields = getattr(value, "__dict__", ()) if type(value).__module__ in own else ()
        return not self._assigned.isdisjoint(fields) or self._is_assigned(module, name, value)

    def _is_assigned(self, module: str, name: str, value: object) -> bool:
        *_, owner, last = f"{module}.{name}".split(".")
        is_reached = last + INSIDE in self._assigned and not _is_fixed(value)
        return is_reached or last in self._assigned or owner + ALL in self._assigned

    def _follow_functions(self, module: ModuleType) -> None:
        """If the caller changes what a function returns, that may be any value that the function names."""
        for name, value in vars(module).copy().items():
            if type(value) is FunctionType and name + INSIDE in self._assigned:
                self._assigned.update(each + INSIDE for each in names_in(value.__code__))

    def _pickle(self, module: str, name: str, value: object, origin: Any) -> bytes:
        """The value as a pickle; empty if it stays here."""
        kept = self._kept.get((module, name))
        if kept is not None and kept[0] is value:
            return kept[1]
        is_literal = not isinstance(origin, ValueOrigin)
        try:
            data = _dumps(value)
        except Exception as reason:  # pickle can raise anything
            data = b""
            if self._texts[module].is_beside:
                _warn_once(f"tasks do not get the current value of {module}.{name}: {reason}")
        if contains_generator(data):
            _warn_once(f"{module}.{name} holds a random generator, from which each process draws the same numbers")
        is_large = len(data) > COMPARED_BYTES_MAX and not (is_literal and type(value) in _PLAIN)
        if not data or is_large or type(value) in FIXED:
            self._kept[module, name] = value, data
        return data

    def _text_of(self, name: str, module: ModuleType) -> _ModuleText:
        known = self._texts.get(name)
        if known is None or known.spec is not module.__spec__:  # reloaded
            text = read_source(module.__file__)
            folder = Path(getattr(sys.modules["__main__"], "__file__", None) or "notebook").absolute().parent
            is_beside = Path(os.path.realpath(str(module.__file__))).is_relative_to(os.path.realpath(folder))
            found = origins(text)
            computed = self._derived.read(name, module, text, found) if is_beside else ()
            classes = sorted({each.partition(".")[0] for each in (*found, *computed) if "." in each})
            if not is_beside:
                found = {each: origin for each, origin in found.items() if not isinstance(origin, ValueOrigin)}
            known = self._texts[name] = _ModuleText(module.__spec__, found, classes, is_beside)
            self._assigned |= changed_names(text, name.rpartition(".")[2]) if is_beside else set()
        return known

    def _read_program(self) -> bool:
        """Note the names that the main file assigns to, or new cells of a notebook. True if there was more text."""
        cells = list_main_sources()
        if len(cells) == self._cells:
            return False
        self._cells = len(cells)
        self._assigned.update(*map(changed_names, cells))
        self._kept.clear()
        return True


def _list_candidates(
    module: ModuleType, text: _ModuleText, watched: WatchedNames
) -> Iterator[tuple[Mapping[str, Any], str, Any, Any]]:
    """Namespace, name, value and origin of all that may be a setting in a module and its classes."""
    spaces: dict[str, Mapping[str, Any]] = {"": vars(module)}
    for name in text.classes:
        found = vars(module).get(name)
        if isinstance(found, type) and not isinstance(found, enum.EnumType):
            spaces[f"{name}."] = vars(found)
            watched.add(vars(module), name, found)
    for prefix, space in spaces.items():
        watched.add_space(space)
        for name, value in dict(space).items():
            is_special = name.startswith("__") and name != "__init__"
            is_open = text.is_beside and not (type(value) is ModuleType or is_special)
            if is_open or (not text.is_beside and prefix + name in text.origins):
                yield space, prefix + name, value, text.origins.get(prefix + name, ValueOrigin.COMPUTED)


def _is_fixed(value: object) -> bool:
    """True if a value is immutable or sent by name."""
    if isinstance(value, tuple | frozenset):
        return all(map(_is_fixed, value))
    return type(value) in FIXED or isinstance(value, type | PurePath | re.Pattern)


def _defaults_among(
    function: FunctionType, ids: Container[int], own: Container[str] | None
) -> Iterator[tuple[str, object]]:
    """The fields with default arguments of a function that hold one of these objects and no sentinel; with the names of
    the `own` modules also all that hold nothing but data."""
    by_name = (function.__kwdefaults__ or {}).values()
    for field, values in (("__defaults__", function.__defaults__ or ()), ("__kwdefaults__", by_name)):
        is_sent = any(id(each) in ids and type(each) not in FIXED for each in values)
        is_data = own is not None and bool(values) and all(_is_data(each, own) for each in values)
        if is_data or (is_sent and object not in map(type, values)):
            yield field, getattr(function, field)


def _is_data(value: Any, own: Container[str], depth: int = 3) -> bool:
    """Whether a value means the same in another process, which a function registry or a sentinel does not."""
    kind = type(value)
    if kind in FIXED or kind is range:
        return True
    if isinstance(value, tuple | list | dict | set | frozenset):
        parts = value.values() if isinstance(value, dict) else value
        return not depth or all(_is_data(each, own, depth - 1) for each, _ in zip(parts, range(8), strict=False))
    home = str(kind.__module__)
    if home.startswith("numpy.random") or kind.__name__ == "memmap" or hasattr(kind, "__get__") or callable(value):
        return False
    return home in own or home.partition(".")[0] in _DATA


def _differs(value: object, literal: object) -> bool:
    try:
        return type(value) is not type(literal) or bool(value != literal)
    except Exception:  # it holds arrays, which compare item by item
        return True


class _LimitedWriter(io.BytesIO):
    """Aborts a pickle that grows too large."""

    def write(self, data: Any) -> int:
        if self.tell() + memoryview(data).nbytes > SENT_BYTES_MAX:
            raise ValueError(f"it has more than {SENT_BYTES_MAX >> 20} MiB; pass it as an argument")
        return super().write(data.raw() if isinstance(data, pickle.PickleBuffer) else data)


def _dumps(value: object) -> bytes:
    file = _LimitedWriter()
    try:
        pickle.dump(value, file, 5)
    except pickle.PicklingError, AttributeError:  # it holds a lambda
        return dumps_by_value(value)
    data = file.getvalue()
    return dumps_by_value(value) if b"__main__" in data else data


@cache
def _warn_once(text: str) -> None:
    _log.warning("%s", text)


class DerivedNames:
    """Tracks every name that ever changed: a worker may have imported a module in the meantime."""

    def __init__(self) -> None:
        self._sources: dict[str, dict[str, set[_Place]]] = {}
        self._changed: set[_Place] = set()

    def read(self, name: str, module: ModuleType, text: bytes, origins: Mapping[str, Any]) -> Iterable[str]:
        """Record the dependencies of a module's names, and return the names."""
        found = sources(text)
        set_here = {each for each, origin in origins.items() if origin is not ValueOrigin.IMPORTED}
        set_here |= {each.removesuffix(CALLED) for each in found}
        self._sources[name] = {
            variable: {_place(name, module, path, set_here) for path in read} for variable, read in found.items()
        }
        return found

    def mark_changed(self, changed: Iterable[_Place]) -> Iterator[_Place]:
        """Note names as changed; yields all others that are computed from changed ones."""
        known = set(changed)
        for place in known:
            self._note(*place)
        count = 0
        while count < len(self._changed):
            count = len(self._changed)
            for module, names in self._sources.items():
                for name, read in names.items():
                    if not self._changed.isdisjoint(read) and (module, name) not in known:
                        known.add((module, name))
                        self._note(module, name.removesuffix(CALLED))
                        if not name.endswith(CALLED):
                            yield module, name

    def has_changed_anywhere(self, name: str) -> bool:
        """True if a name has changed in any module."""
        return (_ANY_MODULE, name) in self._changed

    def _note(self, module: str, name: str) -> None:
        """A class changes with its attributes, which its body refers to unqualified."""
        self._changed.update((home, part) for home in (module, _ANY_MODULE) for part in name.split("."))


def _place(name: str, module: ModuleType, path: NamePath, set_here: set[str]) -> _Place:
    """Locate the value that a module reads through that path."""
    while len(path) > 1 and isinstance(inner := vars(module).get(path[0]), ModuleType):
        module, path = inner, path[1:]
        name, set_here = module.__name__, {path[0]}
    return name if path[0] in set_here else _ANY_MODULE, path[0]


SETTINGS: Final = ModuleSettings()
"""Process-wide instance."""
