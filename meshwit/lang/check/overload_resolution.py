"""Match call arguments to an activity's forms by position, name and overload.

Each argument is checked once, before the form is known. Literals stay untyped until a parameter sets their type;
everything else already has one. The first form matching all arguments wins.
"""

import re
from collections.abc import Callable, Sequence

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.findings import Findings
from meshwit.lang.hints.argument_advice import suggest_call
from meshwit.lang.hints.controller_hints import Advice, Given
from meshwit.lang.hints.corrections import Corrections
from meshwit.lang.hints.integer_division import LostFractions
from meshwit.lang.map_key_matching import ENTRY
from meshwit.lang.offer import Activity, Form, Offer, Parameter, Role
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.tree import Span
from meshwit.lang.types import OBJECT, article

_DATE = re.compile(r"\d{4}([-/])\d\d?\1\d\d?")
WRONG = "?"
"""The type of an expression that already has a diagnostic. It fits everywhere, so each error is reported once."""


class Checked(msgspec.Struct, frozen=True, gc=False):
    """An expression with its type.

    `type` is None for a call without a value. `literal` is set for a literal, which may still take another type.
    `items` are those of an array literal that is not constant, since literals among them may take another type too.
    """

    expression: ir.Expression
    type: str | None
    literal: tree.LiteralNode | tree.ArrayLiteralNode | None = None
    items: tuple[Checked, ...] = ()


POISON = Checked(ir.Constant(None, OBJECT), WRONG)
"""Replaces an expression that already has its diagnostic."""


class CheckedArgument(msgspec.Struct, frozen=True, gc=False):
    """A checked argument of a call."""

    name: tree.NameNode | None
    value: Checked
    span: Span
    source: tree.Expression | None = None


def no_value_message(call: Checked) -> str:
    """The message for a call without a value, where a value is needed."""
    made = call.expression
    name = made.activity.name if isinstance(made, (ir.Invoke, ir.InvokeControl)) else ""
    return f"`{name}` returns no value" if name else "this call returns no value"


def _is_transform(call: ir.Expression) -> bool:
    """True for a transform, which returns a collection of NULL if its call has no value."""
    if not isinstance(call, ir.InvokeControl) or call.arrow is None:
        return False
    return not (isinstance(call.arrow.call, ir.InvokeControl) and call.arrow.call.activity.leaves)


def literal_value(node: tree.Expression) -> object:
    """The Python value of a literal, arrays of literals included. Raises TypeError for anything else."""
    if isinstance(node, tree.LiteralNode):
        return node.value
    if isinstance(node, tree.ArrayLiteralNode):
        return [literal_value(item) for item in node.items]
    raise TypeError("not a literal")


