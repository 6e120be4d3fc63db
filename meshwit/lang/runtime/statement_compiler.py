"""Compiles statements and calls to Python closures over frames. `runtime.control_driver` drives control activities."""

from collections.abc import Callable, Generator, Sequence
from functools import cached_property
from typing import Any, Final

from msgspec.structs import replace

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import nodes_in
from meshwit.lang.check.shared_variables import lift, read_variables
from meshwit.lang.control import Arrow, Body, ClauseCall, Failed, Lazy
from meshwit.lang.gc_pause import pause_collection
from meshwit.lang.offer import Activity, Offer, Role, reads_table
from meshwit.lang.runtime.commands import CallCommand, JobReturn, LimitExceeded, add_call_site
from meshwit.lang.runtime.control_driver import CompiledBody, ControlDriver, ControlParts
from meshwit.lang.runtime.expression_compiler import Code, ExpressionCompiler, fail_with
from meshwit.lang.runtime.forwarded_results import ForwardedResults, find_forwarded_steps
from meshwit.lang.runtime.frames import YIELD_TURN, AwaitTurn, Frame, Push, Waiting, find_step_options, job_frame
from meshwit.lang.runtime.inplace_append import added_parts, compile_append
from meshwit.lang.runtime.job_tasks import step_task
from meshwit.lang.runtime.limit_meter import Meter
from meshwit.lang.runtime.run_warnings import OnWarning, RunWarnings
from meshwit.lang.runtime.write_conflicts import claim_file, written_path
from meshwit.lang.syntax.tree import Span
from meshwit.model.lazy_values import materialize

STATEMENTS_AT_ONCE: Final = 50
"""Statements of a block that are compiled in one piece, which takes up to 10 ms."""
_NOTHING = Code(lambda frame: None)
VALUES_MAX: Final = 1024
"""Values in all arguments of a quick call. Higher, and a product of two matrices holds up the leader."""
CHARACTERS_PER_VALUE: Final = 64


