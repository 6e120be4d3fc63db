"""Drives control activities: performs the operations that their generators yield, one after the other.

Operations are counted, and the count is part of the path of everything that an operation runs.
"""

import sys
import zlib
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from itertools import repeat
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.columns.column_rows import ColumnRows
from meshwit.lang.columns.vectorized_expressions import ColumnArrow, CompileApart
from meshwit.lang.control import (
    Apply,
    ApplyEach,
    Arrow,
    Emit,
    Evaluate,
    Fail,
    Failed,
    Leave,
    Run,
    RunAll,
    RunStatements,
    Sleep,
    Spread,
    Text,
    Warn,
)
from meshwit.lang.diagnostics import Diagnostic, Severity
from meshwit.lang.offer import Offer
from meshwit.lang.runtime.commands import (
    ItemFailure,
    JobReturn,
    Path,
    SleepCommand,
    StepCommand,
    Tracing,
    add_call_site,
    failure_at,
)
from meshwit.lang.runtime.expression_compiler import Code, fail_with
from meshwit.lang.runtime.forwarded_results import as_script_value
from meshwit.lang.runtime.frames import YIELD_TURN, Branch, BranchGroup, Fork, Frame, Waiting
from meshwit.lang.runtime.job_tasks import describe_fallback
from meshwit.lang.runtime.limit_meter import Meter
from meshwit.lang.runtime.partial_sums import Total, sum_as_if_grouped, sum_in_groups
from meshwit.lang.runtime.run_warnings import OnWarning
from meshwit.lang.runtime.task_files import ItemPaths
from meshwit.lang.syntax.tree import Span
from meshwit.lang.value_text import short_text
from meshwit.model.lazy_values import LazyValue

_BATCH_ITEMS: Final = 4096


class CompiledBody(NamedTuple):
    """A compiled block of a composite: as a whole, or by statement if its statements are branches."""

    item_slot: int | None
    block: Code
    statements: list[Code]


class ControlParts(NamedTuple):
    """The compiled parts of a control activity.

    `captured` are the variables that `task` needs. `owned` are the variables that only one branch touches, each as
    (branch, hops, slot). `is_forwarded` returns whether its results only feed other activities.
    """

    lazies: list[Code]
    bodies: list[CompiledBody]
    arrow: Code | None
    task: ir.StepTask
    captured: list[Code]
    owned: list[tuple[int, int, int]]
    offer: Offer
    compile_apart: CompileApart
    is_forwarded: Callable[[], bool]
    on_warning: OnWarning


