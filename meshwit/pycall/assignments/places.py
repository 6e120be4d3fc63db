"""Reads and writes the place that a path leads to, such as `mp.dps` in the module `mpmath`.

This module imports only the standard library, since its source is also sent to workers of earlier releases.
Later workers recognize that call by the name of this module, which must therefore stay.
"""

import contextlib
import importlib
import importlib.util
import pickle
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

type Step = str | tuple[Any] | None
"""The name of an attribute, a tuple with the key of an item, or `CONTENTS`."""
type Route = tuple[str, tuple[Step, ...]]
"""The name of a module, and the steps from there."""
type SentAssignment = tuple[str, list[Route], bytes | None, int]
"""The path as text, the routes to its place, the pickled value, and how many modules were loaded before the statement.

The value is empty if it was deleted, and None if it is in `CallerContext.private_assignments`.
"""
CONTENTS: Final = None
"""As the last step: all items of a list, dict or set, which are replaced in place."""
ABSENT: Final = object()
WITHHELD: Final = "only your own devices with the current release get values other than numbers"


def read_step(owner: Any, step: Step) -> Any:
    """Return the value of one step, or `ABSENT`. Raises what a property raises."""
    if step is CONTENTS:
        return owner.copy()
    if isinstance(step, str):
        return getattr(owner, step, ABSENT)
    with contextlib.suppress(LookupError):
        if not isinstance(owner, Mapping) or step[0] in owner:  # a `defaultdict` would add the key
            return owner[step[0]]
    return ABSENT


class AssignedPlace:
    """An attribute or item, or the contents of a container. Its methods raise what the objects on the path raise."""

    def __init__(self, module: object, steps: Sequence[Step]) -> None:
        self.owner: Any = module
        self._step = steps[-1]
        for step in steps[:-1]:
            self.owner = ABSENT if self.owner is ABSENT else read_step(self.owner, step)

    def read(self) -> Any:
        """Return the value, or `ABSENT`. That of a class is its own and unbound, as the assignment has left it."""
        owner, step = self.owner, self._step
        if isinstance(owner, type) and any(step in vars(base) for base in owner.__mro__ if isinstance(step, str)):
            return vars(owner).get(str(step), ABSENT)
        return ABSENT if owner is ABSENT else read_step(owner, step)

    def write(self, value: Any) -> None:
        """Set the value, or delete it for `ABSENT`."""
        owner, step = self.owner, self._step
        if owner is ABSENT:
            raise LookupError("importing its package does not create the object that holds it")
        if step is CONTENTS:
            owner.clear()
            (owner.extend if isinstance(owner, list) else owner.update)(value)
        elif value is ABSENT:
            delattr(owner, step) if isinstance(step, str) else owner.__delitem__(step[0])
        elif isinstance(step, str):
            setattr(owner, step, value)
        else:
            owner[step[0]] = value


def report_loss(path: str, reason: object) -> None:
    """Tell the caller that this process lacks one of its assignments."""
    print(f"the program sets {path}, which is not repeated here: {reason}", file=sys.stderr)


def replay_at_once(assignments: Iterable[SentAssignment], _loaded: Sequence[str]) -> None:
    """Import the packages and set the values. Only workers up to version 0.1.3 do this, instead of `replay`."""
    for path, [(module, steps), *_], data, _position in assignments:
        try:
            if data is None:
                report_loss(path, WITHHELD)
            elif importlib.util.find_spec(module.partition(".")[0]):
                place = AssignedPlace(importlib.import_module(module), steps)
                if data or place.read() is not ABSENT:
                    place.write(pickle.loads(data) if data else ABSENT)
        except Exception as reason:  # pickle and setters can raise anything
            report_loss(path, reason)
