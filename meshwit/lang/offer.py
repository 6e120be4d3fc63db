"""The types, activities and operators that a script can use, as signatures.

The language never sees a controller class. An offer includes the activities whose modules this device lacks, since
other devices may run them; `missing` then says what to install.
"""

import enum
from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from meshwit.lang.hints.controller_hints import Hints, merge_hints
from meshwit.lang.types import OBJECT, CollectionType, ScriptType


class Role(enum.Enum):
    """The kind of a parameter: what it takes from the call."""

    VALUE = "value"
    ENTRY = "entry"
    """A value with a name of its own, `Age: 31`; the activity gets both as an array."""
    LAZY = "lazy"
    """An expression, evaluated each time the activity asks for it: the condition of `While`."""
    EACH = "each"
    """`item in source`."""
    DECLARES = "declares"
    """`Type:name`: a variable that the body can read."""
    BODY = "body"
    ARROW = "arrow"


class Shape(enum.Enum):
    """The syntax of a call."""

    CALL = "call"
    COMPOSITE = "composite"
    TRANSFORM = "transform"
    CLAUSE = "clause"
    """A composite that only continues another one: `Else`, `Catch`."""


class Gives(enum.Enum):
    """A result type that depends on the call.

    An activity may name a script type instead. By default a plain call has its form's return type, and a transform
    returns a collection of its call's results.
    """

    COLLECTION = "collection"
    """The type of the collection that is given: some of its items, or all in another order."""
    ITEM = "item"
    """The type of one item; in a transform, of its call's result for one item."""


class Parameter(msgspec.Struct, frozen=True):
    """One parameter of a form. `rest` takes any number of further positional arguments."""

    name: str
    type: str
    role: Role = Role.VALUE
    optional: bool = False
    default: Any = None
    rest: bool = False


class Form(msgspec.Struct, frozen=True):
    """One way to call an activity. `returns` is None if the call has no value.

    `control`: it is a generator of `lang.control` operations, which the interpreter drives.
    """

    parameters: tuple[Parameter, ...]
    returns: str | None
    shape: Shape = Shape.CALL
    control: bool = False

    def find_parameter(self, name: str | None) -> int | None:
        """The position of a parameter; None if this form has no such parameter."""
        return next((at for at, each in enumerate(self.parameters) if each.name == name), None)


class Clause(msgspec.Struct, frozen=True):
    """A continuation that a composite accepts, in order: `ElseIf` many times, then `Else` once."""

    name: str
    many: bool = False


class Activity(msgspec.Struct, frozen=True):
    """An activity as scripts and schedulers see it.

    Attributes:
        name: dotted.
        forms: the ways to call it; the first that fits is taken.
        controller: the controller that provides it.
        doc: the description for people.
        inline: takes microseconds and has no side effects, so it runs in the leader's own process.
        volatile: its result depends on the time or place, so it is recorded even if inline.
        local: runs on the leader's device.
        seeded: its last argument, if it is not given, is a number that belongs to the place and round of the call.
        once: must never run twice; the intent is recorded before it starts.
        loop: `Break` and `Continue` are allowed in its body.
        inside_loop: allowed only in the body of a loop.
        leaves: the statements after it in its block are never reached.
        leader: a control activity that needs what only the leader of a job has: watchers, other devices, a clock.
        parallel: its bodies run in parallel, one per item, or with `branches` one per statement.
        gives: how the type of its result follows from the call, see `Gives`.
        clauses: the composites that may follow it.
        requires: a requirement expression, or empty.
        timeout_s: limit for one task; None for no limit.
        memory_max_bytes: limit for the worker process that runs a task; None for the device's own.
        effect: called for its effect, so its result may be unused.
        exclusive: at most one at a time on a device.
        cores, memory_bytes: that each task takes on its device; 0 for one core, and for what it happens to need.
        gpus, gpu_memory_bytes, resources: likewise; see `requirements.resources`.
        missing: what to install before it can run on this device, or empty.
        light: takes microseconds if its arguments are small, and has no side effects.
        writes: the parameter that names the file it replaces, or empty.
        reads, computes, deferrable: let a `local` activity be part of a task on any device; see `plugins.activity`.
        runs_program: it runs a command of the user, which has side effects and is not duplicated.
    """

    name: str
    forms: tuple[Form, ...]
    controller: str
    doc: str = ""
    inline: bool = False
    volatile: bool = False
    seeded: bool = False
    local: bool = False
    once: bool = False
    effect: bool = False
    exclusive: bool = False
    cores: int = 0
    memory_bytes: int = 0
    loop: bool = False
    inside_loop: bool = False
    leaves: bool = False
    leader: bool = False
    parallel: bool = False
    branches: bool = False
    gives: Gives | str = ""
    clauses: tuple[Clause, ...] = ()
    requires: str = ""
    timeout_s: float | None = None
    memory_max_bytes: int | None = None
    missing: str = ""
    light: bool = False
    writes: str = ""
    reads: str = ""
    computes: bool = False
    deferrable: bool = False
    runs_program: bool = False
    gpus: int = 0
    gpu_memory_bytes: int = 0
    resources: tuple[tuple[str, int], ...] = ()
    streams: str = ""
    takes_lazy: bool = False
    """The source of a control activity may be a `LazyValue`."""
    prepares_write: bool = False
    """Its task encodes the file that the leader then writes."""
    sees_own_files: bool = False
    """It is `local`, and where its job has saved a file under another name, it finds that version or uses no file."""

    @property
    def takes_sent_files(self) -> bool:
        """True if it can run on any device although it is `local`."""
        return bool(self.reads) or self.deferrable or self.runs_program

    @property
    def only_reads_file(self) -> bool:
        """True if it is `local` just to read one file, so that even a single call can take the file elsewhere."""
        return self.local and bool(self.reads) and not (self.effect or self.once or self.deferrable)

    @property
    def control(self) -> bool:
        """True if only the interpreter can run it, in each of its forms."""
        return all(form.control for form in self.forms)


