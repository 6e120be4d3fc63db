"""Script equivalents of names from other languages: `print`, `sqrt`, `append`.

Suggestions come from what is available here, so the tables list only names that differ: `sqrt(x)` and `text.upper()`
find `Math.Sqrt` and `Text.Upper` by suffix and argument type.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

from meshwit.lang.check.argument_fitting import describe_form
from meshwit.lang.offer import Activity, Form, Offer, Role, Shape
from meshwit.lang.types import CollectionType

ACTIVITIES = {
    "Trace": "print println printf echo puts write writeline log say show display alert output fmt",
    "Pause": "sleep wait",
    "Int.Range": "range xrange arange sequence seq",
    "ForEach": "for foreach map select",
    "Grid.ForEach": "for map select pmap parallelmap",
    "Parallel.ForEach": "for",
    "ElseIf": "elif elsif elseif",
    "Catch": "except rescue",
    "Transform.Sort": "sorted orderby sortby order",
    "Transform.Filter": "where findall grep",
    "Transform.Distinct": "unique uniq set toset",
    "Transform.Average": "mean avg",
    "Transform.Deviation": "sd std stdev stddev standarddeviation",
    "Matrix.MultiplyValues": "hadamard elementwise times",
    "Matrix.Inverse": "inv minverse solve",
    "Transform.Flatten": "flat flatmap selectmany",
    "Transform.Reverse": "reversed",
    "Transform.Take": "limit slice",
    "Transform.Skip": "drop",
    "Transform.With": "set put update replace setitem splice",
    "Transform.IndexOf": "index find findindex",
    "Transform.Contains": "includes has in",
    "Map.Names": "keys",
    "Map.Get": "getordefault",
    "Map.Contains": "haskey containskey has",
    "Map.Without": "remove delete pop",
    "Text.Contains": "includes has",
    "Text.Upper": "toupper uppercase touppercase ucase",
    "Text.Lower": "tolower lowercase tolowercase lcase",
    "Text.Trim": "strip lstrip rstrip chomp trimstart trimend",
    "Text.Part": "substring substr slice mid left right",
    "Text.IndexOf": "index find",
    "Text.Replace": "replaceall sub gsub",
    "Text.Format": "sprintf tofixed",
    "Text.Split": "explode",
    "Text.Join": "implode",
    "Math.Ceiling": "ceil",
    "Math.Pow": "power",
    "Math.Round": "rint toint",
    "Random.Integer": "randint randrange rand nextint",
    "Random.Number": "random rand uniform nextdouble",
    "DateTime.AddMonths": "plusmonths addyears plusyears edate",
    "DateTime.Now": "now today date time getdate",
    "Files.ReadText": "open read readfile readtext readalltext fopen cat",
    "Files.WriteText": "writefile writetext writealltext save",
    "Files.Glob": "listdir readdir ls dir getfiles listfiles",
    "Files.Move": "rename mv movefile",
    "Json.Parse": "fromjson parsejson loads jsondecode deserialize",
    "Json.Text": "tojson dumps stringify jsonencode serialize",
    "Table.Join": "vlookup xlookup hlookup lookup merge",
    "Table.Read": "readcsv loadcsv csv readexcel readtable",
    "Int": "parseint toint integer atoi",
    "Double": "parsefloat tofloat todouble number",
    "String": "str tostring",
}
"""Names by equivalent activity. Unavailable activities are skipped."""

PARTS = {
    'Image.Filter({0}, "Blur")': "blur gaussianblur soften",
    'Image.Filter({0}, "Sharpen")': "sharpen",
    'Image.Filter({0}, "Grayscale")': "grayscale greyscale gray grey desaturate blackandwhite",
    'Image.Filter({0}, "Invert")': "invert negative negate",
    'Image.Filter({0}, "Sepia")': "sepia",
    'Image.Filter({0}, "Edges")': "edges findedges edgedetect",
    "{0}.Count": "len length size count",
    "{0}.Length": "len length size count",
    "{0} + [value]": "append push add insert extend concat addrange",
    "{0} + Map(name: value)": "set put update add insert",
    "{0} + TimeSpan(1, 0, 0, 0)": "adddays plusdays",
    "{0} + TimeSpan(1, 0, 0)": "addhours plushours",
    'DateTime.Format({0}, "dddd")': "dayofweek weekday dayname",
    "({0} - DateTime({0}.Year, 1, 1)).TotalDays + 1": "dayofyear",
    "Math.Log({0}, 10)": "log10",
    "Math.Log({0}, 2)": "log2",
    "Double.Compare({0}, 0)": "sign sgn signum",
    "Zip(Int.Range(0, {0}.Count), {0})": "enumerate withindex",
    "(Transform.Filter(x in {0}) => …).Count": "countif countifs",
    "{0}[0]": "first head",
    "{0}[{0}.Count - 1]": "last",
}
"""Names by equivalent syntax that needs no activity."""

ADVICE = {
    "make it a parameter, and `meshwit run` takes it: `Job:Main(String:name)`": "input readline prompt scanf gets argv",
    "this makes a job fail: `Trace(reason, true);`": "raise throw assert fail error panic die",
    "write `If(x == 1) { … } ElseIf(x == 2) { … }`": "switch case match when",
    "to append: `Files.WriteText(path, Files.ReadText(path) + more)`": "appendtext appendalltext appendfile",
    "write `Files.WriteText(path, Json.Text(value))`": "writejson savejson",
    "this ends a job: `Return();`": "exit quit stop",
    "code that must always run goes after the `Try` or `Catch` block": "finally ensure",
}
"""Names by advice on what to do instead."""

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


_OF_NUMBERS = ("Math.", "Double.")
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
    for part in _named(PARTS, last):
        if _is_part(part, subject.type, offer):
            return part.format("x" if part.startswith(_OF_NUMBERS) and not subject.type else subject.text), ""
    type = type_for(before, offer)
    if last in CONSTRUCTORS.split() and type in offer.activities:
        return f"{type}({subject.text})", ""
    both = last + before  # `csv.read` is `readcsv`
    if advice := next(_named(ADVICE, last), "") or next(_named(ADVICE, both), ""):
        return "", advice
    elsewhere = list(_named(ACTIVITIES, both)) or list(_named(ACTIVITIES, last))
    found = [*elsewhere, *(each for each in offer.activities if _last(each) == last)]
    found.sort(key=lambda each: each.rpartition(".")[0].casefold() != before)
    for type in (subject.type,) if method else (subject.type, ""):
        for each in found:
            activity = offer.activities.get(each)
            if activity and (form := _form_for(activity, type, offer)):
                only_named = not method and each not in elsewhere  # its arguments are probably right
                if only_named and not type and before not in ("", each.rpartition(".")[0].casefold()):
                    continue  # `Http.Get` is not `Map.Get`
                return each if only_named else _written(each, form, subject, method=method), ""
    return "", ""


def type_for(name: str, offer: Offer) -> str:
    """The script type for another language's type name; empty if unknown."""
    same = (each for each in offer.types if each.casefold() == name.casefold())
    return next(same, "") or next((each for each in _named(TYPES, name.casefold()) if each in offer.types), "")


