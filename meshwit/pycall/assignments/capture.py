"""Takes the present values of the places in packages that the caller's main module assigns to.

Each is either sent or named in a warning. Only numbers are sent to other people's devices: like an environment
variable, a setting may hold a password, even for a package that no task uses.
"""

import inspect
import logging
import operator
import pickle
import sys
import threading
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass
from types import FunctionType
from typing import Any, Final, NamedTuple

from meshwit.pycall.assignments.locating import PackageLocation, identify_global, locate
from meshwit.pycall.assignments.places import ABSENT, CONTENTS, REPLAY, AssignedPlace, Route, SentAssignment
from meshwit.pycall.assignments.replay import AssignmentReplay
from meshwit.pycall.assignments.targets import MAIN, NamePath, Target, find_targets
from meshwit.pycall.pickling.by_value import SENT_FUNCTIONS, copy_function, dumps_by_value
from meshwit.pycall.pickling.fixed_types import FIXED
from meshwit.pycall.pickling.function_globals import DeferredCall
from meshwit.pycall.pickling.imported_objects import find_export, is_main_function
from meshwit.pycall.pickling.main_import import MAIN_MODULES
from meshwit.pycall.pickling.main_source import list_imported_names, list_main_sources

VALUE_BYTES_MAX: Final = 256 * 1024
"""Values are pickled for each call, to see whether they have changed. A higher limit would slow down short calls."""
_CONTAINERS: Final = (list, dict, set)
_log = logging.getLogger("meshwit")


class _Outcome(NamedTuple):
    """A value with its pickle, which is empty for a deletion, or with the reason why it stays here."""

    value: Any
    data: bytes = b""
    obstacle: str = ""


@dataclass(slots=True)
class _Assigned:
    """A place, with all statements that assign to it."""

    location: PackageLocation
    targets: list[Target]
    routes: list[Route]


