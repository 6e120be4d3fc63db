"""Apply the caller's settings in a worker process; see `caller_state.module_settings`,
`caller_state.process_settings` and `assignments.capture`."""

import contextlib
import enum
import importlib
import pickle
import sys
from collections import ChainMap, deque
from collections.abc import Iterator, Mapping
from functools import cache, reduce
from types import ModuleType
from typing import Any, Final

from meshwit.lazy import is_installed
from meshwit.pycall.assignments.places import REPLAY
from meshwit.pycall.assignments.replay import AssignmentReplay
from meshwit.pycall.pickling.by_value import FUNCTIONS
from meshwit.pycall.pickling.main_import import IMPORTED_MAIN
from meshwit.pycall.worker.import_watch import ImportWatch

EXECUTORS_MAX: Final = 256
"""Executors of one caller that are remembered."""
RECHECKED_BYTES_MAX: Final = 256 * 1024
"""Larger values are not pickled to see whether an import has changed them."""
_CACHED: Final = type(cache(int))


class CallerSettings:
    """The settings of this process's one caller."""

    def __init__(self) -> None:
        self._given: dict[tuple[str, str], bytes] = {}
        self._of_files: dict[tuple[str, str], tuple[object, object]] = {}
        self._values: dict[str, dict[str, bytes]] = {}
        self._changed: dict[str, dict[str, bytes]] = {}
        """Values that the caller has assigned. A module gets both kinds when a task needs it: its import may fail."""
        self._executors: deque[str] = deque(maxlen=EXECUTORS_MAX)
        self._has_initializer = False
        self._resets: dict[object, Any] = {}
        self._imported: list[ModuleType] = []
        """Modules that have begun to load since the outermost one did."""
        self._before_import: dict[tuple[str, str], object] = {}
        self._watch = ImportWatch(
            ChainMap(self._values, self._changed, {IMPORTED_MAIN: dict[str, bytes]()}), self._loading
        )
        self._replay = AssignmentReplay()
        self._last_executor = ""

    def take(self, calling: Mapping[str, Any]) -> None:
        """Apply the settings in a `CallerContext`'s fields. Raises import and pickling errors."""
        assignments, modules = self._set_up_process(calling["calls"], calling.get("resets", b""))
        self._has_initializer = bool(calling["initializer"])
        self._values.clear()
        self._values.update(pickle.loads(calling["values"]) if calling.get("values") else {})
        self._changed.clear()
        self._changed.update(pickle.loads(calling["settings"]) if calling["settings"] else {})
        if (self._values or self._changed) and self._watch not in sys.meta_path:
            sys.meta_path.insert(0, self._watch)
        loaded = [sys.modules[name] for name in self._values if name in sys.modules]
        if calling.get("executor", "") not in self._executors:
            if self._executors:
                _reseed_generators()
            self._executors.append(calling.get("executor", ""))
            _clear_caches(loaded)
        for module, name in list(self._given):
            if name not in self._changed.get(module, ()) and name not in self._values.get(module, ()):
                self._restore_value(module, name)
        for loaded_module in [sys.modules[name] for name in self._values | self._changed if name in sys.modules]:
            self._apply_values(loaded_module)
        private = pickle.loads(calling["private_assignments"]) if calling.get("private_assignments") else {}
        former, self._last_executor = self._last_executor, calling.get("executor", "")
        self._replay.take(assignments, modules, private, is_fresh=former != self._last_executor)

    def _set_up_process(self, calls: bytes, resets: bytes) -> tuple[Any, ...]:
        """Make the calls, except `REPLAY`, whose arguments are returned."""
        replayed: tuple[Any, ...] = (), ()
        former, self._resets = self._resets, pickle.loads(resets) if resets else {}
        undone = [call for setting, call in former.items() if setting not in self._resets]
        for module, setter, arguments, named in [*undone, *(pickle.loads(calls) if calls else ())]:
            package = module.partition(".")[0]
            if module == REPLAY:
                replayed = arguments
            elif (module, setter) == ("builtins", "exec"):  # a stored map may have them among the globals of a script
                replayed = arguments[1]["arguments"]
            elif package in sys.modules or is_installed(package):  # otherwise no call can use it here
                getattr(importlib.import_module(module), setter)(*arguments, **named)
        return replayed

    def _restore_value(self, module: str, name: str) -> None:
        """Restore a name to the value in its file."""
        del self._given[module, name]
        owner, value = self._of_files.pop((module, name), (None, ...))
        if value is not ...:
            setattr(owner, name.rpartition(".")[2], value)

    @contextlib.contextmanager
    def _loading(self, module: ModuleType) -> Iterator[None]:
        """Context for importing a module the caller also loaded. The caller's values already include its side
        effects, such as `settings.STEPS.append(…)`, so they are reapplied if it changes them."""
        is_outermost = not self._imported
        if is_outermost:
            self._before_import = {key: self._state_of(key) for key in self._given}
        self._imported.append(module)
        try:
            yield
            self._apply_values(module, is_last_try=False)
            if is_outermost:
                for key, state in list(self._before_import.items()):
                    if key in self._given and self._state_of(key) != state:
                        self._apply_value(sys.modules[key[0]], key[1], self._given.pop(key))
                for loaded in list(self._imported):
                    self._apply_values(loaded)
        finally:
            if is_outermost:
                self._imported.clear()

    def _state_of(self, key: tuple[str, str]) -> object:
        """A change marker for an applied value; for large values, only the length."""
        value = value_in(sys.modules.get(key[0]), key[1])
        data = _pickled(value) if len(self._given[key]) <= RECHECKED_BYTES_MAX else b""
        return data or (id(value), len(value) if isinstance(value, list | dict | set) else 0)

    def _apply_values(self, module: ModuleType, *, is_last_try: bool = True) -> None:
        """Set a module's values. One may refer to a partially initialized module."""
        changed = self._changed.get(module.__name__, {})
        for name, data in (self._values.get(module.__name__, {}) | changed).items():
            try:
                self._apply_value(module, name, data)
            except Exception as reason:  # pickle can raise anything
                if is_last_try and name in changed:
                    raise
                if is_last_try:
                    note = f"{module.__name__}.{name} has the value of its file here, not that of the program"
                    print(f"{note}: {reason}", file=sys.stderr)

    def _apply_value(self, module: ModuleType, name: str, data: bytes) -> None:
        """Set a value once: tasks and initializers may change it. An equal one stays, since others refer to it."""
        given = self._given.get((module.__name__, name))
        if given != data:
            *classes, last = name.split(".")
            owner = reduce(getattr, classes, module)
            present = getattr(owner, last, ...)
            if _pickled(present) != data:
                self._of_files.setdefault((module.__name__, name), (owner, present))
                value = FUNCTIONS.load(data)
                if given is not None and self._has_initializer:
                    _keep_own_parts(present, FUNCTIONS.load(given), value)
                setattr(owner, last, value)
            self._given[module.__name__, name] = data
            if self._imported:
                self._before_import[module.__name__, name] = self._state_of((module.__name__, name))


