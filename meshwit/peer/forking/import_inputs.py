"""Notes what the imports of a template have used, and finds out whether they would still give the same result."""

import contextlib
import functools
import importlib
import operator
import os
import stat
import sys
import traceback
from collections.abc import Callable, Iterator, Sequence
from importlib.machinery import PathFinder
from types import FrameType
from typing import TYPE_CHECKING, Any, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.pycall.own_code import is_own_file
from meshwit.system import known_tools
from meshwit.system.mounting.device_paths import KERNEL_FOLDERS
from meshwit.workspace.paths import is_bytecode

_EXAMINERS: Final = "stat", "lstat", "access"
_LISTINGS: Final = "os.listdir", "os.scandir", "glob.glob"
_OF_KERNEL: Final = tuple(os.fsdecode(folder) + "/" for folder in KERNEL_FOLDERS)


class ImportInputs:
    """The files, folders and module names on which the imports of this process depend.

    A relative path stays relative, so `./matplotlibrc` is looked for anew in the folder of each program.

    Attributes:
        written: the paths that imports have created or opened for writing.
    """

    def __init__(self) -> None:
        self.written: set[str] = set()
        self._is_listed: dict[str, bool] = {}
        self._stamps: dict[str, object] = {}
        self._sought: set[str] = set()
        self._folder = ""
        self._own_path: Sequence[str] = ()
        self._is_watching = False

    @contextlib.contextmanager
    def watch(self, own_path: Sequence[str]) -> Iterator[None]:
        """Surround the imports of a program with these folders of its own code."""
        self._own_path, self._is_watching = own_path, True
        originals = {name: getattr(os, name) for name in (*_EXAMINERS, "getcwd")}
        vars(os).update({name: self._wrap(call) for name, call in originals.items()})
        sys.addaudithook(hook := functools.partial(self._audit))
        sys.meta_path.insert(0, self)
        yield
        self._is_watching = False
        sys.meta_path.remove(self)
        vars(os).update(originals)
        # A hook cannot be removed, and one in Python would slow down every task.
        hook.__setstate__((operator.is_, (), None, None))  # type: ignore[attr-defined]
        used = dict.fromkeys(_list_loaded_files(), False) | self._is_listed
        self._is_listed = used | {folder: True for folder in sys.path if not is_own_file(f"{folder}/")}
        self._stamps = self._read_stamps()

    def find_change(self, own_path: Sequence[str]) -> str:
        """Return a path that may give the imports another result, in the current folder and beside this own code."""
        if self._folder not in ("", os.getcwd()):
            return os.getcwd()
        if changed := [path for path, stamp in self._read_stamps().items() if stamp != self._stamps[path]]:
            return changed[0]
        importlib.invalidate_caches()
        found = ((name, PathFinder.find_spec(name, list(own_path))) for name in self._sought)
        # A folder without `__init__.py` counts as a package only if there is no other.
        return next(
            (spec.origin or name for name, spec in found if spec and (spec.origin or name not in sys.modules)), ""
        )

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        """Find nothing, but note each top-level name that is looked for."""
        if path is None:
            self._sought.add(name)

    def _read_stamps(self) -> dict[str, object]:
        return {path: _stamp(path, is_listed=is_listed) for path, is_listed in self._is_listed.items()}

    def _wrap(self, call: Callable[..., Any]) -> Callable[..., Any]:
        """A module may keep the wrapper, which then only passes calls on."""

        @functools.wraps(call)
        def watched(*arguments: Any, **named: Any) -> Any:
            if self._is_watching and call.__name__ == "getcwd":
                self._folder = self._folder if _is_folder_unused(sys._getframe(1)) else call()
            elif self._is_watching and arguments and named.get("dir_fd") is None:
                self._note(arguments[0], is_listed=False)
            return call(*arguments, **named)

        for supported in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks, os.supports_effective_ids):
            supported.update([watched] if call in supported else ())
        return watched

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open":
            path = self._note(arguments[0], is_listed=False)
            self.written.update([path] if path and arguments[2] & (os.O_WRONLY | os.O_RDWR) else ())
        elif event == "os.mkdir" and (path := self._note(arguments[0], is_listed=False)) and not os.path.isdir(path):
            self.written.add(path)
        elif event in _LISTINGS:
            self._note(arguments[0] or ".", is_listed=True)

    def _note(self, argument: object, *, is_listed: bool) -> str:
        """Return the path if it counts. The folders of the program's own code count only by their modules."""
        if not isinstance(argument, str | bytes | os.PathLike):
            return ""
        path = os.fsdecode(argument)
        if path.startswith(_OF_KERNEL) or path in self._own_path or is_bytecode(os.fsencode(path)):
            return ""
        self._is_listed[path] = is_listed or self._is_listed.get(path, False)
        return path


def _is_folder_unused(frame: FrameType) -> bool:
    """Whether the module that asks for the current folder, perhaps through `os.path`, is known to do without it."""
    askers = (str(outer.f_globals.get("__name__")) for outer, _ in traceback.walk_stack(frame))
    return known_tools.FOLDER_READERS.matches(os.fsencode(next((name for name in askers if name != "posixpath"), "")))


def _list_loaded_files() -> Iterator[str]:
    yield sys.executable
    for module in list(sys.modules.values()):
        with contextlib.suppress(TypeError):
            if isinstance(file := vars(module).get("__file__"), str):
                yield file
    with open("/proc/self/maps", "rb") as mappings:
        for line in mappings:
            if (start := line.find(b"/")) > 0:
                yield os.fsdecode(line[start:-1])


def _stamp(path: str, *, is_listed: bool) -> object:
    try:
        found = os.stat(path)
    except OSError, ValueError:
        return None
    if stat.S_ISDIR(found.st_mode):
        return found.st_mode, found.st_mtime_ns if is_listed else 0
    return found.st_mode, found.st_size, found.st_mtime_ns, found.st_ctime_ns, found.st_ino
