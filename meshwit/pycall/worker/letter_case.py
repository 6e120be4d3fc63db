"""Gives the names in a call's copy the meaning that they have on the caller's disk, if either disk ignores case."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from pathlib import Path

from meshwit.pycall.caller_system import CallerSystem
from meshwit.system import SYSTEM
from meshwit.workspace.listed_names import case_key
from meshwit.workspace.paths import parents


class OtherCaseError(FileNotFoundError):
    """The caller has no such file, although this disk would find one whose name differs in case."""


class CallSpellings:
    """The spellings of the relative paths that one call uses.

    Args:
        ask: returns paths as the caller's folder lists them.
    """

    def __init__(self, folder: Path, system: CallerSystem, ask: Callable[[list[bytes]], list[bytes]]) -> None:
        self._folder, self._ask = folder, ask
        self._system_name = system.name if system.ignores_case else SYSTEM.name
        self._listed: dict[bytes, bytes] = {b".": b"."}
        self._used: dict[str, bytes] = {}

    def look_up(self, paths: Iterable[bytes]) -> None:
        """Ask for several paths at once. Raises as `ask`."""
        if unknown := [path for path in paths if path not in self._listed]:
            listed = self._ask(unknown)
            self._listed.update(zip(unknown, listed, strict=True))
            self._listed.update((path, path) for path in listed)

    def note_listed(self, paths: Iterable[bytes]) -> None:
        """Note paths that are spelled as the caller's folder lists them."""
        self._listed.update((path, path) for path in paths)

    def note_present(self, paths: Iterable[bytes]) -> None:
        """Note paths that are in the copy."""
        self._used.update((self._key(path), path) for path in paths)

    def resolve(self, path: bytes) -> bytes:
        """For a caller that ignores case: the name that the file has there, or that the call has given it here."""
        self.look_up([path])
        resolved = b""
        for name in self._listed[path].split(b"/"):
            resolved += b"/" * bool(resolved) + name
            resolved = self._find_twin(resolved) or resolved
        self.note_listed([resolved])
        return resolved

    def find_confusable(self, path: bytes) -> bytes:
        """For a caller that respects case: another path, which this disk would take for this one or its folder."""
        return next(filter(None, map(self._find_twin, (*parents(path), path))), b"")

    def _find_twin(self, path: bytes) -> bytes:
        """The spelling under which a path exists in the copy, if that is another one."""
        earlier = self._used.get(key := self._key(path), path)
        if earlier != path and os.path.lexists(self._folder / os.fsdecode(earlier)):
            return earlier
        self._used[key] = path
        return b""

    def _key(self, path: bytes) -> str:
        return case_key(os.fsdecode(path), self._system_name)
