"""The checker: source text to a `CompiledScript`, or all errors in the file."""

import re
from typing import Any

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.composites import CompositeChecker
from meshwit.lang.check.expressions import ExpressionChecker
from meshwit.lang.check.findings import Findings
from meshwit.lang.check.overload_resolution import WRONG
from meshwit.lang.check.scope import Region
from meshwit.lang.diagnostics import Diagnostic, ScriptError, Severity
from meshwit.lang.gc_pause import pause_collection
from meshwit.lang.hints.scope_hints import ScriptJobs
from meshwit.lang.lines import LineIndex
from meshwit.lang.offer import Offer
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.parser import DEFAULT_LIMITS, parse
from meshwit.lang.types import OBJECT

_WORD = re.compile(r"\w+")
_CALLED = re.compile(r"(?<![\w.])[^\W\d]\w*(?:\.\w+)*(?=\s*\()")
_HEAD = re.compile(r"^\s*(?:[Jj]ob\s*:?|\w+:)\s*(\w+)(?=\s*[({]|\s*$)")


def compile_script(text: str, offer: Offer, filename: str = "script.wit") -> ir.CompiledScript:
    """Check a script against an offer.

    Raises:
        ScriptError: with every error in the file.
    """
    with pause_collection():  # collecting would take half of the time
        script, found = _check(text, offer, filename)
    if any(one.severity is Severity.ERROR for one in found):
        raise ScriptError(found, text, filename)
    return script


def find_diagnostics(text: str, offer: Offer, filename: str = "script.wit") -> list[Diagnostic]:
    """All errors and warnings of a script in source order; never raises."""
    return try_compile(text, offer, filename)[1]


def try_compile(
    text: str, offer: Offer, filename: str = "script.wit"
) -> tuple[ir.CompiledScript | None, list[Diagnostic]]:
    """The compiled script, or None if it has errors, and its errors and warnings in source order."""
    try:
        script = compile_script(text, offer, filename)
    except ScriptError as error:
        return None, error.diagnostics
    return script, script.warnings


def _check(text: str, offer: Offer, filename: str) -> tuple[ir.CompiledScript, list[Diagnostic]]:
    file, syntax = parse(text)
    findings = Findings(DEFAULT_LIMITS.diagnostics, text)
    of_names = Findings(DEFAULT_LIMITS.diagnostics)  # apart: they must not end the check of earlier lines
    jobs = ScriptJobs()
    for job in file.jobs:
        name = job.name.text
        if name in jobs:
            of_names.error("WIT204", f"there are two jobs named `{name}`", job.name.span)
        elif name in offer.activities or (name in offer.types and offer.types[name].name == name):
            of_names.error(
                "WIT204", f"`{name}` is the name of an activity", job.name.span, help="choose another name for the job"
            )
        jobs.setdefault(name, job)
    first = next(iter(jobs), "Main")
    if first != "Main" and "Main" in jobs:
        help = "put `Job:Main` first, or run it with `--job Main`"
        findings.warn("WIT906", f"the first job of a file runs: `{first}`", jobs["Main"].name.span, help=help)
    checked: dict[str, ir.CheckedJob] = {}
    for job in file.jobs:
        checker = JobChecker(offer, jobs, findings, sound=not syntax)
        checked.setdefault(job.name.text, checker.job(job))
        checker.scopes.forget()  # checkers refer to each other, and would keep the tree alive
    jobs.clear()
    found = sorted(
        syntax + _drop_cascading_errors(of_names.found + findings.found, syntax, text), key=lambda one: one.span
    )
    if findings.full or of_names.found:
        found = _first_errors(found, findings.errors_max)
    warnings = [one for one in found if one.severity is Severity.WARNING]
    return ir.CompiledScript(checked, warnings, text, filename, offer), found


