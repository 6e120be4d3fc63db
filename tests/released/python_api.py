"""The Python names that the manual shows, a line each, and calls that a later version no longer takes.

As a script it prints the lines of the installed meshwit. A line is a module, a name in it, a function or method with
its signature, or `CLASS is a BASE`.
"""

import annotationlib
import ast
import dis
import enum
import importlib
import inspect
from collections.abc import Iterator, Mapping
from types import ModuleType
from typing import Any, Final, ParamSpec, TypeVar

MODULES: Final = (
    "meshwit",
    "meshwit.aio",
    "meshwit.control",
    "meshwit.lang.control",
    "meshwit.lazy",
    "meshwit.plugins",
    "meshwit.plugins.annotations",
    "meshwit.plugins.matrices",
    "meshwit.plugins.programs",
    "meshwit.plugins.structs",
    "meshwit.testing",
)
"""Those that the manual shows."""
PROTOCOL_METHODS: Final = (
    "__call__",
    "__contains__",
    "__enter__",
    "__exit__",
    "__getitem__",
    "__iter__",
    "__len__",
)
"""Special methods that syntax calls; all other names with an underscore in front are private."""
IS_A: Final = " is a "
UNKNOWN: Final = "(...)"
"""The signature of a class that Python cannot tell, as of most exceptions."""

ANY_NAME: Final = "any_name"
"""Of an argument that only `**` takes."""
KINDS: Final = (
    inspect.Parameter.POSITIONAL_ONLY,
    inspect.Parameter.POSITIONAL_OR_KEYWORD,
    inspect.Parameter.VAR_POSITIONAL,
    inspect.Parameter.KEYWORD_ONLY,
    inspect.Parameter.VAR_KEYWORD,
)

Call = tuple[tuple[str, ...], dict[str, str]]


# --- names -----------------------------------------------------------------------------------------------------------


def surface() -> str:
    """Lines of all modules."""
    lines: set[str] = set()
    for name in MODULES:
        module = importlib.import_module(name)
        lines.add(name)
        for member in exported_names(module):
            lines.update(described(f"{name}.{member}", getattr(module, member)))
    return "\n".join(sorted(lines))


def exported_names(module: ModuleType) -> list[str]:
    """`__all__`, or the public names that the module itself defines. Type variables are for type checkers alone."""
    if (listed := getattr(module, "__all__", None)) is not None:
        return list(listed)
    names: set[str] = set()
    for node in ast.parse(inspect.getsource(module)).body:
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                names.add(name)
            case ast.AnnAssign(target=ast.Name(id=name)):
                names.add(name)
            case ast.Assign(targets=targets):
                names |= {target.id for target in targets if isinstance(target, ast.Name)}
    return [name for name in names if name[0] != "_" and not isinstance(getattr(module, name), TypeVar | ParamSpec)]


def described(path: str, value: Any) -> Iterator[str]:
    """Lines of one name: a class comes with its public bases and members, inherited ones included."""
    if not inspect.isclass(value):
        yield path + (signature_text(value) if inspect.isroutine(value) else "")
        return
    yield path + ("" if issubclass(value, enum.Enum) else signature_text(value))
    for base in value.__mro__[1:-1]:
        if base.__name__[0] != "_":
            # The home of a base may move: only bases from outside are named with it.
            ours = base.__module__.partition(".")[0] == "meshwit"
            yield f"{path}{IS_A}{base.__name__ if ours else f'{base.__module__}.{base.__qualname__}'}"
    for name in sorted(member_names(value)):
        static = inspect.getattr_static(value, name, None)
        member = getattr(value, name) if isinstance(static, staticmethod | classmethod) else static
        callable_member = inspect.isroutine(member) and not isinstance(member, enum.Enum)
        yield f"{path}.{name}" + (signature_text(member) if callable_member else "")