class Operator(msgspec.Struct, frozen=True):
    """`left symbol right`, evaluated by `apply`, which raises ValueError with the reason, or by calling `activity`."""

    symbol: str
    left: str
    right: str
    returns: str
    apply: Callable[[Any, Any], Any] | None = None
    activity: str = ""


class Offer:
    """Types, activities and operators by name. A plugin registry builds it once; it never changes."""

    controllers: dict[str, object] | None = None
    """The controllers that a pickled script takes along, by reference. It is None if they are the installed ones."""

    def __init__(
        self,
        types: Iterable[ScriptType],
        activities: Iterable[Activity],
        operators: Iterable[Operator],
        implementations: dict[tuple[str, int], Callable[..., Any]],
        aliases: dict[str, str] | None = None,
        hints: Iterable[Hints] = (),
    ) -> None:
        self.hints = merge_hints(hints)
        self.types: dict[str, ScriptType] = {}
        for base in types:
            for kind in (base, CollectionType(base)) if base.collection else (base,):
                for name in (kind.name, *kind.aliases):
                    self.types[name] = kind
        self.activities = {activity.name: activity for activity in activities}
        for alias, name in (aliases or {}).items():
            self.activities.setdefault(alias, self.activities[name])
        self.operators = {(op.symbol, op.left, op.right): op for op in operators}
        self._implementations = implementations
        self._assignable: dict[tuple[str, str], bool] = {}

    def implementation(self, activity: str, form: int) -> Callable[..., Any] | None:
        """The Python callable behind a form, or None if this process has none."""
        return self._implementations.get((activity, form))

    def type(self, name: str) -> ScriptType:
        """The type of that name or alias; KeyError if there is none."""
        return self.types[name]

    def collection_of(self, element: str | None) -> str:
        """The name of the collection for results of type `element`; `Array` if there is none."""
        name = f"{element}Collection"
        return name if name in self.types else "Array"

    def widens(self, source: str, target: str) -> bool:
        """True if every value of `source` is a value of `target`, or converts to one without loss."""
        if source == target or target == OBJECT:
            return True
        return source in self.types[target].widens_from or target in self.types[source].widens_to

    def assignable(self, source: str, target: str) -> bool:
        """True if a `source` may be given for a `target`; the value may still be checked when the job runs."""
        key = (source, target)
        answer = self._assignable.get(key)
        if answer is None:
            answer = self._assignable[key] = self._is_assignable(source, target)
        return answer

    def _is_assignable(self, source: str, target: str) -> bool:
        if source == OBJECT or self.widens(source, target):
            return True
        given, wanted = self.types[source], self.types[target]
        if isinstance(wanted, CollectionType):
            if source == "Array":
                return True
            return isinstance(given, CollectionType) and self.assignable(
                given.element or OBJECT, wanted.element or OBJECT
            )
        return target == "Array" and isinstance(given, CollectionType)

    def operator(self, symbol: str, left: str, right: str) -> Operator | None:
        """The operator for exactly these types; all collections share those of `Array`."""
        found = self.operators.get((symbol, left, right))
        if found is None and all(
            isinstance(self.types.get(side), CollectionType) for side in {left, right} - {"Array"}
        ):
            found = self.operators.get((symbol, "Array", "Array"))
        return found

    def type_of(self, value: object) -> ScriptType:
        """The script type of a value, found from its Python class; for `Object` operands."""
        match value:
            case bool():
                return self.types["Bool"]
            case int():
                for name in ("Int", "Long", "ULong"):
                    if self.types[name].holds(value):
                        return self.types[name]
            case float():
                return self.types["Double"]
            case str():
                return self.types["String"]
            case list():
                return self.types["Array"]
            case tuple():
                return self.types["Tuple"]
            case dict() if self.types["Map"].holds(value):
                return self.types["Map"]
        for kind in self.types.values():
            if kind.name != OBJECT and not isinstance(kind, CollectionType) and kind.holds(value):
                return kind
        return self.types[OBJECT]


def reads_table(activity: Activity) -> bool:
    """True if an activity returns rows from the job's files; it may return them by column."""
    return activity.local and not activity.effect and any(form.returns == "MapCollection" for form in activity.forms)
