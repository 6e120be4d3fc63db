"""The compiled script: every name, type and argument is resolved, and no syntax remains.

Variables are slots in a *space*. A job has one space; each parallel branch and arrow application gets a child space,
so branches do not share declarations. A load or store names the slot and how many spaces up it is (`hops`).

A *site* numbers each call in its job. Sites and control flow counters form a command's path, which is stable across
replays.

Nodes form a tree, so the garbage collector need not track them; a long script has a million.
"""

from collections.abc import Callable
from functools import cached_property
from typing import Any

import msgspec

from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.lines import LineIndex
from meshwit.lang.offer import Activity, Offer
from meshwit.lang.script_pickles import reduce_script
from meshwit.lang.syntax.tree import Span

NO_IDS: frozenset[int] = frozenset()
"""One for all nodes without shared variables."""
UNSET: Any = msgspec.UNSET


class Constant(msgspec.Struct, frozen=True, gc=False):
    """A value known before the job runs; never changed in place."""

    value: Any
    type: str


class Load(msgspec.Struct, frozen=True, gc=False):
    """The value of a variable; `checked` if it may have none yet."""

    variable: int
    hops: int
    slot: int
    type: str
    name: str
    checked: bool
    span: Span


class CallSeed(msgspec.Struct, frozen=True, gc=False):
    """A seed derived from the call site and enclosing loop iterations; the same on every run."""

    site: int
    type: str = "Int"


class Convert(msgspec.Struct, frozen=True, gc=False):
    """The operand as a value of another type: `ScriptType.coerce`."""

    operand: Expression
    type: str
    span: Span


class Operate(msgspec.Struct, frozen=True, gc=False):
    """`left symbol right`; `left` is None for a sign. `apply` is None if the types are only known from the values."""

    symbol: str
    left: Expression | None
    right: Expression
    apply: Callable[[Any, Any], Any] | None
    type: str
    span: Span


class Logic(msgspec.Struct, frozen=True, gc=False):
    """`&&` or `||`: the right side is evaluated only if needed."""

    symbol: str
    left: Expression
    right: Expression
    type: str
    span: Span


class MemberOf(msgspec.Struct, frozen=True, gc=False):
    """`target.name`; `get` is None if the type is only known from the value."""

    target: Expression
    name: str
    get: Callable[[Any], object] | None
    type: str
    span: Span


class ItemAt(msgspec.Struct, frozen=True, gc=False):
    """`target[index]`."""

    target: Expression
    index: Expression
    target_type: str
    type: str
    span: Span


class MakeArray(msgspec.Struct, frozen=True, gc=False):
    """An array with parts that are not constant."""

    items: tuple[Expression, ...]
    type: str


class Invoke(msgspec.Struct, frozen=True, gc=False):
    """A call of an activity."""

    activity: Activity
    form: int
    arguments: tuple[Expression, ...]
    type: str
    site: int
    span: Span

    def find_argument(self, parameter: str) -> int | None:
        """The position of a parameter's argument; None if the call has none for it."""
        at = self.activity.forms[self.form].find_parameter(parameter)
        return at if at is not None and at < len(self.arguments) else None


class InvokeJob(msgspec.Struct, frozen=True, gc=False):
    """A call of another job of the file."""

    job: str
    arguments: tuple[Expression, ...]
    type: str
    site: int
    span: Span


class RunJob(msgspec.Struct, frozen=True, gc=False):
    """A call of a job in a task: the worker process runs the whole job, see `runtime.job_tasks`.

    Attributes:
        text: the script, as far as the job needs it.
        calls: one of each activity that the job may call.
        names: all activities and types that it uses.
        place: a number for the item, from which its random numbers follow; None if it draws none.
    """

    job: str
    text: str
    arguments: tuple[Expression, ...]
    calls: tuple[Invoke, ...]
    names: tuple[str, ...]
    type: str
    span: Span
    place: Expression | None = None


class TaskFiles(msgspec.Struct, frozen=True, gc=False):
    """The files of a task, as expressions of its item and captured values; see `runtime.task_files`.

    Attributes:
        write: the call that writes a file, with its path as such an expression; or that runs a program, with all
            its arguments.
    """

    reads: tuple[Expression, ...]
    write: tuple[Invoke, Expression] | None = None


class StepTask(msgspec.Struct, frozen=True, gc=False):
    """What a Grid step applies to each item, for worker processes.

    Attributes:
        call: None if it must run at the leader.
        captured: the variables that it needs.
        numbered: the task takes pairs of a number and the item.
    """

    call: Expression | None = None
    captured: tuple[Load, ...] = ()
    numbered: bool = False
    files: TaskFiles | None = None
    """Set if the task uses files and can still run on any device."""
    obstacle: str = ""
    """Why other devices cannot run its items as whole tasks; empty if they can, or if that would gain nothing."""
    split_from: Expression | None = None
    """The task that it would be if one device could run it all; see `CallLayout.split_steps`."""


class BodyPart(msgspec.Struct, frozen=True, gc=False):
    """A block of a composite. `item_slot` holds the item or declared variable, in the space where the body runs."""

    block: Block
    item_slot: int | None


class ClausePart(msgspec.Struct, frozen=True, gc=False):
    """A clause, with the indexes of its lazy arguments and of its body."""

    name: str
    lazies: tuple[int, ...]
    body: int


