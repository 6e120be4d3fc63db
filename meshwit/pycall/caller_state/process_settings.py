"""Propagate changed process-wide settings, such as `decimal.getcontext().prec = 50`, to tasks.

Each is read from a module the caller has loaded and compared with its default. Differences become calls that worker
processes replay.
"""

import builtins
import copy
import decimal
import locale
import logging
import sys
import threading
import warnings
from collections.abc import Callable, Iterator
from functools import reduce
from pathlib import Path
from types import ModuleType
from typing import Any, Final, NamedTuple

from meshwit.pycall.pickling.by_value import dumps_by_value
from meshwit.pycall.pickling.function_globals import main_subclasses
from meshwit.pycall.pickling.main_import import MAIN_MODULES
from meshwit.pycall.pickling.package_versions import is_installed_module
from meshwit.pycall.worker import caller_settings, task_logging
from meshwit.pycall.worker.task_logging import logs_elsewhere, named_loggers


class Setting(NamedTuple):
    """A setting with its default.

    Attributes:
        setter: the function that applies it, with its module.
        before: arguments preceding the value; None to pass the value by keyword.
    """

    name: str
    value: Any
    default: Any
    setter: str
    before: tuple[Any, ...] | None = ()

    def call(self, value: object) -> tuple[str, str, tuple[Any, ...], dict[str, Any]]:
        """The module, function, args and kwargs that set this value."""
        module, _, function = self.setter.rpartition(".")
        if self.before is None:
            return module, function, (), {self.name: value}
        return module, function, (*self.before, value), {}


class SettingCalls(NamedTuple):
    """`calls` and `resets` as in a `CallerContext`, and a number that changes with them."""

    version: int = 0
    calls: bytes = b""
    resets: bytes = b""


