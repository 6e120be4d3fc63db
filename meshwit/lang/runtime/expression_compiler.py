"""Compile expressions to Python closures.

An expression that needs no external result becomes a plain function of the frame, and any other a generator
function, so plain arithmetic has no generator overhead.
"""

import datetime
import zlib
from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import Any, Protocol

from meshwit.lang import compiled_script as ir
from meshwit.lang.control import Failed
from meshwit.lang.equality import values_equal
from meshwit.lang.exception_messages import NullValueError
from meshwit.lang.map_key_matching import changes_by_name, wrap_merge
from meshwit.lang.offer import Offer, reads_table
from meshwit.lang.runtime.commands import failure_at
from meshwit.lang.runtime.frames import YIELD_TURN, Frame, Waiting
from meshwit.lang.runtime.limit_meter import Meter
from meshwit.lang.runtime.run_warnings import RunWarnings
from meshwit.lang.syntax.tree import Span
from meshwit.lang.types import COLLECTION_ITEMS_MAX, OBJECT, CollectionType, ScriptType, describe
from meshwit.lang.value_sizes import PLAIN_TYPES, SMALL_TYPES
from meshwit.lang.value_text import text_of
from meshwit.model.lazy_values import LazyValue, materialize

Plain = Callable[[Frame], Any]
PART_ITEMS = 640_000
"""Items of a collection that are copied at once, in some milliseconds. The parts count as many steps as the whole: this
is a multiple of `ITEMS_PER_STEP`."""
_LONG_TEXT = 64
"""Shorter strings do not count toward the job's memory limit: there cannot be enough of them."""
_TYPES_BY_CLASS = frozenset((OBJECT, "Int", "Long", "Double", "String", "DateTime"))
NULL_HAS_NO_VALUE = (
    "NULL has no value to compute with: it comes from an empty cell, a skipped item, or a job without "
    "`Return`; `x != NULL && …` skips it"
)


class Code:
    """A compiled expression or statement.

    Attributes:
        waits: `run` is a generator function.
        is_new: its value is a list that nothing else refers to.
    """

    __slots__ = ("is_new", "run", "waits")

    def __init__(self, run: Callable[[Frame], Any], *, waits: bool = False, is_new: bool = False) -> None:
        self.run = run
        self.waits = waits
        self.is_new = is_new


class CallCompiler(Protocol):
    """Compiles calls: to commands in the interpreter, to plain function calls in a worker."""

    def compile_call(self, node: ir.Invoke | ir.InvokeJob | ir.InvokeControl | ir.RunJob) -> Code:
        """The code of a call."""
        ...


