"""Sets the values that the caller's main module has assigned, as soon as this process imports their packages.

The caller's values already include what its modules did on import. So an import that the caller has made too never
changes them here, and one that it made before an assignment does not see that assignment.
"""

import contextlib
import pickle
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import ModuleType
from typing import Any, ClassVar

from meshwit.pycall.assignments.places import ABSENT, WITHHELD, AssignedPlace, Route, SentAssignment, report_loss
from meshwit.pycall.pickling.by_value import FUNCTIONS
from meshwit.pycall.pickling.fixed_types import FIXED
from meshwit.pycall.pickling.main_import import IMPORTED_MAIN
from meshwit.pycall.worker.import_watch import ImportWatch


@dataclass(slots=True, eq=False)
class _Assignment:
    """A `SentAssignment` with its state.

    Attributes:
        place: None until it has been set.
        original: what the place held before that.
        value: what it was set to.
    """

    text: str
    routes: list[Route]
    data: bytes | None
    position: int
    is_due: bool = True
    place: AssignedPlace | None = None
    original: Any = ABSENT
    value: Any = ABSENT


class AssignmentReplay:
    """The assignments of this process's one caller."""

    received: ClassVar[tuple[Sequence[SentAssignment], Sequence[str], Mapping[str, bytes]]] = (), (), {}
    """The latest arguments of `take`. A task that opens an executor of its own passes them on."""

    def __init__(self) -> None:
        self._assignments: dict[str, _Assignment] = {}
        self._positions: dict[str, int] = {}
        self._importing: list[str] = []
        self._watch = ImportWatch(self._positions, self._loading)

    def take(
        self, sent: Sequence[SentAssignment], loaded: Sequence[str], private: Mapping[str, bytes], *, is_fresh: bool
    ) -> None:
        """Adopt the caller's present values. Each is set once, since tasks and initializers may change it.

        Args:
            loaded: modules of the caller, in the order in which it has imported them.
            private: see `CallerContext.private_assignments`.
            is_fresh: these calls belong to another executor than the last ones, whose changes they must not see.
        """
        AssignmentReplay.received = sent, loaded, private
        former, self._assignments = self._assignments, {}
        for text, routes, public, position in sent:
            data = private.get(text, public)
            known = self._assignments[text] = former.pop(text, _Assignment(text, routes, data, position))
            known.is_due |= is_fresh or known.data != data or self._has_moved(known)
            known.routes, known.data, known.position = routes, data, position
        for dropped in reversed(former.values()):
            _put(dropped, dropped.original)
        self._positions.clear()
        if sent:
            self._positions.update({name: position for position, name in enumerate(loaded)} | {IMPORTED_MAIN: -1})
            if self._watch not in sys.meta_path:
                sys.meta_path.insert(0, self._watch)
        self._apply_due()

    def _has_moved(self, assignment: _Assignment) -> bool:
        """True if an object on its path is about to be replaced."""
        module, steps = assignment.routes[0]
        due = (other.routes[0] for other in self._assignments.values() if other.is_due and other is not assignment)
        return any(name == module and steps[: len(path)] == path for name, path in due)

    def _is_hidden(self, assignment: _Assignment) -> bool:
        """True during an import that the caller has made before the assignment."""
        return any(self._positions.get(name, sys.maxsize) < assignment.position for name in self._importing)

    @contextlib.contextmanager
    def _loading(self, module: ModuleType) -> Iterator[None]:
        if module.__name__ not in self._positions:  # it shares its loader with one that is watched
            yield
            return
        before = {assignment: _get(assignment) for assignment in self._list_visible()}
        self._importing.append(module.__name__)
        hidden = [assignment for assignment in before if self._is_hidden(assignment)]
        for assignment in reversed(hidden):
            _put(assignment, assignment.original)
        try:
            yield
        finally:
            self._importing.remove(module.__name__)
            for assignment in self._list_visible():
                _put(assignment, before.get(assignment, assignment.value))
        self._apply_due()

    def _list_visible(self) -> list[_Assignment]:
        return [known for known in self._assignments.values() if known.place is not None and not self._is_hidden(known)]

    def _apply_due(self) -> None:
        for assignment in list(self._assignments.values()):
            if assignment.is_due and not self._is_hidden(assignment):
                try:
                    self._apply(assignment)
                except Exception as reason:  # pickle and setters can raise anything
                    assignment.is_due = False
                    report_loss(assignment.text, reason)

    def _apply(self, assignment: _Assignment) -> None:
        ready = [route for route in assignment.routes if route[0] in sys.modules and route[0] not in self._importing]
        places = [AssignedPlace(sys.modules[module], steps) for module, steps in ready]
        place = next((place for place in places if place.owner is not ABSENT and place.owner is not None), None)
        if place is None and assignment.routes[0] not in ready:
            return
        assignment.is_due, place = False, place or places[0]  # loading the value may import further modules
        if assignment.data is None:
            raise LookupError(WITHHELD)
        value, present = FUNCTIONS.load(assignment.data) if assignment.data else ABSENT, place.read()
        if _are_equal(present, value):  # other objects may refer to the present one
            value = present
        else:
            place.write(value)
        if assignment.place is None or assignment.place.owner is not place.owner:
            assignment.original = present
        assignment.place, assignment.value = place, value


def _get(assignment: _Assignment) -> Any:
    with contextlib.suppress(Exception):  # a property can raise anything
        if assignment.place is not None:
            return assignment.place.read()
    return assignment.value


def _put(assignment: _Assignment, value: object) -> None:
    """Give a place a value that it has had before."""
    with contextlib.suppress(Exception):  # its setter may refuse the value that it started with
        if assignment.place is None or (present := assignment.place.read()) is value:
            return
        if type(value) not in FIXED or not _are_equal(present, value):
            assignment.place.write(value)


def _are_equal(one: object, other: object) -> bool:
    with contextlib.suppress(Exception):  # pickle can raise anything
        return one is other or (one is not ABSENT and pickle.dumps(one, 5) == pickle.dumps(other, 5))
    return False