_NUMPY: Final[dict[str, dict[str, Any]]] = {
    "seterr": {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"},
    "set_printoptions": {
        "precision": 8,
        "threshold": 1000,
        "edgeitems": 3,
        "linewidth": 75,
        "suppress": False,
        "nanstr": "nan",
        "infstr": "inf",
        "sign": "-",
        "floatmode": "maxprec",
        "formatter": None,
    },
}
_DECIMAL: Final = decimal.Context(
    prec=28,
    rounding=decimal.ROUND_HALF_EVEN,
    Emin=-999_999,
    Emax=999_999,
    capitals=1,
    clamp=0,
    flags=[],
    traps=[decimal.InvalidOperation, decimal.DivisionByZero, decimal.Overflow],
)
"""What Python starts with; a caller may change `DefaultContext`."""
_MESSAGES: Final = task_logging.__name__
_SET: Final = "builtins.setattr"
_OF_PROCESS: Final = ("backend", "interactive", "figure.hooks")
"""Parameters of matplotlib that choose a screen, which tasks do not have."""
_DEPTH: Final = 1000
_CATEGORIES: Final = (locale.LC_COLLATE, locale.LC_MONETARY, locale.LC_NUMERIC, locale.LC_TIME)


def _read_sys(_: ModuleType) -> Iterator[Setting]:
    depth, digits = max(sys.getrecursionlimit(), _DEPTH), sys.get_int_max_str_digits()
    yield Setting("depth", depth, _DEPTH, "sys.setrecursionlimit")
    yield Setting("digits", digits, sys.int_info.default_max_str_digits, "sys.set_int_max_str_digits")


def _read_command(_: ModuleType) -> Iterator[Setting]:
    """The arguments with which the caller was started, and the `display` of a notebook, which prints in tasks."""
    yield Setting("argv", list(sys.argv), [], _SET, (sys, "argv"))
    yield Setting("display", print if hasattr(builtins, "display") else None, None, _SET, (builtins, "display"))


def _read_main(_: ModuleType) -> Iterator[Setting]:
    """Subclasses in the main file, if the caller's modules list them. Functions of that file bring their own."""
    classes = [kind for kind in main_subclasses() if any(_own_source(base.__module__) for base in kind.__mro__)]
    if classes and any(_lists_subclasses(file) for file in map(_own_source, sys.modules.copy()) if file):
        yield Setting("subclasses", list(filter(_is_copyable, classes)), [], _SET, (sys, "meshwit_subclasses"))


def _own_source(name: str) -> str:
    module = sys.modules.get(name)
    package = name.partition(".")[0]
    is_other = package in (*MAIN_MODULES, "meshwit") or package in sys.stdlib_module_names
    return "" if is_other or is_installed_module(module) else str(getattr(module, "__file__", None) or "")


def _lists_subclasses(file: str) -> bool:
    try:
        return file.endswith(".py") and b"__subclasses__" in Path(file).read_bytes()
    except OSError:
        return False


def _is_copyable(kind: type) -> bool:
    try:
        dumps_by_value(kind)
    except Exception:  # pickle can raise anything
        return False
    return True


def _main_marker() -> tuple[int, int]:
    """Changes with each new name, and with each cell of a notebook."""
    names = vars(sys.modules["__main__"])
    return len(names), len(cells) if isinstance(cells := names.get("_ih"), list) else 0


def _rules(context: decimal.Context) -> tuple[Any, ...]:
    """A context's settings, excluding its status flags."""
    signals = [signal for signal, is_trap in context.traps.items() if is_trap]
    return context.prec, context.rounding, context.Emin, context.Emax, context.capitals, context.clamp, signals


def _read_decimal(_: ModuleType) -> Iterator[Setting]:
    context = decimal.getcontext()
    if _rules(context) != _rules(_DECIMAL):
        yield Setting("context", context.copy(), _DECIMAL, "decimal.setcontext")


def _read_locale(_: ModuleType) -> Iterator[Setting]:
    for category in _CATEGORIES:
        name = locale.setlocale(category)
        yield Setting(str(category), name, "C", "locale.setlocale", (category,))


def _root_log() -> tuple[int, str | None, str | None] | int:
    """Level and format with which tasks log, see `task_logging.log_like`."""
    if logs_elsewhere():
        return logging.root.level
    for handler in logging.root.handlers:
        if (form := handler.formatter) is not None:
            return logging.root.level, form._fmt, form.datefmt
    return logging.root.level if logging.root.handlers else logging.WARNING, None, None


def _log_levels() -> dict[str, int]:
    return {each.name: each.level for each in named_loggers() if each.level}


def _read_logging(_: ModuleType) -> Iterator[Setting]:
    yield Setting("root", _root_log(), (logging.WARNING, None, None), f"{_MESSAGES}.log_like")
    for name, level in _log_levels().items():
        yield Setting(name, level, logging.NOTSET, f"{_MESSAGES}.set_level", (name,))


def _read_warnings(_: ModuleType) -> Iterator[Setting]:
    filters = [
        (action, text, (kind.__module__, kind.__qualname__), module, line)
        for action, text, kinds, module, line in warnings.filters
        for kind in (kinds if isinstance(kinds, tuple) else (kinds,))
    ]
    yield Setting("filters", filters, [], f"{_MESSAGES}.filter_warnings")


def _read_calendar(calendar: ModuleType) -> Iterator[Setting]:
    yield Setting("day", calendar.firstweekday(), 0, "calendar.setfirstweekday")


def _read_numpy(numpy: ModuleType) -> Iterator[Setting]:
    for setter, values in (("seterr", numpy.geterr()), ("set_printoptions", numpy.get_printoptions())):
        for name, default in _NUMPY[setter].items():
            yield Setting(name, values[name], default, f"numpy.{setter}", None)


def _read_special_functions(special: ModuleType) -> Iterator[Setting]:
    for name, value in special.geterr().items():
        yield Setting(name, value, "raise" if name == "memory" else "ignore", "scipy.special.seterr", None)


def _read_pandas(_: ModuleType) -> Iterator[Setting]:
    options = getattr(sys.modules.get("pandas._config.config"), "_registered_options", {})
    for name, option in options.items():
        value = reduce(dict.__getitem__, name.split("."), _pandas_options())
        yield Setting(name, value, option.defval, "pandas.set_option", (name,))


def _pandas_options() -> dict[str, Any]:
    found: dict[str, Any] = getattr(sys.modules.get("pandas._config.config"), "_global_config", {})
    return found


def _read_sklearn(sklearn: ModuleType) -> Iterator[Setting]:
    defaults = getattr(sys.modules.get("sklearn._config"), "_global_config", {})
    for name, value in sklearn.get_config().items():
        yield Setting(name, value, defaults.get(name, value), "sklearn.set_config", None)


def _torch_settings() -> dict[str, tuple[object, object]]:
    """The value and the default for each of its setters."""
    torch = sys.modules["torch"]
    return {
        "set_default_dtype": (str(torch.get_default_dtype()), "torch.float32"),
        "set_grad_enabled": (torch.is_grad_enabled(), True),
        "set_deterministic_debug_mode": (torch.get_deterministic_debug_mode(), 0),
        "set_float32_matmul_precision": (_matmul_precision(torch), "highest"),
    }


def _matmul_precision(torch: ModuleType) -> str:
    try:
        return str(torch.get_float32_matmul_precision())
    except RuntimeError:  # the caller has set it per backend
        return "highest"


def _read_torch(_: ModuleType) -> Iterator[Setting]:
    for name, (value, default) in _torch_settings().items():
        yield Setting(name, value, default, f"{caller_settings.__name__}.set_torch_option", (name,))


def _read_matplotlib(matplotlib: ModuleType) -> Iterator[Setting]:
    """Values are pickled, since colours may be arrays, which do not compare."""
    setter = f"{caller_settings.__name__}.set_plot_parameter"
    for name, value in dict.items(matplotlib.rcParams):  # its own methods would start a backend
        default = dict.get(matplotlib.rcParamsDefault, name)
        if not name.startswith(_OF_PROCESS) and repr(value) != repr(default):
            yield Setting(name, dumps_by_value(value), dumps_by_value(default), setter, (name,))


_READERS: Final[dict[str, tuple[Callable[[ModuleType], Iterator[Setting]], Callable[[], Any]]]] = {
    "sys": (_read_sys, lambda: (sys.getrecursionlimit(), sys.get_int_max_str_digits())),
    "builtins": (_read_command, lambda: sys.argv),
    "__main__": (_read_main, _main_marker),
    "decimal": (_read_decimal, lambda: _rules(decimal.getcontext())),
    "logging": (_read_logging, lambda: (_root_log(), _log_levels())),
    "warnings": (_read_warnings, lambda: warnings.filters),
    "locale": (_read_locale, lambda: locale.setlocale(locale.LC_ALL)),
    "calendar": (_read_calendar, lambda: sys.modules["calendar"].firstweekday()),
    "numpy": (_read_numpy, lambda: (sys.modules["numpy"].geterr(), sys.modules["numpy"].get_printoptions())),
    "scipy.special": (_read_special_functions, lambda: sys.modules["scipy.special"].geterr()),
    "pandas": (_read_pandas, _pandas_options),
    "matplotlib": (_read_matplotlib, lambda: repr([*dict.values(sys.modules["matplotlib"].rcParams)])),
    "torch": (_read_torch, _torch_settings),
    "sklearn": (_read_sklearn, lambda: sys.modules["sklearn"].get_config()),
}
"""Per module: its settings, and a change marker computed in microseconds."""


_OF_THREADS: Final = {"decimal", "numpy", "scipy.special", "sklearn", "torch", "warnings"}
"""Modules with thread-local or temporarily changed settings. The main thread's apply, since libraries also call from
other threads."""


class ProcessSettings:
    """Finds changed settings. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._states: dict[str, Any] = {}
        self._found: dict[str, list[Setting]] = {}
        self._changed: list[Setting] = []
        self._calls = SettingCalls()

    def current(self) -> SettingCalls:
        """The calls that apply the changed settings."""
        is_main = threading.current_thread() is threading.main_thread()
        with self._lock:
            is_new = False
            for module, (read, state) in _READERS.items():
                if not _is_loaded(module) or (module in _OF_THREADS and not is_main and module in self._states):
                    continue
                now = state()
                if now != self._states.get(module):
                    self._states[module] = copy.deepcopy(now)
                    self._found[module] = [*read(sys.modules[module])]
                    is_new = True
            if is_new:
                self._pack()
            return self._calls

    def list_changed(self) -> list[Setting]:
        """Return the changed settings that `current` has found."""
        with self._lock:
            return list(self._changed)

    def change_results(self, package: str) -> bool:
        """True if the settings found by `current` may affect a package's functions."""
        packages = package, "numpy", "decimal"
        with self._lock:
            modules = [module for module in self._found if module.partition(".")[0] in packages]
            own = (each for module in modules for each in self._found[module])
            actions = {action for each in self._found.get("warnings", ()) for action, *_ in each.value}
            return "error" in actions or any(each.value != each.default for each in own)

    def _pack(self) -> None:
        changed = [each for found in self._found.values() for each in found if each.value != each.default]
        if changed != self._changed:
            self._changed = changed
            calls = [each.call(each.value) for each in changed]
            resets = {(each.setter, each.name): each.call(each.default) for each in changed}
            self._calls = SettingCalls(self._calls.version + 1, dumps_by_value(calls), dumps_by_value(resets))


def _is_loaded(module: str) -> bool:
    """True if a module is fully loaded; another thread may still be importing it."""
    found = sys.modules.get(module)
    return found is not None and not getattr(found.__spec__, "_initializing", False)


PROCESS_SETTINGS: Final = ProcessSettings()
"""Process-wide instance."""