class ExpressionCompiler:
    """Compiles expressions."""

    def __init__(self, offer: Offer, calls: CallCompiler, warnings: RunWarnings, meter: Meter | None = None) -> None:
        """A meter counts operations on large values as steps. Tasks in worker processes have a time limit."""
        self.offer = offer
        self.calls = calls
        self.warnings = warnings
        self.meter = meter

    def compile(self, node: ir.Expression, *, is_borrowed: bool = False) -> Code:
        """The code of an expression; `is_borrowed` if only a part of its value is wanted."""
        code = self.compile_lazy(node, is_borrowed=is_borrowed)
        if code.is_new or not self._may_be_lazy(node):
            return code
        run = code.run

        def run_waiting(frame: Frame) -> Waiting:
            return materialize((yield from run(frame)))

        def run_plain(frame: Frame) -> Any:
            value = run(frame)
            return value.value if isinstance(value, LazyValue) else value

        return Code(run_waiting if code.waits else run_plain, waits=code.waits)

    def _may_be_lazy(self, node: ir.Expression) -> bool:
        if self.meter is None:  # only a leader has lazy values
            return False
        match node:
            case ir.Convert(operand=source) | ir.MemberOf(target=source):
                is_source = self._may_be_lazy(source)
            case ir.Invoke():
                is_source = reads_table(node.activity)
            case ir.InvokeControl():
                return node.arrow is not None
            case _:
                is_source = isinstance(node, ir.Load)
        return is_source and node.type.endswith((OBJECT, "Array", "Tuple", "Collection"))

    def compile_lazy(self, node: ir.Expression, *, is_borrowed: bool = False) -> Code:
        """As `compile`, for a caller that also takes a `LazyValue`."""
        self.warnings.note_truncation(node)
        match node:
            case ir.Constant(value=value):
                return Code(lambda frame: value)
            case ir.Load():
                return Code(load(node))
            case ir.Temporary(index=index):
                return Code(partial(_temporary, index))
            case ir.CallSeed(site=site):
                return Code(lambda frame: zlib.crc32(repr((*frame.path, site)).encode()))
            case ir.Invoke() | ir.InvokeJob() | ir.InvokeControl() | ir.RunJob():
                return self.calls.compile_call(node)
            case ir.Convert():
                kind = self.offer.types[node.type]
                convert = self.counted(lambda value: _convert(kind, value), node.type, node.span)
                return self.combine([self.compile_lazy(node.operand)], convert, node.span)
            case ir.Operate(left=None):
                apply = node.apply or self._dynamic_sign(node.symbol)
                signed = self.counted(lambda right: apply(None, right), node.type, node.span)
                return self.combine([node.right], signed, node.span)
            case ir.Operate():
                assert node.left is not None
                both = node.apply or self._dynamic_operator(node.symbol, node.left.type, node.right.type)
                if node.apply is None:
                    both = self.warnings.operation(node, both)
                    both = self._with_date_literal(both, node.symbol, node.left, node.right)
                if changes_by_name(node):
                    both = wrap_merge(both)
                if self.may_be_large(node.left.type) or self.may_be_large(node.right.type):
                    both = self._add_metering(both, node.span)
                return self.combine([node.left, node.right], both, node.span)
            case ir.Logic():
                return self._compile_logic(node)
            case ir.MemberOf():
                return self._compile_member(node)
            case ir.ItemAt():
                return self._compile_index(node, is_borrowed=is_borrowed)
            case ir.MakeArray():
                return self.combine(node.items, self.counted(lambda *items: list(items), node.type, (0, 0)), (0, 0))
        raise AssertionError(f"{type(node).__name__} cannot be evaluated")

    def combine(
        self, parts: Sequence[ir.Expression | Code], function: Callable[..., Any], span: Span, activity: str = ""
    ) -> Code:
        """Code that evaluates the parts in order and passes them to a function, whose errors fail the script."""
        codes = [part if isinstance(part, Code) else self.compile(part) for part in parts]
        if any(code.waits for code in codes):
            return Code(_combine_waiting(codes, function, span, activity), waits=True)
        return Code(_combine([code.run for code in codes], function, span, activity))

    def may_be_large(self, type: str) -> bool:
        """True if values of a type can be arbitrarily large."""
        return type in ("String", OBJECT) or self.offer.types[type].element is not None

    def _add_metering(self, function: Callable[[Any, Any], Any], span: Span) -> Callable[[Any, Any], Any]:
        meter = self.meter
        if meter is None:
            return function

        def run_metered(left: Any, right: Any) -> Any:
            if type(left) not in SMALL_TYPES:
                meter.weigh(left, span)
            if type(right) not in SMALL_TYPES:
                meter.weigh(right, span)
            result = function(left, right)
            kind = type(result)
            if kind not in PLAIN_TYPES or (kind is str and len(result) >= _LONG_TEXT):
                meter.made(result, span)
            return result

        return run_metered

    def counted(self, function: Callable[..., Any], type: str, span: Span) -> Callable[..., Any]:
        """The function, with its results counted against the limit of what a job holds."""
        meter = self.meter
        if meter is None or not self.may_be_large(type):
            return function

        def counted(*values: Any) -> Any:
            result = function(*values)
            meter.made(result, span)
            return result

        return counted

    def _compile_logic(self, node: ir.Logic) -> Code:
        left, right = self.compile(node.left), self.compile(node.right)
        decisive = node.symbol == "||"
        if not (left.waits or right.waits):
            first, second = left.run, right.run
            if decisive:
                return Code(
                    lambda frame: _require_bool(first(frame), node.span) or _require_bool(second(frame), node.span)
                )
            return Code(
                lambda frame: _require_bool(first(frame), node.span) and _require_bool(second(frame), node.span)
            )

        def run(frame: Frame) -> Waiting:
            value = (yield from left.run(frame)) if left.waits else left.run(frame)
            if _require_bool(value, node.span) is decisive:
                return decisive
            value = (yield from right.run(frame)) if right.waits else right.run(frame)
            return _require_bool(value, node.span)

        return Code(run, waits=True)

    # --- types known only from the values ------------------------------------------------------------------------

    def _dynamic_operator(self, symbol: str, left_type: str, right_type: str) -> Callable[[Any, Any], Any]:
        offer = self.offer

        known: dict[tuple[object, object], Callable[[Any, Any], Any]] = {}
        is_cached = {left_type, right_type} <= _TYPES_BY_CLASS

        def resolve(left: Any, right: Any) -> Callable[[Any, Any], Any]:
            a, b = self._operand(left_type, left, right_type), self._operand(right_type, right, left_type)
            if symbol in ("==", "!="):
                return lambda left, right: _equal(offer, left, right, a, b) is (symbol == "==")
            for types in ((a.name, b.name), (a.name, OBJECT), (OBJECT, b.name)):
                found = offer.operator(symbol, *types)
                if found is not None and found.apply is not None:
                    return found.apply
            if left is None or right is None:
                raise NullValueError(NULL_HAS_NO_VALUE)
            raise ValueError(f"`{symbol}` does not work between {describe(left)} and {describe(right)}")

        def apply(left: Any, right: Any) -> Any:
            classes = _scalar_class(left), _scalar_class(right)
            function = known.get(classes)
            if function is None:
                function = resolve(left, right)
                if is_cached and None not in classes:
                    known[classes] = function
            return function(left, right)

        return apply

    def _with_date_literal(
        self, both: Callable[[Any, Any], Any], symbol: str, left: ir.Expression, right: ir.Expression
    ) -> Callable[[Any, Any], Any]:
        """The operator, with a text literal beside an Object read as a date if the other side turns out to be one."""
        if OBJECT not in (left.type, right.type) or "String" not in (left.type, right.type):
            return both
        literal, other = (left, right) if left.type == "String" else (right, left)
        if not isinstance(literal, ir.Constant) or other.type != OBJECT:
            return both

        of_dates = self._dynamic_operator(symbol, OBJECT, OBJECT)
        parsed: dict[object, object] = {}

        def apply(one: Any, two: Any) -> Any:
            value, text = (two, one) if literal is left else (one, two)
            if isinstance(value, (datetime.date, datetime.timedelta)):
                try:
                    key = type(value), getattr(value, "tzinfo", None) is None
                    date = parsed[key] = parsed.get(key) or self.offer.type_of(value).literal(text)
                    return of_dates(date, value) if literal is left else of_dates(value, date)
                except ValueError:
                    pass
            return both(one, two)

        return apply

    def _operand(self, type: str, value: Any, other: str) -> ScriptType:
        """The declared type, else the type of the other side if that holds the value. A whole number is a Long."""
        if type != OBJECT:
            return self.offer.types[type]
        if other != OBJECT and value is not None and self.offer.types[other].holds(value):
            return self.offer.types[other]
        found = self.offer.type_of(value)
        return self.offer.types["Long"] if found.name == "Int" else found

    def _dynamic_sign(self, symbol: str) -> Callable[[Any, Any], Any]:
        offer = self.offer

        def apply(_: Any, right: Any) -> Any:
            found = offer.operators.get((symbol, "", offer.type_of(right).name))
            if found is None or found.apply is None:
                raise ValueError(f"`{symbol}` does not work on {describe(right)}")
            return found.apply(None, right)

        return apply

    def _compile_member(self, node: ir.MemberOf) -> Code:
        name = node.name
        get = node.get or self._dynamic_member(name)
        target = self.compile_lazy(node.target, is_borrowed=True)

        def member(value: Any) -> Any:
            if isinstance(value, LazyValue):
                known = value.members()
                return known[name] if name in known else get(value.value)
            return get(_require_value(value))

        general = self.combine([target], member, node.span)
        if not isinstance(node.target, ir.Load) or node.target.type not in ("Map", OBJECT):
            return general
        variable, otherwise = target.run, general.run

        def run(frame: Frame) -> Any:
            value = variable(frame)
            return value[name] if type(value) is dict and name in value else otherwise(frame)

        return Code(run)

    def _dynamic_member(self, name: str) -> Callable[[Any], Any]:
        offer = self.offer

        def get(value: Any) -> Any:
            kind = offer.type_of(value)
            found = kind.member(name)
            if found is None:
                raise ValueError(f"{describe(value)} has no member `{name}`")
            return found.get(value)

        return get

    def _compile_index(self, node: ir.ItemAt, *, is_borrowed: bool) -> Code:
        offer, type = self.offer, node.target_type
        declared = offer.types[type]

        def item(value: Any, index: int) -> Any:
            kind = offer.type_of(_require_value(value)) if type == OBJECT else declared
            if kind.element is None:
                raise ValueError(f"{describe(value)} cannot be indexed")
            if kind.index != "Int":
                return kind.item(value, index)
            if not isinstance(index, int) or index < 0:
                last = "; the last item is `xs[xs.Count - 1]`" if index == -1 else ""
                raise ValueError(f"an index counts from 0, it is {describe(index)}{last}")
            try:
                return (kind.borrowed_item if is_borrowed else kind.item)(_require_value(value), index)
            except IndexError:
                size = len(value)
                there = f"there are {size} items, 0 to {size - 1}" if size else "there are no items"
                raise ValueError(f"index {index} is out of range: {there}") from None

        return self.combine([self.compile(node.target, is_borrowed=True), node.index], item, node.span)

    def text(self, value: Any, span: Span) -> str:
        """The text of a value in the form of its script type, as far as the value reveals its type."""
        try:
            text = text_of(value, self._format_value)
        except ValueError as reason:
            raise failure_at(span, str(reason)) from None
        if self.meter is not None:
            self.meter.weigh(text, span)
        return text

    def _format_value(self, value: Any) -> str:
        return self.offer.type_of(value).text(value)

    def walk(self, type: str, value: Any, span: Span, *, is_new: bool) -> Waiting:
        """Copy the source of `item in source` to a new list, yielding to other jobs if it is large."""
        if value is None:
            raise failure_at(span, "NULL cannot be iterated over", is_about_null=True)
        if isinstance(value, LazyValue):
            assert self.meter is not None
            self.meter.weigh(value, span)
            return value.copy()
        kind = self.offer.type_of(value) if type == OBJECT else self.offer.types[type]
        if kind.element is None or kind.name == OBJECT:
            raise failure_at(span, f"{describe(value)} cannot be iterated over")
        meter = self.meter
        source = iter(kind.items(value))
        items: list[Any] = []
        for part in [value] if is_new else iter(lambda: list(islice(source, PART_ITEMS)), []):
            if items:
                items += part
            else:
                items = part
            if len(items) > COLLECTION_ITEMS_MAX:
                raise failure_at(span, f"at most {COLLECTION_ITEMS_MAX:,} items can be iterated over")
            if meter is not None:
                meter.weigh(part, span)
                if len(part) >= PART_ITEMS and meter.steps >= meter.yield_at:
                    yield YIELD_TURN
        return items


