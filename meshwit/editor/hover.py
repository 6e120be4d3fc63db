"""Markdown hover text for names."""

from collections.abc import Iterator

from meshwit.editor.script_names import Meaning, ScriptNames
from meshwit.lang.check.overload_resolution import signature
from meshwit.lang.check.scope import Variable
from meshwit.lang.offer import Activity, Form, Offer, Parameter
from meshwit.lang.syntax import tree
from meshwit.lang.types import OBJECT, Member, ScriptType


def describe(name: str, meaning: Meaning, names: ScriptNames) -> str:
    """The declaration of a name as a script would write it, and its documentation."""
    match meaning:
        case Variable():
            return _format_code(f"{meaning.type}:{meaning.name}")
        case Member():
            return _format_code(f"{meaning.type}:{name}")
        case tree.JobNode():
            return _format_code(names.text[meaning.span[0] : meaning.body.span[0]].strip())
        case Activity():
            return "\n\n".join(_describe_activity(name, meaning))
        case ScriptType():
            return "\n\n".join(_describe_type(meaning, names.offer))


def job_form(job: tree.JobNode, offer: Offer) -> Form:
    """The parameters of a job as the form of an activity."""
    types = [one.type.text if one.type.text in offer.types else OBJECT for one in job.parameters]
    parameters = zip(job.parameters, types, strict=True)
    return Form(
        tuple(Parameter(one.name.text, type, optional=one.default is not None) for one, type in parameters), OBJECT
    )


def _format_code(text: str) -> str:
    return f"```wit\n{text}\n```"


def _describe_activity(name: str, activity: Activity) -> Iterator[str]:
    yield _format_code("\n".join(signature(name, form) for form in activity.forms))
    if activity.doc:
        yield activity.doc
    if activity.missing:
        yield f"Runs only on devices that have its modules. To install them here: `{activity.missing}`"


def _describe_type(kind: ScriptType, offer: Offer) -> Iterator[str]:
    constructor = offer.activities.get(kind.name)
    forms = constructor.forms if constructor else ()
    yield _format_code("\n".join([kind.name, *(signature(kind.name, form) for form in forms)]))
    if constructor and constructor.doc:
        yield constructor.doc
    if kind.literal_forms:
        yield f"Written as {kind.literal_forms}."
    if kind.members:
        yield "Members: " + ", ".join(f"`{one.type}:{name}`" for name, one in kind.members.items())
