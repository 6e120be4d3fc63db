"""Tells quickly whether names in modules and classes still stand for the same objects.

A program may have hundreds of modules, and this is asked for each call: so no loop of Python runs over them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from operator import call, is_
from typing import Any


class WatchedNames:
    """Namespaces with their sizes, and some of their names with their objects, as they were when they were added."""

    def __init__(self) -> None:
        self._spaces: list[Mapping[str, Any]] = []
        self._sizes: list[int] = []
        self._getters: list[Callable[[str], object]] = []
        self._names: list[str] = []
        self._objects: list[object] = []

    def add_space(self, space: Mapping[str, Any]) -> None:
        """Notice when this namespace gains or loses a name."""
        self._spaces.append(space)
        self._sizes.append(len(space))

    def add(self, space: Mapping[str, Any], name: str, value: object) -> None:
        """Notice when this name stands for another object than `value`."""
        self._getters.append(space.get)
        self._names.append(name)
        self._objects.append(value)

    def are_unchanged(self) -> bool:
        """True if all is as it was."""
        return list(map(len, self._spaces)) == self._sizes and all(
            map(is_, map(call, self._getters, self._names), self._objects)
        )
