"""The controller SDK: a controller is a class, an activity is one of its methods.

    class Primes(Controller):
        '''Prime numbers.'''

        @activity
        def Count(self, start: Int, stop: Int) -> Int:
            '''The number of primes in [start, stop).'''
            ...

adds `Primes.Count` to every script. Types come from the annotations, the documentation from the docstrings.
A name declared twice in one controller makes two forms of one activity.
"""

import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, ClassVar, overload

import msgspec

from meshwit.extras import EXTRAS, install_command
from meshwit.lang.hints.controller_hints import Hints
from meshwit.lang.offer import Activity, Form, Gives, Operator, Parameter, Role, Shape
from meshwit.lang.types import ScriptType
from meshwit.lazy import is_installed
from meshwit.plugins.annotations import Script, Takes, read_annotation
from meshwit.plugins.context import Context
from meshwit.plugins.requires import expressions_of, join_expressions
from meshwit.requirements.resources import NamedResources, parse_resources


class Declared(msgspec.Struct, frozen=True):
    """The options of a decorator, stored on the method."""

    name: str = ""
    aliases: tuple[str, ...] = ()
    properties: dict[str, Any] = {}
    operator: str = ""
    work: Callable[..., float] | None = None
    benchmark: Callable[[], Sequence[Any]] | None = None
    clause: bool = False
    prepare: Callable[..., Sequence[Any]] | None = None
    copy_arguments: bool = True
    calls_function: bool = False


@overload
def activity[F: Callable[..., Any]](function: F, /) -> F: ...
@overload
def activity[F: Callable[..., Any]](
    *,
    name: str = "",
    aliases: tuple[str, ...] = (),
    inline: bool = False,
    light: bool = False,
    volatile: bool = False,
    seeded: bool = False,
    local: bool = False,
    once: bool = False,
    effect: bool = False,
    writes: str = "",
    reads: str = "",
    streams: str = "",
    computes: bool = False,
    deferrable: bool = False,
    sees_own_files: bool = False,
    prepare: Callable[..., Sequence[Any]] | None = None,
    runs_program: bool = False,
    exclusive: bool = False,
    cores: int = 0,
    memory_bytes: int = 0,
    gpus: int = 0,
    gpu_memory_bytes: int = 0,
    resources: NamedResources = (),
    requires: str = "",
    timeout_s: float | None = None,
    memory_max_bytes: int | None = None,
    operator: str = "",
    gives: Gives | str = "",
    work: Callable[..., float] | None = None,
    benchmark: Callable[[], Sequence[Any]] | None = None,
    copy_arguments: bool = True,
    calls_function: bool = False,
) -> Callable[[F], F]: ...
def activity(function: Any = None, /, **options: Any) -> Any:
    """Makes a method an activity.

    Args:
        function: the method, if the decorator has no parentheses.
        options: any of
            name: as scripts write it, instead of `<Controller>.<method>`;
            aliases: further names;
            inline: takes microseconds and has no side effects, so it runs in the leader's process;
            light: does so if its arguments are a few numbers, or arrays of them, and runs there only then;
            volatile: the result depends on the time or place;
            seeded: the last parameter, an optional Int, gets a number of its own for each call, the same on every run;
            local: runs on the leader's device;
            once: must never run twice;
            effect: called for its effect, so its result may be unused (the path of a written file);
            writes: the parameter that names the file it replaces, so that parallel items cannot write the same one;
            reads: the parameter that names the only file that a `local` activity opens; a Grid step can then run it
                on any device, where `Context.inside_roots` returns a copy of that file;
            streams: a collection parameter that it only iterates over; its items may then be decoded one at a time;
            computes: it does enough work on that file to be worth sending, even with no other activity in the task;
            deferrable: it only `writes` its arguments and returns the path or nothing, so the leader can do that for a
                task;
            prepare: for a `deferrable` activity, takes a `Context` and the arguments in the task, and returns arguments
                that write the same file with less work, such as an encoded image;
            sees_own_files: reserved for the built-in controllers, see `Activity`;
            runs_program: reserved for the Program controller;
            exclusive: at most one at a time on a device, for code that is not parallel safe;
            cores, memory_bytes: that a task takes: a device runs no more at a time than fit; `ALL_CORES` for a program
                that uses all that the device gives, see `Context.cores`;
            gpus, gpu_memory_bytes, resources: likewise whole GPUs, a part of one, and named resources: `{"matlab": 1}`;
            requires: a requirement expression, `"gpu.cuda and memory >= 8GiB"`;
            timeout_s, memory_max_bytes: limits for one task;
            operator: `"+"`, so that `a + b` calls it;
            gives: for activities on any collection: `Gives.COLLECTION` if the result has its type, `Gives.ITEM` if it
                has the type of its items;
            work: takes the arguments, and estimates the work of one call in any unit, to start long calls first;
            benchmark: gives the arguments of one standard call, to measure a device;
            copy_arguments: False promises that it never changes its arguments, so that calls can share them;
            calls_function: reserved for the Python controller. It returns the result of any function, which a Python
                caller gets unconverted.
    """

    def note[F: Callable[..., Any]](method: F) -> F:
        given = dict(options)
        keys = "name", "aliases", "operator", "work", "benchmark", "prepare", "copy_arguments", "calls_function"
        own = {key: given.pop(key) for key in keys if key in given}
        method.__activity__ = Declared(properties=given, **own)  # type: ignore[attr-defined]
        return method

    return note if function is None else note(function)