class ControlDriver:
    """Drives the generator of one control activity, with one instance for each place in the script."""

    def __init__(
        self,
        node: ir.InvokeControl,
        meter: Meter,
        text: Callable[[Any, Span], str],
        line_of: Callable[[Span], int],
        parts: ControlParts,
    ) -> None:
        """`text` formats a value for display; `line_of` returns a span's line."""
        self.node = node
        self.meter = meter
        self.text = text
        self.line_of = line_of
        self.lazies = parts.lazies
        self.bodies = parts.bodies
        self.arrow = parts.arrow
        self.task = parts.task
        self.captured = parts.captured
        self.owned = parts.owned
        self.offer = parts.offer
        self.compile_apart = parts.compile_apart
        self.is_forwarded = parts.is_forwarded
        self._on_warning = parts.on_warning
        self._has_reported_fallback = False
        self._warned: set[str] = set()

    def drive_transform(self, frame: Frame, control: Generator[Any, Any, Any]) -> Waiting:
        """Drive a transform, collecting its arrow's results."""
        results: list[Any] = []
        with self.meter.held.within(results):
            return (yield from self.drive(frame, control, results))

    def drive(self, frame: Frame, control: Generator[Any, Any, Any], results: list[Any] | None = None) -> Waiting:
        """Runs the control activity to its end; returns its signal or value."""
        node, meter = self.node, self.meter
        span, site = node.span, node.site
        count = 0
        last_sleep: Path | None = None
        answer: Any = None
        failed: Failed | None = None
        while True:
            try:
                operation = control.send(answer) if failed is None else control.throw(failed)
            except StopIteration as stop:
                return stop.value
            except (ValueError, ArithmeticError, LookupError, TypeError) as reason:
                raise fail_with(reason, span, node.activity.name) from reason
            answer = failed = None
            if type(operation) is ApplyEach:
                items: Any = operation.items
                if isinstance(items, ColumnRows) and (cells := (yield from self._apply_to_columns(items, frame))):
                    answer = cells if operation.takes_cells else cells.to_list()
                    count += len(items)
                    continue
                items = items.lazy_items() if isinstance(items, LazyValue) else items
                answer = []
                if results is not None:
                    results.append(answer)
                try:
                    yield from self._apply_each(items, frame, count, answer)
                except Failed as reason:
                    failed = reason
                count += len(answer) + (failed is not None)
                continue
            if type(operation) is Warn:  # takes no step, so that a release without it replays the same paths
                if operation.code not in self._warned:
                    self._warned.add(operation.code)
                    self._on_warning(Diagnostic(operation.code, operation.message, span, severity=Severity.WARNING))
                continue
            count += 1
            meter.step(span)
            if meter.steps >= meter.yield_at:
                yield YIELD_TURN
            path = (*frame.path, site, count)
            try:
                match operation:
                    case Run():
                        compiled = self.bodies[operation.body.index]
                        if compiled.item_slot is not None:
                            frame.slots[compiled.item_slot] = operation.item
                        inner = Frame(frame.slots, frame.parent, path, frame.branch, frame.depth)
                        block = compiled.block
                        answer = (yield from block.run(inner)) if block.waits else block.run(inner)
                    case Evaluate():
                        code = self.lazies[operation.lazy.index]
                        inner = Frame(frame.slots, frame.parent, path, frame.branch, frame.depth)
                        answer = (yield from code.run(inner)) if code.waits else code.run(inner)
                        if answer is None:
                            raise failure_at(span, "a condition must be a Bool, this is NULL", is_about_null=True)
                    case Sleep(duration_ms=duration, text=text, since_last=since):
                        yield SleepCommand(path, duration, text, last_sleep if since else None, span)
                        last_sleep = path
                    case Text(value=value):
                        answer = self.text(value, span)
                    case Emit(text=text):
                        yield Tracing(path, text, span)
                    case Fail(message=message):
                        raise failure_at(span, message, node.activity.name)
                    case Leave(values=values):
                        raise JobReturn(values)
                    case _:
                        answer = yield from _HANDLERS[type(operation)](self, operation, frame, path)
                        if results is not None:
                            results.append(answer)
            except Failed as reason:
                failed = reason

    def _run_all(self, operation: RunAll, frame: Frame, path: Path) -> Waiting:
        compiled, size, items = self.bodies[operation.body.index], self.node.branch_space_size, operation.items

        def start(index: int) -> Waiting:
            inner = frame.below(size, (*path, index), Branch(group, index, frame.branch))
            if compiled.item_slot is not None:
                inner.slots[compiled.item_slot] = items[index]
            return self._run_branch(compiled.block, inner)

        group = BranchGroup(len(items), start, many=True)
        return (yield Fork(group))

    def _run_statements(self, operation: RunStatements, frame: Frame, path: Path) -> Waiting:
        codes, size = self.bodies[operation.body.index].statements, self.node.branch_space_size

        def start(index: int) -> Waiting:
            inner = frame.below(size, (*path, index), Branch(group, index, frame.branch))
            return self._run_branch(codes[index], inner)

        saved = []
        for index, hops, slot in self.owned:
            slots = frame.above(hops).slots
            saved.append((index, slots, slot, slots[slot]))
        group = BranchGroup(len(codes), start, many=False, saved=saved)
        return (yield Fork(group))

    def _run_branch(self, code: Code, frame: Frame) -> Waiting:
        with self.meter.held.within(frame.slots):
            return (yield from code.run(frame)) if code.waits else code.run(frame)

    def _apply(self, operation: Apply, frame: Frame, path: Path) -> Waiting:
        assert self.arrow is not None
        assert self.node.arrow is not None
        # An arrow counts as a branch in messages about branches, though it runs alone.
        alone = Branch(BranchGroup(1, lambda index: iter(()), many=True), 0, frame.branch)  # type: ignore[arg-type, return-value]
        inner = frame.below(self.node.arrow.space_size, path, alone, operation.item)
        return (yield from self.arrow.run(inner)) if self.arrow.waits else self.arrow.run(inner)

    def _apply_to_columns(self, rows: ColumnRows, frame: Frame) -> Waiting:
        """The arrow's values as `ColumnCells`, for the same steps as by row; None if the rows are needed."""
        part, meter = self.node.arrow, self.meter
        assert part is not None
        if not 0 < len(rows) <= meter.steps_max - meter.steps:
            return None
        inner = frame.below(part.space_size, frame.path, frame.branch)
        cells = yield from ColumnArrow(self.compile_apart, inner, meter).attempt(part.call, rows)
        if cells is not None:
            meter.steps += len(rows)
            if meter.steps >= meter.yield_at:
                yield YIELD_TURN
        return cells

    def _apply_each(self, items: Sequence[Any], frame: Frame, count: int, values: list[Any]) -> Waiting:
        """Append the arrow's value for each item. Steps and paths are those of single operations after `count`."""
        arrow, part, meter, span = self.arrow, self.node.arrow, self.meter, self.node.span
        assert arrow is not None
        assert part is not None
        run, place = arrow.run, (*frame.path, self.node.site)
        inner = frame.below(part.space_size, place, frame.branch)  # code that never waits keeps no frame
        for start in range(0, len(items), _BATCH_ITEMS):
            batch = items[start : start + _BATCH_ITEMS]
            if meter.steps + len(batch) <= meter.steps_max and (cells := _column(part.call, batch)) is not None:
                values += cells
                meter.steps += len(batch)
                if meter.steps >= meter.yield_at:
                    yield YIELD_TURN
                continue
            for number, item in enumerate(batch, count + start + 1):
                meter.step(span)
                if meter.steps >= meter.yield_at:
                    yield YIELD_TURN
                if arrow.waits:
                    values.append((yield from self._apply(Apply(Arrow(), item), frame, (*place, number))))
                else:
                    inner.slots[0], inner.path = item, (*place, number)
                    values.append(run(inner))

    def _spread(self, operation: Spread, frame: Frame, path: Path) -> Waiting:
        node = self.node
        items = operation.items if type(operation.items) is list else list(operation.items)
        step = self._step(items, operation.options, frame, path)
        obstacle = self.task.obstacle
        if step and (reason := _explain_undeferred(step, frame, is_summed=operation.summed)):
            step, obstacle = None, reason
        if obstacle and len(items) > 1 and not self._has_reported_fallback:
            self._has_reported_fallback = True
            self._on_warning(describe_fallback(node.span, obstacle, is_step=step is not None))
        try:
            if step is not None and operation.summed:
                result = yield from sum_in_groups(step)
            elif step is not None and operation.takes_lazy and self._may_stay_encoded(step):
                room = self.meter.limits.items_held
                result = as_script_value((yield msgspec.structs.replace(step, encoded_items_max=room)))
            else:
                result = (yield step) if step else (yield from self._fork_items(items, operation, frame, path))
                if operation.summed:
                    whole = self.task.split_from
                    result = Total(result).value() if whole is None else sum_as_if_grouped(whole, result)
        except Failed as reason:
            inside_job = step is not None and reason.failure.span != node.span
            raise add_call_site(reason, self.line_of(node.span)) if inside_job else reason from None
        except ValueError as reason:
            raise fail_with(reason, node.span, node.activity.name) from reason
        return result if step is None else self.meter.receive(result, node.span)

    def _may_stay_encoded(self, step: StepCommand) -> bool:
        has_parts = step.task.type.endswith(("Object", "Array", "Tuple", "Map", "Collection"))
        return has_parts and not (step.paths and step.paths.write_call) and self.is_forwarded()

    def _step(self, items: list[Any], options: Any, frame: Frame, path: Path) -> StepCommand | None:
        """The command that runs the items on workers; None if they must run here."""
        task = self.task
        if task.call is None:
            return None
        if task.numbered:
            first = zlib.crc32(repr(path).encode())
            items = list(zip(range(first, first + len(items)), items, strict=True))
        captured = [code.run(frame) for code in self.captured]
        paths = ItemPaths(task.files, captured, self.offer) if task.files else None
        return StepCommand(
            path=path,
            task=task.call,
            items=items,
            captured=captured,
            options=options,
            type=self.node.type,
            span=self.node.span,
            paths=paths,
        )

    def _fork_items(self, items: list[Any], operation: Spread, frame: Frame, path: Path) -> Waiting:
        part, arrow = self.node.arrow, self.arrow
        assert part is not None
        assert arrow is not None

        def attempt(index: int, number: int) -> Waiting:
            place = (*path, index, -number) if number else (*path, index)
            inner = frame.below(part.space_size, place, Branch(group, index, frame.branch), items[index])
            return _as_generator(arrow, inner)

        def start(index: int) -> Waiting:
            return _run_item((*path, index), index, items[index], operation.options, attempt)

        group = BranchGroup(len(items), start, many=True)
        group.options = None if self.task.split_from is None else operation.options
        with self.meter.held.within(group.outcomes):
            return (yield Fork(group))


