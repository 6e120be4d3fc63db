"""Script equivalents of names from other languages: `print`, `sqrt`, `append`.

Suggestions come from what is available here, so hints list only names that differ: `sqrt(x)` and `text.upper()`
find `Math.Sqrt` and `Text.Upper` by suffix and argument type.
"""

from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

from meshwit.lang.check.overload_resolution import describe_form
from meshwit.lang.offer import Activity, Form, Offer, Role, Shape
from meshwit.lang.types import CollectionType

CONSTRUCTORS = "parse tryparse from valueof convert new create cast"
"""Method names that map to a type's constructor: `Int.Parse(text)` is `Int(text)`."""

TYPES = {
    "String": "string str text char varchar",
    "Bool": "bool boolean",
    "Int": "int integer int32",
    "Long": "long int64 bigint",
    "Float": "float",
    "Double": "double number real float64 numeric",
    "Decimal": "decimal",
    "Array": "list array tuple set",
    "Map": "map dict dictionary hash hashmap record struct json",
    "DateTime": "date time timestamp datetime",
    "Object": "any var let auto dynamic const",
    "MapCollection": "table dataframe rows",
    "Blob": "bytes file buffer binary",
}
"""Names by equivalent type."""


_SHAPES = (Shape.CALL, Shape.TRANSFORM, Shape.COMPOSITE, Shape.CLAUSE)


class Subject(NamedTuple):
    """What an unknown activity is called with: `xs` in `xs.sort()` and `sort(xs)`; `type` is empty if it is unknown."""

    text: str = "items"
    type: str = ""


def activity_for(name: str, subject: Subject, offer: Offer, *, method: bool) -> tuple[str, str]:
    """A replacement for an unknown activity, and an explanation; empty if none is known.

    Args:
        name: as written, without the receiver.
        subject: the receiver or first argument.
        method: it uses method syntax: `xs.sort()`.
    """
    before, _, last = name.casefold().replace("_", "").rpartition(".")
    for member in ("Count", "Length") if last in ("len", "length", "size", "count") else ():
        if member in offer.types[subject.type or "Array"].members:
            return f"{subject.text}.{member}", ""
    for (wanted, rewrite), names in offer.hints.rewrites.items():
        if last in names.split() and _is_like(subject.type, wanted, offer):
            return rewrite.format("x" if wanted == "Double" and not subject.type else subject.text), ""
    type = type_for(before, offer)
    if last in CONSTRUCTORS.split() and type in offer.activities:
        return f"{type}({subject.text})", ""
    both = last + before  # `csv.read` is `readcsv`
    if advice := next(_find_equivalents(offer.hints.advice, last), "") or next(
        _find_equivalents(offer.hints.advice, both), ""
    ):
        return "", advice
    elsewhere = list(_find_equivalents(offer.hints.synonyms, both)) or list(
        _find_equivalents(offer.hints.synonyms, last)
    )
    found = [*elsewhere, *(each for each in offer.activities if _last_part(each) == last)]
    found.sort(key=lambda each: each.rpartition(".")[0].casefold() != before)
    for type in (subject.type,) if method else (subject.type, ""):
        for candidate in found:
            activity = offer.activities.get(candidate)
            if activity and (form := _form_for(activity, type, offer)):
                only_named = not method and candidate not in elsewhere  # its arguments are probably right
                if only_named and not type and before not in ("", candidate.rpartition(".")[0].casefold()):
                    continue  # `Http.Get` is not `Map.Get`
                return candidate if only_named else _format_call(candidate, form, subject, method=method), ""
    return "", ""


def type_for(name: str, offer: Offer) -> str:
    """The script type for another language's type name; empty if unknown."""
    same = (each for each in offer.types if each.casefold() == name.casefold())
    return next(same, "") or next(
        (each for each in _find_equivalents(TYPES, name.casefold()) if each in offer.types), ""
    )


def plain_type_for(name: str) -> str:
    """The script type for another language's type name, or the name itself."""
    return next(_find_equivalents(TYPES, name), name)


def value_for(name: str, offer: Offer) -> str:
    """The equivalent of another language's constant: `Math.Pi()` for `pi`; empty if unknown."""
    word = name.casefold()
    if word in ("na", "nan", "missing", "nothing", "empty"):
        return "NULL"
    return next((f"{each}()" for each in _without_parameters(offer) if word in (each.casefold(), _last_part(each))), "")


@lru_cache(maxsize=1)
def _without_parameters(offer: Offer) -> list[str]:
    return [name for name, each in offer.activities.items() if any(not form.parameters for form in each.forms)]


def _last_part(name: str) -> str:
    return name.rpartition(".")[2].casefold()


def _find_equivalents(table: dict[str, str], word: str) -> Iterator[str]:
    return (meant for meant, words in table.items() if word in words.split())


def _is_like(type: str, wanted: str, offer: Offer) -> bool:
    """Compare types, with `Double` for any number and `Array` for any collection. An unknown type may be either."""
    if wanted == "Double":
        return not type or ("%", type, type) in offer.operators
    kind = offer.types[type or "Array"]
    return kind.name == wanted or (wanted == "Array" and isinstance(kind, CollectionType))


def _form_for(activity: Activity, type: str, offer: Offer) -> Form | None:
    """The first form that takes a value of the type, the shortest kind of call first."""
    forms = sorted(activity.forms, key=lambda form: _SHAPES.index(form.shape))
    return next((form for form in forms if _accepts(form, type, offer)), None)


def _accepts(form: Form, type: str, offer: Offer) -> bool:
    taken = [one for one in form.parameters if one.role in (Role.VALUE, Role.LAZY, Role.EACH)]
    if not type or not taken:
        return True
    each = any(one.role is Role.EACH for one in taken)
    return offer.types[type].element is not None if each else offer.assignable(type, taken[0].type)


def _format_call(name: str, form: Form, subject: Subject, *, method: bool) -> str:
    """Format a call in script syntax."""
    match form.shape:
        case Shape.CALL:
            needed = [one.name for one in form.parameters if not one.optional]
            return f"{name}({', '.join([subject.text, *needed[1:]] if method else needed)})"
        case Shape.TRANSFORM:
            return f"{name}(x in {subject.text}) => …"
    return describe_form(name, form)
