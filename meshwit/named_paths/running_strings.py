"""Finds the strings that a Python call names while it runs on another device.

`python_values` looks for paths that exist. A worker cannot, so it searches what the call holds for a given path, or
lists all its strings.
"""

import ast
import contextlib
import gc
import inspect
import itertools
import os
import re
import sys
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache, partial
from importlib.machinery import ModuleSpec
from pathlib import Path, PurePath
from types import FrameType, FunctionType, ModuleType
from typing import Any, Final

from meshwit.blob import Blob

_CACHES: Final = frozenset({"__pycache__", "AppData", "Library", "site-packages", "dist-packages"})
_VALUES_MAX: Final = 1000
"""Searched per frame for a path. More would slow down every access of a package to its cache."""
_LEADING_MAX: Final = 2
"""Arguments that may be the file to open: the first, or the one after `self`."""


class RunningStrings:
    """What the calls of one worker process name. Its children get a copy without the pickles.

    Args:
        installed: the folders of Python and its packages; other code is the caller's.
        is_installed: whether a module belongs to an installed package.
    """

    def __init__(self, installed: tuple[str, ...], is_installed: Callable[[object], bool]) -> None:
        self._installed, self._is_installed = installed, is_installed
        self._state: list[object] = []
        self._variables: list[str] = []
        self._modules: tuple[int, list[str]] = 0, []
        self._item: object = ()

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_state": [], "_item": ()}

    def adopt(self, state: list[object], variables: list[str]) -> None:
        """Note the pickles that all calls get, and the values of the caller's variables."""
        self._state, self._variables = state, variables

    def begin(self, item: object) -> None:
        """Start a call, whose pickles are in `item`."""
        self._item = item

    def is_importing(self) -> bool:
        """True if an installed package is being imported, and no code of the caller runs within that."""
        for frame, _ in traceback.walk_stack(sys._getframe()):
            if self._is_of_caller(frame):
                return False
            if frame.f_code.co_name == "<module>" and frame.f_globals.get("__name__") != "__main__":
                return frame.f_code.co_filename.startswith(self._installed)
        return False

    def is_named(self, name: str, path: str) -> bool:
        """True if this component of a path is in what the call was sent, in its modules, or among its values."""
        encoded = os.fsencode(name)
        parts = [*self._state, *(self._item if isinstance(self._item, tuple | list) else ())]
        if any(_contains(part, encoded) for part in (*parts, *map(_path_literals, self._module_files()))):
            return True
        if any(self._leads_to(text, name, path) for text in self._variables):
            return True
        # Libraries open files on threads of their own, while the caller waits on the main thread.
        innermost = sys._getframe(), sys._current_frames().get(threading.main_thread().ident or 0)
        for start in filter(None, innermost):
            frames = [frame for frame, _ in traceback.walk_stack(start)]
            for called, frame in itertools.pairwise(frames):
                if self._is_of_caller(frame) and (
                    any(
                        _contains(text.encode(errors="replace"), encoded)
                        for text in list_strings(_values_of(frame, called), with_functions=False)
                    )
                    or any(self._leads_to(text, name, path) for text in self._reachable_strings(frame, called))
                ):
                    return True
        return False

    def _module_files(self) -> list[str]:
        """Return the files of the caller's loaded modules."""
        if self._modules[0] != len(sys.modules):
            files = {name: _file_of(module) for name, module in sys.modules.copy().items() if name != "__main__"}
            self._modules = len(files) + 1, [file for name, file in files.items() if self._is_own(file, name)]
        return self._modules[1]

    def _reachable_strings(self, frame: FrameType, called: FrameType) -> Iterator[str]:
        """The strings and paths inside the objects that a frame uses, and inside the caller's modules and classes."""
        values, seen = _values_of(frame, called), set()
        for value in itertools.islice(values, _VALUES_MAX):
            kind = type(value)
            if issubclass(kind, str | PurePath):
                yield str(value)
            elif id(value) not in seen and kind is not FunctionType and len(values) < _VALUES_MAX:
                seen.add(id(value))
                if not issubclass(kind, ModuleType | type):
                    is_large = kind in (tuple, list, set, dict) and len(value) > _VALUES_MAX
                    values += () if is_large else gc.get_referents(value)[: _VALUES_MAX // 10]
                    continue
                module = str(getattr(value, "__module__" if issubclass(kind, type) else "__name__", ""))
                if self._is_own(_file_of(sys.modules.get(module)), module):
                    held = vars(value).copy()
                    values += [held[name] for name in frame.f_code.co_names if name in held]
                    values += [held[name] for name in held if not name.startswith("__")][: _VALUES_MAX // 10]

    def _is_of_caller(self, frame: FrameType) -> bool:
        return self._is_own(frame.f_code.co_filename or "<string>", str(frame.f_globals.get("__name__")))

    def _is_own(self, file: str, module: str) -> bool:
        return bool(file) and not (
            file.startswith((*self._installed, "<frozen ")) or module.partition(".")[0] == "meshwit"
        )

    def _leads_to(self, text: str, name: str, path: str) -> bool:
        """True if a text names `path`, or a folder above it that includes `name`, and is not called after a package.

        Objects also hold the paths that packages have chosen, such as `~/.cache/huggingface` for `huggingface_hub`.
        """
        if name not in text or not os.path.join(path, "").startswith(
            os.path.join(os.path.normpath(os.path.expanduser(text)), "")
        ):
            return False
        words = set(re.findall(r"[a-z0-9]+", text[text.index(name) :].lower()))
        modules = sys.modules.copy().items()
        return not any(
            "." not in package and package.partition("_")[0].lower() in words and self._is_installed(module)
            for package, module in modules
        )


def is_hidden(path: str) -> bool:
    """True if a path leads through a folder that is meant for programs."""
    return any(part.startswith(".") or part in _CACHES for part in Path(path).parts)


def list_strings(start: Iterable[object], *, with_functions: bool = True) -> Iterator[str]:
    """Yield the strings and paths among values, in their plain containers, and among what their functions refer to."""
    values = list(start)
    for value in itertools.islice(values, len(values) + _VALUES_MAX):
        kind = type(value)  # `isinstance` would evaluate lazy proxies
        held: Any = value
        if issubclass(kind, str | PurePath):
            yield str(value)
        elif len(values) >= _VALUES_MAX:
            continue
        elif kind in (tuple, list, dict):
            values += itertools.islice(held.copy().values() if kind is dict else held, _VALUES_MAX // 10)
        elif kind is partial and with_functions:
            values += held.func, held.args, held.keywords
        elif kind is FunctionType and with_functions:
            code = held.__code__
            names = (name for name in code.co_names if not name.startswith("__"))
            values += *code.co_consts, *map(held.__globals__.get, names), held.__defaults__
            with contextlib.suppress(ValueError):  # an empty cell
                values += [cell.cell_contents for cell in held.__closure__ or ()]


def _file_of(module: object) -> str:
    """The file on this device. Does not load a lazy module."""
    names = object.__getattribute__(module, "__dict__") if issubclass(type(module), ModuleType) else {}
    spec = names.get("__spec__")
    return str(spec.origin if type(spec) is ModuleSpec and spec.has_location else names.get("__file__") or "")


@lru_cache(4096)
def _path_literals(file: str) -> bytes:
    """The strings in a module's code that may be parts of paths, one per line."""
    try:
        nodes = list(ast.walk(ast.parse(Path(file).read_bytes())))
    except OSError, SyntaxError, ValueError, RecursionError:
        return b""
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    values = (node.value for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)
    texts = (text for text in values if isinstance(text, str) and (text in _CACHES or re.search(r"^\.|[/\\]", text)))
    return "\n".join(texts).encode(errors="replace")


def _values_of(frame: FrameType, called: FrameType) -> list[Any]:
    """What a frame uses, or has passed to the frame that it `called`."""
    code, variables = frame.f_code, frame.f_globals
    values: list[Any] = [*code.co_consts, *_passed_to(called)]
    values += [value for name, value in list(frame.f_locals.items()) if not str(name).startswith("__")]
    return values + [variables.get(name) for name in code.co_names if not name.startswith("__")]


def _passed_to(frame: FrameType) -> list[object]:
    """The leading and the variadic arguments. Packages fill the others with the paths of their own caches."""
    declared = inspect.getargs(frame.f_code)
    names = *declared.args[: min(_LEADING_MAX, frame.f_code.co_argcount)], declared.varargs, declared.varkw
    return [frame.f_locals.get(name) for name in names if name]


def _contains(part: object, name: bytes) -> bool:
    if isinstance(part, Blob):
        return _blob_contains(part, name)
    return isinstance(part, bytes | memoryview) and _component_pattern(name).search(part) is not None


@lru_cache(64)
def _blob_contains(blob: Blob, name: bytes) -> bool:
    return _contains(blob.read(), name)


@lru_cache(64)
def _component_pattern(name: bytes) -> re.Pattern[bytes]:
    """Finds `.config`, but not in `dask.config`. In a pickle, the length before a short string may be a letter."""
    return re.compile(rb"(?s)%(name)s(?:(?<!\w%(name)s)|(?<=\x8c.%(name)s))" % {b"name": re.escape(name)})