def composite[F: Callable[..., Any]](
    *, name: str = "", aliases: tuple[str, ...] = (), **properties: Any
) -> Callable[[F], F]:
    """Makes a generator method a control activity, which yields `meshwit.lang.control` operations.

    Args:
        name: as scripts write it.
        aliases: further names.
        properties: `loop`, `inside_loop`, `leaves`, `leader`, `parallel`, `branches`, `gives`, `clauses` of `Activity`.
    """

    def note(method: F) -> F:
        method.__activity__ = Declared(name, aliases, {**properties, "control": True})  # type: ignore[attr-defined]
        return method

    return note


def clause[F: Callable[..., Any]](*, name: str = "") -> Callable[[F], F]:
    """Makes a method the signature of a clause such as `Else`, which the composite before it runs."""

    def note(method: F) -> F:
        method.__activity__ = Declared(name, properties={"control": True}, clause=True)  # type: ignore[attr-defined]
        return method

    return note


class Controller:
    """Base of all controllers. Attributes are declared on the class.

    Attributes:
        prefix: the part before the dot in the names of its activities; the class name by default, `""` for none.
        types: its script types.
        operators: operators of those types that the leader evaluates itself.
        modules: import names that its activities need. Only the devices that run them must have these.
        extra: the extra of the distribution that installs them.
        distribution: the distribution to install; meshwit itself for the controllers that ship with it.
        script_hints: suggestions for scripts that call its activities incorrectly.
    """

    prefix: ClassVar[str | None] = None
    types: ClassVar[Sequence[ScriptType]] = ()
    operators: ClassVar[Sequence[Operator]] = ()
    modules: ClassVar[Sequence[str]] = ()
    extra: ClassVar[str] = ""
    distribution: ClassVar[str] = "meshwit"
    script_hints: ClassVar[Hints] = Hints()

    def declared(self) -> Iterator[tuple[Callable[..., Any], Declared]]:
        """Every form of an activity with its bound method. Override it to add forms made in a loop."""
        for member in dir(type(self)):
            method = getattr(type(self), member)
            note = getattr(method, "__activity__", None)
            if note is not None:
                yield getattr(self, member), note

    @classmethod
    def missing(cls) -> str:
        """The command that installs missing modules, or empty."""
        if all(is_installed(module) for module in cls.modules):
            return ""
        if cls.extra and cls.distribution != "meshwit":
            return f"pip install '{cls.distribution}[{cls.extra}]'"
        return install_command(cls.extra) if cls.extra in EXTRAS else f"pip install {' '.join(cls.modules)}"

    @classmethod
    def found_here(cls) -> Mapping[str, bool | int | str] | None:
        """The capabilities detected on this device, such as `{"blender": "5.0.1"}` for a program.

        None if this device cannot run the activities. Scripts can still call them, and other devices run them.
        """
        return {}


