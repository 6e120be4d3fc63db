"""Completions: the names the checker would accept at the cursor, with their signatures."""

from collections.abc import Iterator

from lsprotocol.types import (
    CompletionItem,
    CompletionItemKind,
    MarkupContent,
    MarkupKind,
    ParameterInformation,
    Range,
    SignatureHelp,
    SignatureInformation,
    TextEdit,
)

from meshwit.editor.cursor import CursorContext, TextCursor, cursor_after
from meshwit.editor.hover import job_form
from meshwit.editor.positions import PositionMap
from meshwit.editor.script_names import ScriptNames
from meshwit.lang.check.overload_resolution import signature
from meshwit.lang.offer import Activity, Form, Offer, Parameter, Role, Shape
from meshwit.lang.syntax.lexer import CONSTANTS
from meshwit.lang.types import ScriptType

_STAND_IN = "_"


def completions(places: PositionMap, offset: int, offer: Offer) -> list[CompletionItem]:
    """The names valid at an offset. The editor filters them by what is typed."""
    text = places.text
    cursor = cursor_after(text[:offset])
    if cursor.place is CursorContext.FREE:
        return []
    start = cursor.start
    names = _names_around(text, offset, cursor, offer)
    before_dot = text[start:offset].rpartition(".")[0].rstrip()
    variable = names.visible_at(offset).get(before_dot)
    if cursor.of_value or variable is not None or ("." in before_dot and before_dot not in _prefixes(offer)):
        end = text.rindex(".", 0, offset)
        owner = offer.types.get(variable.type if variable else _type_ending_at(names, len(text[:end].rstrip())))
        found, start = _members(owner), end + 1
    else:
        found = _words(cursor, names, offset)
    where = Range(places.position(start), places.position(offset))
    items = []
    for item in found:
        item.text_edit = TextEdit(where, item.label)
        item.filter_text = item.label
        items.append(item)
    return items


def signatures(text: str, offset: int, offer: Offer) -> SignatureHelp | None:
    """The overloads of the call being typed, and the active argument."""
    cursor = cursor_after(text[:offset])
    if cursor.call is None:
        return None
    name, argument = cursor.call
    activity, job = offer.activities.get(name), ScriptNames(text, offer).jobs.get(name)
    forms = (job_form(job, offer),) if job else activity.forms if activity else ()
    doc = _summary(activity.doc) if activity and not job else None
    shown = [SignatureInformation(signature(name, form), doc, _parameters(form)) for form in forms]
    fits = [
        at
        for at, form in enumerate(forms)
        if len(_value_parameters(form)) > argument or any(p.rest for p in form.parameters)
    ]
    return SignatureHelp(shown, fits[0] if fits else 0, argument) if shown else None


def _names_around(text: str, offset: int, cursor: TextCursor, offer: Offer) -> ScriptNames:
    """The names of the script, with the statement at the cursor completed so that the parser can read it."""
    stand_in = "" if text[offset - 1 : offset].isidentifier() else _STAND_IN
    return ScriptNames(f"{text[:offset]}{stand_in}{cursor.closers};{text[offset:]}", offer)


def _prefixes(offer: Offer) -> set[str]:
    return {name.rpartition(".")[0] for name in offer.activities}


def _type_ending_at(names: ScriptNames, end: int) -> str:
    """The type of the longest expression that ends at an offset; empty if there is none."""
    ending = [span for span in names.types if span[1] == end]
    return names.types[min(ending)] if ending else ""


def _members(owner: ScriptType | None) -> Iterator[CompletionItem]:
    if owner is None:
        return
    for name in (*owner.members, "Item1", "Item2"):  # a tuple has as many as it has values
        if member := owner.member(name):
            yield CompletionItem(name, kind=CompletionItemKind.Property, detail=member.type)


def _words(cursor: TextCursor, names: ScriptNames, offset: int) -> Iterator[CompletionItem]:
    """The names that begin a statement or a value. Those of the script come first."""
    offer = names.offer
    if cursor.place is CursorContext.JOB:
        yield CompletionItem("Job", kind=CompletionItemKind.Keyword)
        return
    for name, type in offer.types.items() if cursor.place in (CursorContext.TYPE, CursorContext.STATEMENT) else ():
        yield CompletionItem(name, kind=CompletionItemKind.Class, detail=type.literal_forms or None)
    if cursor.place is CursorContext.TYPE:
        return
    for name, variable in names.visible_at(offset).items():
        yield CompletionItem(name, kind=CompletionItemKind.Variable, detail=variable.type, sort_text=f" {name}")
    for name, job in names.jobs.items():
        form = job_form(job, offer)
        yield CompletionItem(name, kind=CompletionItemKind.Function, detail=signature(name, form), sort_text=f" {name}")
    in_value = cursor.place is CursorContext.VALUE
    for name, activity in offer.activities.items():
        if _returns_value(activity) if in_value else activity.effect or not _returns_value(activity):
            yield _activity_completion(name, activity)
    if in_value:
        yield from (CompletionItem(word, kind=CompletionItemKind.Constant) for word in CONSTANTS)
        called = offer.activities.get(cursor.call[0]) if cursor.call else None
        arguments = {one.name for form in called.forms for one in _value_parameters(form)} if called else ()
        yield from (CompletionItem(f"{name}: ", kind=CompletionItemKind.Field) for name in arguments)


def _returns_value(activity: Activity) -> bool:
    return any(form.returns is not None or form.shape is Shape.TRANSFORM for form in activity.forms)


def _activity_completion(name: str, activity: Activity) -> CompletionItem:
    more = f" (+{len(activity.forms) - 1} forms)" if len(activity.forms) > 1 else ""
    return CompletionItem(
        name,
        kind=CompletionItemKind.Function,
        detail=signature(name, activity.forms[0]) + more,
        documentation=_summary(activity.doc),
    )


def _summary(doc: str) -> MarkupContent:
    """The first paragraph of a docstring."""
    return MarkupContent(MarkupKind.Markdown, " ".join(doc.partition("\n\n")[0].split()))


def _value_parameters(form: Form) -> list[Parameter]:
    """The parameters that take a value between the parentheses."""
    return [one for one in form.parameters if one.role in (Role.VALUE, Role.LAZY)]


def _parameters(form: Form) -> list[ParameterInformation]:
    """The parameters as written in the signature."""
    return [ParameterInformation(f"{one.type} {one.name}") for one in _value_parameters(form)]