def plain_type_for(name: str) -> str:
    """The script type for another language's type name, or the name itself."""
    return next(_named(TYPES, name), name)


def value_for(name: str, offer: Offer) -> str:
    """The equivalent of another language's constant: `Math.Pi()` for `pi`; empty if unknown."""
    word = name.casefold()
    if word in ("na", "nan", "missing", "nothing", "empty"):
        return "NULL"
    return next((f"{each}()" for each in _without_parameters(offer) if word in (each.casefold(), _last(each))), "")


@lru_cache(maxsize=1)
def _without_parameters(offer: Offer) -> list[str]:
    return [name for name, each in offer.activities.items() if any(not form.parameters for form in each.forms)]


def _last(name: str) -> str:
    return name.rpartition(".")[2].casefold()


def _named(table: dict[str, str], word: str) -> Iterator[str]:
    return (meant for meant, words in table.items() if word in words.split())


def _is_part(form: str, type: str, offer: Offer) -> bool:
    """True if a value of the type can be written in a form of `PARTS`; an unknown type counts as a collection."""
    kind = offer.types[type or "Array"]
    if form == "{0}.Count" or form == "{0}.Length":
        return form[4:] in kind.members
    if form.startswith("Image."):
        return kind.name == "Image"
    if form.startswith(_OF_NUMBERS):
        return not type or ("%", type, type) in offer.operators
    if "Map(" in form:
        return kind.name == "Map"
    if "Time" in form:
        return kind.name == "DateTime"
    return kind.name == "Array" or isinstance(kind, CollectionType)


def _form_for(activity: Activity, type: str, offer: Offer) -> Form | None:
    """The first form that takes a value of the type, the shortest kind of call first."""
    forms = sorted(activity.forms, key=lambda form: _SHAPES.index(form.shape))
    return next((form for form in forms if _takes(form, type, offer)), None)


def _takes(form: Form, type: str, offer: Offer) -> bool:
    taken = [one for one in form.parameters if one.role in (Role.VALUE, Role.LAZY, Role.EACH)]
    if not type or not taken:
        return True
    each = any(one.role is Role.EACH for one in taken)
    return offer.types[type].element is not None if each else offer.assignable(type, taken[0].type)


def _written(name: str, form: Form, subject: Subject, *, method: bool) -> str:
    """Format a call in script syntax."""
    match form.shape:
        case Shape.CALL:
            needed = [one.name for one in form.parameters if not one.optional]
            return f"{name}({', '.join([subject.text, *needed[1:]] if method else needed)})"
        case Shape.TRANSFORM:
            return f"{name}(x in {subject.text}) => …"
    return describe_form(name, form)