def member_names(cls: type) -> set[str]:
    """Public attributes and methods that classes of meshwit define, those that `__init__` sets included."""
    names: set[str] = set()
    for base in cls.__mro__:
        if base.__module__.partition(".")[0] == "meshwit":
            names |= {*vars(base), *annotationlib.get_annotations(base, format=annotationlib.Format.STRING)}
            if inspect.isfunction(init := vars(base).get("__init__")):
                names |= {each.argval for each in dis.get_instructions(init) if each.opname == "STORE_ATTR"}
    return {name for name in names if name[0] != "_" or name in PROTOCOL_METHODS}


def signature_text(called: Any) -> str:
    """Parameters without annotations; a default that is no literal is `...`."""
    try:
        signature = inspect.signature(called)
    except TypeError, ValueError:
        return UNKNOWN
    shown = [
        parameter.replace(
            annotation=parameter.empty, default=parameter.default if is_literal(parameter.default) else ...
        )
        if parameter.default is not parameter.empty
        else parameter.replace(annotation=parameter.empty)
        for parameter in signature.parameters.values()
    ]
    return str(inspect.Signature(shown)).replace("Ellipsis", "...")


def is_literal(value: Any) -> bool:
    """True if the text of the value is Python that gives it again."""
    try:
        ast.literal_eval(repr(value))
    except SyntaxError, ValueError:
        return False
    return True


# --- compatibility ---------------------------------------------------------------------------------------------------


def losses(released: str, offered: str) -> list[str]:
    """Names that are gone, and functions that refuse a call that they took before."""
    now = dict(split(line) for line in offered.splitlines())
    found = []
    for line in released.splitlines():
        path, before = split(line)
        if path not in now:
            found.append(f"{path} is gone")
        elif before and not now[path]:
            found.append(f"{path} can no longer be called")
        elif before and UNKNOWN not in (before, now[path]):
            found += [f"{path}{before}: {reason}" for reason in refused_calls(parsed(before), parsed(now[path]))]
    return found


def split(line: str) -> tuple[str, str]:
    """The name, and its signature or an empty text."""
    path, bracket, rest = line.partition("(")
    return path, bracket + rest


def parsed(text: str) -> inspect.Signature:
    """The signature that a line shows."""
    scope: dict[str, Any] = {}
    exec(f"def called{text}: pass", scope)
    return inspect.signature(scope["called"])


def refused_calls(before: inspect.Signature, now: inspect.Signature) -> list[str]:
    """Reasons why calls that fit one signature do not fit the other, or reach other parameters."""
    reasons: dict[str, None] = {}
    for args, kwargs in calls(before.parameters):
        try:
            bound = now.bind(*args, **kwargs).arguments
        except TypeError as reason:
            reasons[str(reason)] = None
            continue
        reasons |= {f"{name!r} is no parameter any more": None for name in kwargs if name not in (*bound, ANY_NAME)}
        for name in args:
            old = before.parameters.get(name)
            by_name = old is not None and old.kind is old.POSITIONAL_OR_KEYWORD
            if by_name and name in now.parameters and bound.get(name) != name:
                reasons[f"argument {name!r} has another position"] = None
    return list(reasons)


def calls(parameters: Mapping[str, inspect.Parameter]) -> Iterator[Call]:
    """Calls that together use each parameter in each way that it allows; the value of each argument is its name."""
    kinds = {kind: [each for each in parameters.values() if each.kind is kind] for kind in KINDS}
    only = kinds[inspect.Parameter.POSITIONAL_ONLY]
    either = kinds[inspect.Parameter.POSITIONAL_OR_KEYWORD]
    named = kinds[inspect.Parameter.KEYWORD_ONLY]
    places = tuple(each.name for each in (*only, *either))
    needed = sum(each.default is each.empty for each in (*only, *either))
    required = {each.name: each.name for each in named if each.default is each.empty}
    for count in range(needed, len(places) + 1):
        yield places[:count], required
    yield places[: len(only)], required | {each.name: each.name for each in either}
    for parameter in named:
        yield places[:needed], required | {parameter.name: parameter.name}
    if kinds[inspect.Parameter.VAR_POSITIONAL]:
        yield (*places, "one more"), required
    if kinds[inspect.Parameter.VAR_KEYWORD]:
        yield places[:needed], required | {ANY_NAME: ANY_NAME}


if __name__ == "__main__":
    print(surface())