def value_in(owner: object, name: str) -> object:
    """The value of a name such as `Class.name` in a module; `...` if there is none."""
    for part in name.split("."):
        owner = getattr(owner, part, ...)
    return owner


def set_plot_parameter(name: str, value: bytes) -> None:
    """Set one of matplotlib's `rcParams` to a pickled value."""
    importlib.import_module("matplotlib").rcParams[name] = pickle.loads(value)


def set_torch_option(setter: str, value: Any) -> None:
    """Call one of torch's setters; a dtype is given by name, so that devices without torch can read it."""
    if is_installed("torch"):
        torch = importlib.import_module("torch")
        getattr(torch, setter)(getattr(torch, value.removeprefix("torch.")) if setter.endswith("dtype") else value)


def _pickled(value: object) -> bytes:
    with contextlib.suppress(Exception):  # pickle can raise anything
        return pickle.dumps(value, 5)
    return b""


def _keep_own_parts(present: Any, before: Any, now: Any) -> None:
    """Carry over fields the caller has not changed, since an initializer set them."""
    parts = [each if isinstance(each, dict) else getattr(each, "__dict__", None) for each in (present, before, now)]
    own, old, new = parts
    if own and old and new and type(present) is type(now) and not isinstance(now, enum.Enum):
        new.update(
            {key: own[key] for key in old.keys() & new.keys() & own.keys() if _pickled(old[key]) == _pickled(new[key])}
        )


def _reseed_generators() -> None:
    """Reseed the global generators that tasks seeded, or all processes would draw the same numbers."""
    for name in ("random", "numpy.random"):
        if (seed := getattr(sys.modules.get(name), "seed", None)) is not None:
            seed()


def _clear_caches(modules: list[ModuleType]) -> None:
    """Clear `functools.cache` caches, as in a new pool's processes."""
    FUNCTIONS.clear_caches()
    for module in modules:
        for value in list(vars(module).values()):
            if type(value) is _CACHED:
                value.cache_clear()
