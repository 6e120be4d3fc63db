"""Hints that a controller declares for its activities, so that the checker needs to know none by name."""

from collections.abc import Callable, Iterable, Sequence

import msgspec


class Given(msgspec.Struct, frozen=True):
    """An argument of a call.

    Attributes:
        name: empty if it is positional.
        text: its source.
        literal: its value; None unless it is a literal.
        fits: returns True for the types that accept it.
    """

    name: str
    text: str
    literal: object
    fits: Callable[[str], bool]


class Advice(msgspec.Struct, frozen=True, gc=False):
    """A suggested call, with a reason if it replaces all argument errors."""

    help: str
    reason: str = ""


class Hints(msgspec.Struct, frozen=True):
    """Help for scripts with errors. Names from other languages are lowercase and separated by spaces.

    Attributes:
        synonyms: such names, by the equivalent activity.
        rewrites: such names, by a type and the equivalent expression for its value `{0}`.
        advice: such names, by a sentence on what to do instead.
        readers: the activity that reads a file as a type, by that type, unless it is `<Type>.Open`.
        fixes: by activity, a function that suggests a fix for arguments that do not fit.
        templates: help for too many arguments, by activity, or for a wrong type, by `Activity.parameter`. `{all}` is
            the arguments as a list, and `{joined}` as one string.
        checks: by activity, a function that gets the leading positional arguments, with None for those that are not
            literals. It raises ValueError if the call is certain to fail.
    """

    synonyms: dict[str, str] = {}
    rewrites: dict[tuple[str, str], str] = {}
    advice: dict[str, str] = {}
    readers: dict[str, str] = {}
    fixes: dict[str, Callable[[Sequence[Given]], Advice | None]] = {}
    templates: dict[str, str] = {}
    checks: dict[str, Callable[[Sequence[object]], object]] = {}


def merge_hints(parts: Iterable[Hints]) -> Hints:
    """Combine the hints of several controllers."""
    merged = Hints()
    for part in parts:
        for name in Hints.__struct_fields__:
            getattr(merged, name).update(getattr(part, name))
    return merged
