"""`meshwit activities`: list the activities and types of the installed controllers, with signatures and
documentation."""

import fnmatch
import json
import sys
from collections.abc import Iterable, Iterator
from typing import Annotated, Any

from meshwit.cli.command_line import Argument, CommandLine, Option
from meshwit.cli.output.terminal import colorize, count_text
from meshwit.client.errors import CommandError
from meshwit.client.jobs.compiling import installed_registry
from meshwit.lang.check.overload_resolution import describe_form, signature
from meshwit.lang.hints.name_suggestions import did_you_mean
from meshwit.lang.offer import Activity, Form
from meshwit.lang.types import CollectionType, ScriptType
from meshwit.plugins.registry import Registry

app = CommandLine()

_FLAGS = ("inline", "volatile", "local", "once", "exclusive")


@app.command()
def activities(
    pattern: Annotated[
        str,
        Argument(metavar="[PATTERN]", help="A full name shows its documentation; or a part of a name, or `Grid.*`."),
    ] = "",
    controller: Annotated[str, Option(metavar="NAME", help="Only activities or types of this controller.")] = "",
    types: Annotated[bool, Option("--types", help="List the types, with the form of their literals.")] = False,
    as_json: Annotated[bool, Option("--json", help="Print one JSON object.")] = False,
) -> None:
    """List the activities and types that scripts can use, and what to install for those that cannot run yet."""
    registry = installed_registry()
    owner = _find_controller(registry, controller) if controller else ""
    if types:
        _list_types(registry, pattern, owner, as_json=as_json)
    else:
        _list_activities(registry, pattern, owner, as_json=as_json)


def controller_name(reference: str) -> str:
    """The class in `module:class`, used as the controller's display name."""
    return reference.rpartition(":")[2]


def _find_controller(registry: Registry, name: str) -> str:
    references = {(one.prefix or "").casefold(): reference for reference, one in registry.controllers.items()}
    references |= {controller_name(reference).casefold(): reference for reference in registry.controllers}
    if name.casefold() not in references:
        names = sorted(controller_name(reference) for reference in registry.controllers)
        hint = f"{did_you_mean(name, names)}\ninstalled: {', '.join(names)}".strip()
        raise CommandError(f"there is no controller `{name}`", hint)
    return references[name.casefold()]


def matches(name: str, pattern: str) -> bool:
    """True if the name contains the pattern, or matches its wildcards; case does not matter."""
    name, pattern = name.casefold(), pattern.casefold()
    return fnmatch.fnmatchcase(name, pattern) if set(pattern) & set("*?[") else pattern in name


def _no_match_error(what: str, pattern: str, names: Iterable[str]) -> CommandError:
    return CommandError(f"there is no {what} `{pattern}`", did_you_mean(pattern, names))


# --- activities ------------------------------------------------------------------------------------------------


def _list_activities(registry: Registry, pattern: str, owner: str, *, as_json: bool) -> None:
    offered = registry.offer.activities
    by_name: dict[str, Activity] = {one.name: one for one in offered.values()}
    aliases: dict[str, list[str]] = {}
    for name, one in offered.items():
        if name != one.name:
            aliases.setdefault(one.name, []).append(name)
    exact = offered.get(pattern)
    if exact is not None and not as_json:
        print("\n".join(_format_page(exact, aliases.get(exact.name, []))))
        return
    if exact is not None:
        by_name = {exact.name: exact}
    chosen = [
        one
        for name, one in sorted(by_name.items())
        if any(matches(known, pattern) for known in (name, *aliases.get(name, ()))) and owner in ("", one.controller)
    ]
    if not chosen:
        raise _no_match_error("activity", pattern, offered)
    if as_json:
        print(json.dumps({"activities": [_activity_json(one, aliases.get(one.name, [])) for one in chosen]}))
        return
    for reference in registry.controllers:
        own = [one for one in chosen if one.controller == reference]
        if own:
            print("\n".join(_format_section(reference, registry, own)), end="\n\n")
    count = count_text(len(chosen), "activity", "activities")
    print(f"{count}; for the documentation of one, pass its full name", file=sys.stderr)