def _scalar_class(value: Any) -> type | None:
    """The class of a value if it alone decides which of `_TYPES_BY_CLASS` hold the value; otherwise None."""
    kind = type(value)
    if kind is float or kind is str or value is None or (kind is int and -(2**31) <= value < 2**31):
        return kind
    return kind if kind is datetime.datetime and value.tzinfo is None else None


def _temporary(index: int, frame: Frame) -> Any:
    value = frame.temporaries[index]
    if isinstance(value, Failed):
        raise value
    return value


def load(node: ir.Load) -> Plain:
    """Code that reads a variable."""
    slot, hops, name, span = node.slot, node.hops, node.name, node.span
    if hops == 0 and not node.checked:
        return lambda frame: frame.slots[slot]

    def run(frame: Frame) -> Any:
        for _ in range(hops):
            assert frame.parent is not None
            frame = frame.parent
        value = frame.slots[slot]
        if value is ir.UNSET:
            raise failure_at(span, f"`{name}` is read before it has a value")
        return value

    return run


def fail_with(reason: BaseException, span: Span, activity: str) -> Failed:
    """Convert an exception to a failure at a script location."""
    if isinstance(reason, MemoryError):
        return failure_at(span, "there is not enough memory for the result", activity)
    if isinstance(reason, SystemExit):
        return failure_at(span, f"SystemExit: the activity called sys.exit({reason.code})", activity)
    if isinstance(reason, (ValueError, ArithmeticError, LookupError, OSError)):
        return failure_at(
            span, str(reason) or type(reason).__name__, activity, is_about_null=isinstance(reason, NullValueError)
        )
    return failure_at(span, f"{type(reason).__name__}: {reason}", activity)


