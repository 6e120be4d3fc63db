"""Settings of the whole process that the program has changed, as `decimal.getcontext().prec = 50`, so that tasks have
them too.

Each is read from a module that the program has loaded, and compared with the default there. What differs becomes a call
that worker processes repeat.
"""

from __future__ import annotations

import copy
import decimal
import locale
import logging
import sys
import threading
from collections.abc import Callable, Iterator
from functools import reduce
from types import ModuleType
from typing import Any, Final, NamedTuple

from meshwit.client.task_output import logs_elsewhere
from meshwit.plugins.by_value import dumps_by_value


class Setting(NamedTuple):
    """A setting with its default, and the call that makes it."""

    name: str
    value: Any
    default: Any
    setter: str
    arguments: tuple[Any, ...] = ()
    named: dict[str, Any] = {}


_NUMPY: Final[dict[str, dict[str, Any]]] = {
    "seterr": {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"},
    "set_printoptions": {
        "precision": 8, "threshold": 1000, "edgeitems": 3, "linewidth": 75, "suppress": False, "nanstr": "nan",
        "infstr": "inf", "sign": "-", "floatmode": "maxprec", "formatter": None,
    },
}  # fmt: skip
_DECIMAL: Final = decimal.Context(
    28, decimal.ROUND_HALF_EVEN, -999_999, 999_999, 1, 0, [],
    [decimal.InvalidOperation, decimal.DivisionByZero, decimal.Overflow],
)  # fmt: skip
"""What Python starts with; a program may change `DefaultContext`."""
_DEPTH: Final = 1000
_CATEGORIES: Final = (locale.LC_COLLATE, locale.LC_MONETARY, locale.LC_NUMERIC, locale.LC_TIME)


def _of_sys(_: ModuleType) -> Iterator[Setting]:
    depth, digits = max(sys.getrecursionlimit(), _DEPTH), sys.get_int_max_str_digits()
    yield Setting("depth", depth, _DEPTH, "setrecursionlimit", (depth,))
    yield Setting("digits", digits, sys.int_info.default_max_str_digits, "set_int_max_str_digits", (digits,))


def _of_command(_: ModuleType) -> Iterator[Setting]:
    """The arguments with which the program was started; they are no setting that a function makes."""
    yield Setting("argv", list(sys.argv), [], "setattr", (sys, "argv", list(sys.argv)))


def _rules(context: decimal.Context) -> tuple[Any, ...]:
    """What counts in a context: all but the flags of what has happened."""
    signals = [signal for signal, is_trap in context.traps.items() if is_trap]
    return context.prec, context.rounding, context.Emin, context.Emax, context.capitals, context.clamp, signals


def _of_decimal(_: ModuleType) -> Iterator[Setting]:
    context = decimal.getcontext()
    yield Setting("context", _rules(context), _rules(_DECIMAL), "setcontext", (context.copy(),))


def _of_locale(_: ModuleType) -> Iterator[Setting]:
    for category in _CATEGORIES:
        name = locale.setlocale(category)
        yield Setting(str(category), name, "C", "setlocale", (category, name))


def _logged() -> tuple[int, str | None, str | None]:
    """Level and format with which tasks log."""
    if logs_elsewhere():
        return logging.root.level, logging.BASIC_FORMAT, None
    for handler in logging.root.handlers:
        if isinstance(handler, logging.StreamHandler) and handler.stream in (sys.stderr, sys.stdout):
            form = handler.formatter
            return logging.root.level, *((form._fmt, form.datefmt) if form is not None else (None, None))
    return logging.WARNING, None, None


def _of_logging(_: ModuleType) -> Iterator[Setting]:
    level, form, dates = logged = _logged()
    named = {"level": level, "format": form or "%(message)s", "datefmt": dates, "force": True}
    yield Setting("root", logged, (logging.WARNING, None, None), "basicConfig", named=named)


def _of_numpy(numpy: ModuleType) -> Iterator[Setting]:
    for setter, values in (("seterr", numpy.geterr()), ("set_printoptions", numpy.get_printoptions())):
        for name, default in _NUMPY[setter].items():
            yield Setting(name, values[name], default, setter, named={name: values[name]})


def _of_pandas(_: ModuleType) -> Iterator[Setting]:
    options = getattr(sys.modules.get("pandas._config.config"), "_registered_options", {})
    for name, option in options.items():
        value = reduce(dict.__getitem__, name.split("."), _pandas_options())
        yield Setting(name, value, option.defval, "set_option", (name, value))


def _pandas_options() -> dict[str, Any]:
    found: dict[str, Any] = getattr(sys.modules.get("pandas._config.config"), "_global_config", {})
    return found


def _of_sklearn(sklearn: ModuleType) -> Iterator[Setting]:
    defaults = getattr(sys.modules.get("sklearn._config"), "_global_config", {})
    for name, value in sklearn.get_config().items():
        yield Setting(name, value, defaults.get(name, value), "set_config", named={name: value})


_READERS: Final[dict[str, tuple[Callable[[ModuleType], Iterator[Setting]], Callable[[], Any]]]] = {
    "sys": (_of_sys, lambda: (sys.getrecursionlimit(), sys.get_int_max_str_digits())),
    "builtins": (_of_command, lambda: sys.argv),
    "decimal": (_of_decimal, lambda: _rules(decimal.getcontext())),
    "logging": (_of_logging, _logged),
    "locale": (_of_locale, lambda: locale.setlocale(locale.LC_ALL)),
    "numpy": (_of_numpy, lambda: (sys.modules["numpy"].geterr(), sys.modules["numpy"].get_printoptions())),
    "pandas": (_of_pandas, _pandas_options),
    "sklearn": (_of_sklearn, lambda: sys.modules["sklearn"].get_config()),
}
"""For each module: its settings, and something that differs whenever one of them has changed, in microseconds."""


_OF_THREADS: Final = {"decimal", "numpy", "sklearn"}
"""Each thread has its own settings there. Those of the main thread count: libraries make calls from threads too."""


class ProcessSettings:
    """Finds the changed settings. Safe for threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._states: dict[str, Any] = {}
        self._found: dict[str, list[Setting]] = {}
        self._values: dict[tuple[str, str], Any] = {}
        """Those that tasks have been given: if one has its default again, tasks have to know."""
        self._data = b""
        self._version = 0

    def current(self) -> tuple[int, bytes]:
        """The calls that make the changed settings, pickled; empty without any. And a number that changes with them."""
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
            return self._version, self._data

    def _pack(self) -> None:
        changed = {
            (module, each.name): each
            for module, found in self._found.items()
            for each in found
            if each.value != each.default or (module, each.name) in self._values
        }
        values = {key: each.value for key, each in changed.items()}
        if values != self._values:
            self._values = values
            self._version += 1
            calls = [(module, each.setter, each.arguments, each.named) for (module, _), each in changed.items()]
            self._data = dumps_by_value(calls)


def _is_loaded(module: str) -> bool:
    """True if a module is there as a whole; another thread may just import it."""
    found = sys.modules.get(module)
    return found is not None and not getattr(found.__spec__, "_initializing", False)


PROCESS_SETTINGS: Final = ProcessSettings()
"""Of this program."""
