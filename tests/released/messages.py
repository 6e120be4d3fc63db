"""Forms of all messages that meshwit reads: from peers, from programs that control a peer, and from its own files.

As a script it prints the forms of the installed meshwit. A family begins with `# NAME`: what one decoder reads, one
control route takes, or one control call answers. The lines below have a message each, by its tag, with the types of its
fields in order, or by name where names cross. `=` marks a field that may be missing. Forms inside a message follow it.

Worker processes are of the version of their peer, so their messages may change at will.
"""

from __future__ import annotations

import ast
import contextlib
import importlib
import inspect
import json
import pkgutil
import typing
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any, Final

import msgspec
from msgspec import inspect as forms

import meshwit
from meshwit.peer.control.access import Access
from meshwit.peer.control.server import ControlLimits, ControlServer
from meshwit.peer.control.shared_page import SharedPage

try:
    from meshwit.client.connection.control_client import ControlClient
except ImportError:  # its place up to f2d1104
    ControlClient = importlib.import_module("meshwit.peer.control.client").ControlClient

ONE_VERSION: Final = (
    "meshwit.peer.exec.",
    "meshwit.peer.rates.isolated_benchmark",
    "meshwit.peer.rates.benchmark_process",
    "meshwit.bench.probe_",
    "meshwit.cli.hosting.up_background",
    "meshwit.client.device.background_peer",
    "meshwit.plugins.",
    "meshwit.pycall.",
)
"""Modules whose messages go between processes of one version."""
NOT_MESSAGES: Final = (
    "meshwit.codec._LONG_TUPLES",
    "meshwit.long_messages ",
    "meshwit.peer.control.shared_access dict[",
    "meshwit.peer.control.shared_page dict[",
)
"""Decoders of releases that define no format of their own. With the first two, f2d1104 read ordinary values in chunks.
The others read a link's request as any JSON object, before its route read it in the form that is listed for it."""
DEFAULT: Final = " ="
ROUTE: Final = "/v1/"
WHOLE: Final = "whole"
SAME_BYTES: Final = {"memoryview": "bytes", "bytearray": "bytes", "raw": "any"}

Fields = list[str] | dict[str, str]
Family = dict[str, Fields]


# --- families --------------------------------------------------------------------------------------------------------


def families() -> dict[str, Family]:
    """All families by name."""
    found = dict(control_routes())
    for name, method in inspect.getmembers(ControlClient, inspect.isfunction):
        answer = typing.get_type_hints(method).get("return")
        if name[0] != "_" and answer not in (None, type(None), bool) and not is_iterator(answer):
            found[f"answer of {name}"] = family_of(answer)
    for module in pkgutil.walk_packages(meshwit.__path__, "meshwit."):
        if module.name.startswith(ONE_VERSION) or module.name.endswith("__main__"):
            continue
        loaded = importlib.import_module(module.name)
        found |= {f"{module.name} {name}": family_of(kind) for name, kind in decoded_types(loaded)}
        for name, value in vars(loaded).items():
            for key, decoder in value.items() if isinstance(value, dict) else [("", value)]:
                if type(decoder).__name__ == "_LazyObject":  # by name: the first release has no such class
                    decoder = decoder._make()
                if isinstance(decoder, msgspec.msgpack.Decoder | msgspec.json.Decoder):
                    found[f"{module.name}.{name}{key and f' {key}'}"] = family_of(decoder.type)
    return {name: family for name, family in found.items() if family}


def decoded_types(module: ModuleType) -> Iterator[tuple[str, Any]]:
    """Types that calls of `decode` in a module name, with their text."""
    for call in ast.walk(ast.parse(inspect.getsource(module))):
        if not isinstance(call, ast.Call) or getattr(call.func, "attr", getattr(call.func, "id", "")) != "decode":
            continue
        for given in (*call.args, *(each.value for each in call.keywords)):
            text = ast.unparse(given)
            with contextlib.suppress(NameError, TypeError):  # a variable, not a type
                if isinstance(given, ast.Name | ast.Subscript) and is_type(value := eval(text, vars(module))):
                    yield text, value


def is_type(value: Any) -> bool:
    """True for a message class, or a container of some kind of value."""
    return is_struct(value) or typing.get_origin(value) is not None


def is_iterator(kind: Any) -> bool:
    """True for the type of a stream."""
    return typing.get_origin(kind) is not None and issubclass(typing.get_origin(kind), Iterator)


def control_routes() -> Iterator[tuple[str, Family]]:
    """Routes of the control API, each with the body that it takes."""
    offered: Any = object()
    for route in (
        ControlServer(offered, Path(), jobs=offered)
        ._application(Access(""), SharedPage(Path(), Access(""), ControlLimits()))
        .routes
    ):
        at: Any = route
        around = inspect.getclosurevars(at.endpoint).nonlocals if inspect.isfunction(at.endpoint) else {}
        bodies = [each for each in around.values() if is_struct(each)]
        family = family_of(bodies[0]) if bodies else {}
        for method in sorted(getattr(at, "methods", {"WEBSOCKET"}) - {"HEAD"}):
            yield f"{method} {at.path}", family or {"": {}}


