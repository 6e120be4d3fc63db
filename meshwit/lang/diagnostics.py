"""Diagnostics as data: a problem, its location, reason and fix. `diagnostic_output` renders them.

Codes: WIT1xx syntax, WIT2xx names, WIT3xx types and values, WIT4xx structure, WIT5xx run time, WIT9xx warnings. A
code never changes meaning; `CODES` lists them and `docs/reference/diagnostics.md` explains each.
"""

import enum

import msgspec

from meshwit.lang.syntax.tree import Span


class Severity(enum.Enum):
    """An error stops the script from running; a warning stops nothing."""

    ERROR = "error"
    WARNING = "warning"


class Diagnostic(msgspec.Struct, frozen=True):
    """One finding about a script.

    Attributes:
        code: `WIT203`.
        message: one line, with names in backquotes, without the place: "unknown activity `Matrx.GetRow`".
        span: half-open character offsets into the source.
        label: the text beside the underline: "did you mean `Matrix.GetRow`?"; may be empty.
        help: the correction, shown on a line of its own; may be empty.
    """

    code: str
    message: str
    span: Span
    label: str = ""
    help: str = ""
    severity: Severity = Severity.ERROR


class ScriptError(Exception):
    """A script has errors, so nothing was run.

    Attributes:
        diagnostics: all findings of the file, errors and warnings, in source order.
        text: the source that the spans point into.
        filename: the name of the source in messages.
    """

    def __init__(self, diagnostics: list[Diagnostic], text: str, filename: str) -> None:
        self.diagnostics = diagnostics
        self.text = text
        self.filename = filename
        errors = [d for d in diagnostics if d.severity is Severity.ERROR]
        first = errors[0] if errors else diagnostics[0]
        line = text.count("\n", 0, first.span[0]) + 1
        more = f" (and {len(errors) - 1} more)" if len(errors) > 1 else ""
        super().__init__(f"{filename}:{line}: {first.code}: {first.message}{more}")

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.diagnostics, self.text, self.filename), vars(self)


CODES: dict[str, str] = {
    # syntax
    "WIT101": "missing `;`",
    "WIT102": "bracket never closed",
    "WIT103": "bracket that closes nothing",
    "WIT104": "bracket closed by another kind",
    "WIT105": "missing value",
    "WIT106": "missing `,`",
    "WIT107": "unexpected text",
    "WIT108": "missing or dotted name",
    "WIT110": "unexpected character",
    "WIT111": "string never closed",
    "WIT112": "unknown escape in a string",
    "WIT113": "string in the wrong quotes",
    "WIT114": "malformed number",
    "WIT115": "comment never closed",
    "WIT116": "comment from another language",
    "WIT120": "file without a job",
    "WIT121": "text outside a job",
    "WIT122": "malformed job",
    "WIT123": "malformed parameter",
    "WIT130": "declaration without `:`",
    "WIT131": "`=` in a value",
    "WIT132": "unused value",
    "WIT133": "change in place",
    "WIT134": "block without an activity",
    "WIT135": "word from another language",
    "WIT136": "operator from another language",
    "WIT137": "chained comparison",
    "WIT138": "positional argument after a named one",
    "WIT139": "misplaced `item in items`",
    "WIT140": "malformed transform",
    "WIT141": "call without parentheses",
    "WIT142": "reserved word as a name",
    "WIT143": "misplaced block",
    "WIT144": "job within a job",
    "WIT150": "script too large",
    "WIT151": "nested too deeply",
    "WIT152": "literal too large",
    "WIT153": "too many errors",
    # names
    "WIT201": "unknown variable",
    "WIT202": "unknown type",
    "WIT203": "unknown activity",
    "WIT204": "name already in use",
    "WIT206": "unknown argument name",
    "WIT207": "unknown member",
    # types and values
    "WIT301": "literal that does not fit",
    "WIT302": "value of the wrong type",
    "WIT303": "operator that does not work between these types",
    "WIT304": "missing or extra argument",
    "WIT305": "argument of the wrong type",
    "WIT306": "call that returns no value",
    "WIT307": "variable read before it has a value",
    "WIT308": "value that cannot be iterated over",
    "WIT309": "value that cannot be indexed",
    # structure
    "WIT401": "clause that continues nothing",
    "WIT402": "activity outside a loop",
    "WIT403": "call of the wrong shape",
    "WIT404": "missing or extra `item in items`",
    "WIT405": "activity that is not installed",
    # run time
    "WIT500": "failure while the job ran",
    # warnings
    "WIT901": "statement that is never reached",
    "WIT902": "unused result",
    "WIT903": "variable never read",
    "WIT904": "value that cannot be computed",
    "WIT905": "lost fraction",
    "WIT906": "suspicious value",
    "WIT907": "Grid step that is not distributed as whole items",
}
"""Short title of each code, for `--explain` and the documentation."""
