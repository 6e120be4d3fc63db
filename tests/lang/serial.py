"""A second, simple evaluator of the language: walks the syntax tree, one statement after another.

It knows integers, texts and collections, and only the activities that `random_scripts` uses. `Parallel.X` is `X`, and a
Grid step is a loop. Every faster way to run a script must give the same result.
"""

import operator
from collections.abc import Callable
from typing import Any

from machine import Outcome

from meshwit.lang.syntax import tree
from meshwit.lang.syntax.parser import parse

ACTIVITIES: dict[str, Callable[..., Any]] = {
    "Int.Range": lambda start, stop: list(range(start, stop)),
    "Int": int,
    "Work.Add": lambda a, b: (a + b) % 97,
    "Work.Half": lambda a: a // 2 if a % 2 == 0 else _fail(f"{a} is odd"),
    "Transform.Sum": sum,
    "Transform.Sort": sorted,
    "Transform.Reverse": lambda items: items[::-1],
}
TRANSFORMS: dict[str, Callable[[list[Any], list[Any]], Any]] = {
    "Transform.Sum": lambda items, values: sum(values),
    "Transform.Filter": lambda items, values: [item for item, value in zip(items, values, strict=True) if value],
    "Transform.Distinct": lambda items, values: [
        items[at] for at in range(len(items)) if values[at] not in values[:at]
    ],
    "Transform.Flatten": lambda items, values: [part for value in values for part in value],
}
"""What a transform makes of its items and of the values behind its arrow; others give the values."""
OPERATORS = {
    "*": operator.mul,
    "%": operator.mod,
    "-": operator.sub,
    "==": operator.eq,
    "<": operator.lt,
}


class ActivityFailed(Exception):
    """An activity failed."""


class Returned(Exception):
    """`Return` was called."""


def _fail(message: str) -> Any:
    raise ActivityFailed(message)


def run_serially(text: str, *arguments: Any) -> Outcome:
    """The outcome of the first job of a script."""
    file, found = parse(text)
    assert not found
    first = file.jobs[0]
    run = JobRun({job.name.text: job for job in file.jobs}, first, arguments)
    names = [each.name.text for each in first.body.statements if isinstance(each, tree.DeclarationNode)]
    state, returned, message = "completed", [], None
    try:
        run.block(first.body)
    except Returned as left:
        returned = list(left.args)
    except ActivityFailed as broken:
        state, message = "failed", str(broken)
    return Outcome(state, {name: run.values.get(name) for name in names}, returned, message)


class JobRun:
    """One call of a job. No name hides another, so one dictionary holds all variables."""

    def __init__(self, jobs: dict[str, tree.JobNode], job: tree.JobNode, arguments: tuple[Any, ...]) -> None:
        self.jobs = jobs
        self.values = dict(zip((each.name.text for each in job.parameters), arguments, strict=True))

    def block(self, block: tree.BlockNode) -> str | None:
        """Runs statements; returns "Break" or "Continue" if one of them does."""
        statements = list(block.statements)
        while statements:
            node = statements.pop(0)
            clauses = []
            while statements and _head(statements[0]) in ("ElseIf", "Else", "Catch"):
                clauses.append(statements.pop(0))
            signal = self.statement(node, clauses)
            if signal is not None:
                return signal
        return None

    def statement(self, node: tree.Statement, clauses: list[Any]) -> str | None:
        if isinstance(node, tree.DeclarationNode | tree.AssignmentNode):
            self.values[node.name.text] = self.value(node.value)
            return None
        if isinstance(node, tree.CompositeNode):
            return self.composite(node, clauses)
        name = _head(node)
        arguments = [self.value(each.value) for each in node.call.arguments]
        if name in ("Break", "Continue"):
            return name
        if name == "Return":
            raise Returned(*arguments)
        if name == "Trace" and arguments[1:] == [True]:
            raise ActivityFailed(arguments[0])
        return None

    def composite(self, node: tree.CompositeNode, clauses: list[Any]) -> str | None:
        name, call = _head(node).removeprefix("Parallel."), node.call
        match name:
            case "If":
                for one in (node, *clauses):
                    if not one.call.arguments or self.value(one.call.arguments[0].value):
                        return self.block(one.body)
                return None
            case "Invoke":
                return self.block(node.body)
            case "Delay":
                return self.block(node.body)
            case "Try":
                try:
                    return self.block(node.body)
                except ActivityFailed as broken:
                    if not clauses:
                        return None
                    self.values[clauses[0].call.arguments[0].value.name] = str(broken)
                return self.block(clauses[0].body)
            case "While":
                while self.value(call.arguments[0].value):
                    if self.block(node.body) == "Break":
                        break
                return None
            case "ForEach":
                items, names = self.value(call.binder.source), [call.binder.item.text]
            case "Loop":
                items, names = range(self.value(call.arguments[0].value)), []
            case "Timer":
                interval, total = (self.value(each.value) for each in call.arguments)
                items, names = range(total // interval), []
        for item in items:
            self.values.update(dict.fromkeys(names, item))
            if self.block(node.body) == "Break":
                break
        return None

    def value(self, node: tree.Expression) -> Any:
        match node:
            case tree.LiteralNode():
                return node.value
            case tree.VariableNode():
                return self.values[node.name]
            case tree.IndexNode():
                return self.value(node.target)[self.value(node.index)]
            case tree.BinaryNode(operator="&&"):
                return self.value(node.left) and self.value(node.right)
            case tree.BinaryNode(operator="||"):
                return self.value(node.left) or self.value(node.right)
            case tree.BinaryNode(operator="+"):
                left, right = self.value(node.left), self.value(node.right)
                joined = isinstance(left, list) or (isinstance(left, int) and isinstance(right, int))
                return left + right if joined else f"{left}{right}"
            case tree.BinaryNode():
                left = self.value(node.left)
                return OPERATORS[node.operator](left, self.value(node.right))
            case tree.CallNode():
                return self.call(node)
            case tree.TransformNode():
                items, results = self.value(node.head.binder.source), []
                for item in items:
                    self.values[node.head.binder.item.text] = item
                    results.append(self.value(node.arrow))
                return TRANSFORMS.get(node.head.name.text, lambda _, values: values)(items, results)
            case tree.ArrayLiteralNode():
                return [self.value(item) for item in node.items]
            case tree.MemberNode():
                return len(self.value(node.target))
        raise TypeError(f"{type(node).__name__} is not used here")

    def call(self, node: tree.CallNode) -> Any:
        arguments = tuple(self.value(each.value) for each in node.arguments)
        job = self.jobs.get(node.name.text)
        if job is None:
            return ACTIVITIES[node.name.text](*arguments)
        try:
            JobRun(self.jobs, job, arguments).block(job.body)
        except Returned as left:
            return left.args[0]
        return None


def _head(node: Any) -> str:
    return node.call.name.text if isinstance(node, tree.CompositeNode | tree.PerformNode) else ""