class StatementCompiler:
    """Compiles the jobs of one script for one run."""

    def __init__(self, script: ir.CompiledScript, offer: Offer, meter: Meter, on_warning: OnWarning) -> None:
        self.script = script
        self.meter = meter
        self._on_warning = on_warning
        self.expressions = ExpressionCompiler(offer, self, RunWarnings(script.text, on_warning), meter)
        self.offer = offer
        self._shared: list[frozenset[int]] = []
        """The shared variables of each parallel block around the code being compiled."""
        self._jobs: dict[str, Code] = {}

    def job(self, name: str) -> Code:
        """The code of a job's body, compiled once."""
        code = self._jobs.get(name)
        if code is None:
            outer, self._shared = self._shared, []
            with pause_collection():  # 10,000 lines: 0.14 s instead of 0.59 s
                code = self._jobs[name] = self.block(self.script.jobs[name].body)
            self._shared = outer
        return code

    def main(self, name: str) -> Code:
        """The code of the job that runs, whose outer block runs once: parts of it are dropped after their turn."""
        body = self.script.jobs[name].body
        return (
            self._compile_long_block(body, once=True) if len(body.statements) > STATEMENTS_AT_ONCE else self.job(name)
        )

    # --- statements --------------------------------------------------------------------------------------------

    def block(self, block: ir.Block) -> Code:
        """Code that runs statements until one returns a signal."""
        if len(block.statements) > STATEMENTS_AT_ONCE:
            return self._compile_long_block(block)
        meter = self.meter
        codes = [self.statement(statement) for statement in block.statements]
        if not any(code.waits for code in codes) and not any(map(self._may_take_long, block.statements[:-1])):
            plain = [code.run for code in codes]

            def run(frame: Frame) -> Any:
                for statement in plain:
                    signal = statement(frame)
                    if signal is not None:
                        return signal
                return None

            return Code(run)

        def run_waiting(frame: Frame) -> Waiting:
            for code in codes:
                if meter.steps >= meter.yield_at:
                    yield YIELD_TURN
                signal = (yield from code.run(frame)) if code.waits else code.run(frame)
                if signal is not None:
                    return signal
            return None

        return Code(run_waiting, waits=True)

    def _may_take_long(self, node: ir.Statement) -> bool:
        """True if a statement may create a value large enough to warrant yielding afterward."""
        return isinstance(node, ir.Store) and node.value is not None and self.expressions.may_be_large(node.value.type)

    def _compile_long_block(self, block: ir.Block, *, once: bool = False) -> Code:
        """Code that compiles a long block chunk by chunk as reached, yielding after each."""
        statements, meter, shared = block.statements, self.meter, list(self._shared)
        starts = range(0, len(statements), STATEMENTS_AT_ONCE)
        compiled: dict[int, Code] = {}

        def run(frame: Frame) -> Waiting:
            for start in starts:
                code = compiled.get(start)
                if code is None:
                    part = ir.Block(statements[start : start + STATEMENTS_AT_ONCE])
                    outer, self._shared = self._shared, list(shared)
                    code = self.block(part)
                    self._shared = outer
                    if not once:
                        compiled[start] = code
                    meter.yield_at = meter.steps
                    yield YIELD_TURN
                signal = (yield from code.run(frame)) if code.waits else code.run(frame)
                if signal is not None:
                    return signal
            return None

        return Code(run, waits=True)

    def statement(self, node: ir.Statement) -> Code:
        """Code that runs one statement and returns its signal."""
        meter, span = self.meter, node.span
        if isinstance(node, ir.Perform):
            code = self.root(node.call)
            is_control = isinstance(node.call, ir.InvokeControl) and node.call.arrow is None
            if code.waits:

                def perform_waiting(frame: Frame) -> Waiting:
                    meter.step(span)
                    signal = yield from code.run(frame)
                    return signal if is_control else None

                return Code(perform_waiting, waits=True)

            def perform(frame: Frame) -> Any:
                meter.step(span)
                code.run(frame)

            return Code(perform)
        hops, slot = node.hops, node.slot
        value = Code(lambda frame: ir.UNSET) if node.value is None else self.root(node.value, node.variable)

        parts = [] if self._shared or value.waits else added_parts(node)
        if parts:
            codes = [self.expressions.compile(part.right) for part in parts]
            joins = [part.apply for part in parts if part.apply is not None]
            added = list(zip(joins, [code.run for code in codes], strict=True))
            return Code(compile_append(node, added, value.run, meter))

        if value.waits:

            def store_waiting(frame: Frame) -> Waiting:
                meter.step(span)
                result = yield from value.run(frame)
                frame.above(hops).slots[slot] = result

            return Code(store_waiting, waits=True)

        compute = value.run

        def store(frame: Frame) -> Any:
            meter.step(span)
            frame.above(hops).slots[slot] = compute(frame)

        def store_here(frame: Frame) -> Any:
            meter.step(span)
            frame.slots[slot] = compute(frame)

        return Code(store if hops else store_here)

    # --- taking turns ------------------------------------------------------------------------------------------

    def root(self, node: ir.Expression, stored: int | None = None) -> Code:
        """Code of a whole expression, which waits for its turn before it touches shared variables."""
        compile = self.expressions.compile if stored is None else self.expressions.compile_lazy
        if not self._shared:
            return compile(node)
        used = read_variables(node) | ({stored} if stored is not None else set())
        levels = [level for level, shared in enumerate(self._shared) if used & shared]
        if not levels:
            return compile(node)
        everything = frozenset().union(*self._shared)
        lifted: list[ir.Expression] = []
        rest = lift(node, everything, lifted)
        first = [self.expressions.compile(part) for part in lifted]
        last = self.expressions.compile(rest)
        ups = [len(self._shared) - 1 - level for level in levels]

        def run(frame: Frame) -> Waiting:
            values: list[Any] = []
            for code in first:
                try:
                    values.append((yield from code.run(frame)) if code.waits else code.run(frame))
                except Failed as reason:
                    values.append(reason)  # raised at the place of the call: something before it may fail first
                    break
            for up in ups:
                branch = frame.branch
                for _ in range(up):
                    assert branch is not None
                    branch = branch.outer
                if branch is not None and branch.index > branch.group.turn:
                    yield AwaitTurn(branch)
            frame.temporaries = values
            return (yield from last.run(frame)) if last.waits else last.run(frame)

        return Code(run, waits=True)

    # --- calls -------------------------------------------------------------------------------------------------

    def compile_call(self, node: ir.Invoke | ir.InvokeJob | ir.InvokeControl | ir.RunJob) -> Code:
        """The code of a call."""
        match node:
            case ir.Invoke():
                return self._compile_activity_call(node)
            case ir.InvokeJob():
                return self._compile_job_call(node)
            case ir.InvokeControl():
                return self._compile_control_call(node)
            case ir.RunJob():
                raise AssertionError("whole jobs run in worker processes")

    def _compile_activity_call(self, node: ir.Invoke) -> Code:
        if node.activity.name in self.script.layout.sent_activities:
            node = replace(node, activity=replace(node.activity, inline=False, light=False))
        activity = node.activity
        if activity.inline and not activity.volatile:
            function = self.offer.implementation(activity.name, node.form)
            assert function is not None
            in_chunks = getattr(function, "in_chunks", None)
            if in_chunks is not None:
                return self._compile_join(
                    self.expressions.combine(node.arguments, in_chunks, node.span, activity.name), node
                )
            made = self.expressions.counted(self.expressions.warnings.call(node, function), node.type, node.span)
            return self.expressions.combine(node.arguments, made, node.span, activity.name)
        compile = self.expressions.compile if activity.inline else self.expressions.compile_lazy
        parts = [compile(part) for part in node.arguments]
        site, span, meter = node.site, node.span, self.meter
        written = written_path(node)
        takes_columns = self.script.file_tasks and reads_table(activity)
        function = self.offer.implementation(activity.name, node.form) if may_be_quick(activity) else None
        function = function and self.expressions.warnings.call(node, function)

        def run(frame: Frame) -> Waiting:
            values = []
            for part in parts:
                values.append((yield from part.run(frame)) if part.waits else part.run(frame))
            # Whether a call is quick decides whether it is recorded, so that must not depend on laziness.
            values = [
                value if _is_forwarded(value, may_be_quick=bool(function)) else materialize(value) for value in values
            ]
            if function is not None and are_few(values):
                try:
                    result = function(*values)
                except (Exception, SystemExit) as reason:
                    raise fail_with(reason, span, activity.name) from reason
                meter.made(result, span)
                return result
            if written is not None and frame.branch is not None:
                claim_file(frame.branch, values[written], span, activity.name)
            options = find_step_options(frame.branch)
            result = yield CallCommand((*frame.path, site), node, tuple(values), span, takes_columns, options)
            values.clear()
            return meter.receive(result, span)

        return Code(run, waits=True)

    def _compile_join(self, parts: Code, node: ir.Invoke) -> Code:
        """Code that joins a large collection's chunks, yielding between them."""
        meter, span = self.meter, node.span

        def run(frame: Frame) -> Waiting:
            joined: list[Any] = []
            rest = (yield from parts.run(frame)) if parts.waits else parts.run(frame)
            try:
                for part in rest:
                    joined += part
                    meter.made(part, span)
                    if meter.steps >= meter.yield_at:
                        yield YIELD_TURN
            except (ValueError, ArithmeticError, MemoryError) as reason:
                raise fail_with(reason, span, node.activity.name) from reason
            return joined

        return Code(run, waits=True, is_new=True)

    def _compile_job_call(self, node: ir.InvokeJob) -> Code:
        parts = [self.expressions.compile(part) for part in node.arguments]
        site, span, depth_max = node.site, node.span, self.meter.limits.job_depth
        compiler = self

        def run(frame: Frame) -> Waiting:
            values = []
            for part in parts:
                values.append((yield from part.run(frame)) if part.waits else part.run(frame))
            if frame.depth >= depth_max:
                raise LimitExceeded(
                    f"jobs call each other more than {depth_max} deep: is the recursion infinite?", span
                )
            inner = job_frame(
                compiler.script.jobs[node.job], values, (*frame.path, site), frame.branch, frame.depth + 1
            )
            try:
                return (yield Push(compiler.run_job(node.job, inner)))
            except Failed as reason:
                raise add_call_site(reason, compiler.script.line_of(span)) from reason

        return Code(run, waits=True)

    def run_job(self, name: str, frame: Frame) -> Generator[Any, Any, Any]:
        """Runs a job's body; returns the value of its `Return`."""
        code = self.job(name)
        try:
            with self.meter.held.within(frame.slots):
                if code.waits:
                    yield from code.run(frame)
                else:
                    code.run(frame)
        except JobReturn as leaving:
            values = leaving.values
            return None if not values else values[0] if len(values) == 1 else values
        return None

    # --- control activities ------------------------------------------------------------------------------------

    def _compile_control_call(self, node: ir.InvokeControl) -> Code:
        implementation = self.offer.implementation(node.activity.name, node.form)
        assert implementation is not None
        # Variables that need a turn in an outer block need one here too: only in its turn is a branch certain to run.
        around = frozenset().union(*self._shared)
        inside = node.contended | {variable for _, variable, *_ in node.owned if variable in around}
        shared = [inside] if node.activity.parallel else []
        lazies = [self.root(lazy) for lazy in node.lazies]
        self._shared += shared
        bodies = [self._compile_body(part, branches=node.activity.branches) for part in node.bodies]
        if shared:
            self._shared.pop()
        arrow = None
        task = ir.StepTask()
        captured = []
        if node.arrow is not None:
            self._shared.append(frozenset())
            arrow = self.expressions.compile(node.arrow.call)
            self._shared.pop()
            task = step_task(self.script, node)
            captured = [self.expressions.compile(load) for load in task.captured]
        start = self._compile_arguments(node, implementation)
        owned = [(branch, hops, slot) for branch, variable, hops, slot in node.owned if variable not in around]
        parts = ControlParts(
            lazies,
            bodies,
            arrow,
            task,
            captured,
            owned,
            self.script.offer,
            compile_apart=self._compile_separately,
            is_forwarded=lambda: node.span in self._forwarded_steps,
            on_warning=self._on_warning,
        )
        driver = ControlDriver(node, self.meter, self.expressions.text, self.script.line_of, parts)
        drive = driver.drive if node.arrow is None else driver.drive_transform

        if not start.waits:
            make = start.run
            return Code(lambda frame: drive(frame, make(frame)), waits=True)

        def run(frame: Frame) -> Waiting:
            return (yield from drive(frame, (yield from start.run(frame))))

        return Code(run, waits=True)

    def _compile_separately(self, node: ir.Expression, meter: Meter, on_warning: OnWarning) -> Code:
        return StatementCompiler(self.script, self.offer, meter, on_warning).expressions.compile(node)

    @cached_property
    def _forwarded_steps(self) -> set[Span]:
        return {span for job in self.script.jobs.values() for span in find_forwarded_steps(job)}

    def _compile_body(self, part: ir.BodyPart, *, branches: bool) -> CompiledBody:
        if branches:
            return CompiledBody(part.item_slot, _NOTHING, [self.statement(one) for one in part.block.statements])
        return CompiledBody(part.item_slot, self.block(part.block), [])

    def _compile_arguments(self, node: ir.InvokeControl, implementation: Callable[..., Any]) -> Code:
        """Code that starts the control generator: it evaluates the arguments, and passes handles for lazy parts."""
        parameters = node.activity.forms[node.form].parameters
        parts: list[tuple[str, Any, Any]] = []
        for position, given in enumerate(node.arguments):
            parameter = parameters[min(position, len(parameters) - 1)]
            match parameter.role:
                case Role.LAZY:
                    parts.append(("constant", Lazy(given) if isinstance(given, int) else None, None))
                case Role.BODY:
                    assert isinstance(given, int)
                    count = len(node.bodies[given].block.statements)
                    parts.append(("constant", Body(given, count), None))
                case Role.ARROW:
                    parts.append(("constant", Arrow(), None))
                case Role.EACH:
                    assert given is not None and not isinstance(given, int)
                    compile = self.expressions.compile_lazy if node.activity.takes_lazy else self.expressions.compile
                    parts.append(("each", compile(given), given.type))
                case _ if given is None:
                    parts.append(("constant", parameter.default, None))
                case _:
                    assert not isinstance(given, int)
                    parts.append(("value", self.expressions.compile(given), None))
        extra: dict[str, Any] = {}
        if node.activity.clauses:
            extra["clauses"] = tuple(
                ClauseCall(
                    clause.name,
                    tuple(Lazy(index) for index in clause.lazies),
                    Body(clause.body, len(node.bodies[clause.body].block.statements)),
                )
                for clause in node.clauses
            )
        if all(kind == "constant" for kind, _, _ in parts):
            constants = [part for _, part, _ in parts]
            return Code(lambda frame: implementation(*constants, **extra))
        expressions, meter, span = self.expressions, self.meter, node.span
        block = node.bodies[0].block if node.bodies else ir.Block(())

        def make(frame: Frame) -> Generator[Any, Any, Any]:
            values = []
            for kind, part, type in parts:
                if kind == "constant":
                    values.append(part)
                    continue
                value = (yield from part.run(frame)) if part.waits else part.run(frame)
                if kind == "each":
                    value = yield from expressions.walk(type, value, span, is_new=part.is_new)
                    if meter.must_exceed(len(value), len(block.statements)) and not _ends_early(block):
                        raise meter.too_many_rounds(len(value), span)
                values.append(value)
            return implementation(*values, **extra)

        return Code(make, waits=True)