def _to_failure(reason: BaseException, values: list[Any], span: Span, activity: str) -> Failed:
    if isinstance(reason, TypeError | AttributeError) and any(value is None for value in values):
        return failure_at(span, NULL_HAS_NO_VALUE, activity, is_about_null=True)
    return fail_with(reason, span, activity)


def _combine(parts: list[Plain], function: Callable[..., Any], span: Span, activity: str) -> Plain:
    match parts:
        case [only]:

            def run(frame: Frame) -> Any:
                value = only(frame)
                try:
                    return function(value)
                except (Exception, SystemExit) as reason:
                    if value is None and not isinstance(reason, ValueError):
                        raise failure_at(span, NULL_HAS_NO_VALUE, activity, is_about_null=True) from reason
                    raise fail_with(reason, span, activity) from reason

        case [left, right]:

            def run(frame: Frame) -> Any:
                a, b = left(frame), right(frame)
                try:
                    return function(a, b)
                except (Exception, SystemExit) as reason:
                    # An activity that takes NULL gives its own reason; an operator cannot.
                    if (a is None or b is None) and not (activity and isinstance(reason, ValueError)):
                        raise failure_at(span, NULL_HAS_NO_VALUE, activity, is_about_null=True) from reason
                    raise fail_with(reason, span, activity) from reason

        case _:

            def run(frame: Frame) -> Any:
                values = [part(frame) for part in parts]
                try:
                    return function(*values)
                except (Exception, SystemExit) as reason:
                    raise _to_failure(reason, values, span, activity) from reason

    return run


