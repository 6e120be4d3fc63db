"""The parser: source text to syntax tree and diagnostics.

`parse` accepts any text, never raises, always terminates and reports each error once. Jobs are parsed here, the rest
in `syntax.statement_parser` and `syntax.expression_parser`; `syntax.parser_recovery` handles recovery. Unparsable
statements are omitted from the tree. A declaration with an unparsable value is kept, so its name is known.
"""

from typing import TYPE_CHECKING

from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.syntax.lexer import END, NAME, SourceLimits, tokenize
from meshwit.lang.syntax.parser_recovery import BrokenStatementError, TooManyErrorsError
from meshwit.lang.syntax.statement_parser import StatementParser
from meshwit.lang.syntax.tree import (
    ArrayLiteralNode,
    Expression,
    FileNode,
    JobNode,
    LiteralNode,
    NameNode,
    ParameterNode,
)
from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    from meshwit.lang.hints import other_language_syntax
else:  # only scripts with errors need its many patterns
    other_language_syntax = lazy_module("meshwit.lang.hints.other_language_syntax")

DEFAULT_LIMITS = SourceLimits()


def parse(text: str, limits: SourceLimits = DEFAULT_LIMITS) -> tuple[FileNode, list[Diagnostic]]:
    """A script's syntax tree and syntax errors in source order; never raises."""
    tokens = tokenize(text, limits)
    parser = _Parser(text, tokens, limits)
    jobs: list[JobNode] = []
    try:
        parser.read_file(jobs)
    except TooManyErrorsError:
        pass
    except RecursionError:  # the caller's stack was nearly full
        message = "this is nested too deeply to be read here"
        tokens.diagnostics.append(Diagnostic("WIT151", message, parser.span(parser.pos)))
    found = sorted(tokens.diagnostics, key=lambda diagnostic: diagnostic.span)
    found = other_language_syntax.explain_errors(found, text) if found else found
    if len(found) >= limits.diagnostics:
        last = found[-1].span
        found.append(Diagnostic("WIT153", f"more than {limits.diagnostics} errors; the rest is not shown", last))
    return FileNode(tuple(jobs)), found


