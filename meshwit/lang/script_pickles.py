"""Pickle a compiled script as a call that compiles its source.

The compiled form refers to hundreds of internal names, which change between releases. The call uses only the standard
library and a few names that stay, so that later releases can load a stored pickle.
"""

import operator
import pkgutil
from collections.abc import Callable, Mapping
from typing import Any


class _CallOnLoad:
    """An object that unpickles as the result of a call."""

    def __init__(self, function: Callable[..., object] | _CallOnLoad, *arguments: object) -> None:
        self._function = function
        self._arguments = arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return operator.call, (self._function, *self._arguments)


def reduce_script(text: str, filename: str, controllers: Mapping[str, object] | None) -> tuple[Any, ...]:
    """Return the value of `__reduce__`. Without `controllers`, the script uses those installed where it is loaded."""
    registry = None if controllers is None else _build_registry(controllers)
    return _call("meshwit:compile", text, filename, registry).__reduce__()


def _build_registry(controllers: Mapping[str, object]) -> _CallOnLoad:
    """Built-in controllers are looked up by reference, so that the loading release uses its own."""
    find = _CallOnLoad(operator.attrgetter("controllers.get"), _call("meshwit.plugins.discovery:installed"))
    found = [_CallOnLoad(find, name) if name.startswith("meshwit.") else each for name, each in controllers.items()]
    return _call("meshwit.plugins.registry:Registry", _CallOnLoad(filter, None, found))


def _call(name: str, *arguments: object) -> _CallOnLoad:
    # Pickle itself would name the module that defines the function, which differs between releases.
    return _CallOnLoad(_CallOnLoad(pkgutil.resolve_name, name), *arguments)