class Implementation(msgspec.Struct, frozen=True):
    """The Python function of one form."""

    function: Callable[..., Any]
    context_at: int | None
    returns: str | None
    work: Callable[..., float] | None = None
    benchmark: Callable[[], Sequence[Any]] | None = None
    prepare: Callable[..., Sequence[Any]] | None = None
    copy_arguments: bool = True
    calls_function: bool = False

    @property
    def takes_context(self) -> bool:
        """True if one of its parameters is a `Context`."""
        return self.context_at is not None


def read_controller(
    controller: Controller,
) -> tuple[list[Activity], dict[tuple[str, int], Implementation], dict[str, str], dict[str, str]]:
    """The activities of a controller, with the function of each form, aliases and operators.

    Returns:
        activities; (name, form index) -> implementation; alias -> name; "symbol left right" -> activity name.

    Raises:
        TypeError: an annotation is missing or unknown to the language, or a requirement cannot be read.
    """
    cls = type(controller)
    prefix = cls.__name__ if cls.prefix is None else cls.prefix
    missing = cls.missing()
    activities: dict[str, Activity] = {}
    implementations: dict[tuple[str, int], Implementation] = {}
    aliases: dict[str, str] = {}
    operators: dict[str, str] = {}
    required: dict[str, list[str]] = {}
    for method, note in sorted(controller.declared(), key=lambda pair: _line(pair[0])):
        name = note.name or (f"{prefix}.{method.__name__}" if prefix else method.__name__)
        form, context_at = read_form(method, note)
        if context_at is not None and note.properties.get("inline") and note.properties.get("volatile"):
            raise TypeError(f"{method.__qualname__}: an activity that is inline and volatile can take no Context")
        earlier = activities.get(name)
        properties = {key: value for key, value in note.properties.items() if value not in (None, "", False, ())}
        properties.pop("control", None)  # belongs to the form
        _check_resources(name, properties)
        names = {each.name for each in form.parameters}
        if {"local", "effect"} <= properties.keys() and names & {"path", "target"} == {"path"}:
            properties.setdefault("writes", note.properties.get("writes", "path"))  # as before `writes` existed
        for option in ("writes", "streams"):
            if properties.get(option) and properties[option] not in names:
                raise TypeError(f"{method.__qualname__}: `{option}` must name one of its parameters")
        if note.prepare is not None:
            if not properties.get("deferrable"):
                raise TypeError(f"{method.__qualname__}: `prepare` needs `deferrable=True`")
            properties["prepares_write"] = True
        if earlier is None:
            doc = inspect.getdoc(method) or ""
            made = Activity(
                name, (form,), f"{cls.__module__}:{cls.__qualname__}", doc=doc, missing=missing, **properties
            )
        else:
            made = msgspec.structs.replace(earlier, forms=(*earlier.forms, form), **properties)
        activities[name] = made
        required.setdefault(name, []).extend((note.properties.get("requires", ""), *expressions_of(method)))
        index = len(made.forms) - 1
        implementations[name, index] = Implementation(
            method,
            context_at,
            form.returns,
            note.work,
            note.benchmark,
            note.prepare,
            note.copy_arguments,
            note.calls_function,
        )
        aliases.update(dict.fromkeys(note.aliases, name))
        if note.operator:
            left, right = form.parameters[0].type, form.parameters[1].type
            operators[f"{note.operator} {left} {right}"] = name
    of_all = expressions_of(cls)
    found = [_add_requirements(made, required[name], of_all) for name, made in activities.items()]
    return found, implementations, aliases, operators