def _drop_cascading_errors(found: list[Diagnostic], syntax: list[Diagnostic], text: str) -> list[Diagnostic]:
    """Drop findings that likely follow from syntax errors.

    These are on the error's line, or concern variables named there, which the line may have declared or read.
    """
    if not syntax:
        return found
    index = LineIndex(text)
    lines = {index.locate(one.span[0])[0] for one in syntax}
    named = {word for line in lines for word in _WORD.findall(index.line(line))}
    heads = {name for line in lines for name in _HEAD.findall(index.line(line))}
    return [
        one
        for one in found
        if index.locate(one.span[0])[0] not in lines
        and not any(f"`{head}`" in one.message for head in heads)
        and not (one.code in ("WIT201", "WIT903") and text[one.span[0] : one.span[1]] in named)
    ]


def _first_errors(found: list[Diagnostic], errors_max: int) -> list[Diagnostic]:
    """Truncate the findings at the error limit, ending with one that mentions the rest."""
    places = [place for place, one in enumerate(found) if one.severity is Severity.ERROR]
    if len(places) <= errors_max:
        return found
    last = found[places[errors_max]]
    message = f"more than {errors_max} errors; the rest is not shown"
    return [*found[: places[errors_max]], Diagnostic("WIT153", message, last.span)]


class JobChecker:
    """Checks one job with its statements."""

    expression_checker = ExpressionChecker

    def __init__(self, offer: Offer, jobs: ScriptJobs, findings: Findings, *, sound: bool) -> None:
        self.offer = offer
        self.findings = findings
        self._sound = sound
        self.expressions = self.expression_checker(offer, jobs, findings, sound=sound)
        self.scopes = self.expressions.scopes
        self.composites = CompositeChecker(self.expressions, self)

    def job(self, job: tree.JobNode) -> ir.CheckedJob:
        """Checks the job."""
        parameters = []
        variables = []
        for parameter in job.parameters:
            parameter = self.expressions.fix_declaration_order(parameter)
            type = self.expressions.resolve_type(parameter.type)
            default: Any = None
            if parameter.default is not None:
                fitted = self.expressions.value(parameter.default, type)
                if not isinstance(fitted, ir.Constant):
                    self.findings.error("WIT301", "a default must be a literal", parameter.default.span)
                else:
                    default = fitted.value
            variables.append(self.expressions.declare(parameter.name, type, with_value=True))
            parameters.append(ir.JobParameter(parameter.name.text, type, parameter.default is not None, default))
        self.scopes.push()
        statements = self.statements(job.body)
        outer = self.scopes.pop()
        for parameter_variable in variables:
            if change := parameter_variable.unread_change:
                name = parameter_variable.name
                message = f"this change to `{name}` is local to the job: the caller keeps its own value"
                self.findings.warn("WIT903", message, change, help=f"return it: `Return({name});`")
        results = tuple((one.name, one.slot, one.type) for one in outer)
        body = ir.Block(tuple(statements))
        return ir.CheckedJob(job.name.text, tuple(parameters), body, self.scopes.space.size, results, job.span)

    # --- statements --------------------------------------------------------------------------------------------

    def block(self, block: tree.BlockNode) -> ir.Block:
        """Checks a block in a scope of its own."""
        self.scopes.push()
        statements = self.statements(block)
        self.close()
        return ir.Block(tuple(statements))

    def close(self) -> None:
        """Closes the innermost scope, and warns of its variables that are never read."""
        for variable in self.scopes.pop():
            if not variable.read:
                self.findings.warn("WIT903", f"`{variable.name}` is never read", variable.span)

    def statements(self, block: tree.BlockNode, region: Region | None = None) -> list[ir.Statement]:
        """Checks the statements of a block. With a region each statement is a branch, in a space of its own."""
        result: list[ir.Statement] = []
        pending = list(block.statements)
        position = 0
        left: tree.Statement | None = None
        while position < len(pending) and not (self._sound and self.findings.full):
            node = pending[position]
            position += 1
            if left is not None and node is not None:
                self.findings.warn(
                    "WIT901",
                    "unreachable: this never runs",
                    node.span,
                    help=f"`{_head(left)}` ends the block before it",
                )
                left = None
            clauses: list[tree.CompositeNode] = []
            if isinstance(node, tree.CompositeNode):
                activity = self.offer.activities.get(node.call.name.text)
                names = {clause.name for clause in activity.clauses} if activity else set()
                while position < len(pending):
                    following = pending[position]
                    if not isinstance(following, tree.CompositeNode) or following.call.name.text not in names:
                        break
                    clauses.append(following)
                    position += 1
            if region is not None:
                region.branch += 1
            result.append(self._check_statement(node, clauses, in_branch=region is not None))
            if self._exits_block(node) and region is None:
                left = node
        return result

    def _exits_block(self, node: tree.Statement) -> bool:
        if not isinstance(node, tree.PerformNode) or not isinstance(node.call, tree.CallNode):
            return False
        activity = self.offer.activities.get(node.call.name.text)
        return activity is not None and activity.leaves

    def _check_statement(
        self, node: tree.Statement, clauses: list[tree.CompositeNode], *, in_branch: bool
    ) -> ir.Statement:
        if isinstance(node, tree.DeclarationNode):
            node = self.expressions.fix_declaration_order(node)
        if in_branch and isinstance(node, (tree.DeclarationNode, tree.AssignmentNode)):
            # The variable belongs to the block around the branches; its value is computed in the branch.
            return self._check_branch(node)
        match node:
            case tree.DeclarationNode():
                return self._check_declaration(node)
            case tree.AssignmentNode():
                return self._check_assignment(node)
            case tree.ChangeNode(tree.MemberNode(tree.VariableNode(type, place), name), value, span) if (
                type in self.offer.types
            ):
                help = f"write `{type}:{name.text} = {self.findings.quoted(value.span)};`"
                self.findings.error("WIT130", "a `:` is needed between type and name", place, help=help)
                return self._check_declaration(tree.DeclarationNode(tree.NameNode(type, place), name, value, span))
            case tree.ChangeNode():
                return self._report_mutation(node)
            case tree.PerformNode():
                return self._perform(node)
            case tree.CompositeNode():
                return ir.Perform(self.composites.check_composite(node, clauses), node.span)

    def _check_branch(self, node: tree.DeclarationNode | tree.AssignmentNode) -> ir.Statement:
        if isinstance(node, tree.AssignmentNode):
            return self._check_assignment(node)
        type = self.expressions.resolve_type(node.type)
        branch = self.scopes.space
        self.scopes.space = self.scopes.around_branches
        variable = self.expressions.declare(node.name, type, with_value=node.value is not None)
        self.scopes.space = branch
        value = None if node.value is None else self.expressions.value(node.value, type)
        hops = self.scopes.touch(variable, write=True)
        return ir.Store(variable.id, hops, variable.slot, value, node.span)

    def _check_declaration(self, node: tree.DeclarationNode) -> ir.Store:
        type = self.expressions.resolve_type(node.type)
        value = None if node.value is None else self.expressions.value(node.value, type)
        variable = self.expressions.declare(node.name, type, with_value=node.value is not None)
        variable.initial = getattr(node.value, "value", None)
        return ir.Store(variable.id, 0, variable.slot, value, node.span)

    def _check_assignment(self, node: tree.AssignmentNode) -> ir.Statement:
        variable = self.expressions.assigned(node.name)
        if variable is None:
            return self._report_undeclared(node)
        used = variable.used
        fitted = self.expressions.value(node.value, variable.type)
        variable.used = used
        if not (used and self.scopes.loop_depth):  # the next round may read it
            variable.unread_change = node.span
        variable.assigned, variable.initial = True, None
        hops = self.scopes.touch(variable, write=True)
        return ir.Store(variable.id, hops, variable.slot, fitted, node.span)

    def _report_undeclared(self, node: tree.AssignmentNode) -> ir.Statement:
        """Report an undeclared `n = 3;` and treat it as a declaration, so later uses are not errors."""
        name, hint = node.name.text, self.findings.suggestion(node.name.text, self.scopes.names)
        variable = self.expressions.declare(node.name, OBJECT, with_value=True)
        value = self.expressions.check(node.value)
        type = self.expressions.declared_type(value)
        help = f"declare it: `{type}:{name} = {self.findings.quoted(node.value.span)};`"
        help = self.expressions.lost_variables.assigned(name, self.findings.quoted(node.value.span)) or help
        if variable.used:
            help = f"declare it before this, with its first value: `Type:{name} = …;`"
        elif type in self.offer.types:
            variable.type = type
        variable.read = variable.assumed = True
        self.findings.error("WIT201", f"unknown variable `{name}`", node.name.span, hint, help)
        return ir.Perform(value.expression, node.span)

    def _report_mutation(self, node: tree.ChangeNode) -> ir.Statement:
        """Reports `xs[0] = 5;` with the value to assign instead."""
        owner = node.target.target
        changed = self.expressions.check(owner)
        self.expressions.check(node.value)
        if changed.type != WRONG:
            help = "build a new value and assign that to the variable"
            if new := self.expressions.corrections.change(node, changed.type):
                help = f"`{new}` is a new one"
                if isinstance(owner, tree.VariableNode):
                    variable = self.scopes.find(owner.name)
                    items = variable.items if variable else ""
                    help = f"write `{owner.name} = {new};`"
                    if items:
                        help = f"instead of this loop write `{items} = ForEach({owner.name} in {items}) => {new};`"
            self.findings.error(
                "WIT133", "values cannot be changed in place", node.target.span, "part of a value", help
            )
        return ir.Perform(changed.expression, node.span)

    def _perform(self, node: tree.PerformNode) -> ir.Perform:
        if isinstance(node.call, tree.CallNode) and self.expressions.report_missing_block(node.call):
            return ir.Perform(ir.Constant(None, OBJECT), node.span)
        self.expressions.without_value = node.call
        checked = self.expressions.check(node.call)
        applied: tree.Expression = node.call
        while isinstance(applied, tree.TransformNode):
            applied = applied.arrow
        if not isinstance(applied, tree.CallNode):
            self.findings.warn(
                "WIT902", "these values are not used", node.span, help="keep them: `Array:results = ...;`"
            )
        if checked.type not in (None, WRONG) and isinstance(node.call, tree.CallNode):
            name = node.call.name.text
            if self._only_computes(name):
                help = f"keep it: `Object:result = {self.findings.quoted(node.call.span)};`"
                self.findings.warn("WIT902", f"the result of `{name}` is not used", node.span, help=help)
            activity = self.offer.activities.get(name)
            if activity is not None and not activity.effect:
                help = f"keep it: `{checked.type}:result = ...;`"
                given = node.call.arguments[0].value if node.call.arguments else None
                changed = self.scopes.find(given.name) if isinstance(given, tree.VariableNode) else None
                if changed and changed.type == checked.type:
                    help = (
                        f"it does not modify its argument: write `{changed.name} = "
                        f"{self.findings.quoted(node.call.span)};`"
                    )
                self.findings.warn("WIT902", f"the result of `{name}` is not used", node.span, help=help)
        return ir.Perform(checked.expression, node.span)

    def _only_computes(self, name: str) -> bool:
        """True for a job that only returns a value."""
        job = self.expressions.jobs.get(name)
        if job is None or not self.expressions.returns_value(job):
            return False
        words = _CALLED.findall(self.findings.text[slice(*job.body.span)])
        called = [self.offer.activities.get(each) for each in words]
        return all(each and not (each.effect or each.once or each.leader or each.local) for each in called)


def _head(node: tree.Statement) -> str:
    call = node.call if isinstance(node, (tree.PerformNode, tree.CompositeNode)) else None
    return call.name.text if isinstance(call, tree.CallNode) else "this"
