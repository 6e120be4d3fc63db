"""Resolve each name in a script to its variable, job, activity, type or member, as the checker does.

The script may be incomplete; names are resolved in whatever parses.
"""

from bisect import bisect_right
from collections.abc import Iterator

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.checker import JobChecker
from meshwit.lang.check.expressions import ExpressionChecker
from meshwit.lang.check.findings import Findings
from meshwit.lang.check.overload_resolution import WRONG, Checked
from meshwit.lang.check.scope import Variable
from meshwit.lang.gc_pause import pause_collection
from meshwit.lang.hints.scope_hints import ScriptJobs
from meshwit.lang.offer import Activity, Offer
from meshwit.lang.syntax import tree
from meshwit.lang.syntax.parser import DEFAULT_LIMITS, parse
from meshwit.lang.syntax.tree import Span
from meshwit.lang.types import Member, ScriptType

type Meaning = Variable | tree.JobNode | Activity | ScriptType | Member


class ScriptNames:
    """The names of one script.

    Attributes:
        meanings: by the span of the name, in no order.
        types: the type of each expression, by its span.
        jobs: by name; of two with one name the first.
    """

    def __init__(self, text: str, offer: Offer) -> None:
        self.text = text
        self.offer = offer
        self.meanings: dict[Span, Meaning] = {}
        self.types: dict[Span, str] = {}
        self._extents: list[Span] = []
        self.jobs = ScriptJobs()
        with pause_collection():
            self._read()

    def _read(self) -> None:
        offer = self.offer
        file, faults = parse(self.text)
        for job in file.jobs:
            self.jobs.setdefault(job.name.text, job)
        parameters: dict[str, dict[str, Variable]] = {}
        for job in file.jobs:
            checker = _RecordingJobChecker(offer, self.jobs, Findings(DEFAULT_LIMITS.diagnostics), sound=not faults)
            checker.job(job)
            assert isinstance(checker.expressions, _RecordingChecker)
            self.types |= checker.expressions.types
            self.meanings |= checker.expressions.uses
            self.meanings |= {one.span: one for one in checker.scopes.variables}
            own = checker.scopes.variables[: len(job.parameters)]
            parameters.setdefault(job.name.text, {one.name.casefold(): one for one in own})
        for node in _walk(file):
            self._note(node, parameters)

    def _note(self, node: msgspec.Struct, parameters: dict[str, dict[str, Variable]]) -> None:
        """Adds the names in a node that are not variables."""
        match node:
            case tree.JobNode():
                self._add_name(node.name, node)
                self._extents.append(node.span)
            case tree.BlockNode() | tree.CompositeNode() | tree.TransformNode():
                self._extents.append(node.span)
            case tree.DeclarationNode() | tree.ParameterNode():
                self._add_name(node.type, self.offer.types.get(node.type.text))
            case tree.CallNode():
                name = node.name.text
                self._add_name(node.name, self.jobs.get(name) or self.offer.activities.get(name))
                for argument in node.arguments:
                    if argument.name is not None:  # by name, or `String:error` in a clause
                        declared = self.offer.types.get(argument.name.text)
                        self._add_name(
                            argument.name, parameters.get(name, {}).get(argument.name.text.casefold(), declared)
                        )
            case tree.MemberNode():
                owner = self.offer.types.get(self.types.get(node.target.span, ""))
                self._add_name(node.name, owner.member(node.name.text) if owner else None)

    def _add_name(self, name: tree.NameNode, meaning: Meaning | None) -> None:
        if meaning is not None:
            self.meanings[name.span] = meaning

    def at(self, offset: int) -> tuple[Span, Meaning] | None:
        """The name at an offset, or the one that ends there, with its meaning."""
        touching = [span for span in self.meanings if span[0] <= offset <= span[1]]
        return next(((span, self.meanings[span]) for span in sorted(touching, reverse=True)), None)

    def uses(self, meaning: Meaning) -> list[Span]:
        """All places that name the same variable or job, its declaration included, in order."""
        return sorted(span for span, other in self.meanings.items() if other is meaning)

    def visible_at(self, offset: int) -> dict[str, Variable]:
        """The variables in scope at an offset: declared earlier, in a block that is still open."""
        ended: list[Span] = []
        for span in sorted(each for each in self._extents if each[1] <= offset):
            if not ended or span[0] >= ended[-1][1]:
                ended.append(span)
        found = {}
        for span, meaning in self.meanings.items():
            if isinstance(meaning, Variable) and meaning.span == span and span[1] < offset:
                before = bisect_right(ended, span[0], key=lambda each: each[0])
                if not before or ended[before - 1][1] < span[1]:
                    found[meaning.name] = meaning
        return found


class _RecordingChecker(ExpressionChecker):
    """Checks expressions, recording their types and variables."""

    def __init__(self, offer: Offer, jobs: ScriptJobs, findings: Findings, *, sound: bool) -> None:
        super().__init__(offer, jobs, findings, sound=sound)
        self.types: dict[Span, str] = {}
        self.uses: dict[Span, Variable] = {}

    def check(self, node: tree.Expression) -> Checked:
        """The node with its type."""
        checked = super().check(node)
        if checked.type is not None and checked.type != WRONG:
            self.types[node.span] = checked.type
        return checked

    def load(self, variable: Variable, span: Span) -> ir.Load:
        """The value of a variable."""
        self.uses[span] = variable
        return super().load(variable, span)

    def assigned(self, name: tree.NameNode) -> Variable | None:
        """The variable that an assignment names."""
        found = super().assigned(name)
        if found is not None:
            self.uses[name.span] = found
        return found


class _RecordingJobChecker(JobChecker):
    """Checks a job with the recording checker."""

    expression_checker = _RecordingChecker


def _walk(node: msgspec.Struct) -> Iterator[msgspec.Struct]:
    """The node and all nodes in it."""
    yield node
    for field in node.__struct_fields__:
        value = getattr(node, field)
        for part in value if isinstance(value, tuple) else (value,):
            if isinstance(part, msgspec.Struct):
                yield from _walk(part)
