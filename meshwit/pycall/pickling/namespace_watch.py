"""Finds the variables that an initializer has set or modified, so that later functions can share them."""

import contextlib
import hashlib
import pickle
from collections.abc import Mapping
from types import FunctionType, ModuleType
from typing import Any


class NamespaceWatch:
    """Remembers the present state of some globals, or of the attributes of a class."""

    def __init__(self, namespace: Mapping[str, Any]) -> None:
        self._namespace = namespace
        self._values = dict(namespace)
        self._digests = {name: _digest(value) for name, value in self._values.items() if _is_data(name, value)}

    def list_changed(self) -> dict[str, Any]:
        """Return the variables that are new, have another value, or whose value was modified in place."""
        return {name: value for name, value in dict(self._namespace).items() if self._has_changed(name, value)}

    def _has_changed(self, name: str, value: object) -> bool:
        if name not in self._values or value is not self._values[name]:
            return True
        if name not in self._digests:
            return False
        # What cannot be compared counts as changed. Sharing it is what a forked process would do.
        return self._digests[name] is None or self._digests[name] != _digest(value)


def _is_data(name: str, value: object) -> bool:
    """Functions count, since they can have attributes. Other descriptors belong to the definition of a class."""
    is_descriptor = hasattr(type(value), "__get__") and type(value) is not FunctionType
    return not (is_descriptor or (name.startswith("__") and name.endswith("__")))


def _digest(value: object) -> bytes | None:
    """Return a hash of a value's state; None if that cannot be pickled."""
    file = _HashingFile()
    try:
        _StatePickler(file, protocol=5).dump(vars(value) if type(value) is FunctionType else value)
    except Exception:  # pickle raises all kinds
        return None
    return file.hash.digest()


class _StatePickler(pickle.Pickler):
    """Represents definitions, and handles such as open files, by their identity."""

    def reducer_override(self, value: object) -> Any:
        if value is int:
            return NotImplemented
        # The definitions of the caller's main file cannot be found by name.
        if not issubclass(type(value), FunctionType | type | ModuleType):
            with contextlib.suppress(Exception):  # an object can refuse with any error
                return value.__reduce_ex__(5)
        return int, (id(value),)


class _HashingFile:
    """Takes a pickle without storing it, since a global can be a large array."""

    def __init__(self) -> None:
        self.hash = hashlib.sha256()

    def write(self, data: bytes) -> None:
        self.hash.update(pickle.PickleBuffer(data).raw())
