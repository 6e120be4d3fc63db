"""Predicts which files a task will use, so that the leader can send them with its item.

A worker never asks for a file. The leader computes each path itself, so a worker gets only what its tasks name. That
requires every access to be unconditional, with a path that depends only on the item and captured values. Other tasks
stay at the leader, which issues their calls one by one.
"""

import posixpath
import unicodedata
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import nodes_in
from meshwit.lang.check.shared_variables import children
from meshwit.lang.offer import Activity, Offer
from meshwit.lang.runtime.expression_compiler import Code, ExpressionCompiler
from meshwit.lang.runtime.frames import Frame
from meshwit.lang.runtime.run_warnings import RunWarnings
from meshwit.model.activity_warnings import collect_warnings

_NODES_MAX: Final = 500
"""Size limit for a predicted value: `s = s + s` doubles it."""
_JOBS_MAX: Final = 32
"""Job calls that are followed."""
type _Slots = dict[int, ir.Expression | None]
"""The predicted value of each variable of a job; None if unknown."""


class _UnpredictableError(Exception):
    """Its message says why, for the author of the script."""


def predict_files(script: ir.CompiledScript, task: ir.Expression) -> ir.TaskFiles | str:
    """Return the files of a task, or the reason why they cannot follow it."""
    tracer = _Tracer(script)
    try:
        tracer.value(task, None)
    except _UnpredictableError as reason:
        return str(reason)
    except RecursionError:
        return "its calls are nested too deeply"
    return ir.TaskFiles(tuple(tracer.reads), *tracer.writes)


def name_call(script: ir.CompiledScript, call: ir.Invoke | ir.InvokeControl) -> str:
    """Name a call and its line in a message."""
    return f"`{call.activity.name}` in line {script.line_of(call.span)}"


class _Tracer:
    """Follows a task's straight-line code, and substitutes variables by their values."""

    def __init__(self, script: ir.CompiledScript) -> None:
        self.reads: list[ir.Expression] = []
        self.writes: list[tuple[ir.Invoke, ir.Expression]] = []
        self._script = script
        self._jobs = 0

    def value(self, node: ir.Expression, slots: _Slots | None) -> ir.Expression | None:
        """Note the node's file accesses, and return its value if predictable. `slots` is None outside of jobs."""
        match node:
            case ir.Constant():
                return node
            case ir.Load():
                return node if slots is None else slots.get(node.slot)
            case ir.RunJob() | ir.InvokeJob():
                return self._job(node.job, [self.value(each, slots) for each in node.arguments])
            case ir.Logic():
                self._require_no_files(node.right)
            case ir.InvokeControl():
                self._require_no_files((node.lazies, node.bodies, node.arrow))
        parts = [self.value(each, slots) for each in children(node)]
        reads_result = (
            self.writes and self.writes[0][0].activity.runs_program and isinstance(node, ir.MemberOf | ir.Convert)
        )
        if self.writes and _may_fail(node) and not reads_result:
            # A failed task writes nothing, but the script has asked for the file by now.
            raise _UnpredictableError(f"more work follows {name_call(self._script, self.writes[0][0])}")
        if isinstance(node, ir.Invoke) and node.activity.local:
            self._record_access(node, parts)
        if isinstance(node, ir.Invoke) and node.activity.name in self._script.layout.sent_activities:
            return None  # the leader may be unable to compute it
        known = [each for each in parts if each is not None]
        value = _with_children(node, known) if len(known) == len(parts) else None
        return value if sum(1 for _ in islice(nodes_in(value), _NODES_MAX)) < _NODES_MAX else None

    def _job(self, name: str, arguments: list[ir.Expression | None]) -> ir.Expression | None:
        self._jobs += 1
        statements, slots = self._script.jobs[name].body.statements, dict(enumerate(arguments))
        followed = 0
        for statement in statements if self._jobs <= _JOBS_MAX else ():
            followed += 1
            if isinstance(statement, ir.Store):
                slots[statement.slot] = statement.value and self.value(statement.value, slots)
                continue
            self.value(statement.call, slots)
            nodes = list(nodes_in(statement.call))
            slots |= {each.slot: None for each in nodes if isinstance(each, ir.Store)}
            if any(isinstance(each, Activity) and each.leaves and not each.inside_loop for each in nodes):
                break
        self._require_no_files(statements[followed:])
        return None

    def _record_access(self, call: ir.Invoke, arguments: list[ir.Expression | None]) -> None:
        activity = call.activity
        if activity.runs_program:
            if any(each is None for each in arguments):
                raise _UnpredictableError(f"the arguments of {name_call(self._script, call)} are not known in advance")
            self.writes.append((call, ir.MakeArray(tuple(filter(None, arguments)), "Array")))
            return
        if not activity.takes_sent_files:
            raise _UnpredictableError(f"{name_call(self._script, call)} runs only on the leading device")
        names = (each.name for each in activity.forms[call.form].parameters)
        path = dict(zip(names, arguments, strict=False)).get(activity.writes if activity.deferrable else activity.reads)
        if path is None:
            raise _UnpredictableError(f"the path of {name_call(self._script, call)} is not known in advance")
        if activity.deferrable:
            self.writes.append((call, path))
        else:
            self.reads.append(path)

    def _require_no_files(self, part: object) -> None:
        for node in nodes_in(part, self._script):
            if isinstance(node, ir.Invoke | ir.InvokeControl) and node.activity.local:
                raise _UnpredictableError(f"{name_call(self._script, node)} may be skipped or repeated")