def _combine_waiting(
    codes: list[Code], function: Callable[..., Any], span: Span, activity: str
) -> Callable[[Frame], Waiting]:
    def run(frame: Frame) -> Waiting:
        values = []
        for code in codes:
            values.append((yield from code.run(frame)) if code.waits else code.run(frame))
        try:
            return function(*values)
        except (Exception, SystemExit) as reason:
            raise _to_failure(reason, values, span, activity) from reason

    return run


def _convert(kind: ScriptType, value: Any) -> Any:
    if isinstance(value, LazyValue):
        if kind.name not in value.types:
            return kind.coerce(value.value)
        return value.copy() if isinstance(kind, CollectionType) else value  # as `coerce`: sharing affects steps
    return None if value is None else kind.coerce(value)


def _require_value(value: Any) -> Any:
    if value is None:
        raise NullValueError("NULL has no members and no items")
    return value


def _require_bool(value: Any, span: Span) -> bool:
    if isinstance(value, bool):
        return value
    raise failure_at(span, f"a condition must be a Bool, this is {describe(value)}")


def _equal(offer: Offer, left: Any, right: Any, a: ScriptType, b: ScriptType) -> bool:
    if left is None or right is None:
        return left is right
    if a is b or offer.widens(b.name, a.name):
        return a.equals(left, right)
    return b.equals(left, right) if offer.widens(a.name, b.name) else values_equal(left, right)
