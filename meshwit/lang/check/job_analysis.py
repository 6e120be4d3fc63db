"""Analyses a job before it runs: the activities and types that it uses."""

from collections.abc import Collection, Iterator
from typing import Any

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.offer import Activity

type _Spelling = tuple[str, ...]
"""The constants and variables of an expression."""


def activities_used(script: ir.CompiledScript, job: str) -> list[str]:
    """The activities that peers may run for a job and for the jobs it calls, each once, in source order.

    Excludes control activities, which only place others, and `local` ones, which run at the leader.
    """
    return list(_find_used(script, job)[0])


def names_used(script: ir.CompiledScript, job: str) -> set[str]:
    """All activities and types that a job and the jobs it calls use."""
    return set(_find_used(script, job)[1])


def may_update_files(script: ir.CompiledScript, job: str) -> bool:
    """Whether a job may build on what is in the files that it writes, so that it must write them in place.

    That holds if it reads a path that it spells like one that it writes, or passes such a path to a task, which may
    open it. It also holds if it may use files in a way that meshwit cannot direct to another file, as programs and
    other effects do.
    """
    read: set[_Spelling] = set()
    written: set[_Spelling] = set()
    for node in nodes_of(script, job):
        if not isinstance(node, ir.Invoke) or (activity := node.activity).sees_own_files:
            continue
        if activity.deferrable:
            written.add(_spell_argument(node, activity.writes))
        elif activity.effect or (activity.local and not activity.reads):
            return True
        elif activity.local:
            read.add(_spell_argument(node, activity.reads))
        elif not activity.inline:
            read.update(_spell_passed(node.arguments))
    return not read.isdisjoint(written)


def _spell_passed(arguments: tuple[ir.Expression, ...]) -> Iterator[_Spelling]:
    """Spell each argument, or each of its items if it is an array literal."""
    for argument in arguments:
        match argument:
            case ir.Convert(operand=operand):
                yield from _spell_passed((operand,))
            case ir.MakeArray(items=items):
                yield from _spell_passed(items)
            case ir.Constant(value=[*values]):
                yield from ((repr(value),) for value in values)
            case _:
                yield _spell(argument)


def _spell_argument(call: ir.Invoke, parameter: str) -> _Spelling:
    return () if (at := call.find_argument(parameter)) is None else _spell(call.arguments[at])


def _spell(expression: ir.Expression) -> _Spelling:
    leaves = (node for node in nodes_in(expression) if isinstance(node, ir.Constant | ir.Load))
    return tuple(repr(node.value) if isinstance(node, ir.Constant) else node.name for node in leaves)


def _find_used(script: ir.CompiledScript, job: str) -> tuple[list[str], set[str]]:
    """The results of `activities_used` and `names_used`, found once for each job of a script."""
    found = script.names_by_job.get(job)
    if found is not None:
        return found
    activities: dict[str, None] = {}
    names: set[str] = set()
    for node in nodes_of(script, job):
        if isinstance(node, Activity):
            names.add(node.name)
            continue
        if isinstance(node, ir.Invoke) and not (node.activity.control or node.activity.local):
            activities[node.activity.name] = None
        names.update(getattr(node, field, "") for field in ("type", "target_type"))
    found = script.names_by_job[job] = list(activities), names - {""}
    return found


def nodes_of(script: ir.CompiledScript, job: str, *, called_too: bool = True) -> Iterator[Any]:
    """All nodes of a job, and by default of the jobs it calls, in source order."""
    return nodes_in(script.jobs[job].body, script if called_too else None, {job})


def nodes_in(part: Any, script: ir.CompiledScript | None = None, jobs: Collection[str] = ()) -> Iterator[Any]:
    """All nodes of a part of a job in source order; with a script also those of the jobs it calls, except `jobs`."""
    jobs = {*jobs}
    pending = [part]
    while pending:
        node = pending.pop()
        yield node
        if isinstance(node, ir.Constant | Activity):
            continue
        match node:
            case ir.InvokeJob(job=called) if script is not None and called not in jobs:
                jobs.add(called)
                pending.append(script.jobs[called].body)
        match node:
            case tuple():
                pending += reversed(node)
            case msgspec.Struct():
                pending += [getattr(node, field) for field in reversed(node.__struct_fields__)]
