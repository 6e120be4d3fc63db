"""The state of borrowed work in one step. Core."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Any, Protocol

from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import ItemResult
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.leader.worker_peer import LoanTerms


class IncomparableError(Exception):
    """This device cannot compare two results; the message says why."""


class Comparison(Protocol):
    """Compares the results of one step."""

    def shape(self, value: Any) -> Hashable:
        """What kind of result a value is, whatever its item; None for one that reports a failure."""

    def difference(self, own: Any, other: Any) -> str:
        """Where the values first differ; empty if they are equal within the tolerances. Raises IncomparableError."""


@dataclass(eq=False)
class Loan:
    """The work of one lender in one step.

    Attributes:
        held: results that were not sampled, with their shapes, by item.
        shapes: those of all its results so far.
        matched, varied: sampled results that were right, or whose item gave different results at home.
        confirming_s: time spent on mismatches since the last item that varied.
        unreported: the counts of `events.Borrowed` since the last one.
        own_s: time that each member took for the sampled items.
    """

    peer: PeerId
    lender: LoanTerms
    held: dict[int, tuple[ItemResult, Hashable]] = field(default_factory=dict)
    held_bytes: int = 0
    shapes: set[Hashable] = field(default_factory=set)
    received: int = 0
    failed: int = 0
    matched: int = 0
    varied: int = 0
    confirming_s: float = 0.0
    unreported: Counter[str] = field(default_factory=Counter)
    own_s: dict[PeerId, float] = field(default_factory=dict)


@dataclass
class Check:
    """A sampled result. `first` is the first result of a member; `members` has one entry per run."""

    loan: Loan
    claimed: Any
    first: Any = None
    members: list[PeerId] = field(default_factory=list)


@dataclass
class BorrowingStep:
    """A step that lenders have joined.

    Attributes:
        at_home: items whose result must come from a member; `waiting` are those not yet assigned.
        own_shapes: shapes of the members' results for sampled items.
        varies: an item gave different results on members.
        idle_since: since when only lenders have had items, with the step's total then.
        drained_at: since when no item has been running.
    """

    run: StepRun
    loans: dict[PeerId, Loan] = field(default_factory=dict)
    checks: dict[int, Check] = field(default_factory=dict)
    at_home: set[int] = field(default_factory=set)
    waiting: deque[int] = field(default_factory=deque)
    own_shapes: set[Hashable] = field(default_factory=set)
    varies: bool = False
    idle_since: tuple[float, int] | None = None
    drained_at: float | None = None

    def recompute(self, item: int) -> None:
        """Have a member run an item that the scheduler has settled."""
        self.at_home.add(item)
        self.waiting.append(item)

    def sample(self, loan: Loan, item: int) -> None:
        """Turn a held result into a check."""
        self.checks[item] = Check(loan, loan.held.pop(item)[0].value)
        self.recompute(item)
