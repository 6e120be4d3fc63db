"""Loads a task in a worker process: turns the packed call into one Python function of the item."""

import sys
from collections.abc import Callable, Sequence
from typing import Any, Final

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.checker import compile_script
from meshwit.lang.control import Failed
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.exception_messages import exception_message, type_name
from meshwit.lang.limits import JobLimits
from meshwit.lang.offer import Offer
from meshwit.lang.runtime.commands import CallCommand, LimitExceeded, failure_at
from meshwit.lang.runtime.expression_compiler import Code, ExpressionCompiler
from meshwit.lang.runtime.frames import Frame, Push, job_frame
from meshwit.lang.runtime.limit_meter import Meter
from meshwit.lang.runtime.run_warnings import RunWarnings
from meshwit.lang.runtime.statement_compiler import StatementCompiler
from meshwit.lang.types import OBJECT
from meshwit.model.activity_warnings import warn

_NOWHERE = (0, 0)
_LIMITS: Final = JobLimits(steps=1_000_000_000, steps_per_turn=sys.maxsize)
"""A worker process has nothing else to yield to. An infinite loop still fails after a few minutes."""


def load_task(
    packed: Sequence[Any],
    captured: Sequence[Any],
    offer: Offer,
    function_of: Callable[[str, int], Callable[..., Any]],
) -> Callable[[Any], Any]:
    """The function that computes one item.

    Args:
        packed: the call, from `runtime.task_packing.pack`.
        captured: the values that the call captured.
        offer: types, operators and activities of this process.
        function_of: gives the Python callable behind an activity's form, with its result in the declared type.

    Raises:
        KeyError: an activity or type is not known here.
        ValueError: `packed` is not a task.
    """
    calls = _DirectCalls(offer, function_of)
    warnings = RunWarnings("", _warn)
    expressions = ExpressionCompiler(offer, calls, warnings)
    calls.expressions = expressions
    expression = _unpack(packed, offer)
    rest = list(captured)
    match expression:
        case ir.Invoke(arguments=(ir.Load(slot=0),)):
            return function_of(expression.activity.name, expression.form)
        case _:
            run = expressions.compile(expression).run
    frame_of = Frame

    def compute(item: Any) -> Any:
        return run(frame_of([item, *rest], None, (), None, 0))

    return compute


def _warn(found: Diagnostic, location: str = "") -> None:
    warn(found.code, f"{found.message}: {found.help}" if found.help else found.message, location)


class _DirectCalls:
    """Compiles the calls of a task to plain function calls: all of them run in the same process."""

    expressions: ExpressionCompiler

    def __init__(self, offer: Offer, function_of: Callable[[str, int], Callable[..., Any]]) -> None:
        self.offer = offer
        self.function_of = function_of

    def compile_call(self, node: ir.Invoke | ir.InvokeJob | ir.InvokeControl | ir.RunJob) -> Code:
        """A plain call. Errors of the activity pass through, since a wrapper would say less."""
        assert isinstance(node, (ir.Invoke, ir.RunJob))
        parts = [self.expressions.compile(part).run for part in node.arguments]
        if isinstance(node, ir.RunJob):
            run_job = JobRunner(node.text, node.job, self.offer, self.function_of).run
            place = self.expressions.compile(node.place or ir.Constant(0, "Int")).run
            return Code(lambda frame: run_job([part(frame) for part in parts], place(frame)))
        function = self.function_of(node.activity.name, node.form)
        return Code(lambda frame: function(*[part(frame) for part in parts]))


def _unpack(packed: Sequence[Any], offer: Offer) -> ir.Expression:
    match list(packed):
        case ["constant", value, type]:
            return ir.Constant(value, type)
        case ["load", slot, type, name]:
            return ir.Load(slot, 0, slot, type, name, False, _NOWHERE)
        case ["convert", operand, type]:
            return ir.Convert(_unpack(operand, offer), type, _NOWHERE)
        case ["operate", symbol, left, right, type, sides]:
            apply = None
            if sides:
                found = offer.operator(symbol, *sides) or offer.operators.get((symbol, sides[0], OBJECT))
                found = found or offer.operators.get((symbol, OBJECT, sides[1]))
                apply = found.apply if found else None
            first = None if left is None else _unpack(left, offer)
            return ir.Operate(symbol, first, _unpack(right, offer), apply, type, _NOWHERE)
        case ["logic", symbol, left, right]:
            return ir.Logic(symbol, _unpack(left, offer), _unpack(right, offer), "Bool", _NOWHERE)
        case ["member", target, name, target_type, type]:
            member = offer.types[target_type].member(name) if target_type else None
            return ir.MemberOf(_unpack(target, offer), name, member.get if member else None, type, _NOWHERE)
        case ["item", target, index, target_type, type]:
            return ir.ItemAt(_unpack(target, offer), _unpack(index, offer), target_type, type, _NOWHERE)
        case ["array", items, type]:
            return ir.MakeArray(tuple(_unpack(item, offer) for item in items), type)
        case ["job", name, text, arguments, place, _, type]:
            parts = tuple(_unpack(one, offer) for one in arguments)
            number = None if place is None else _unpack(place, offer)
            return ir.RunJob(
                job=name, text=text, arguments=parts, calls=(), names=(), type=type, span=_NOWHERE, place=number
            )
        case ["invoke", name, form, arguments, type]:
            parts = tuple(_unpack(one, offer) for one in arguments)
            return ir.Invoke(offer.activities[name], form, parts, type, 0, _NOWHERE)
    raise ValueError("this is not a task")


class JobRunner:
    """Runs one job of a script for many items."""

    def __init__(
        self,
        text: str,
        job: str,
        offer: Offer,
        function_of: Callable[[str, int], Callable[..., Any]],
    ) -> None:
        """Compile the job. `function_of` returns the callable for an activity's form."""
        self._script = compile_script(text, offer)
        self._job = job
        self._function_of = function_of
        self._meter = Meter(_LIMITS)
        self._compiler = StatementCompiler(self._script, offer, self._meter, self._notify)

    def _notify(self, found: Diagnostic) -> None:
        _warn(found, f"line {self._script.line_of(found.span)}")

    def run(self, values: Sequence[Any], place: int = 0) -> Any:
        """The value that the job returns for these arguments; random numbers follow from `place`. Raises Failed."""
        self._meter.start_again()
        frame = job_frame(self._script.jobs[self._job], list(values), (place,), None, 0)
        running = [self._compiler.run_job(self._job, frame)]
        value: Any = None
        error: Failed | None = None
        while running:
            try:
                asked = running[-1].send(value) if error is None else running[-1].throw(error)
            except StopIteration as stop:
                running.pop()
                value, error = stop.value, None
                continue
            except Failed as reason:
                running.pop()
                error = reason
                continue
            except LimitExceeded as reason:
                raise Failed(reason.failure) from None
            value = error = None
            match asked:
                case CallCommand():
                    value, error = self._call_activity(asked)
                case Push(generator=generator):
                    running.append(generator)
        if error is not None:
            raise error
        return value

    def _call_activity(self, command: CallCommand) -> tuple[Any, Failed | None]:
        """An activity's result, or its failure worded as a leader would."""
        activity = command.call.activity.name
        try:
            return self._function_of(activity, command.call.form)(*command.arguments), None
        except Exception as reason:
            message = exception_message(type_name(reason), str(reason))
            return None, failure_at(command.span, message, activity).with_traceback(reason.__traceback__)