def _format_section(reference: str, registry: Registry, own: list[Activity]) -> Iterator[str]:
    about = summary(type(registry.controllers[reference]).__doc__ or "")
    yield colorize(controller_name(reference), "bold", sys.stdout) + (f"  {about}" if about else "")
    missing = next((one.missing for one in own if one.missing), "")
    if missing:
        yield f"  cannot run on this device yet: {missing}"
    for one in own:
        for form in one.forms:
            yield f"  {signature(one.name, form)}"
        if one.doc:
            yield f"      {summary(one.doc)}"


def summary(doc: str) -> str:
    """The first paragraph of a docstring, on one line."""
    return " ".join(doc.strip().partition("\n\n")[0].split())


def _format_page(activity: Activity, aliases: list[str]) -> Iterator[str]:
    """The documentation of one activity."""
    for form in activity.forms:
        yield colorize(signature(activity.name, form), "bold", sys.stdout)
    if activity.doc:
        yield ""
        yield from (f"  {line}".rstrip() for line in activity.doc.splitlines())
    yield ""
    yield f"  controller: {controller_name(activity.controller)} ({activity.controller.partition(':')[0]})"
    if aliases:
        yield f"  also: {', '.join(aliases)}"
    if activity.clauses:
        yield f"  may be followed by: {', '.join(clause.name for clause in activity.clauses)}"
    if activity.requires:
        yield f"  requires: {activity.requires}"
    notes = [flag for flag in _FLAGS if getattr(activity, flag)]
    if notes:
        yield f"  runs: {', '.join(notes)}"
    if activity.timeout_s is not None:
        yield f"  time limit: {activity.timeout_s:g} s"
    if activity.missing:
        yield f"  cannot run on this device yet: {activity.missing}"


def _activity_json(activity: Activity, aliases: list[str]) -> dict[str, Any]:
    return {
        "name": activity.name,
        "aliases": aliases,
        "controller": controller_name(activity.controller),
        "forms": [_form_json(activity.name, form) for form in activity.forms],
        "doc": activity.doc,
        "requires": activity.requires,
        "missing": activity.missing,
        **{flag: getattr(activity, flag) for flag in _FLAGS},
    }


def _form_json(name: str, form: Form) -> dict[str, Any]:
    return {
        "signature": signature(name, form),
        "shape": form.shape.value,
        "parameters": [
            {"name": one.name, "type": one.type, "role": one.role.value, "optional": one.optional, "rest": one.rest}
            for one in form.parameters
        ],
        "returns": form.returns,
    }


# --- types -----------------------------------------------------------------------------------------------------


def _list_types(registry: Registry, pattern: str, owner: str, *, as_json: bool) -> None:
    types = registry.offer.types
    exact = [one for one in types.values() if one.name == pattern][:1]
    chosen = exact or [
        one
        for one in dict.fromkeys(types.values())
        if not isinstance(one, CollectionType)
        and any(matches(name, pattern) for name in (one.name, *one.aliases))
        and owner in ("", registry.owners.get(f"type {one.name}"))
    ]
    if not chosen:
        raise _no_match_error("type", pattern, types)
    if as_json:
        print(json.dumps({"types": [_type_json(one, registry) for one in chosen]}))
        return
    width = max(len(one.name) for one in chosen)
    for one in chosen:
        print("\n".join(_type_lines(one, width, registry)))


def _type_lines(kind: ScriptType, width: int, registry: Registry) -> Iterator[str]:
    indent = " " * (width + 2)
    yield f"{colorize(kind.name.ljust(width), 'bold', sys.stdout)}  {kind.literal_forms}".rstrip()
    if kind.aliases:
        yield f"{indent}also: {', '.join(kind.aliases)}"
    constructor = registry.offer.activities.get(kind.name)
    for form in constructor.forms if constructor else ():
        yield f"{indent}{describe_form(kind.name, form)}"
    if kind.members:
        members = (f"{name} ({member.type})" for name, member in kind.members.items())
        yield f"{indent}members: {', '.join(members)}"


def _type_json(kind: ScriptType, registry: Registry) -> dict[str, Any]:
    constructor = registry.offer.activities.get(kind.name)
    return {
        "name": kind.name,
        "aliases": list(kind.aliases),
        "literal": kind.literal_forms,
        "constructors": [describe_form(kind.name, form) for form in constructor.forms] if constructor else [],
        "members": {name: member.type for name, member in kind.members.items()},
        "collection": registry.offer.collection_of(kind.name) if kind.collection else None,
        "controller": controller_name(registry.owners.get(f"type {kind.name}", "")),
    }