def is_struct(value: Any) -> bool:
    """True for a message class."""
    return isinstance(value, type) and issubclass(value, msgspec.Struct)


def family_of(kind: Any) -> Family:
    """Forms of all messages in a type, and the type itself as `WHOLE` if it is a container."""
    family: Family = {}
    text = type_text(forms.type_info(kind), "", family, ())
    return family | ({WHOLE: [text]} if "[" in text else {})


def type_text(kind: Any, path: str, family: Family, around: tuple[type, ...]) -> str:
    """The name of a type as it crosses; forms of messages in it are added to the family."""

    def text(inner: Any) -> str:
        return type_text(inner, path, family, around)

    match kind:
        case forms.StructType():
            if kind.cls in around:
                return "form around it"
            place = f"{path}/{kind.tag}" if kind.tag is not None else path
            fields = {
                field.encode_name: type_text(
                    field.type,
                    f"{place}.{number if kind.array_like else field.encode_name}",
                    family,
                    (*around, kind.cls),
                )
                + ("" if field.required else DEFAULT)
                for number, field in enumerate(kind.fields)
            }
            family[place] = list(fields.values()) if kind.array_like else fields
            return "form"
        case forms.UnionType(types=types):
            return " | ".join(sorted({text(each) for each in types}))
        case forms.ListType(item_type=item) | forms.VarTupleType(item_type=item) | forms.SetType(item_type=item):
            return f"list[{text(item)}]"
        case forms.FrozenSetType(item_type=item):
            return f"list[{text(item)}]"
        case forms.TupleType(item_types=items):
            return f"tuple[{', '.join(text(each) for each in items)}]"
        case forms.DictType(key_type=key, value_type=value):
            return f"dict[{text(key)}, {text(value)}]"
        case forms.EnumType(cls=cls):
            return f"one of {', '.join(sorted(str(each.value) for each in cls))}"
        case forms.LiteralType(values=values):
            return f"one of {', '.join(sorted(map(str, values)))}"
        case forms.CustomType(cls=cls):
            return cls.__name__
    name = type(kind).__name__.removesuffix("Type").lower()
    return SAME_BYTES.get(name, name)


# --- text ------------------------------------------------------------------------------------------------------------


def surface() -> str:
    """All families as text."""
    found = families()
    lines = []
    for name, family in sorted(found.items()):
        lines += [f"# {name}", *(f"{place} {json.dumps(fields)}" for place, fields in sorted(family.items())), ""]
    return "\n".join(lines)


def read(text: str) -> dict[str, Family]:
    """Families that `surface` gave."""
    found: dict[str, Family] = {}
    for block in filter(None, text.split("\n\n")):
        name, *lines = block.strip("\n").splitlines()
        parts = (line.partition(" ") for line in lines)
        found[name.removeprefix("# ")] = {place: json.loads(fields) for place, _, fields in parts}
    return found


# --- compatibility ---------------------------------------------------------------------------------------------------


def losses(released: str, offered: str) -> list[str]:
    """Messages that one of two versions can no longer read of the other.

    A route is known by its path. Any other family may have another name by now: the one that fits best counts.
    """
    found = []
    now = read(offered)
    for name, family in read(released).items():
        if name.startswith(NOT_MESSAGES):
            continue
        if ROUTE in name and name not in now:
            found.append(f"{name} is gone")
            continue
        candidates = [now[name]] if name in now else [each for other, each in now.items() if ROUTE not in other]
        found += [f"{name}: {each}" for each in min((changes(family, each) for each in candidates), key=len)]
    return found


def changes(before: Family, now: Family) -> list[str]:
    """Messages and fields that are gone or differ, and new fields that older peers do not send."""
    found = []
    for place, fields in before.items():
        if place not in now:
            found.append(f"message {place!r} is gone")
            continue
        old, new = by_place(fields), by_place(now[place])
        for key, kind in old.items():
            if key not in new:
                found.append(f"field {key!r} of {place!r} is gone")
            elif new[key].removesuffix(DEFAULT) != kind.removesuffix(DEFAULT) or (
                DEFAULT in kind and DEFAULT not in new[key]
            ):
                found.append(f"field {key!r} of {place!r} was {kind!r}, is {new[key]!r}")
        found += [
            f"new field {key!r} of {place!r} has no default"
            for key, kind in new.items()
            if key not in old and not kind.endswith(DEFAULT)
        ]
    return found


def by_place(fields: Fields) -> dict[Any, str]:
    """Types by the name or the number of the field."""
    return dict(enumerate(fields)) if isinstance(fields, list) else fields


if __name__ == "__main__":
    print(surface())