class MainAssignments:
    """Follows the main module. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sources = 0
        self._targets: list[Target] = []
        self._roots: list[str] = []
        self._starred: list[str] = []
        self._located_for: object = None
        self._assigned: dict[str, _Assigned] = {}
        self._outcomes: dict[str, _Outcome] = {}
        self._reported: set[str] = set()
        self._version = 0

    def update(self, is_followed: Callable[[str, NamePath], bool]) -> int:
        """Read the present values, and return a number that changes with them. See `locate` for the argument."""
        with self._lock:
            if len(sources := list_main_sources()) != self._sources:
                self._sources = len(sources)
                self._targets = find_targets(sources[:], vars(sys.modules[MAIN]).get("__package__") or "")
                self._roots = list({target.path[1] for target in self._targets if target.path[0] == MAIN})
                self._starred = [module for module, name in list_imported_names() if name == "*"]
            roots = {name: path for name in self._roots if (path := identify_global(name, self._starred))}
            if (state := (self._sources, len(sys.modules), roots)) != self._located_for:
                self._located_for, self._assigned = state, _group_targets(self._targets, roots, is_followed)
            read = ((text, self._read(assigned)) for text, assigned in self._assigned.items())
            outcomes = {text: outcome for text, outcome in read if outcome is not None}
            self._version += _list_states(outcomes) != _list_states(self._outcomes)
            self._outcomes = outcomes
            return self._version

    def list_values(self) -> dict[str, Any]:
        """Return the values that `update` has found and that are sent, by their paths. None stands for a deletion."""
        with self._lock:
            sent = ((text, outcome) for text, outcome in self._outcomes.items() if not outcome.obstacle)
            return {text: outcome.value if outcome.data else None for text, outcome in sent}

    def has_bytecode(self) -> bool:
        """True if a value holds a function that only this version of Python can load."""
        with self._lock:
            return any(b"marshal" in outcome.data for outcome in self._outcomes.values())

    def warn(self, *, imports_main: bool) -> None:
        """Name each assignment once, if worker processes neither get its value nor run its statement themselves."""
        with self._lock:
            for text, outcome in self._outcomes.items():
                targets = self._assigned[text].targets
                is_repeated = imports_main and not any(target.scope or target.is_guarded for target in targets)
                is_repeated |= any(target.scope in SENT_FUNCTIONS for target in targets)
                if outcome.obstacle and not is_repeated and text not in self._reported:
                    self._reported.add(text)
                    _log.warning(
                        "tasks do not get the program's value of %s: %s; set it in an `initializer`, or at the top "
                        "level of the main file with `import_main=True`",
                        text,
                        outcome.obstacle,
                    )

    def pack(self, calls: bytes, own: Container[str]) -> tuple[bytes, bytes]:
        """Return the `calls` and `private_assignments` of a `CallerContext`.

        Args:
            calls: those for the settings of the process.
            own: the names of the caller's own modules.
        """
        with self._lock:
            sent = [(self._assigned[text], outcome) for text, outcome in self._outcomes.items() if not outcome.obstacle]
        if not sent:
            return _add_call(calls, *AssignmentReplay.received)
        sent.sort(key=lambda pair: len(pair[0].routes[0][1]))  # an object comes before its attributes
        loaded = _list_loaded([assigned for assigned, _ in sent], own)
        private = {assigned.location.text: outcome.data for assigned, outcome in sent if not _is_public(outcome.value)}
        assignments: list[SentAssignment] = []
        for assigned, outcome in sent:
            text, earlier = assigned.location.text, {*assigned.targets[0].imports, assigned.routes[0][0]}
            position = max((number for number, name in enumerate(loaded, 1) if name in earlier), default=0)
            assignments.append((text, assigned.routes, None if text in private else outcome.data, position))
        return _add_call(calls, assignments, loaded, private)

    def _read(self, assigned: _Assigned) -> _Outcome | None:
        """Return None if the place has no value, as when its statement has not run."""
        location = assigned.location
        if location.obstacle:
            return _Outcome(None, obstacle=location.obstacle)
        module, steps = location.routes[0]
        try:
            place = AssignedPlace(sys.modules.get(module, ABSENT), steps)
            if steps[-1] is CONTENTS and place.owner is not ABSENT and not isinstance(place.owner, _CONTAINERS):
                return _Outcome(None, obstacle="its key is computed")
            value = place.read()
        except Exception as reason:  # a property can raise anything
            return _Outcome(None, obstacle=f"reading it raises {type(reason).__name__}")
        if value is ABSENT:
            if isinstance(steps[-1], str) and inspect.isdatadescriptor(getattr(type(place.owner), steps[-1], None)):
                return _Outcome(None, obstacle="it cannot be read")
            is_deleted = place.owner is not ABSENT and any(target.is_deletion for target in assigned.targets)
            return _Outcome(ABSENT) if is_deleted else None
        # Other modules may hold the container that `+=` has extended.
        is_extended = type(value) in _CONTAINERS and all(target.is_augmented for target in assigned.targets)
        is_extended &= steps[-1] is not CONTENTS
        assigned.routes = [(name, (*path, CONTENTS) if is_extended else path) for name, path in location.routes]
        known = self._outcomes.get(location.text)
        if known is not None and known.value is value and (known.obstacle or type(value) in FIXED):
            return known
        return _pickle_value(value, place, steps[-1])


def _add_call(
    calls: bytes, assignments: Sequence[SentAssignment], loaded: Sequence[str], private: Mapping[str, bytes]
) -> tuple[bytes, bytes]:
    if not assignments:
        return calls, b""
    call = REPLAY, "", (assignments, loaded), dict[str, Any]()
    others = DeferredCall(pickle.loads, (calls,)) if calls else []
    return pickle.dumps(DeferredCall(operator.add, (others, [call]))), pickle.dumps(private) if private else b""


def _group_targets(
    targets: list[Target], roots: dict[str, NamePath], is_followed: Callable[[str, NamePath], bool]
) -> dict[str, _Assigned]:
    """Locate the targets. `roots` are the paths that global variables stand for."""
    locations = {
        path: locate((*roots[path[1]], *path[2:]) if path[0] == MAIN else path, is_followed)
        for path in {target.path for target in targets}
        if path[0] != MAIN or path[1] in roots
    }
    found: dict[str, _Assigned] = {}
    for target in targets:
        if location := locations.get(target.path):
            found.setdefault(location.text, _Assigned(location, [], location.routes)).targets.append(target)
    return found


def _list_states(outcomes: dict[str, _Outcome]) -> list[tuple[str, bytes, bool]]:
    return [(text, outcome.data, bool(outcome.obstacle)) for text, outcome in outcomes.items()]


def _pickle_value(value: Any, place: AssignedPlace, step: object) -> _Outcome:
    """A pickle that refers to the place itself would leave a worker with the value that it already has."""
    is_own_name = callable(value) and str(getattr(value, "__qualname__", "")).rpartition(".")[2] == step
    is_wrapper = is_own_name and (hasattr(value, "__wrapped__") or is_main_function(value))
    try:
        data = dumps_by_value(copy_function(value) if is_wrapper and type(value) is FunctionType else value)
    except Exception as reason:  # pickle can raise anything
        return _Outcome(value, obstacle=str(reason))
    module, _, name = find_export(value).partition(":")
    is_circular = name == step and sys.modules.get(module) is place.owner and f"{module}:{name}".encode() in data
    if is_circular or type(value) is object or (is_wrapper and type(value) is not FunctionType):
        return _Outcome(value, obstacle=f"a value of type `{type(value).__name__}` cannot be copied")
    if len(data) > VALUE_BYTES_MAX:
        return _Outcome(value, obstacle=f"it has more than {VALUE_BYTES_MAX >> 10} KiB")
    return _Outcome(value, data)


def _is_public(value: object) -> bool:
    return value is ABSENT or type(value) in FIXED - {str, bytes}


def _list_loaded(assigned: list[_Assigned], own: Container[str]) -> list[str]:
    """Return the modules whose import a worker watches, in the order in which their imports have ended here."""
    named = {module for place in assigned for module, _ in place.routes}
    named.update(module for place in assigned for target in place.targets for module in target.imports)
    others = sys.stdlib_module_names | {*MAIN_MODULES, "meshwit"}
    return [name for name in sys.modules.copy() if name in named or name in own or not ("." in name or name in others)]


ASSIGNMENTS: Final = MainAssignments()
"""Process-wide instance."""
