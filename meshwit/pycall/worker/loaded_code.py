"""Make a worker import the caller's modules as loaded, even if their files have changed."""

import importlib.abc
import importlib.util
import marshal
import sys
from collections.abc import Mapping, Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import CodeType, ModuleType
from typing import Final, cast

from meshwit.pycall.worker.import_watch import found_after

_HEADER_BYTES: Final = 16


def is_compiled(code: bytes) -> bool:
    """True for the content of a `.pyc` file of this Python, False for source code."""
    return code.startswith(importlib.util.MAGIC_NUMBER)


def code_object(code: bytes, file: str) -> CodeType:
    """A module's code object, from source or bytecode. Raises SyntaxError, ValueError and EOFError."""
    if is_compiled(code):
        return cast(CodeType, marshal.loads(code[_HEADER_BYTES:]))
    return compile(code, file, "exec", dont_inherit=True)


class LoadedCode(importlib.abc.MetaPathFinder):
    """Replaces the code of files that have changed or are gone."""

    def __init__(self) -> None:
        self._sources: Mapping[str, bytes] = {}
        self._removed: Mapping[str, str] = {}

    def take(self, sources: Mapping[str, bytes], removed: Mapping[str, str]) -> None:
        """Use this code for further imports, and these places for files that are gone; both by the module's name."""
        self._sources, self._removed = sources, removed
        if sources and self not in sys.meta_path:
            sys.meta_path.insert(0, self)

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        code = self._sources.get(name)
        if code is None:
            return None
        is_removed = name in self._removed
        if is_removed:
            spec = importlib.util.spec_from_file_location(name, self._removed[name])
        else:
            spec = found_after(self, name, path, target)
        loader = None if spec is None else spec.loader
        if type(loader) is SourceFileLoader and (is_removed or loader.get_data(loader.path) != code):
            loader.get_code = lambda fullname: code_object(code, loader.path)  # type: ignore[method-assign]
        return spec