class ArrowPart(msgspec.Struct, frozen=True, gc=False):
    """The call after `=>`, in its own space with the item in slot 0.

    `task` is the same call for a worker process, with captured variables in the following slots; None if it must run
    at the leader. See `runtime.task_packing`.
    """

    call: Expression
    space_size: int
    task: Expression | None
    captured: tuple[Load, ...]


class InvokeControl(msgspec.Struct, frozen=True, gc=False):
    """A call of a control activity.

    Attributes:
        arguments: in the order of the form's parameters. An expression for a value or a source, an index into `lazies`
            or `bodies` for a lazy argument or body, None for the arrow or an omitted argument.
        contended: variables that branches share, so that branches touch them one after another, in order.
        owned: the other variables that a branch writes, each as (branch, variable, spaces up, slot).
    """

    activity: Activity
    form: int
    arguments: tuple[Expression | int | None, ...]
    lazies: tuple[Expression, ...]
    bodies: tuple[BodyPart, ...]
    clauses: tuple[ClausePart, ...]
    arrow: ArrowPart | None
    contended: frozenset[int]
    branch_space_size: int
    type: str
    site: int
    span: Span
    owned: tuple[tuple[int, int, int, int], ...] = ()


class Temporary(msgspec.Struct, frozen=True, gc=False):
    """A value computed before the rest of its statement, see `check.shared_variables`."""

    index: int
    type: str


type Expression = (
    Constant
    | Temporary
    | CallSeed
    | Load
    | Convert
    | Operate
    | Logic
    | MemberOf
    | ItemAt
    | MakeArray
    | Invoke
    | InvokeJob
    | RunJob
    | InvokeControl
)


class Store(msgspec.Struct, frozen=True, gc=False):
    """A declaration or assignment. If `value` is None, the variable has no value."""

    variable: int
    hops: int
    slot: int
    value: Expression | None
    span: Span


class Perform(msgspec.Struct, frozen=True, gc=False):
    """A call for effect, composites included."""

    call: Expression
    span: Span


type Statement = Store | Perform


class Block(msgspec.Struct, frozen=True, gc=False):
    """Statements in order."""

    statements: tuple[Statement, ...]


class JobParameter(msgspec.Struct, frozen=True, gc=False):
    """A parameter of a job; `default` counts if `optional`."""

    name: str
    type: str
    optional: bool
    default: Any


class CheckedJob(msgspec.Struct, frozen=True):
    """A job ready to run. Its parameters are the first slots."""

    name: str
    parameters: tuple[JobParameter, ...]
    body: Block
    space_size: int
    results: tuple[tuple[str, int, str], ...]
    """(name, slot, type) of each variable of the outer block."""
    span: Span = (0, 0)


class CallLayout(msgspec.Struct, frozen=True):
    """Where a job's calls differ from their usual places, to suit its devices. It changes the job's records.

    Attributes:
        sent_activities: inline and light activities whose calls are tasks, because a leader lacks their modules.
        split_steps: the source positions of the Grid steps whose calls are scheduled separately, because no single
            device can run them all.
    """

    sent_activities: tuple[str, ...] = ()
    split_steps: tuple[int, ...] = ()


USUAL_LAYOUT = CallLayout()


class CompiledScript(msgspec.Struct, frozen=True, dict=True):
    """All jobs of a source text, checked against an offer. The first job is the entry point.

    Attributes:
        jobs: by name, in source order.
        warnings: findings that do not stop the script.
        text: the source; spans point into it.
    """

    jobs: dict[str, CheckedJob]
    warnings: list[Diagnostic]
    text: str
    filename: str
    offer: Offer
    file_tasks: bool = True
    """False to issue each file access of a Grid item as its own call and to record tables by row, as job records
    of format 1 do."""
    prepared_writes: bool = True
    """False to treat only the items that use an `Activity.prepares_write` that way, as some stored jobs do."""
    layout: CallLayout = USUAL_LAYOUT

    def __reduce__(self) -> tuple[Any, ...]:
        return reduce_script(self.text, self.filename, self.offer.controllers)

    def with_file_tasks(self, enabled: bool, prepared_writes: bool = True) -> CompiledScript:
        """The script with these values of `file_tasks` and `prepared_writes`."""
        if (enabled, prepared_writes) == (self.file_tasks, self.prepared_writes):
            return self
        return msgspec.structs.replace(self, file_tasks=enabled, prepared_writes=prepared_writes)

    def with_layout(self, layout: CallLayout) -> CompiledScript:
        """The script with this `layout`."""
        return self if layout == self.layout else msgspec.structs.replace(self, layout=layout)

    @cached_property
    def names_by_job(self) -> dict[str, tuple[list[str], set[str]]]:
        """The results of `check.job_analysis` for each job that was analysed."""
        return {}

    @cached_property
    def whole_jobs(self) -> dict[str, RunJob | None]:
        """The results of `runtime.job_tasks` for each job that was asked for."""
        return {}

    def line_of(self, span: Span) -> int:
        """The line of a span, counted from 1."""
        return self._lines.locate(span[0])[0]

    @cached_property
    def _lines(self) -> LineIndex:
        return LineIndex(self.text)


Program = CompiledScript
"""Its name in the public API."""