def _check_resources(name: str, properties: dict[str, Any]) -> None:
    """Validate and normalize an activity's resources. Raises TypeError."""
    keys = "gpus", "gpu_memory_bytes", "resources"
    if properties.keys() & keys:
        try:
            taken = parse_resources(0, 0, *map(properties.get, keys, (0, 0, ())))
        except ValueError as reason:
            raise TypeError(f"{name}: {reason}") from None
        properties.update(gpus=taken.gpus, gpu_memory_bytes=taken.gpu_memory_bytes, resources=taken.named)


def _add_requirements(made: Activity, own: Sequence[str], of_all: Sequence[str]) -> Activity:
    """The activity with its own requirements and those of its controller. Raises TypeError."""
    if made.inline or made.control:
        if any(own):
            raise TypeError(f"{made.name}: it runs in the leader's own process, so it can require nothing of a peer")
        return made
    return msgspec.structs.replace(made, requires=join_expressions(made.name, (*of_all, *own)))


def _line(method: Callable[..., Any]) -> int:
    code = getattr(inspect.unwrap(method), "__code__", None)
    return code.co_firstlineno if code is not None else 0


def read_form(method: Callable[..., Any], note: Declared) -> tuple[Form, int | None]:
    """The form that a method's signature describes, and which parameter takes the `Context`. Raises TypeError."""
    control = bool(note.properties.get("control"))
    if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method):
        raise TypeError(f"{method.__qualname__}: an activity cannot be `async`: write `def`, and `asyncio.run` inside")
    try:
        signature, hints = _signature(method)
    except NameError as reason:
        raise TypeError(f"{method.__qualname__}: an annotation cannot be read: {reason}") from None
    parameters: list[Parameter] = []
    context_at: int | None = None
    roles: set[Role] = set()
    for position, given in enumerate(signature.parameters.values()):
        if hints[given.name] is Context:
            context_at = position
            continue
        if hints[given.name] is inspect.Parameter.empty:
            raise TypeError(f"{method.__qualname__}: parameter `{given.name}` has no annotation")
        if control and given.name == "clauses":
            continue
        mark = _read(method, hints[given.name], given.name)
        if mark is None:
            raise TypeError(f"{method.__qualname__}: parameter `{given.name}` is annotated as None")
        optional = given.default is not inspect.Parameter.empty
        rest = given.kind is inspect.Parameter.VAR_POSITIONAL
        role = mark.role if isinstance(mark, Takes) else Role.VALUE
        roles.add(role)
        kind = mark.type if isinstance(mark, Takes) else mark.name
        default = given.default if optional else None
        parameters.append(Parameter(given.name, kind, role, optional, default, rest))
    returns: str | None = None
    if not control:
        if hints["return"] is inspect.Signature.empty:
            raise TypeError(f"{method.__qualname__}: the result has no annotation; write `-> None` if there is none")
        result = _read(method, hints["return"])
        returns = result.name if isinstance(result, Script) else None
    shape = Shape.TRANSFORM if Role.ARROW in roles else Shape.COMPOSITE if Role.BODY in roles else Shape.CALL
    if note.clause:
        shape = Shape.CLAUSE
    return Form(tuple(parameters), returns, shape, control), context_at


def _signature(method: Callable[..., Any]) -> tuple[inspect.Signature, dict[str, Any]]:
    """The signature and its evaluated annotations. Raises NameError."""
    signature = inspect.signature(method, eval_str=True)
    hints = {name: one.annotation for name, one in signature.parameters.items()}
    hints["return"] = signature.return_annotation
    return signature, hints


def _read(method: Callable[..., Any], annotation: Any, parameter: str = "") -> Script | Takes | None:
    try:
        return read_annotation(annotation, result=not parameter)
    except TypeError as reason:
        what = f"parameter `{parameter}`" if parameter else "the result"
        raise TypeError(f"{method.__qualname__}: {what}: {reason}") from None