class _Parser(StatementParser):
    """Reads the file and its jobs."""

    __slots__ = ()

    def read_file(self, jobs: list[JobNode]) -> None:
        """Adds the jobs of the file to `jobs`."""
        while self.kinds[self.pos] != END:
            if not self.begins_job(self.pos):
                self._skip_outside()
                continue
            try:
                jobs.append(self._parse_job())
            except BrokenStatementError:
                self._skip_broken_job()
        if not jobs and not self.diagnostics:
            help = "write `Job:Main()` and its statements between `{` and `}`"
            self.report("WIT120", "the file has no job", (0, 0), help=help)

    def _skip_outside(self) -> None:
        """Skip text up to the next job, reporting it as one error."""
        first = self.pos
        self._skip_to_job()
        last, self.pos = self.pos, first
        if all(kind in ("}", ";") for kind in self.kinds[first:last]):
            if "}" in self.kinds[first:last]:
                self.report("WIT103", "this `}` closes nothing", self.span(first), help="")
        elif self.kinds[first : first + 4] == [NAME, ":", NAME, "("] and "{" in self.kinds[first:last]:
            help = f"write `Job:{self.word(first + 2)}(…)`; it has no type of its own"
            self.report("WIT121", "a job begins with `Job:`", self.span(first, first + 2), help=help)
        else:
            help = "a job is written `Job:Name() { … }`, with its statements between the braces"
            self.report("WIT121", "this is outside a job", self.span(first, last - 1), help=help)
        self.pos = last

    def _skip_broken_job(self) -> None:
        """After a broken job header, parse its statements to find their errors."""
        self.openers.clear()
        while self.kinds[self.pos] not in ("{", END) and not self.begins_job(self.pos):
            self.pos += 1
        if self.kinds[self.pos] == "{":
            self.job_opener = self.pos
            self.block()

    def _skip_to_job(self) -> None:
        while self.kinds[self.pos] != END and not self.begins_job(self.pos):
            self.pos += 1

    def _parse_job(self) -> JobNode:
        """The job `Job:Name(parameters) { statements }`."""
        first = self.pos
        kinds = self.kinds
        if self.texts[first] != "Job":
            message = f"`{self.texts[first]}` is written `Job`"
            self.report("WIT135", message, self.span(first), "did you mean `Job`?")
        self.pos += 1
        if kinds[self.pos] == ":":
            self.pos += 1
        else:
            at = self.gap_before(self.pos)
            self.report("WIT122", "missing `:` between `Job` and the job's name", at, "expected `:`")
        name = self.parse_plain_name("the job's name")
        parameters: list[ParameterNode] = []
        if kinds[self.pos] == "(":
            self._parse_parameters(parameters)
        else:
            message = "a job's name is followed by its parameters in parentheses"
            help = f"without parameters: `Job:{name.text[:40]}()`"
            self.report("WIT122", message, self.gap_before(self.pos), "expected `()`", help)
        while kinds[self.pos] == ";":
            self.report("WIT122", "a job header takes no `;`", self.span(self.pos))
            self.pos += 1
        if kinds[self.pos] != "{":
            message = f"a job's statements are missing, found {self.shown(self.pos)}"
            self.fail("WIT122", message, self.gap_before(self.pos), "expected `{`")
        self.job_opener = self.pos
        body = self.block()
        return JobNode(name, tuple(parameters), body, (self.starts[first], body.span[1]))

    def _parse_parameters(self, parameters: list[ParameterNode]) -> None:
        """Add the parameters `(Type:name, Type:name = literal)`. On error, skip to the job's statements."""
        opener = self.pos
        kinds = self.kinds
        self.open_bracket(opener)
        try:
            while kinds[self.pos] != ")":
                parameters.append(self._parse_parameter())
                kind = kinds[self.pos]
                if kind == ",":
                    self.pos += 1
                    if kinds[self.pos] == ")":
                        self.report("WIT123", "a parameter is missing after `,`", self.gap_before(self.pos))
                elif kind != ")" and not self.recover_list_item(opener, list_of="the parameters"):
                    break
            self.leave_bracket(opener)
        except BrokenStatementError:
            self.openers.clear()
            while kinds[self.pos] not in ("{", "}", END) and not self.begins_job(self.pos):
                self.pos += 1

    def _parse_parameter(self) -> ParameterNode:
        first = self.pos
        kinds = self.kinds
        if kinds[first] != NAME:
            label = f"expected `Type:name`, found {self.shown(first)}"
            self.fail("WIT123", "a parameter is missing", self.gap_before(first), label)
        following = kinds[first + 1]
        if following == NAME:
            self.report_no_colon(first)
            self.pos = first + 1
        elif following == ":":
            self.pos = first + 2
        else:
            help = f"its type goes before it, as in `Int:{self.word(first)}`"
            self.fail("WIT123", f"the parameter `{self.word(first)}` has no type", self.span(first), help=help)
        type_name = NameNode(self.texts[first], self.span(first))
        name = self.parse_plain_name("the parameter's name")
        default: Expression | None = None
        if kinds[self.pos] == "=":
            self.pos += 1
            default = self.value()
            if not _is_constant(default):
                message = "a parameter's default must be a literal"
                self.report("WIT123", message, default.span, "this must be computed", "compute it in the job")
        return ParameterNode(type_name, name, default, (self.starts[first], self.ends[self.pos - 1]))


def _is_constant(value: Expression) -> bool:
    """True if the value is a literal or an array of literals. A number may have a sign."""
    match value:
        case LiteralNode():
            return True
        case ArrayLiteralNode(items):
            return all(map(_is_constant, items))
    return False
