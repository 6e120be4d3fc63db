"""Reads and writes the place that a path leads to, such as `mp.dps` in the module `mpmath`."""

import contextlib
import sys
from collections.abc import Mapping, Sequence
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
REPLAY: Final = "replay assignments"
"""Stands for the module in the entry of `CallerContext.calls` whose arguments are the assignments."""
WITHHELD: Final = "only your own devices get values other than numbers"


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