def _may_fail(node: ir.Expression) -> bool:
    if isinstance(node, ir.InvokeControl):
        return not node.activity.leaves
    return not (isinstance(node, ir.MakeArray) or (isinstance(node, ir.Convert) and node.type == "Object"))


def _with_children(node: ir.Expression, parts: list[ir.Expression]) -> ir.Expression | None:
    """The node with other `children`; None unless it is cheap and always gives the same value."""
    match node:
        case ir.Convert():
            return replace(node, operand=parts[0])
        case ir.Operate():
            return replace(node, left=node.left and parts[0], right=parts[-1])
        case ir.MemberOf():
            return replace(node, target=parts[0])
        case ir.ItemAt():
            return replace(node, target=parts[0], index=parts[1])
        case ir.MakeArray():
            return replace(node, items=tuple(parts))
        case ir.Invoke() if node.activity.inline and not node.activity.volatile:
            return replace(node, arguments=tuple(parts))
    return None


class ItemPaths:
    """Computes the paths of one step's items, without counting against the job's limits.

    Attributes:
        write_call: the call that writes a file, if any.
    """

    def __init__(self, files: ir.TaskFiles, captured: Sequence[Any], offer: Offer) -> None:
        self._offer, self._captured = offer, captured
        self._compiler = ExpressionCompiler(offer, self, RunWarnings("", lambda _: None))
        self._reads = [self._compiler.compile(each).run for each in files.reads]
        self.write_call = files.write[0] if files.write else None
        self._writes = [self._compiler.compile(files.write[1]).run] if files.write else []

    def compile_call(self, node: ir.Invoke | ir.InvokeJob | ir.InvokeControl | ir.RunJob) -> Code:
        """Compile an inline call, for `ExpressionCompiler`."""
        assert isinstance(node, ir.Invoke)
        function = self._offer.implementation(node.activity.name, node.form)
        assert function is not None
        parts = [self._compiler.compile(each).run for each in node.arguments]
        return Code(lambda frame: function(*[part(frame) for part in parts]))

    def read_by(self, items: Iterable[Any]) -> list[str]:
        """The paths that these items read."""
        return self._paths(self._reads, items)

    def written_by(self, items: Iterable[Any]) -> list[str]:
        """The paths that these items write."""
        return self._paths(self._writes, items)

    def program_arguments(self, item: Any) -> list[Any]:
        """The arguments of an item's `write_call`, if that runs a program. Raises the errors of their expressions."""
        with collect_warnings():
            return list(self._writes[0](Frame([item, *self._captured], None, (), None, 0)))

    def _paths(self, codes: list[Callable[[Frame], Any]], items: Iterable[Any]) -> list[str]:
        paths = []
        with collect_warnings():  # the task evaluates the same expressions, and reports their warnings and errors
            for item in items:
                frame = Frame([item, *self._captured], None, (), None, 0)
                for code in codes:
                    try:
                        paths.append(code(frame))
                    except Exception:
                        break
        return [path for path in paths if type(path) is str]

    def find_dependence(self, items: Sequence[Any]) -> str:
        """Say why tasks cannot safely run twice; empty if every item writes its own file and none reads one."""
        written, read = self.written_by(items), self.read_by(items)
        for path in (*written, *read):
            if not _is_canonical(path):
                return f'"{path}" is not a plain relative path'
        names: set[str] = set()
        for path in written:
            if (name := _fold_name(path)) in names:
                return f'several items may write "{path}"'
            names.add(name)
        return next((f'it both reads and writes "{path}"' for path in read if _fold_name(path) in names), "")


def _fold_name(path: str) -> str:
    return unicodedata.normalize("NFC", path).casefold()


def _is_canonical(path: str) -> bool:
    """True for a relative path that has no other spelling."""
    return path == posixpath.normpath(path) and not (path.startswith(("/", "..")) or "\\" in path or ":" in path)
