"""Finds the listings of a script's folder that are steps of Python's search for modules. Core.

Nearly every import lists that folder, and most jobs write their outputs there. If all its names were inputs, a script
would rarely be restored from the run cache.

A search examines the folder, and lists it if it has changed. Then it goes straight on to the standard library, or loads
a module that it has found. A script's own listing cannot continue like that, because any import that follows examines
the folder again first. Every listing that does not fit counts with all its names.
"""

import enum
import posixpath
import re
from collections.abc import Sequence
from typing import Final

from meshwit.workspace.input_trace import TracedListing
from meshwit.workspace.paths import is_bytecode

_STANDARD_LIBRARY: Final = re.compile(rb".*/lib(64)?/(python|pypy)3\.\d+t?", re.S)
_LIBRARIES: Final = (b"/lib", b"/lib64")


class _Step(enum.Enum):
    NONE = enum.auto()
    EXAMINED = enum.auto()
    OPENED = enum.auto()
    LISTED = enum.auto()
    FOUND_MODULE = enum.auto()
    SOUGHT_BYTECODE = enum.auto()


def find_script_folder(arguments: Sequence[bytes], working_folder: bytes) -> bytes:
    """Return the folder that Python searches first when it has these arguments; empty if there is none."""
    words = iter(arguments)
    for word in words:
        if word == b"-" or re.match(rb"-[bBdEOqsSuv]*[cm]", word):
            break
        if not word.startswith(b"-"):
            return posixpath.dirname(posixpath.normpath(posixpath.join(working_folder, word)))
        if word in (b"-W", b"-X"):
            next(words, None)
        elif not re.fullmatch(rb"-([bBdEOqsSuv]+|[WX].+)", word):  # such as -I and -P
            return b""
    return working_folder


class ModuleSearches:
    """Follows the requests of one thread of Python.

    Attributes:
        listings: those of its script's `folder`, each with whether it was part of a search.
    """

    def __init__(self, folder: bytes) -> None:
        self.folder, self._step, self._module = folder, _Step.NONE, b""
        self.listings: list[tuple[TracedListing, bool]] = []

    def note_examined(self, path: bytes, *, is_folder: bool) -> None:
        """Note a request for the status of a path."""
        if path == self.folder:
            self._step = _Step.OPENED if self._step is _Step.OPENED else _Step.EXAMINED  # `opendir` examines it too
        elif self._step is _Step.LISTED and _STANDARD_LIBRARY.fullmatch(path):
            self._confirm()
        elif self._step is _Step.LISTED and is_folder and not path.endswith(_LIBRARIES):
            pass  # an entry of PYTHONPATH, rather than a step of resolving the library's path
        elif self._step is _Step.LISTED and self._is_module(path):
            self._step, self._module = _Step.FOUND_MODULE, path
        elif not (self._step is _Step.FOUND_MODULE and path == self._module):
            self._step = _Step.NONE

    def note_opened_folder(self, path: bytes) -> None:
        """Note that it opens a folder."""
        if path == self.folder:
            self._step = _Step.OPENED if self._step is _Step.EXAMINED else _Step.NONE

    def note_listing(self, listing: TracedListing) -> None:
        """Note a listing of the script's folder."""
        self.listings.append((listing, False))
        self._step = _Step.LISTED if self._step is _Step.OPENED else _Step.NONE

    def note_lookup(self, path: bytes) -> None:
        """Note that it looks up a name."""
        if self._step is _Step.FOUND_MODULE and is_bytecode(path):
            self._step = _Step.SOUGHT_BYTECODE

    def note_opened_file(self, path: bytes) -> None:
        """Note that it opens a file."""
        if self._step is _Step.SOUGHT_BYTECODE and (path == self._module or is_bytecode(path)):
            self._confirm()
        self._step = _Step.NONE

    def _is_module(self, path: bytes) -> bool:
        return path.endswith(b".py") and posixpath.dirname(path.removesuffix(b"/__init__.py")) == self.folder

    def _confirm(self) -> None:
        self.listings[-1], self._step = (self.listings[-1][0], True), _Step.NONE