class Fitter:
    """Fits values to types and arguments to parameters."""

    def __init__(self, offer: Offer, findings: Findings) -> None:
        self.offer = offer
        self.findings = findings
        self.corrections = Corrections(offer, findings)
        self.fractions = LostFractions(offer, findings)

    def coerce(self, value: Checked, wanted: str, span: Span) -> tuple[ir.Expression | None, str, Span]:
        """The expression as a value of type `wanted`.

        Returns:
            The expression, or None with the reason and the span of the part that does not fit.
        """
        if WRONG in (value.type, wanted):
            return value.expression, "", span
        if value.type is None:
            if wanted in (OBJECT, "Array") and _is_transform(value.expression):
                return value.expression, "", span
            return None, no_value_message(value), span
        if value.literal is not None and wanted != OBJECT:
            fitted, reason, place = self._coerce_literal(value.literal, wanted)
            opened = "" if fitted else self.corrections.opened(place, value.type, wanted)
            return fitted, f"{reason}: write {opened}" if opened else reason, place
        if value.type == wanted or wanted == OBJECT:
            return value.expression, "", span
        if isinstance(value.expression, ir.Constant) and value.expression.value is None:
            return value.expression, "", span
        if not self.offer.assignable(value.type, wanted) and not (value.items and wanted == "Tuple"):
            return (
                None,
                f"{article(value.type)} {value.type} is not {article(wanted)} {wanted}"
                f"{self._conversion_hint(value.type, wanted, span)}",
                span,
            )
        if self.offer.types[wanted].takes_unchanged(value.type):
            return value.expression, "", span
        operand = self._coerce_items(value, wanted) if value.items else value.expression
        return ir.Convert(operand, wanted, span), "", span

    def _coerce_items(self, value: Checked, wanted: str) -> ir.Expression:
        """The array with its literals as items of the collection `wanted`: `["#FF0000", c]` holds two colours."""
        element = self.offer.types[wanted].element
        if element is None or wanted != f"{element}Collection":
            return value.expression
        items = []
        for item in value.items:
            fitted = None if item.literal is None else self._coerce_literal(item.literal, element)[0]
            items.append(fitted or (self._coerce_items(item, element) if item.items else item.expression))
        return ir.MakeArray(tuple(items), "Array")

    def _entry(self, name: str, value: Checked, span: Span) -> tuple[ir.Expression | None, str, Span]:
        """The argument `name: value` as an array of the two."""
        fitted, reason, span = self.coerce(value, OBJECT, span)
        if isinstance(fitted, ir.Operate) and fitted.symbol == "/":  # `Map(Share: a / b)`: see `runtime.run_warnings`
            fitted = msgspec.structs.replace(fitted, apply=None)
        return None if fitted is None else ir.MakeArray((ir.Constant(name, "String"), fitted), ENTRY), reason, span

    def _conversion_hint(self, given: str, wanted: str, span: Span) -> str:
        if opened := self.corrections.opened(span, given, wanted):
            return f": write {opened}"
        if wanted.startswith("DateTime") and _DATE.fullmatch(self.findings.quoted(span)):
            return f': a date is a string, write "{self.findings.quoted(span)}"'
        if given == "TimeSpan" and self.corrections.is_number(wanted):
            return f": write {wanted}(({self.findings.quoted(span)}).TotalDays)"
        converts = self.offer.assignable(wanted, given) or self.corrections.converts_text(given, wanted)
        if converts and wanted in self.offer.activities:
            return f": write {wanted}(...) if that is intended"
        return ""

    def _coerce_literal(
        self, node: tree.LiteralNode | tree.ArrayLiteralNode, wanted: str
    ) -> tuple[ir.Expression | None, str, Span]:
        kind = self.offer.types[wanted]
        if isinstance(node, tree.LiteralNode):
            if node.value is None:
                return ir.Constant(None, wanted), "", node.span
            try:
                return ir.Constant(kind.literal(node.value), wanted), "", node.span
            except ValueError as reason:
                return None, str(reason), node.span
        if kind.element is not None and wanted == f"{kind.element}Collection":
            values = []
            for item in node.items:
                assert isinstance(item, (tree.LiteralNode, tree.ArrayLiteralNode))
                fitted, reason_text, span = self._coerce_literal(item, kind.element)
                if fitted is None:
                    return None, reason_text, span
                assert isinstance(fitted, ir.Constant)
                values.append(fitted.value)
            return ir.Constant(values, wanted), "", node.span
        try:
            return ir.Constant(kind.literal(literal_value(node)), wanted), "", node.span
        except ValueError as reason:
            return None, str(reason), node.span

    def choose(
        self,
        call: tree.CallNode,
        activity: Activity,
        forms: Sequence[tuple[int, Form]],
        given: Sequence[CheckedArgument],
    ) -> tuple[int, list[ir.Expression | None]] | None:
        """The index of the first form that all arguments fit, with its VALUE and LAZY arguments in order of parameters.
        Where the type of one is known only in the run, a form that takes any value there comes first.

        Omitted optional arguments are None. If no form fits, reports the reason and returns None.
        """
        if len(forms) == 1:
            index, form = forms[0]
            fitted = self._arrange(call, activity, form, given, report=True)
            return None if fitted is None else (index, fitted)
        open = [place for place, one in enumerate(given) if one.value.type == OBJECT]
        for index, form in sorted(forms, key=lambda each: not _takes_any(each[1], open)):
            fitted = self._arrange(call, activity, form, given, report=False)
            if fitted is not None:
                return index, fitted
        self._report_no_form(call, activity, forms, given)
        return None

    def _report_no_form(
        self,
        call: tree.CallNode,
        activity: Activity,
        forms: Sequence[tuple[int, Form]],
        given: Sequence[CheckedArgument],
    ) -> None:
        listed = "; ".join(describe_form(activity.name, form) for _, form in forms)
        right_count = [form for _, form in forms if self._count_fits(form, given)]
        if len(right_count) == 1:
            self._arrange(call, activity, right_count[0], given, report=True, help=f"the forms are: {listed}")
            return
        types = ", ".join(one.value.type or "nothing" for one in given)
        message = f"`{activity.name}` cannot be called with ({types})"
        if not given:
            message = f"`{activity.name}` needs arguments"
        elif not right_count:
            message = f"`{activity.name}` cannot be called with {count_text(len(given), 'argument')}"
        meant = "" if right_count else self.corrections.call(activity.name, [one.span for one in given])
        self.findings.error("WIT304", message, call.span, help=meant or f"the forms are: {listed}")

    @staticmethod
    def _count_fits(form: Form, given: Sequence[CheckedArgument]) -> bool:
        wanted = _value_parameters(form)
        needed = sum(1 for one in wanted if not one.optional and not one.rest)
        return needed <= len(given) and (len(given) <= len(wanted) or any(one.rest for one in wanted))

    def _arrange(
        self,
        call: tree.CallNode,
        activity: Activity,
        form: Form,
        given: Sequence[CheckedArgument],
        *,
        report: bool,
        help: str = "",
    ) -> list[ir.Expression | None] | None:
        wanted = _value_parameters(form)
        placed: list[tuple[Parameter, CheckedArgument] | None] = [None] * len(wanted)
        rest: list[tuple[Parameter, CheckedArgument]] = []
        problems: list[tuple[str, str, Span, str]] = []
        surplus = False
        help = help or f"write {describe_form(activity.name, form)}"
        for position, one in enumerate(given):
            slot = position
            if one.name is not None and wanted and wanted[-1].role is Role.ENTRY:
                made, reason, span = self._entry(one.name.text, one.value, one.span)
                if made is None:
                    problems.append(("WIT305", f"wrong argument of `{activity.name}`: {reason}", span, ""))
                else:
                    rest.append((wanted[-1], msgspec.structs.replace(one, value=Checked(made, "Array"))))
                continue
            if one.name is not None:
                slot = next((i for i, p in enumerate(wanted) if p.name.lower() == one.name.text.lower()), -1)
                if slot < 0:
                    hint = self.findings.suggestion(one.name.text, lambda: [p.name for p in wanted])
                    problems.append(
                        ("WIT206", f"`{activity.name}` has no argument `{one.name.text}`", one.name.span, hint)
                    )
                    continue
                if placed[slot] is not None:
                    problems.append(("WIT304", f"argument `{one.name.text}` is given twice", one.span, ""))
                    continue
            elif slot >= len(wanted) or wanted[slot].rest:
                if wanted and wanted[-1].rest:
                    rest.append((wanted[-1], one))
                else:
                    number = f"{len(given)} {'was' if len(given) == 1 else 'were'}"
                    message = f"`{activity.name}` takes {_format_count(wanted)}, {number} given"
                    problems.append(("WIT304", message, one.span, "one too many"))
                    help = self.corrections.call(activity.name, [each.span for each in given]) or help
                    surplus = True
                    break
                continue
            placed[slot] = (wanted[slot], one)
        for parameter, found in zip(wanted, placed, strict=True):
            if found is None and not parameter.optional and not parameter.rest and not problems:
                message = f"`{activity.name}` needs `{parameter.name}`, {article(parameter.type)} {parameter.type}"
                problems.append(("WIT304", message, call.span, ""))
        result: list[ir.Expression | None] = []
        for entry in [*[p for p, w in zip(placed, wanted, strict=True) if not w.rest], *rest]:
            if entry is None:
                result.append(None)
                continue
            parameter, one = entry
            fitted, reason, span = self.coerce(one.value, parameter.type, one.span)
            if fitted is None and not surplus:
                where = "" if parameter.rest else f" `{parameter.name}`"
                problems.append(("WIT305", f"wrong argument{where} of `{activity.name}`: {reason}", span, ""))
                what = f"{activity.name}.{parameter.name}"
                truth = self.corrections.truth(one.span, one.value.type) if parameter.type == "Bool" else ""
                meant = self.corrections.call(what, [each.span for each in given])
                help = meant or (f"compare it: `{truth}`" if truth else help)
            result.append(fitted)
        if not problems:
            for parameter, one in filter(None, [*placed, *rest]):
                makes = activity.name if parameter.type == OBJECT else parameter.type  # `Double(a / b)`
                self.fractions.check_conversion(one.source, one.value.type, makes)
            if rest:
                self.fractions.check_format([(one.source, one.value.type) for one in given])
            return result
        if report:
            if better := self._advice(activity, form, wanted, given):
                help = better.help
                if better.reason:
                    problems = [("WIT305", better.reason, (given[0].span[0], given[-1].span[1]), "")]
            for code, message, span, label in problems:
                self.findings.error(code, message, span, label, help)
        return None

    def _advice(
        self, activity: Activity, form: Form, wanted: Sequence[Parameter], given: Sequence[CheckedArgument]
    ) -> Advice | None:
        """The intended call, if obvious."""

        def fits(one: CheckedArgument) -> Callable[[str], bool]:
            return lambda type: self.coerce(one.value, type, one.span)[0] is not None

        arguments = [
            Given(
                one.name.text if one.name else "",
                self.findings.quoted(one.span),
                getattr(one.source, "value", None),
                fits(one),
            )
            for one in given
        ]
        return suggest_call(activity, form, wanted, arguments, self.offer)


