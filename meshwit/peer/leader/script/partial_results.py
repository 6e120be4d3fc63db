"""Partial results: those of unfinished Grid steps, under names that the script's reader knows. Pure."""

from __future__ import annotations

import itertools
from typing import Any

from meshwit.lang import program as ir
from meshwit.peer.leader.script.journal import Journal


def partial_results(program: ir.Program, job: ir.CheckedJob, journal: Journal) -> dict[str, dict[int, Any]]:
    """Collect the results of unfinished Grid steps: by variable or line, then by item.

    If a loop left several at one place of the script, they are numbered from the second on: `line 4 #2`.
    """
    partial: dict[str, dict[int, Any]] = {}
    unfinished = journal.unfinished()
    names = _step_names(program, job) if unfinished else {}
    for path, items in sorted(unfinished.items()):
        name = names.get(path[0], f"step {path[0]}")
        numbered = (f"{name} #{number}" for number in itertools.count(2))
        unused = next(one for one in itertools.chain([name], numbered) if one not in partial)
        partial[unused] = dict(sorted(items.items()))
    return partial


def _step_names(program: ir.Program, job: ir.CheckedJob) -> dict[int, str]:
    """Names of a job's Grid steps in messages: the variable that takes the result, else the line."""
    slots = {slot: name for name, slot, _ in job.results}
    names: dict[int, str] = {}
    for statement in job.body.statements:
        expression = statement.value if isinstance(statement, ir.Store) else statement.call
        while isinstance(expression, ir.Convert):
            expression = expression.operand
        if isinstance(expression, ir.InvokeControl):
            line = f"line {program.line_of(statement.span)}"
            names[expression.site] = slots.get(statement.slot, line) if isinstance(statement, ir.Store) else line
    return names