_HANDLERS: Final[dict[type, Callable[[ControlDriver, Any, Frame, Path], Waiting]]] = {
    RunAll: ControlDriver._run_all,
    RunStatements: ControlDriver._run_statements,
    Apply: ControlDriver._apply,
    Spread: ControlDriver._spread,
}


def _explain_undeferred(step: StepCommand, frame: Frame, *, is_summed: bool) -> str:
    """Say why the leader cannot make the writes of a step after its tasks; empty if it can, or if there are none."""
    if step.paths is None or step.paths.write_call is None:
        return ""
    name = step.paths.write_call.activity.name
    if is_summed:  # a group of items has room for only one deferred write
        return f"it calls `{name}` inside a sum"
    if frame.branch is not None:  # `write_conflicts` must see these writes
        return f"it calls `{name}`, and is itself inside a parallel block or after an arrow"
    return step.paths.find_dependence(step.items)  # each write must follow its recorded read


def _column(call: ir.Expression, rows: Sequence[Any]) -> list[Any] | None:
    """The values of an arrow such as `row.Name` if each item is a map with exactly that key; otherwise None."""
    match call:
        case (
            ir.MemberOf(target=ir.Load(hops=0, slot=0, type="Map" | "Object"), name=name)
            | ir.ItemAt(target=ir.Load(hops=0, slot=0, type="Map" | "Object"), index=ir.Constant(value=str(name)))
        ):
            with suppress(KeyError, TypeError):
                return list(map(dict.__getitem__, rows, repeat(sys.intern(name))))
    return None


def _run_item(path: Path, index: int, item: Any, options: Any, attempt: Callable[[int, int], Waiting]) -> Waiting:
    """Runs an item of a Grid step at the leader, with the same retries, skips and failure details as on a worker."""
    retries, skip = (options.retries, options.on_error == "Skip") if options is not None else (0, False)
    for number in range(retries + 1):
        try:
            return (yield from attempt(index, number))
        except Failed as reason:
            failure = reason.failure
        if failure.item is None:
            failure = msgspec.structs.replace(failure, item=index, item_text=short_text(item))
        if number < retries or skip:
            yield ItemFailure(path, failure, number < retries)
    if skip:
        return None
    raise Failed(failure)


def _as_generator(code: Code, frame: Frame) -> Waiting:
    if code.waits:
        return (yield from code.run(frame))
    return code.run(frame)
