"""Checks operators: finds the one for two checked operands, and converts the operands to its types.

`&&` and `||` are checked in `check.expressions`, since they may skip their right side.
"""

import decimal
from collections.abc import Callable, Iterator
from typing import Any

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.findings import Findings
from meshwit.lang.check.overload_resolution import POISON, WRONG, Checked, Fitter, no_value_message
from meshwit.lang.exception_messages import NumberOverflowError
from meshwit.lang.offer import Offer, Operator
from meshwit.lang.syntax import tree
from meshwit.lang.types import OBJECT, article


class OperatorChecker:
    """Checks the operators of one job."""

    def __init__(self, offer: Offer, fitter: Fitter, sites: Iterator[int], findings: Findings) -> None:
        """`sites` numbers the calls of the job, because an operator may be an activity."""
        self.offer = offer
        self.fitter = fitter
        self.sites = sites
        self.findings = findings

    def check_unary(self, node: tree.UnaryNode, operand: Checked) -> Checked:
        """Checks `-operand` or `!operand`. The operand has a value."""
        if operand.type == WRONG:
            return POISON
        assert operand.type is not None
        found = self.offer.operators.get((node.operator, "", operand.type))
        if found is None and operand.type != OBJECT:
            wanted = "a Bool" if node.operator == "!" else "a number"
            message = f"`{node.operator}` needs {wanted}, this is {article(operand.type)} {operand.type}"
            meant = (
                self.fitter.corrections.negated_condition(node.operand.span, operand.type)
                if node.operator == "!"
                else ""
            )
            self.findings.error("WIT303", message, node.operand.span, help=f"write `{meant}`" if meant else "")
            return POISON
        type = found.returns if found else ("Bool" if node.operator == "!" else OBJECT)
        apply = found.apply if found else None
        return Checked(ir.Operate(node.operator, None, operand.expression, apply, type, node.span), type)

    def check_binary(self, node: tree.BinaryNode, left: Checked, right: Checked) -> Checked:
        """Checks `left operator right`."""
        for side, source in ((left, node.left), (right, node.right)):
            if side.type is None:
                self.findings.error("WIT306", no_value_message(side), source.span)
                return POISON
        if WRONG in (left.type, right.type):
            return POISON
        left, right = self._adapt_literal(left, right), self._adapt_literal(right, left)
        assert left.type is not None and right.type is not None
        found = self._find(node.operator, left.type, right.type)
        if found is None and node.operator == "+" and self._are_collections(left.type, right.type):
            return self._check_concatenation(node, left, right)
        if found is None:
            return self._check_without_rule(node, left, right)
        return self._check_by_rule(found, node, left, right)

    def _adapt_literal(self, value: Checked, other: Checked) -> Checked:
        """A literal beside a value takes the type of that value if it fits."""
        if value.literal is None or other.literal is not None or other.type in (None, OBJECT, WRONG, value.type):
            return value
        assert other.type is not None
        fitted, _, _ = self.fitter.coerce(value, other.type, value.literal.span)
        if fitted is None or (type(getattr(value.literal, "value", None)) is float and _is_integer(fitted)):
            return value  # `n / 2.0` stays a Double, though 2.0 would fit an Int
        return Checked(fitted, other.type)

    def _find(self, symbol: str, left: str, right: str) -> Operator | None:
        """The operator for these types, or for types that they widen to."""
        offer, operators = self.offer, self.offer.operators
        found = operators.get((symbol, left, right))
        if found is not None or OBJECT in (left, right):
            return found
        for a, b in ((right, right), (left, left), (left, OBJECT), (OBJECT, right)):
            candidate = operators.get((symbol, a, b))
            if candidate and offer.widens(left, a) and offer.widens(right, b):
                return candidate
        return None

    def _check_by_rule(self, found: Operator, node: tree.BinaryNode, left: Checked, right: Checked) -> Checked:
        given, other = left.type or OBJECT, right.type or OBJECT
        sides = []
        for side, type, wanted in ((left, given, found.left), (right, other, found.right)):
            plain = wanted in (type, OBJECT)
            sides.append(side.expression if plain else ir.Convert(side.expression, wanted, node.span))
        if not found.activity:
            apply = self._operator_function(found, given, other)
            made = ir.Operate(node.operator, sides[0], sides[1], apply, found.returns, node.span)
            self._warn_of_failure(made, found)
            if found.symbol == "+" and found.returns == "String" and self.fitter.corrections.is_number(other):
                self._warn_of_digits(node, left)
            fractions = self.fitter.fractions
            fractions.check_percentage(node, found.returns)
            fractions.check_conversion(node.left, given, other)
            fractions.check_conversion(node.right, other, given)
            return Checked(made, found.returns)
        activity = self.offer.activities[found.activity]
        form = next(
            i
            for i, f in enumerate(activity.forms)
            if (f.parameters[0].type, f.parameters[1].type) == (found.left, found.right)
        )
        call = ir.Invoke(activity, form, tuple(sides), found.returns, next(self.sites), node.span)
        return Checked(call, found.returns)

    def _warn_of_digits(self, node: tree.BinaryNode, left: Checked) -> None:
        """Warns of `"sum: " + a + b`, which joins the digits of two numbers."""
        before = left.expression.right if isinstance(left.expression, ir.Operate) else None
        if isinstance(before, ir.Convert):
            before = before.operand
        if isinstance(node.left, tree.BinaryNode) and self.fitter.corrections.is_number(getattr(before, "type", "")):
            first, second = self.findings.quoted(node.left.right.span), self.findings.operand(node.right)
            help = f"for the sum write `… + ({first} + {second})`"
            self.findings.warn("WIT906", "this joins the digits of two numbers", node.operator_span, help=help)

    def _warn_of_failure(self, made: ir.Operate, found: Operator) -> None:
        """Warns of numbers that always fail, such as `2000000000 * 2`: two literals keep their own types."""
        if made.symbol not in _ARITHMETIC or made.type == "String" or not (_is_fixed(made.right) and made.left):
            return
        try:
            values = _constant_value(made.left), _constant_value(made.right)
        except ValueError, TypeError, ArithmeticError:
            return  # not fixed, or warned of already
        try:
            found.apply(*values)  # type: ignore[misc]
        except (ValueError, TypeError, ArithmeticError) as reason:
            help = ""
            if self.offer.widens(made.type, "Long") and isinstance(reason, NumberOverflowError):
                help = "give one of the numbers a wider type: `Long(24) * 60`"
            self.findings.warn(
                "WIT904", f"this will fail at run time: {str(reason).partition(';')[0]}", made.span, help=help
            )

    def _check_without_rule(self, node: tree.BinaryNode, left: Checked, right: Checked) -> Checked:
        """Handles operands without an operator of their own: equality, and types known only while the job runs."""
        symbol, given, other = node.operator, left.type or OBJECT, right.type or OBJECT
        dynamic = OBJECT in (given, other)
        null = any(isinstance(side.expression, ir.Constant) and side.expression.value is None for side in (left, right))
        if symbol in ("==", "!="):
            if dynamic or null or self.offer.assignable(given, other) or self.offer.assignable(other, given):
                return Checked(ir.Operate(symbol, left.expression, right.expression, None, "Bool", node.span), "Bool")
        elif dynamic and not null:
            result = "Bool" if symbol in ("<", "<=", ">", ">=") else OBJECT
            return Checked(ir.Operate(symbol, left.expression, right.expression, None, result, node.span), result)
        message = f"`{symbol}` does not work between {given} and {other}"
        convert = {given, other} >= {"Decimal"} and given != other
        help = f"convert one of them: `{other}(...)` or `{given}(...)`" if convert else ""
        if symbol == "+" and self._are_collections(given) and self.offer.assignable(other, self._item_of(given)):
            help = "brackets make it a collection of one item: `+ [...]`"
        if meant := self.fitter.corrections.operands(node, given, other):
            help = f"write `{meant}`"
        self.findings.error("WIT303", message, node.operator_span, help=help)
        return POISON

    def _are_collections(self, *types: str) -> bool:
        return all(one != OBJECT and self.offer.assignable(one, "Array") for one in types)

    def _item_of(self, collection: str) -> str:
        return self.offer.types[collection].element or OBJECT

    def _check_concatenation(self, node: tree.BinaryNode, left: Checked, right: Checked) -> Checked:
        """`xs + [x]`: the items of both, in a collection whose type holds them. An array literal sets no type."""
        sides = (left, right)
        types = sorted((one.type or OBJECT for one in sides if not (one.literal or one.items)), key="Array".__ne__)
        wanted = next((one for one in types if all(self.offer.assignable(other, one) for other in types)), "Array")
        if wanted == "Array" and "Array" not in types and types:
            message = f"`+` does not work between {left.type} and {right.type}"
            help = f"an Array holds items of different types: `Array({_name_of(node.left)}) + ...`"
            self.findings.error("WIT303", message, node.operator_span, help=help)
            return POISON
        parts = []
        for side, source in zip(sides, (node.left, node.right), strict=True):
            fitted, reason, span = self.fitter.coerce(side, wanted, source.span)
            if fitted is None:
                self.findings.error("WIT303", f"`+` adds items to {article(wanted)} {wanted}: {reason}", span)
                return POISON
            parts.append(fitted)
        join = self.offer.operators["+", "Array", "Array"].apply
        return Checked(ir.Operate("+", parts[0], parts[1], join, wanted, node.span), wanted)

    def _operator_function(self, found: Operator, left: str, right: str) -> Callable[[Any, Any], Any] | None:
        """The function of the operator. For text + value it writes the value in the form of its script type."""
        apply = found.apply
        if apply is None or found.symbol != "+" or found.returns != "String" or left == right:
            return apply
        left_text, right_text = (self.offer.types[name].text for name in (left, right))
        if found.left == OBJECT and left != OBJECT:
            return lambda a, b: apply(a if a is None else left_text(a), b)
        if found.right == OBJECT and right != OBJECT:
            return lambda a, b: apply(a, b if b is None else right_text(b))
        return apply


_ARITHMETIC = frozenset("+-*/%")


def _name_of(node: tree.Expression) -> str:
    return node.name if isinstance(node, tree.VariableNode) else "..."


def _is_fixed(node: ir.Expression) -> bool:
    return isinstance(node, (ir.Constant, ir.Operate, ir.Convert))


def _constant_value(node: ir.Expression | None) -> Any:
    """The value of an expression of literals. Raises TypeError for any other, ValueError if it fails."""
    match node:
        case ir.Constant(value=int() | float() | decimal.Decimal() as value):
            return value
        case ir.Operate(left=left, right=right, apply=apply, type=type) if apply is not None and type != "String":
            return apply(None if left is None else _constant_value(left), _constant_value(right))
    raise TypeError("not a number known before the run")


def _is_integer(fitted: ir.Expression) -> bool:
    return isinstance(fitted, ir.Constant) and type(fitted.value) is int
