"""Turn the call after `=>` into a task: an expression of only its item and captured variables.

Slot 0 is the item, followed by the captures. Control activities, unseeded random numbers and some job calls (see
`runtime.job_tasks`) run at the leader instead. So does a call that mixes `local` activities with others, which it
would tie to the leader's device. The wire form is plain lists, so any peer can read it.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.offer import Activity

_NOWHERE = (0, 0)


class _NotATaskError(Exception):
    """The expression must run at the leader."""


type WholeJob = Callable[[ir.InvokeJob], ir.RunJob | None]
"""Converts a job call to one a worker can run alone; None if impossible."""


def task_arrow(
    call: ir.Expression, whole_job: WholeJob = lambda _: None, *, numbered: bool = False, with_files: bool = False
) -> tuple[ir.Expression | None, tuple[ir.Load, ...]]:
    """The call as a task, with the variables it captures; (None, ()) if it must run at the leader.

    With `numbered` the task takes pairs of a number and the item. `with_files` allows any mix of activities.
    """
    maker = _TaskMaker(whole_job, numbered)
    try:
        task = maker.made(call)
    except _NotATaskError:
        return None, ()
    activities = [each.activity for each in activities_in(task)]
    tied = [each for each in activities if each.local]
    if tied and not with_files and not all(each.inline or (each.local and not each.effect) for each in activities):
        return None, ()
    # The captured variables are loaded at the place of the transform, one space above the arrow's own.
    outer = tuple(msgspec.structs.replace(load, hops=load.hops - 1) for load in maker.captured.values())
    return task, outer


class _TaskMaker:
    """Rewrites one call; `captured` collects the variables that it needs."""

    def __init__(self, whole_job: WholeJob, numbered: bool) -> None:
        self.captured: dict[int, ir.Load] = {}
        self._whole_job = whole_job
        self._numbered = numbered

    def made(self, node: ir.Expression) -> ir.Expression:
        """The node for a worker process. Raises _NotATaskError."""
        replace = msgspec.structs.replace
        match node:
            case ir.Constant():
                return node
            case ir.Load(hops=0):
                return self._part(1, node.type) if self._numbered else node
            case ir.Load():
                self.captured.setdefault(node.variable, node)
                slot = 1 + list(self.captured).index(node.variable)
                return replace(node, hops=0, slot=slot, checked=False)
            case ir.Convert():
                return replace(node, operand=self.made(node.operand))
            case ir.Operate():
                left = None if node.left is None else self.made(node.left)
                return replace(node, left=left, right=self.made(node.right))
            case ir.Logic():
                return replace(node, left=self.made(node.left), right=self.made(node.right))
            case ir.MemberOf():
                return replace(node, target=self.made(node.target))
            case ir.ItemAt():
                return replace(node, target=self.made(node.target), index=self.made(node.index))
            case ir.MakeArray():
                return replace(node, items=tuple(map(self.made, node.items)))
            case ir.Invoke():
                return replace(node, arguments=tuple(map(self.made, node.arguments)))
            case ir.InvokeJob() if (job := self._whole_job(node)) is not None:
                place = self._part(0, "Int") if self._numbered else None
                return replace(job, arguments=tuple(map(self.made, node.arguments)), place=place)
        raise _NotATaskError

    @staticmethod
    def _part(index: int, type: str) -> ir.Expression:
        """Select the index or the item from a numbered pair."""
        pair = ir.Load(0, 0, 0, "Tuple", "item", False, _NOWHERE)
        return ir.ItemAt(pair, ir.Constant(index, "Int"), "Tuple", type, _NOWHERE)


def activities_in(node: ir.Expression) -> list[ir.Invoke]:
    """All activity calls of a task, the outermost first. A job counts as one too, with all that it calls."""
    found: list[ir.Invoke] = []
    pending: list[ir.Expression | None] = [node]
    while pending:
        match pending.pop():
            case ir.Invoke() as call:
                found.append(call)
                pending += call.arguments
            case ir.RunJob() as job:
                found += [ir.Invoke(Activity(job.job, (), "script"), 0, (), job.type, 0, job.span), *job.calls]
                pending += [*job.arguments, job.place]
            case ir.Convert(operand=operand):
                pending.append(operand)
            case ir.Operate(left=left, right=right) | ir.Logic(left=left, right=right):
                pending += [left, right]
            case ir.MemberOf(target=target):
                pending.append(target)
            case ir.ItemAt(target=target, index=index):
                pending += [target, index]
            case ir.MakeArray(items=items):
                pending += items
            case _:
                pass
    return found


def pack(node: ir.Expression) -> list[Any]:
    """The wire form of a task."""
    match node:
        case ir.Constant():
            return ["constant", node.value, node.type]
        case ir.Load():
            return ["load", node.slot, node.type, node.name]
        case ir.Convert():
            return ["convert", pack(node.operand), node.type]
        case ir.Operate():
            left = None if node.left is None else pack(node.left)
            sides = [getattr(side, "type", "") if side is not None else "" for side in (node.left, node.right)]
            return ["operate", node.symbol, left, pack(node.right), node.type, sides if node.apply else None]
        case ir.Logic():
            return ["logic", node.symbol, pack(node.left), pack(node.right)]
        case ir.MemberOf():
            return ["member", pack(node.target), node.name, node.target.type if node.get else None, node.type]
        case ir.ItemAt():
            return ["item", pack(node.target), pack(node.index), node.target_type, node.type]
        case ir.MakeArray():
            return ["array", [pack(item) for item in node.items], node.type]
        case ir.Invoke():
            return ["invoke", node.activity.name, node.form, [pack(one) for one in node.arguments], node.type]
        case ir.RunJob():
            place = None if node.place is None else pack(node.place)
            parts = [pack(one) for one in node.arguments]
            return ["job", node.job, node.text, parts, place, list(node.names), node.type]
    raise TypeError(f"{type(node).__name__} cannot be part of a task")
