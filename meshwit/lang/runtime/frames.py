"""A running job's state: frames of variables, and the strands and branches that run in them.

A strand is a stack of generators: one for the job or branch, plus one per active job call. It yields commands for
the leader, and the requests below for the interpreter.
"""

from collections.abc import Callable, Generator, Sequence
from pathlib import PurePath
from typing import Any

from meshwit.lang.compiled_script import UNSET, CheckedJob
from meshwit.lang.control import Signal
from meshwit.lang.runtime.commands import Path

type Waiting = Generator[Any, Any, Any]


class Frame:
    """The variables of a space as one place in the job sees them."""

    __slots__ = ("branch", "depth", "parent", "path", "slots", "temporaries")

    def __init__(self, slots: list[Any], parent: Frame | None, path: Path, branch: Branch | None, depth: int) -> None:
        self.slots = slots
        self.parent = parent
        self.path = path
        self.branch = branch
        self.depth = depth
        self.temporaries: list[Any] = []

    def above(self, hops: int) -> Frame:
        """The frame that is `hops` spaces further out."""
        frame = self
        for _ in range(hops):
            assert frame.parent is not None
            frame = frame.parent
        return frame

    def below(self, size: int, path: Path, branch: Branch | None, first: Any = UNSET) -> Frame:
        """A new frame for a space below this one; `first` is the value of its slot 0."""
        slots: list[Any] = [UNSET] * max(size, 1)
        slots[0] = first
        return Frame(slots, self, path, branch, self.depth)


def job_frame(job: CheckedJob, values: list[Any], path: Path, branch: Branch | None, depth: int) -> Frame:
    """A new frame for a job, with its parameters set."""
    slots = [*values, *[UNSET] * (job.space_size - len(values))]
    return Frame(slots, None, path, branch, depth)


class BranchGroup:
    """Branches that run at once and end as if they had run in order.

    Branch k may touch shared variables once all branches before it have ended (`turn` is k). If a branch fails or
    leaves, the branches after it count as never run (`limit`). The variables that only such a branch wrote get back
    their values from before (`saved`: branch, slots, slot, value).

    `files` has the branch that writes a file, by its path. `options` are those of a split Grid step, whose items
    the branches are.
    """

    __slots__ = (
        "ended",
        "files",
        "limit",
        "many",
        "options",
        "outcomes",
        "saved",
        "start",
        "started",
        "strand",
        "strands",
        "turn",
        "waiting",
    )

    def __init__(
        self,
        count: int,
        start: Callable[[int], Waiting],
        *,
        many: bool,
        saved: Sequence[tuple[int, list[Any], int, Any]] = (),
    ) -> None:
        self.saved = saved
        self.files: dict[PurePath, int] = {}
        self.start = start
        self.many = many
        self.options: Any = None
        self.limit = count
        self.outcomes: list[Any] = [UNSET] * count
        self.started = 0
        self.ended = 0
        self.turn = 0
        self.strand: Strand | None = None
        self.strands: dict[int, Strand] = {}
        self.waiting: dict[int, list[Strand]] = {}

    def is_exit(self, outcome: object) -> bool:
        """True if later branches would not have run after this outcome."""
        if isinstance(outcome, BaseException) or outcome is Signal.BREAK:
            return True
        return outcome is Signal.CONTINUE and not self.many


class Branch:
    """One branch of a group; `outer` is the branch around the group."""

    __slots__ = ("group", "index", "outer")

    def __init__(self, group: BranchGroup, index: int, outer: Branch | None) -> None:
        self.group = group
        self.index = index
        self.outer = outer


def find_step_options(branch: Branch | None) -> Any:
    """The `ProcessingOptions` of the split Grid step around a branch; None if there is none."""
    while branch is not None and branch.group.options is None:
        branch = branch.outer
    return branch and branch.group.options


class Strand:
    """A thread of execution within a job, as a stack of generators."""

    __slots__ = ("branch", "group", "stack", "waits_for")

    def __init__(self, generator: Waiting, branch: Branch | None) -> None:
        self.stack: list[Waiting] = [generator]
        self.branch = branch
        self.group: BranchGroup | None = None
        """The group of branches that the strand waits for."""
        self.waits_for: Path | None = None
        """The path of the command the strand is waiting for."""


class Fork:
    """Run a group's branches; the result is the list of their outcomes."""

    __slots__ = ("group",)

    def __init__(self, group: BranchGroup) -> None:
        self.group = group


class AwaitTurn:
    """Wait until all branches before this one have ended."""

    __slots__ = ("branch",)

    def __init__(self, branch: Branch) -> None:
        self.branch = branch


class Push:
    """Run a generator on top of the strand's stack; the result is its value."""

    __slots__ = ("generator",)

    def __init__(self, generator: Waiting) -> None:
        self.generator = generator


class YieldTurn:
    """Yield to other jobs; sent by loops that run long without a command."""


YIELD_TURN = YieldTurn()
