"""Control flow operations that control activities request from the interpreter.

A control activity is a generator. It yields an operation, is resumed with the outcome, and returns its value or, as
a statement, a `Signal` or None. It must be deterministic, because another peer resumes a job by replaying it over
recorded results. Failed operations are thrown into the generator as `Failed`; `Return` and cancellation pass
through.
"""

import enum
from collections.abc import Generator, Sequence
from typing import Any

import msgspec


class Signal(enum.Enum):
    """How a body ended, if not by running to its end (None)."""

    BREAK = "break"
    CONTINUE = "continue"


class Failure(msgspec.Struct, frozen=True):
    """The cause of a failure, as data that is sent between peers.

    Attributes:
        message: what happened, in one or two sentences.
        span: the place in the script; (0, 0) until known.
        activity: the activity that failed, or empty.
        item: position in the Grid step, or None.
        item_text: the item, shortened.
        peer: the peer where it ran, or empty.
        worker: the worker process of that peer, or None.
        traceback: last lines of the remote traceback, or empty.
        output: text that the activity had printed, shortened.
        called_in: lines of the script that called the jobs around it, the innermost first.
        is_about_null: see `NullValueError`.
    """

    message: str
    span: tuple[int, int] = (0, 0)
    activity: str = ""
    item: int | None = None
    item_text: str = ""
    peer: str = ""
    worker: int | None = None
    traceback: str = ""
    output: str = ""
    called_in: tuple[int, ...] = ()
    is_about_null: bool = False


class Failed(Exception):  # noqa: N818 - a failure of the script, not of this program
    """A statement of the script failed; `Try` can catch it."""

    def __init__(self, failure: Failure) -> None:
        super().__init__(failure.message)
        self.failure = failure


class Lazy(msgspec.Struct, frozen=True):
    """An argument that is evaluated on demand, each time again."""

    index: int


class Body(msgspec.Struct, frozen=True):
    """The block of a composite (`index` 0) or of one of its clauses; `statements` counts its statements."""

    index: int
    statements: int


class Arrow(msgspec.Struct, frozen=True):
    """The call after `=>`."""


class ClauseCall(msgspec.Struct, frozen=True):
    """A clause that follows a composite: its name, its arguments (values and `Lazy`) and its body."""

    name: str
    arguments: tuple[Any, ...]
    body: Body


class Evaluate(msgspec.Struct, frozen=True):
    """Evaluate a lazy argument; resumed with its value."""

    lazy: Lazy


class Run(msgspec.Struct, frozen=True):
    """Run a body, with `item` as its item or declared variable; resumed with a `Signal` or None."""

    body: Body
    item: Any = None


class RunAll(msgspec.Struct, frozen=True):
    """Run a body once per item, in parallel; resumed with the list of signals in order.

    Variables and exits end up as if the items had run one after another.
    """

    body: Body
    items: Sequence[Any]


class RunStatements(msgspec.Struct, frozen=True):
    """Run the statements of a body in parallel; resumed with the list of signals in order."""

    body: Body


class Apply(msgspec.Struct, frozen=True):
    """Apply the arrow's call to one item at the leader; resumed with its value."""

    arrow: Arrow
    item: Any


class ApplyEach(msgspec.Struct, frozen=True):
    """Equivalent to one `Apply` per item, but faster; resumed with the list of values."""

    arrow: Arrow
    items: Sequence[Any]
    takes_cells: bool = False
    """Whether it may be resumed with `ColumnCells` instead of a list, if the items are a table in columns."""


class Spread(msgspec.Struct, frozen=True):
    """Apply the arrow's call to every item, on all peers that can; resumed with the list of results in order."""

    arrow: Arrow
    items: Sequence[Any]
    options: Any = None
    summed: bool = False
    """Resume with the sum of the results instead; see `runtime.partial_sums`."""
    takes_lazy: bool = False
    """It may be resumed with a `LazyValue`, which the activity must return as it is."""


class Sleep(msgspec.Struct, frozen=True):
    """Wait. `text` gives watchers the reason; `since_last` counts from the end of this activity's last wait."""

    duration_ms: int
    text: str = ""
    since_last: bool = False


class Text(msgspec.Struct, frozen=True):
    """Ask for the text of a value, in the form of its script type."""

    value: Any


class Emit(msgspec.Struct, frozen=True):
    """Send a message to the job's watchers."""

    text: str


class Warn(msgspec.Struct, frozen=True):
    """Report a warning, once for each code at one place in the script."""

    code: str
    message: str


class Fail(msgspec.Struct, frozen=True):
    """Fail with a message; never resumed."""

    message: str


class Leave(msgspec.Struct, frozen=True):
    """End the job with these values; never resumed."""

    values: tuple[Any, ...]


Operation = (
    Evaluate | Run | RunAll | RunStatements | Apply | ApplyEach | Spread | Sleep | Text | Emit | Warn | Fail | Leave
)
Control = Generator[Operation, Any, Any]
