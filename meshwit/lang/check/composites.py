"""Checks composites: activities with a block, and the clauses that continue them."""

import re
from typing import Any, Protocol

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.expressions import ExpressionChecker
from meshwit.lang.check.overload_resolution import WRONG, CheckedArgument
from meshwit.lang.check.scope import Region
from meshwit.lang.offer import Activity, Role, Shape
from meshwit.lang.syntax import tree
from meshwit.lang.types import OBJECT

_ITEMS = re.compile(r"\s+in\s+(\w+)\s*\)")


class BlockChecker(Protocol):
    """Checks the blocks inside a composite."""

    def block(self, block: tree.BlockNode) -> ir.Block:
        """The block, checked in a scope of its own."""
        ...

    def statements(self, block: tree.BlockNode, region: Region | None = None) -> list[ir.Statement]:
        """The checked statements of a block. With a region each statement is a parallel branch."""
        ...

    def close(self) -> None:
        """Closes the innermost scope, and warns of its variables that are never read."""
        ...


class CompositeChecker:
    """Checks the composites of one job."""

    def __init__(self, expressions: ExpressionChecker, blocks: BlockChecker) -> None:
        self.expressions = expressions
        self.blocks = blocks
        self.offer = expressions.offer
        self.findings = expressions.findings
        self.scopes = expressions.scopes

    def check_composite(self, node: tree.CompositeNode, clauses: list[tree.CompositeNode]) -> ir.Expression:
        """Checks a composite with the clauses that follow it."""
        call, name = node.call, node.call.name.text
        nothing = ir.Constant(None, OBJECT)
        activity = self.expressions.resolve_activity(call)
        if activity is None:
            self._check_bodies(node, clauses)
            return nothing
        shapes = {form.shape for form in activity.forms}
        if Shape.COMPOSITE not in shapes:
            if Shape.CLAUSE in shapes:
                heads = " or ".join(
                    f"`{a.name}`" for a in self.offer.activities.values() if any(c.name == name for c in a.clauses)
                )
                self.findings.error(
                    "WIT401",
                    f"`{name}` must follow {heads}",
                    call.name.span,
                    help=f"it continues the block of {heads}, with nothing between them",
                )
            else:
                help = f"end it with `;`: `{name}(...);`"
                if Shape.TRANSFORM in shapes:
                    item = call.binder.item.text if call.binder else "x"
                    help = f"put the block into a job: `{name}({item} in …) => MyJob({item});`"
                self.findings.error("WIT403", f"`{name}` takes no block", call.name.span, help=help)
            self._check_bodies(node, clauses)
            return nothing
        self._check_clause_order(activity, clauses)
        parts = _CompositeParts(self, activity, Shape.COMPOSITE, node)
        for clause in clauses:
            clause_activity = self.expressions.resolve_activity(clause.call)
            if clause_activity is not None:
                parts.add_clause(clause_activity, clause)
        return parts.check()

    def _check_bodies(self, node: tree.CompositeNode, clauses: list[tree.CompositeNode]) -> None:
        """Check an unknown composite's contents, so all its errors are reported."""
        for one in (node, *clauses):
            self.scopes.push()
            if one.call.binder is not None:
                self.expressions.check(one.call.binder.source)
                self.expressions.declare(one.call.binder.item, OBJECT, with_value=True).read = True
            for argument in one.call.arguments:
                if (
                    argument.name is not None
                    and argument.name.text in self.offer.types
                    and isinstance(argument.value, tree.VariableNode)
                ):
                    declared = tree.NameNode(argument.value.name, argument.value.span)
                    self.expressions.declare(
                        declared, self.expressions.resolve_type(argument.name), with_value=True
                    ).read = True
                else:
                    self.expressions.check(argument.value)
            self.scopes.loop_depth += 1
            self.blocks.block(one.body)
            self.scopes.loop_depth -= 1
            self.scopes.pop()

    def _check_clause_order(self, activity: Activity, clauses: list[tree.CompositeNode]) -> None:
        order = [clause.name for clause in activity.clauses]
        many = {clause.name for clause in activity.clauses if clause.many}
        last = -1
        for clause in clauses:
            name = clause.call.name.text
            rank = order.index(name)
            if rank < last or (rank == last and name not in many):
                wanted = ", then ".join(f"`{one}`" for one in order)
                self.findings.error(
                    "WIT401",
                    f"`{name}` is out of order here",
                    clause.call.name.span,
                    help=f"after `{activity.name}` come {wanted}",
                )
            last = max(last, rank)


