"""Checks expressions: resolves names and members, and gives each expression its type."""

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.calls import CallChecker
from meshwit.lang.check.findings import Findings
from meshwit.lang.check.operators import OperatorChecker
from meshwit.lang.check.overload_resolution import POISON, WRONG, Checked, literal_value, no_value_message
from meshwit.lang.check.scope import Variable
from meshwit.lang.hints.other_language_names import Subject, activity_for, value_for
from meshwit.lang.hints.scope_hints import ScriptJobs
from meshwit.lang.offer import Offer
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.tree import Span
from meshwit.lang.types import OBJECT, article

_PARTS = {"key": "Item1", "name": "Item1", "first": "Item1", "value": "Item2", "second": "Item2", "items": "Item2"}
"""What other languages call the parts of an entry of a map, or of a group."""


class ExpressionChecker(CallChecker):
    """Checks the expressions of one job."""

    def __init__(self, offer: Offer, jobs: ScriptJobs, findings: Findings, *, sound: bool) -> None:
        super().__init__(offer, jobs, findings, sound=sound)
        self.operators = OperatorChecker(offer, self.fitter, self.sites, findings)

    def check(self, node: tree.Expression) -> Checked:
        """The node with its type."""
        match node:
            case tree.VariableNode():
                return self._check_variable(node)
            case tree.LiteralNode():
                return self._check_literal(node)
            case tree.CallNode():
                return self.call(node)
            case tree.BinaryNode():
                return self._check_binary(node)
            case tree.MemberNode():
                return self._check_member(node)
            case tree.IndexNode():
                return self._check_index(node)
            case tree.ArrayLiteralNode():
                return self._check_array(node)
            case tree.UnaryNode():
                return self._check_unary(node)
            case tree.TransformNode():
                return self.transform(node)

    # --- leaves ------------------------------------------------------------------------------------------------

    def _check_literal(self, node: tree.LiteralNode) -> Checked:
        value: object = node.value
        kind = self.offer.type_of(value)
        if type(value) is str:
            self.literals.text(node)
        if type(value) is int and kind.name == OBJECT:
            kind = self.offer.types["Decimal"]
            try:
                value = kind.literal(value)
            except ValueError as reason:
                self.findings.error("WIT301", str(reason), node.span)
                return POISON
        return Checked(ir.Constant(value, kind.name), kind.name, node)

    def _check_array(self, node: tree.ArrayLiteralNode) -> Checked:
        items = [self.check(item) for item in node.items]
        if all(item.literal is not None for item in items):
            try:
                return Checked(ir.Constant(literal_value(node), "Array"), "Array", node)
            except TypeError:
                pass
        parts: list[ir.Expression] = []
        for item, source in zip(items, node.items, strict=True):
            fitted, reason, span = self.fitter.coerce(item, OBJECT, source.span)
            if fitted is None:
                self.findings.error("WIT306", reason, span)
                return POISON
            parts.append(fitted)
        return Checked(ir.MakeArray(tuple(parts), "Array"), "Array", items=tuple(items))

    def _check_variable(self, node: tree.VariableNode) -> Checked:
        found = self.scopes.find(node.name)
        if found is None:
            hint = self._suggest_call(node.name) or self.findings.suggestion(node.name, self.scopes.names)
            help = self.lost_variables.help(node.name) if not (hint or self.findings.full) else ""
            if node.name in self.offer.activities or node.name in self.jobs:
                help = f"a call needs parentheses: `{node.name}(...)`"
            self.findings.error("WIT201", f"unknown variable `{node.name}`", node.span, hint, help)
            return POISON
        found.read = found.used = True
        found.unread_change = None
        if not found.assigned and found.loop_depth == self.scopes.loop_depth and self.sound:
            message = f"`{found.name}` is read before it has a value"
            self.findings.error(
                "WIT307",
                message,
                node.span,
                help=f"give it one where it is declared: `{found.type}:{found.name} = ...;`",
            )
            found.assigned = True
        return Checked(self.load(found, node.span), found.type)

    def _suggest_call(self, name: str) -> str:
        """The hint for a name that is a call here: `Math.PI`."""
        meant = "" if self.findings.full else value_for(name, self.offer)
        return f"did you mean `{meant}`?" if meant else ""

    def load(self, variable: Variable, span: Span) -> ir.Load:
        """The value of a variable; records the access."""
        hops = self.scopes.touch(variable, write=False)
        return ir.Load(variable.id, hops, variable.slot, variable.type, variable.name, not variable.always_set, span)

    def assigned(self, name: tree.NameNode) -> Variable | None:
        """The variable that an assignment names, if there is one."""
        return self.scopes.find(name.text)

    def _check_value(self, node: tree.Expression) -> Checked:
        """The node with its type. Reports a call without a value, and gives it the type `WRONG`."""
        checked = self.check(node)
        if checked.type is not None:
            return checked
        self.findings.error("WIT306", no_value_message(checked), node.span)
        return POISON

    # --- operators ---------------------------------------------------------------------------------------------

    def _check_binary(self, node: tree.BinaryNode) -> Checked:
        symbol = node.operator
        if symbol in ("&&", "||"):
            joins = f"`{symbol}` joins Bools"
            if isinstance(node.right, tree.LiteralNode) and isinstance(node.left, tree.BinaryNode):  # `n == 2 || 3`
                compared = f"{self.findings.quoted(node.left.left.span)} {node.left.operator}"
                joins = f"{joins}, as in `… {symbol} {compared} {self.findings.quoted(node.right.span)}`"
            sides = [self.value(side, "Bool", what=f"{joins}: ") for side in (node.left, node.right)]
            return Checked(ir.Logic(symbol, sides[0], sides[1], "Bool", node.span), "Bool")
        left, right = self.check(node.left), self.check(node.right)
        if symbol == "in":
            meant = self.corrections.search(node.left, node.right, right.type)
            self.findings.error("WIT135", "searching needs a call", node.span, f"did you mean `{meant}`?")
            return POISON
        return self.operators.check_binary(node, left, right)

    def _check_unary(self, node: tree.UnaryNode) -> Checked:
        return self.operators.check_unary(node, self._check_value(node.operand))

    # --- parts -------------------------------------------------------------------------------------------------

    def _check_member(self, node: tree.MemberNode) -> Checked:
        if isinstance(node.target, tree.VariableNode) and self.scopes.find(node.target.name) is None:
            called = f"{node.target.name}.{node.name.text}"
            meant = f"{called}()" if called in self.offer.activities else value_for(called, self.offer)
            if meant:
                help = f"a call needs parentheses: `{meant}`"
                self.findings.error("WIT201", f"`{called}` is an activity, not a value", node.span, help=help)
                return POISON
        target = self._check_value(node.target)
        name = node.name.text
        if target.type == WRONG:
            return POISON
        assert target.type is not None
        if target.type == OBJECT:
            return Checked(ir.MemberOf(target.expression, name, None, OBJECT, node.span), OBJECT)
        kind = self.offer.types[target.type]
        found = kind.member(name)
        if found is None:
            subject = Subject(node.target.name if isinstance(node.target, tree.VariableNode) else "value", kind.name)
            meant, _ = activity_for(name, subject, self.offer, method=True)
            near = self.findings.suggestion(name, lambda: kind.members)
            hint = f"did you mean `{meant}`?" if meant else near
            listed = ", ".join(f"`{member}`" for member in kind.members)
            help = f"{target.type} has {listed}" if listed else f"{target.type} has no members"
            if kind.name == "String" and (isinstance(node.target, tree.LiteralNode) or self.scopes.find(name)):
                joined = f"{self.findings.quoted(node.target.span)} + {name}"
                self.check(tree.VariableNode(name, node.name.span))
                self.findings.error("WIT207", "`.` does not join strings", node.span, help=f"write `{joined}`")
                return POISON
            if kind.element == "Map":
                hint, help = "", f"its rows have it: `ForEach(row in {subject.text}) => row.{name}`"
            elif kind.name == "Tuple":
                part = _PARTS.get(name.casefold())
                help = f"a group has its value in `{subject.text}.Item1`, its items in `{subject.text}.Item2`"
                hint, help = (f"did you mean `{subject.text}.{part}`?", "") if part else ("", help)
            first = f"{name.rstrip('0123456789')}1"
            if name != first and kind.member(first):
                hint, help = f"did you mean `{first}`?", "the items of a Tuple count from 1"
            self.findings.error("WIT207", f"{target.type} has no member `{name}`", node.name.span, hint, help)
            return POISON
        return Checked(ir.MemberOf(target.expression, name, found.get, found.type, node.span), found.type)

    def _check_index(self, node: tree.IndexNode) -> Checked:
        target = self._check_value(node.target)
        if target.type == WRONG:
            self.check(node.index)
            return POISON
        assert target.type is not None
        kind = self.offer.types[target.type]
        what = "an index is a whole number: " if kind.index == "Int" else f"{kind.name} has values by name: "
        if kind.element == "Map" and isinstance(getattr(node.index, "value", None), str):
            table, name = self.findings.quoted(node.target.span), self.findings.quoted(node.index.span)
            help = f"its rows have it: `ForEach(row in {table}) => row[{name}]`"
            self.findings.error("WIT302", f"{target.type} has no value {name}", node.index.span, help=help)
            return POISON
        if kind.name == "Map" and isinstance(node.index, tree.VariableNode):
            entry = self.scopes.find(node.index.name)
            if entry is None:
                help = f'write `{self.findings.quoted(node.target.span)}["{node.index.name}"]`'
                self.findings.error("WIT201", f"unknown variable `{node.index.name}`", node.index.span, help=help)
                return POISON
            if entry and entry.type == "Tuple":
                entry.read = True
                help = f"write `{entry.name}.Item1` for the name and `{entry.name}.Item2` for the value"
                self.findings.error("WIT302", "an item of a Map is a name with its value", node.index.span, help=help)
                return POISON
        index = self.value(node.index, kind.index, what=what)
        if kind.index == "Int" and isinstance(index, ir.Constant) and isinstance(index.value, int) and index.value < 0:
            meant = self.corrections.last_item(node, kind.name)
            message = "this will fail at run time: an index counts from 0"
            self.findings.warn("WIT904", message, node.index.span, help=f"write `{meant}`" if meant else "")
        element = kind.indexed or kind.element
        if element is None:
            self.findings.error(
                "WIT309", f"{article(target.type)} {target.type} cannot be indexed with `[...]`", node.target.span
            )
            return POISON
        return Checked(ir.ItemAt(target.expression, index, target.type, element, node.span), element)
