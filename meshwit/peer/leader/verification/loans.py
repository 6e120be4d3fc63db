"""The state of borrowed work in one step. Core."""

import math
from collections import Counter, deque
from collections.abc import Hashable, Mapping, Set
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import ItemResult
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.leader.worker_peer import LoanTerms


class IncomparableError(Exception):
    """This device cannot compare two results; the message says why."""


class ResultPart(NamedTuple):
    """A piece of a result that is compared on its own: a file, standard output, or an entry of a map.

    Attributes:
        name: for messages.
        kind: equal for the corresponding parts of different items, such as files with one extension.
    """

    name: str
    kind: Hashable


class Comparison(Protocol):
    """Compares the results of one step."""

    def shape(self, value: Any) -> Hashable:
        """What kind of result a value is, whatever its item; None for one that reports a failure."""

    def parts(self, value: Any) -> Mapping[ResultPart, object]:
        """The contents of a value that has a shape."""

    def files(self, value: Any) -> Set[ResultPart]:
        """The parts of a value that are files with content."""

    def differences(self, own: Any, other: Any) -> dict[ResultPart, str]:
        """Describe each part that is not equal within the tolerances. Raises IncomparableError."""


@dataclass(eq=False)
class Batch:
    """Results of one lender that are released together, once their sample has matched.

    Attributes:
        opened_at: when its first result arrived.
        held: results that were not sampled, with their shapes, by item.
        pending: sampled items that have no verdict yet; `passed` counts the others.
        items: all items that it ever had.
    """

    opened_at: float = math.inf
    held: dict[int, tuple[ItemResult, Hashable]] = field(default_factory=dict)
    size_bytes: int = 0
    pending: set[int] = field(default_factory=set)
    passed: int = 0
    items: list[int] = field(default_factory=list)


@dataclass(eq=False)
class Loan:
    """The work of one lender in one step.

    Attributes:
        open: takes new results; `closed` only waits for its sample.
        shapes: those of all its results so far.
        matched, varied: sampled results that were right, or could not be checked because they vary at home.
        confirming_s: time spent on mismatches since one was last explained by variation at home.
        unreported: the counts of `events.Borrowed` since the last one.
        unchecked: names of the parts that varied at home since then.
        own_s: time that each member took for the sampled items.
    """

    peer: PeerId
    lender: LoanTerms
    open: Batch = field(default_factory=Batch)
    closed: Batch | None = None
    shapes: set[Hashable] = field(default_factory=set)
    received: int = 0
    failed: int = 0
    matched: int = 0
    varied: int = 0
    confirming_s: float = 0.0
    unreported: Counter[str] = field(default_factory=Counter)
    unchecked: dict[Hashable, str] = field(default_factory=dict)
    own_s: dict[PeerId, float] = field(default_factory=dict)

    @property
    def batches(self) -> list[Batch]:
        """Those that are not released, oldest first."""
        return [self.closed, self.open] if self.closed else [self.open]

    @property
    def awaiting_count(self) -> int:
        """The results that are held or being recomputed."""
        return sum(len(batch.held) + len(batch.pending) for batch in self.batches)


@dataclass
class Check:
    """A sampled result.

    Attributes:
        first: the first result of a member; `members` has one entry per run.
        disputed: the parts in which `claimed` differs from it, and on which all members agree.
        varying: the parts that differed between runs on members.
    """

    loan: Loan
    batch: Batch
    claimed: Any
    first: Any = None
    members: list[PeerId] = field(default_factory=list)
    disputed: dict[ResultPart, str] = field(default_factory=dict)
    varying: set[ResultPart] = field(default_factory=set)

    def add_run(self, member: PeerId, value: Any, comparison: Comparison) -> None:
        """Compare a member's result. Raises IncomparableError."""
        if self.members:
            varying = comparison.differences(self.first, value).keys()
            known = comparison.parts(self.first).keys()
            renamed = {part.kind for part in known ^ comparison.parts(value).keys()}  # such as a name with the time
            self.varying |= varying
            self.disputed = {
                part: text
                for part, text in self.disputed.items()
                if part not in varying and (part in known or part.kind not in renamed)
            }
        else:
            self.first, self.disputed = value, comparison.differences(value, self.claimed)
        self.members.append(member)

    def is_conclusive(self, comparison: Comparison) -> bool:
        """False if something varies and no file is left to check. A message such as "done" proves nothing."""
        return not self.varying or bool(comparison.files(self.first) - self.varying)


@dataclass
class BorrowingStep:
    """A step that lenders have joined.

    Attributes:
        at_home: items whose result must come from a member; `waiting` are those not yet assigned.
        own_shapes: shapes of the members' results for sampled items.
        varying_kinds: those of the parts that differed between runs on members.
        idle_since: since when only lenders have had items, with the step's total then.
        drained_at: since when no item has been running.
    """

    run: StepRun
    loans: dict[PeerId, Loan] = field(default_factory=dict)
    checks: dict[int, Check] = field(default_factory=dict)
    at_home: set[int] = field(default_factory=set)
    waiting: deque[int] = field(default_factory=deque)
    own_shapes: set[Hashable] = field(default_factory=set)
    varying_kinds: set[Hashable] = field(default_factory=set)
    idle_since: tuple[float, int] | None = None
    drained_at: float | None = None

    def recompute(self, item: int) -> None:
        """Have a member run an item that the scheduler has settled."""
        self.at_home.add(item)
        self.waiting.append(item)

    def sample(self, loan: Loan, batch: Batch, item: int) -> None:
        """Turn a held result into a check."""
        self.checks[item] = Check(loan, batch, batch.held.pop(item)[0].value)
        batch.pending.add(item)
        self.recompute(item)

    def awaits(self, item: int) -> bool:
        """True if a lender's result for an item is held or being checked."""
        return item in self.checks or any(item in batch.held for loan in self.loans.values() for batch in loan.batches)