class _CompositeParts:
    """The arguments, bodies and clauses of one composite, collected while it is checked."""

    def __init__(self, checker: CompositeChecker, activity: Activity, shape: Shape, node: tree.CompositeNode) -> None:
        self.checker = checker
        self.activity = activity
        self.node = node
        self.lazies: list[ir.Expression] = []
        self.bodies: list[ir.BodyPart] = []
        self.clauses: list[ir.ClausePart] = []
        self.contended: frozenset[int] = ir.NO_IDS
        self.owned: list[tuple[int, int, int, int]] = []
        self.branch_space_size = 0
        self.form = 0
        self.arguments: list[ir.Expression | int | None] = []
        self._gather(activity, shape, node, self.arguments)

    def add_clause(self, activity: Activity, node: tree.CompositeNode) -> None:
        """Adds a clause that follows the composite."""
        first_lazy = len(self.lazies)
        self._gather(activity, Shape.CLAUSE, node, [])
        lazies = tuple(range(first_lazy, len(self.lazies)))
        self.clauses.append(ir.ClausePart(activity.name, lazies, len(self.bodies) - 1))

    def check(self) -> ir.InvokeControl:
        """The checked composite."""
        site = next(self.checker.expressions.sites)
        return ir.InvokeControl(
            activity=self.activity,
            form=self.form,
            arguments=tuple(self.arguments),
            lazies=tuple(self.lazies),
            bodies=tuple(self.bodies),
            clauses=tuple(self.clauses),
            arrow=None,
            contended=self.contended,
            branch_space_size=self.branch_space_size,
            type=OBJECT,
            site=site,
            span=self.node.span,
            owned=tuple(self.owned),
        )

    def _gather(
        self, activity: Activity, shape: Shape, node: tree.CompositeNode, arguments: list[ir.Expression | int | None]
    ) -> None:
        checker, call = self.checker, node.call
        forms = [(i, form) for i, form in enumerate(activity.forms) if form.shape is shape]
        roles = {parameter.role for _, form in forms for parameter in form.parameters}
        source: tuple[ir.Expression, str] | None = None
        misused = False
        if Role.EACH in roles:
            source = checker.expressions.check_item_source(call, activity.name)
            misused = source is None
        elif call.binder is not None:
            name, items = call.binder.item.text, checker.findings.quoted(call.binder.source.span)
            items = f"Int.Range(0, {items})" if items.isdecimal() else items
            help = f"write `ForEach({name} in {items}) {{ … }}`" if activity.loop else ""
            checker.findings.error("WIT404", f"`{activity.name}` takes no `{name} in ...`", call.binder.span, help=help)
            checker.expressions.check(call.binder.source)
            misused = True
        declared, given = self._split_declaration(activity, forms[0][1], call, Role.DECLARES in roles)
        chosen = None if misused else checker.expressions.fitter.choose(call, activity, forms, given)
        index, fitted = chosen if chosen is not None else (forms[0][0], [])
        if shape is Shape.COMPOSITE:
            self.form = index
        values = iter(fitted)
        for parameter in activity.forms[index].parameters:
            match parameter.role:
                case Role.EACH:
                    arguments.append(source[0] if source else None)
                case Role.BODY:
                    item = call.binder.item if call.binder is not None else None
                    arguments.append(len(self.bodies))
                    self._check_body(activity, node.body, item, source[1] if source else OBJECT, declared)
                case Role.DECLARES:
                    arguments.append(None)
                case Role.LAZY:
                    value = next(values, None)
                    arguments.append(len(self.lazies))
                    self.lazies.append(value if value is not None else ir.Constant(None, OBJECT))
                case _:
                    arguments.append(next(values, None))

    def _split_declaration(
        self, activity: Activity, form: Any, call: tree.CallNode, declares: bool
    ) -> tuple[tuple[tree.NameNode, str] | None, list[CheckedArgument]]:
        """The variable that `Catch(String:error)` declares, and the remaining arguments."""
        checker = self.checker
        if not declares:
            return None, self._check_arguments(activity, call)
        parameter = next(one for one in form.parameters if one.role is Role.DECLARES)
        declared: tuple[tree.NameNode, str] | None = None
        given: list[CheckedArgument] = []
        for argument in call.arguments:
            if declared is None and argument.name is not None and isinstance(argument.value, tree.VariableNode):
                type = checker.expressions.resolve_type(argument.name)
                if type != parameter.type:
                    message = f"the variable of `{activity.name}` is a {parameter.type}"
                    checker.findings.error(
                        "WIT302",
                        message,
                        argument.span,
                        help=f"write `{activity.name}({parameter.type}:{argument.value.name})`",
                    )
                declared = (tree.NameNode(argument.value.name, argument.value.span), parameter.type)
            elif declared is None and argument.name is None and isinstance(argument.value, tree.VariableNode):
                message = f"`{activity.name}` declares a variable, with its type"
                checker.findings.error(
                    "WIT302",
                    message,
                    argument.span,
                    help=f"write `{activity.name}({parameter.type}:{argument.value.name})`",
                )
                declared = (tree.NameNode(argument.value.name, argument.value.span), parameter.type)
            else:
                given.append(CheckedArgument(argument.name, checker.expressions.check(argument.value), argument.span))
        if declared is None and not parameter.optional:
            checker.findings.error("WIT304", f"`{activity.name}` needs `{parameter.type}:name`", call.span)
        return declared, given

    def _check_arguments(self, activity: Activity, call: tree.CallNode) -> list[CheckedArgument]:
        """The checked arguments. A loop evaluates them each round: a variable may get its value in an earlier one."""
        self.checker.scopes.loop_depth += activity.loop
        given = self.checker.expressions.given(call)
        self.checker.scopes.loop_depth -= activity.loop
        return given

    def _check_body(
        self,
        activity: Activity,
        block: tree.BlockNode,
        item: tree.NameNode | None,
        type: str,
        declared: tuple[tree.NameNode, str] | None,
    ) -> None:
        checker, scopes = self.checker, self.checker.scopes
        outer_loops = scopes.loop_depth
        scopes.loop_depth = outer_loops + 1 if activity.loop else outer_loops
        around = scopes.around_branches
        region = None
        outer = scopes.space
        if activity.parallel:
            region = Region(outer.depth + 1, many=not activity.branches)
            scopes.regions.append(region)
            scopes.enter_space()
            scopes.around_branches = outer
        scopes.push()
        slot = None
        if item is not None or declared is not None:
            name, kind = (item, type) if item is not None else declared or (None, OBJECT)
            assert name is not None
            variable = checker.expressions.declare(name, OBJECT if kind == WRONG else kind, with_value=True)
            variable.read = True
            if item is not None and (found := _ITEMS.match(checker.findings.text, item.span[1])):
                variable.items = found[1]
            slot = variable.slot
        by_statement = region if region is not None and activity.branches else None
        statements = checker.blocks.statements(block, by_statement)
        checker.blocks.close()
        if region is not None:
            scopes.regions.pop()
            self.contended |= region.contended_variables()
            for branch, number in region.owned_variables():
                variable = scopes.variables[number]
                self.owned.append((branch, number, outer.depth - variable.space.depth, variable.slot))
            self.branch_space_size = max(self.branch_space_size, scopes.leave_space(outer))
        scopes.around_branches = around
        scopes.loop_depth = outer_loops
        self.bodies.append(ir.BodyPart(ir.Block(tuple(statements)), slot))