def _value_parameters(form: Form) -> list[Parameter]:
    return [one for one in form.parameters if one.role in (Role.VALUE, Role.LAZY, Role.ENTRY)]


def _takes_any(form: Form, places: Sequence[int]) -> bool:
    """True if a form accepts any type at all these positions, and returns a value."""
    types = [one.type for one in _value_parameters(form)]
    return (
        bool(places)
        and form.returns == OBJECT
        and all(place < len(types) and types[place] == OBJECT for place in places)
    )


def _format_count(wanted: list[Parameter]) -> str:
    needed = sum(1 for one in wanted if not one.optional)
    if needed == len(wanted):
        return count_text(needed, "argument")
    return f"{needed} to {len(wanted)} arguments"


def count_text(count: int, noun: str) -> str:
    """A count with its noun: `no arguments`, `1 argument`, `2 arguments`."""
    return f"{count or 'no'} {noun}{'' if count == 1 else 's'}"


def describe_form(name: str, form: Form) -> str:
    """The form as a script writes it: `Color(Int red, Int green[, Int alpha])`."""
    parts: list[str] = []
    tail = ""
    for one in form.parameters:
        match one.role:
            case Role.ENTRY:
                parts.append("Name: value…")
            case Role.VALUE | Role.LAZY if one.rest:
                parts.append(f"{one.type} {one.name}…")
            case Role.VALUE | Role.LAZY:
                parts.append(f"[{one.type} {one.name}]" if one.optional else f"{one.type} {one.name}")
            case Role.EACH:
                parts.insert(0, "item in items")
            case Role.DECLARES:
                parts.insert(0, f"{one.type}:{one.name}")
            case Role.BODY:
                tail = " { … }"
            case Role.ARROW:
                tail = " => Call(…)"
    return f"{name}({', '.join(parts)}){tail}"


def signature(name: str, form: Form) -> str:
    """A form with its result: `Matrix.GetRow(Matrix matrix, Int index) -> Vector`."""
    text = describe_form(name, form)
    return text if form.returns is None else f"{text} -> {form.returns}"
