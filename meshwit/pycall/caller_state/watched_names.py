"""Quickly detect rebound names in modules and classes.

This runs for every call, over possibly hundreds of modules, so it avoids Python-level loops.
"""

from collections.abc import Callable, Mapping
from operator import call, is_
from typing import Any


class WatchedNames:
    """A snapshot of namespace sizes and selected name bindings."""

    def __init__(self) -> None:
        self._spaces: list[Mapping[str, Any]] = []
        self._sizes: list[int] = []
        self._getters: list[Callable[[str], object]] = []
        self._names: list[str] = []
        self._objects: list[object] = []

    def add_space(self, space: Mapping[str, Any]) -> None:
        """Watch this namespace for added or removed names."""
        self._spaces.append(space)
        self._sizes.append(len(space))

    def add(self, space: Mapping[str, Any], name: str, value: object) -> None:
        """Watch for this name being rebound from `value`."""
        self._getters.append(space.get)
        self._names.append(name)
        self._objects.append(value)

    def are_unchanged(self) -> bool:
        """True if nothing changed."""
        return list(map(len, self._spaces)) == self._sizes and all(
            map(is_, map(call, self._getters, self._names), self._objects)
        )
