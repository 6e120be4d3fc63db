"""Decides whether a target of the main module lies in a package, and through which modules a worker can reach it."""

import sys
from collections.abc import Callable, Iterable, Iterator
from itertools import repeat
from operator import is_
from types import ModuleType
from typing import Final, NamedTuple

from meshwit.pycall.assignments.places import CONTENTS, AssignedPlace, Route, Step
from meshwit.pycall.assignments.targets import MAIN, NamePath, Opaque
from meshwit.pycall.pickling.imported_objects import find_export, find_home, read_namespace

_SENT_OTHERWISE: Final = {
    "builtins": ("display",),
    "decimal": ("getcontext",),
    "logging": ("getLogger", "root"),
    "matplotlib": ("rcParams",),
    "os": ("environ", "environb"),
    "pandas": ("options",),
    "sys": ("argv", "path", "stdin", "stdout", "stderr", "excepthook", "displayhook"),
    "warnings": ("filters",),
}
"""These follow a call as settings of the process, or act in the caller on what a call prints, returns or raises."""
_OF_DEVICE: Final = {"tempfile": ("tempdir",), "pathlib": ("PosixPath", "WindowsPath")}
"""These describe the caller's device or system, so every worker keeps its own."""
_OF_IMPORTS: Final = (("meta_path",), ("path_hooks",), ("modules", Opaque.KEY))
"""The paths in `sys` that would replace what a worker process needs for its own imports."""


class PackageLocation(NamedTuple):
    """A place in a package.

    Attributes:
        text: its path, for messages.
        routes: first the one that the program takes, and then those from the other modules that hold the same object.
        obstacle: why the place cannot be set in a worker; empty if it can.
    """

    text: str
    routes: list[Route]
    obstacle: str = ""


def identify_global(name: str, starred: Iterable[str]) -> NamePath:
    """Return the path of the module or package's object that a global variable holds now; empty for anything else.

    Args:
        starred: the modules from which the main module imports `*`.
    """
    if (value := vars(sys.modules[MAIN]).get(name)) is None:
        return ()
    if module := _name_module(value):
        return (module,)
    origins = ((module, name) for module in starred if read_namespace(sys.modules.get(module)).get(name) is value)
    return next(origins, ()) or _split_name(find_export(value))


def locate(path: NamePath, is_followed: Callable[[str, NamePath], bool]) -> PackageLocation | None:
    """Return the place of a target, or None if it needs no replay. This imports nothing.

    Args:
        is_followed: true for a module and steps whose value tasks get as a variable of the caller's own modules.
    """
    module, *steps = path
    while len(steps) > 1 and (inner := _name_module(read_namespace(sys.modules.get(module)).get(steps[0]))):
        module, steps = inner, steps[1:]
    if not steps or sys.modules.get(module) is None:
        return None
    holder = read_namespace(sys.modules[module]).get(steps[0]) if len(steps) > 1 else None
    if is_followed(module, tuple(steps)):
        module, steps[0] = _split_name(find_export(holder)) or (MAIN, "")
    if module.partition(".")[0] in (MAIN, "meshwit") or _is_sent_otherwise(module, steps[0], holder):
        return None
    if steps[0] in _OF_DEVICE.get(module, ()):
        return None
    text = module + "".join(map(_format_step, steps))
    if module == "sys" and any(tuple(steps[: len(path)]) == path for path in _OF_IMPORTS):
        return PackageLocation(text, [], "a worker process needs its own")
    if opaque := [number for number, step in enumerate(steps) if isinstance(step, Opaque)]:
        if not _supports(sys.modules[module], steps[: opaque[0]], steps[opaque[0]]):
            return None  # the name has another meaning in this statement
        if opaque != [len(steps) - 1]:
            return PackageLocation(text, [], "its path has a call or a computed key")
    steps[-1] = CONTENTS if steps[-1] is Opaque.KEY else steps[-1]
    names = dict.fromkeys([(module, steps[0]), *_find_holders(module, holder)])
    return PackageLocation(text, [(owner, (name, *steps[1:])) for owner, name in names])


def _split_name(name: str) -> NamePath:
    return tuple(name.split(":")) if name else ()


def _supports(module: object, steps: list[Step], following: Opaque) -> bool:
    try:
        value = AssignedPlace(module, steps).read() if steps else None
    except Exception:  # a property can raise anything
        return False
    return callable(value) if following is Opaque.CALL else hasattr(type(value), "__getitem__")


def _name_module(value: object) -> str:
    if not issubclass(type(value), ModuleType):
        return ""
    name = str(read_namespace(value).get("__name__"))
    if sys.modules.get(name) is value:
        return name
    return next((name for name, module in sys.modules.copy().items() if module is value), "")


def _is_sent_otherwise(module: str, name: object, holder: object) -> bool:
    known = (read_namespace(sys.modules.get(owner)).get(key) for owner, keys in _SENT_OTHERWISE.items() for key in keys)
    return name in _SENT_OTHERWISE.get(module, ()) or (holder is not None and any(holder is value for value in known))


def _find_holders(module: str, holder: object) -> Iterator[tuple[str, str]]:
    """Yield the modules that hold an object, and its names there. A task may import only one of them."""
    packages = {name.partition(".")[0] for name in (module, find_home(holder))} - {"builtins", MAIN}
    for owner, loaded in sys.modules.copy().items() if holder is not None else ():
        names = read_namespace(loaded).copy() if owner.partition(".")[0] in packages else {}
        if any(map(is_, names.values(), repeat(holder))):
            yield owner, next(name for name, value in names.items() if value is holder)


def _format_step(step: object) -> str:
    if isinstance(step, Opaque):
        return step.value
    return f"[{step[0]!r}]" if isinstance(step, tuple) else f".{step}"
