"""Find names that the caller's modules derived at import time from settings that have changed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from types import ModuleType
from typing import Any, Final, TypeAlias

from meshwit.pycall.caller_state.module_names import CALLED, NamePath, ValueOrigin, sources

_ANY_MODULE: Final = ""
"""Placeholder module for a name imported with `from`."""
_Place: TypeAlias = tuple[str, str]
"""Module and name."""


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
            each: {_place(name, module, path, set_here) for path in read} for each, read in found.items()
        }
        return found

    def following(self, changed: Iterable[_Place]) -> Iterator[_Place]:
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
