"""Gives the names in a call's copy the meaning that they have on the caller's disk, if either disk ignores case."""

import os
import posixpath
from collections.abc import Callable, Iterable
from pathlib import Path

from meshwit.pycall.caller_system import CallerSystem
from meshwit.system import SYSTEM
from meshwit.workspace.listed_names import case_key
from meshwit.workspace.paths import parents


class OtherCaseError(FileNotFoundError):
    """The caller has no such file, although this disk would find one whose name differs in case."""


class CallSpellings:
    """The spellings of the paths that one call uses.

    Args:
        locate: returns where a path lies in the copy.
        ask: returns paths as the caller's folder lists them.
    """

    def __init__(
        self, locate: Callable[[bytes], Path], system: CallerSystem, ask: Callable[[list[bytes]], list[bytes]]
    ) -> None:
        self._locate, self._ask = locate, ask
        self._system_name = system.name if system.ignores_case else SYSTEM.name
        self._listed: dict[bytes, bytes] = {b".": b"."}
        self._used: dict[str, bytes] = {}
        self._fetched: set[bytes] = set()

    def look_up(self, paths: Iterable[bytes]) -> None:
        """Ask for several paths at once. Raises as `ask`."""
        if unknown := [path for path in paths if path not in self._listed]:
            listed = self._ask(unknown)
            self._listed.update(zip(unknown, listed, strict=True))
            self._listed.update((path, path) for path in listed)

    def note_listed(self, paths: Iterable[bytes]) -> None:
        """Note paths that are spelled as the caller's folder lists them."""
        self._listed.update((path, path) for path in paths)

    def note_fetched(self, paths: Iterable[bytes]) -> None:
        """Note paths of the caller that are in the copy."""
        for path in paths:
            self._used[self._key(path)] = path
            self._fetched.add(path)

    def resolve(self, path: bytes) -> bytes:
        """For a caller that ignores case: the name that the file has there, or that the call has given it here."""
        self.look_up([path])
        resolved = b"/" if path.startswith(b"/") else b""
        for written, listed in zip(path.split(b"/"), self._listed[path].split(b"/"), strict=True):
            if not written:  # the start of an outside path
                continue
            parent, resolved = resolved, posixpath.join(resolved, listed)
            if resolved in self._fetched and not self._exists(resolved):  # the call has removed or renamed it
                resolved = posixpath.join(parent, self._find_name(parent, written))
            else:
                resolved = self._find_twin(resolved) or resolved
        self._listed.setdefault(resolved, self._listed[path])
        return resolved

    def find_confusable(self, path: bytes) -> bytes:
        """For a caller that respects case: another path, which this disk would take for this one or its folder."""
        return next(filter(None, map(self._find_twin, (*parents(path), path))), b"")

    def _find_twin(self, path: bytes) -> bytes:
        """The spelling under which a path exists in the copy, if that is another one."""
        earlier = self._used.get(key := self._key(path), path)
        if earlier != path and self._exists(earlier):
            return earlier
        self._used[key] = path
        return b""

    def _find_name(self, folder: bytes, name: bytes) -> bytes:
        names = os.listdir(os.fsencode(self._find(folder))) if self._exists(folder) else []
        return next((each for each in names if self._key(each) == self._key(name)), name)

    def _exists(self, path: bytes) -> bool:
        try:
            return os.path.lexists(self._find(path))
        except ValueError:  # such as a pattern on Windows
            return False

    def _find(self, path: bytes) -> Path:
        return self._locate(path) if path not in (b"", b".") else self._locate(b"_").parent

    def _key(self, path: bytes) -> str:
        return case_key(os.fsdecode(path), self._system_name)
