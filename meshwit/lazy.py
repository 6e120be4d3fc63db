"""Modules and objects that are made on first use, so that a process loads only what its job needs."""

import importlib
import importlib.util
import re
from collections.abc import Callable
from types import ModuleType
from typing import Any, AnyStr, Final, cast

from meshwit.extras import install_command

_EXTRAS: Final = {"av": "media", "PIL": "media", "scipy": "matrices", "duckdb": "data", "pyarrow": "data"}
"""The package extra that provides each module."""


class LazyModule:
    """Stands in for a module until one of its attributes is used."""

    __slots__ = ("_module", "_name")

    def __init__(self, name: str) -> None:
        self._name = name
        self._module: ModuleType | None = None

    def __getattr__(self, attribute: str) -> Any:
        module = self._module
        if module is None:
            module = self._module = _import(self._name)
        return getattr(module, attribute)


def _import(name: str) -> ModuleType:
    try:
        return importlib.import_module(name)
    except ModuleNotFoundError as reason:
        if reason.name in _EXTRAS:
            reason.msg += f": {install_command(_EXTRAS[reason.name])}"
        raise


def lazy_module(name: str) -> Any:
    """The module `name`, imported on first use. Type checkers see the real import under `TYPE_CHECKING`."""
    return LazyModule(name)


class _LazyObject:
    """Stands in for an object that never changes; each attribute is looked up once."""

    def __init__(self, make: Callable[[], object]) -> None:
        self._make = make

    def __getattr__(self, attribute: str) -> Any:
        if attribute.startswith("_"):  # asked by code that inspects or copies a module
            raise AttributeError(attribute)
        return vars(self).setdefault(attribute, getattr(self._make(), attribute))


def lazy_object[T](make: Callable[[], T]) -> T:
    """The public attributes of an object that never changes and is slow to make, such as a decoder of many messages."""
    return cast("T", _LazyObject(make))


def lazy_pattern[AnyStr: (bytes, str)](pattern: AnyStr, flags: int = 0) -> re.Pattern[AnyStr]:
    """A regular expression that few jobs need. Use its methods: the functions of `re` do not take it."""
    return lazy_object(lambda: re.compile(pattern, flags))


def is_installed(name: str) -> bool:
    """True if the module can be imported; does not import it."""
    try:
        return importlib.util.find_spec(name) is not None
    except ImportError, ValueError:
        return False