def _ends_early(block: ir.Block) -> bool:
    """True if a loop may end before its last item: its block has a `Break` or `Return`."""
    return any(isinstance(each, Activity) and each.leaves for each in nodes_in(block))


def _is_forwarded(value: Any, *, may_be_quick: bool) -> bool:
    return isinstance(value, ForwardedResults) and (not may_be_quick or len(value) > VALUES_MAX)


def may_be_quick(activity: Activity) -> bool:
    """True if calls of an activity are quick wherever they get few values.

    A step costs 2 ms however short its task. Light activities are pure, so their results need not be recorded.
    """
    return activity.light and not activity.requires


def are_few(values: Sequence[Any]) -> bool:
    """True if the arguments hold only a few numbers, strings, collections and dense arrays."""
    total = 0
    pending = [*values]
    while pending and total <= VALUES_MAX:
        value = pending.pop()
        if isinstance(value, list | tuple | dict):
            total += len(value)
            if total <= VALUES_MAX:
                pending += value.values() if isinstance(value, dict) else value
            continue
        size = 1 if value is None or isinstance(value, int | float) else getattr(value, "size", None)
        size = 1 + len(value) // CHARACTERS_PER_VALUE if isinstance(value, str) else size
        total += size if isinstance(size, int) else VALUES_MAX + 1
    return total <= VALUES_MAX
