"""Recognize syntax from other languages: `for x in xs {`, `n ** 2`, `{"a": 1}`.

If a parse error falls on such a construct, the diagnostic names it.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.lines import LineIndex

LINE_CHARS_MAX = 1000
"""Longer lines are not searched: nobody typed them."""
REWRITTEN_CHARS_MAX = 300
"""Likewise; each is searched for each of many forms."""


class OtherLanguageForm(NamedTuple):
    """A construct from another language: its pattern, why it is invalid, and the script equivalent."""

    pattern: re.Pattern[str]
    reason: str
    instead: str


def _form(pattern: str, reason: str, instead: str) -> OtherLanguageForm:
    return OtherLanguageForm(re.compile(pattern), reason, instead)


_COLLECTION = "a collection type is a single word", "IntCollection:xs = [1, 2];"
_MAP = "a map is a call with names", "Map:m = Map(Name: 1);"
_POWER = "there is no operator for powers", "Double:p = Math.Pow(n, 2);"

FORMS = (
    _form(
        r"^\s*(\w+\s*:\s*)?\w+\s*,\s*(\w+\s*:\s*)?\w+\s*=[^=]",
        "a declaration has one name",
        "Tuple:both = Tuple(n, 2); Trace(both.Item1 + both.Item2);",
    ),
    _form(
        r"(?i)^\s*(if|elseif|elif|else|while|for|foreach|loop|try|catch)\b.*:\s*(~[^~]*~\s*)?$",
        "a block goes in braces",
        "If(n == 1) { Trace(n); }",
    ),
    _form(r"\w\s*<-\s*\S", "a value is assigned with `=`", "Int:m = 12;"),
    _form(r"\[[^\]\[]*;[^\]]*\]", "rows of a matrix are arrays", "Matrix:m = [[1, 2], [3, 4]];"),
    _form(
        r"=>[^;{]*,\s*\w+\s*:\s*\w+",
        "options go in the parentheses before `=>`",
        "IntCollection:ys = Transform.Sort(x in xs, descending: true) => x;",
    ),
    _form(
        r"\s-(eq|ne|gt|lt|ge|le|and|or|not|like|match)\b",
        "comparisons use operators: `==` `!=` `<` `<=` `>` `>=`, joined by `&&` `||`",
        "If(n > 3 && n != 5) { Trace(n); }",
    ),
    _form(r"(?i)^\s*dim\s+\w+.*", "a declaration is its type and name", "Double:area = 24.5;"),
    _form(r"\bawait\b", "each call waits for its result", "IntCollection:ys = Grid.ForEach(x in xs) => x * 2;"),
    _form(
        r"\[[^\]]*\bfor\b[^\]]*\]?",
        "there are no list comprehensions",
        "IntCollection:ys = ForEach(x in xs) => x * 2;",
    ),
    _form(
        r"^\s*for(each)?\b[\s(]*([\w:]+\s+)*?\w+\s+(in|of)\b",
        "a loop needs parentheses",
        "ForEach(x in xs) { Trace(x); }",
    ),
    _form(r"(?i)^\s*(el(se)?)?if\s+[^(\s]", "a condition needs parentheses", "If(n == 1) { Trace(n); }"),
    _form(r"(?i)^\s*while\s+[^(\s]", "a condition needs parentheses", "While(n < 3) { n = n + 1; }"),
    _form(
        r"\b([Ss]witch|match|[Cc]ase)\b",
        "use a chain of conditions to choose between cases",
        "If(n == 1) { Trace(1); } ElseIf(n == 2) { Trace(2); }",
    ),
    _form(
        r"(?i)^\s*(def|func(tion)?|fn|sub|proc|void|async)\s+\w+",
        "a function is written as a separate job",
        "Job:Twice(Int:n) { Return(n * 2); }",
    ),
    _form(r"^\s*(class|struct|record)\s+\w+", "scripts declare no types: a map holds values by name", _MAP[1]),
    _form(
        r"^\s*(import|using|include|from|require)\b",
        "nothing is imported: all activities are always available",
        "Double:r = Math.Sqrt(n);",
    ),
    _form(
        r"(?i)\bcatch\s*\(\s*\w+\s+\w+",
        "an error is caught as a string",
        "Try { Trace(1 / n); } Catch(String:error) { Trace(error); }",
    ),
    _form(r"^\s*(throw|raise)\b", "errors are raised with a call", 'Trace("reason", true);'),
    _form(r"^\s*(print|echo|puts)\s", "output is printed with a call", "Trace(n);"),
    _form(r"(\w+|\))\s*(\*\*|\^)", *_POWER),
    _form(r"(\$|\b[fF])\"", "strings are not interpolated: join values with `+`", 'Trace("n is " + n);'),
    _form(r"\"\s*\.\s*[\"\w]|\w\s+\.\s+[\"\w]", "`+` joins strings", 'Trace("n is " + n);'),
    _form(r"\b\w+\s*<\s*\w+\s*>\s*[:\w]", *_COLLECTION),
    _form(r"\b\w+\s*\[\s*\]\s*[:\w]", *_COLLECTION),
    _form(r"=\s*\{[^{}:=]+\}", "a collection goes in brackets", "IntCollection:ys = [1, 2];"),
    _form(r"=\s*\{", *_MAP),
    _form(r"\bnew\s+\w*(List|Array|Set|Collection)\b", "a new collection is `[]`", "IntCollection:ys = [];"),
    _form(r"\bnew\s+\w+", "a value is made without `new`", _MAP[1]),
    _form(r"\bMap\(\s*\"[^\"]*\"\s*:", *_MAP),
    _form(r"\w\[[^\]:]*:[^\]]*\]", "slicing needs a call", "Trace(Transform.Take(Transform.Skip(xs, 1), 2));"),
    _form(
        r"[(,]\s*(\w+|\([\w\s,]*\))\s*[=-]>|\blambda\b",
        "items are named in the parentheses, and what is done with each goes after them",
        "Trace(ForEach(x in xs) => x * 2);",
    ),
    _form(r"[\w\"\])]\s+not\s+in\s+\w", "searching needs a call", "Bool:missing = !Transform.Contains(xs, 1);"),
    _form(
        r"\.\s*\w+\([^()]*\)\s*\.\s*\w+\(",
        "calls are nested, not chained",
        'Trace(Text.Lower(Text.Replace("A b", " ", "")));',
    ),
)
"""`instead` is a job, or a statement valid in a job with `Int:n` and `IntCollection:xs`."""

_VAGUE = {f"WIT{code}" for code in (101, 102, 105, 106, 107, 108, 110, 130, 133, 136, 137, 140, 141)}
"""Diagnostics that another language's syntax may cause."""


_REWRITTEN = _VAGUE | {f"WIT{code}" for code in (103, 113, 114, 116, 123, 131, 132, 135, 139)}
"""Diagnostics that a rewritable construct may cause."""


def explain_errors(errors: Iterable[Diagnostic], text: str) -> list[Diagnostic]:
    """Replace errors caused by another language's syntax with one per line that names the construct."""
    index = LineIndex(text)
    errors = list(errors)
    found = _rewrite_lines(errors, index)
    lines = {index.locate(error.span[0])[0] for error in found}
    for error in errors:
        line, column = index.locate(error.span[0])
        if line in lines:
            continue
        if error.code in _VAGUE and (meant := _form_at(index.line(line), column - 1)):
            form, (start, end) = meant
            begin = error.span[0] - column + 1
            lines.add(line)
            help = f"write it like `{form.instead}`"
            error = Diagnostic("WIT135", form.reason, (begin + start, begin + end), help=help)
        found.append(error)
    return sorted(found, key=lambda error: error.span)


def _rewrite_lines(errors: Iterable[Diagnostic], index: LineIndex) -> list[Diagnostic]:
    """One diagnostic per erroneous line that `REWRITES` can translate."""
    columns: dict[tuple[int, int], list[int]] = {}
    """Error columns, by line number and start offset."""
    for error in errors:
        line, column = index.locate(error.span[0])
        if error.code in _REWRITTEN and len(index.line(line)) <= REWRITTEN_CHARS_MAX:
            columns.setdefault((line, error.span[0] - column + 1), []).append(column - 1)
    found = (_rewrite_line(index.line(line), begin, places) for (line, begin), places in columns.items())
    return [one for one in found if one is not None]


def _rewrite_line(text: str, begin: int, columns: Sequence[int]) -> Diagnostic | None:
    """The diagnostic for a line with errors at these columns."""
    plain = text.replace('\\"', "  ")
    for form in REWRITES:
        for match in form.pattern.finditer(text):
            start = match.end() - len(match[0].lstrip())
            is_code = not (plain.count('"', 0, start) % 2 or plain.count("~", 0, start) % 2)
            is_there = is_code and any(start <= column <= match.end() + 1 for column in columns)
            if is_there and (meant := form.written(match)):
                return Diagnostic("WIT135", form.reason, (begin + start, begin + match.end()), help=f"write `{meant}`")
    return None


def _form_at(line: str, column: int) -> tuple[OtherLanguageForm, tuple[int, int]] | None:
    """The other-language construct at a column, with its span; the error may surface just after it."""
    if len(line) > LINE_CHARS_MAX:
        return None
    for form in FORMS:
        for match in form.pattern.finditer(line):
            start = match.end() - len(match[0].lstrip())
            if start <= column <= match.end() + 1:
                return form, (start, match.end())
    return None


class Rewrite(NamedTuple):
    """A construct from another language: its pattern, why it is invalid, and its translation.

    `meant` is a template with `\\1` for groups, or a function of the match that returns an empty string if it does
    not apply.
    """

    pattern: re.Pattern[str]
    reason: str
    meant: str | Callable[[re.Match[str]], str]

    def written(self, match: re.Match[str]) -> str:
        """What to write for a match."""
        return match.expand(self.meant) if isinstance(self.meant, str) else self.meant(match)


def _rewrite(pattern: str, reason: str, meant: str | Callable[[re.Match[str]], str]) -> Rewrite:
    return Rewrite(re.compile(pattern), reason, meant)


def _rewrite_counting_loop(match: re.Match[str]) -> str:
    """`For i = 1 To 10` as a loop that goes up to 10."""
    last = match[3]
    stop = str(int(last) + 1) if last.isdecimal() else f"{last} + 1"
    return f"ForEach({match[1]} in Int.Range({match[2]}, {stop})) {{ … }}"


def _rewrite_slice(match: re.Match[str]) -> str:
    """Rewrite `s[1:3]` for a string and for a collection."""
    name, first, stop = match[1], int(match[2] or 0), int(match[3])
    items = f"Transform.Skip({name}, {first})" if first else name
    return f"Text.Part({name}, {first}, {stop - first})` for a string, `Transform.Take({items}, {stop - first})"


def _rewrite_quotes(match: re.Match[str]) -> str:
    """Replace each doubled quote in a string with `\\"`."""
    inside = match[0][1:-1]
    return '"' + inside.replace('""', '\\"') + '"' if '""' in inside else ""


_VALUE: Final = r"(?<![\w.])((?>(?:[\w.]++|\[[^\[\]]*+\]|\([^()]*+\))+)|\"[^\"]*+\")"
"""A name, number, text, member, item or call."""

REWRITES: Final = (
    _rewrite(rf"{_VALUE}\s*=!\s*{_VALUE}", "`=!` is not a comparison", r"\1 != \2"),
    _rewrite(rf"{_VALUE}\s*=<\s*{_VALUE}", "`=<` is not a comparison", r"\1 <= \2"),
    _rewrite(
        r"(?:\b(?i:if|while)\s*\(\s*|[=&|]\s+)([\w.]+)\s*=>\s*(\d[\d.]*)", "`=>` is not a comparison", r"\1 >= \2"
    ),
    _rewrite(rf"{_VALUE}\s+is\s+not\s+(?i:null|none|nil|nothing)\b", "comparisons use operators", r"\1 != NULL"),
    _rewrite(rf"{_VALUE}\s+is\s+(?i:null|none|nil|nothing)\b", "comparisons use operators", r"\1 == NULL"),
    _rewrite(rf"{_VALUE}\s+is\s+not\s+{_VALUE}", "comparisons use operators", r"\1 != \2"),
    _rewrite(rf"{_VALUE}\s+is\s+{_VALUE}", "comparisons use operators", r"\1 == \2"),
    _rewrite(rf"{_VALUE}\s+(?i:mod)\s+{_VALUE}", "the remainder operator is `%`", r"\1 % \2"),
    _rewrite(rf"{_VALUE}\s+(?i:div)\s+{_VALUE}", "dividing integers already gives an integer", r"\1 / \2"),
    _rewrite(rf"{_VALUE}\s*//\s*{_VALUE}(?=\s*[;),])", "dividing integers already gives an integer", r"\1 / \2"),
    _rewrite(
        r"^\s*(?:\w+:)?(\w+)\s*=\s*(.+?)\s+if\s+(.+?)\s+else\s+([^;]+)",
        "there is no conditional expression: declare the variable, then use `If`",
        r"If(\3) { \1 = \2; } Else { \1 = \4; }",
    ),
    _rewrite(r"^\s*(\w[\w.]*\([^;]*\))\s+if\s+([^;]+)", "a condition comes first", r"If(\2) { \1; }"),
    _rewrite(
        r"^\s*(?i:for)\s+(\w+)\s*=\s*(\w+)\s+(?i:to)\s+(\w+)", "a loop goes through items", _rewrite_counting_loop
    ),
    _rewrite(
        r"\b(?i:foreach|for)\s*\(\s*(\w+)\s+of\s+([^:;{}]+)\)",
        "`in` goes before the items",
        r"ForEach(\1 in \2) { … }",
    ),
    _rewrite(
        r"^\s*(?i:foreach|for)\s+(\w+)\s+(?:in|of)\s+([^:;{}]*[^:;{}\s])",
        "a loop needs parentheses",
        r"ForEach(\1 in \2) { … }",
    ),
    _rewrite(r"(Job:\w+\([^()]*\))\s*(?:->|:)\s*\w+", "a job has no type of its own", r"\1"),
    _rewrite(
        r"^\s*(?:const|final|let|var|static|public|private|readonly)\s+(\w+:\w+)",
        "a declaration begins with its type",
        r"\1",
    ),
    _rewrite(
        r"^\s*(\w+):(\w+)\s*=\s*([^,;()\[\]]+),\s*(\w+)\s*=",
        "a declaration has one name",
        r"\1:\2 = \3; \1:\4 = …;",
    ),
    _rewrite(r"((?:\w+:)?\w+)\s*:=\s*([^;]+)", "a value is assigned with `=`", r"\1 = \2"),
    _rewrite(r"^\s*(\w+:\w+)[- ](\w+)(?=\s*[=;])", "a name has letters, digits and `_`", r"\1_\2"),
    _rewrite(
        r"^\s*(Trace|Return|Pause|[A-Z]\w*\.[A-Z]\w*)\[([^\[\]]*)\](?=\s*;)", "a call needs parentheses", r"\1(\2)"
    ),
    _rewrite(r"((?:TimeSpan|DateTime):\w+\s*=\s*)(\d{1,2}:\d{2}(?::\d{2})?)", "a time is a string", r'\1"\2"'),
    _rewrite(r"(\w+:\w+\s*=\s*-?\d+),(\d\d?|\d{4,})(?=\s*[,)])", "decimals are written with a point", r"\1.\2"),
    _rewrite(r"(=\s*|\bin\s+)\(([^()]*,[^()]*)\)", "a collection goes in brackets", r"\1[\2]"),
    _rewrite(
        r"(?<![\w.\]])([\w.\[\]]*[\w\]])\.(\w+) (\w+)\b(?!\s*\()",
        "a name with a space goes in brackets",
        r'\1["\2 \3"]',
    ),
    _rewrite(
        r"(?<![\w.])(?!(?i:if|elseif|while|for)\()([\w.]+\([^();]*?)\s*;\s*([^();]*\))",
        "arguments are separated by commas",
        r"\1, \2",
    ),
    _rewrite(r"(\"[^\"]*\")\.(?i:join)\(([^()]*)\)", "values have no methods", r"Text.Join(\1, \2)"),
    _rewrite(
        r"([\w.]+)\.(Trim|Lower|Upper)\(\)\.(Trim|Lower|Upper)\(\)",
        "values have no methods",
        r"Text.\3(Text.\2(\1))",
    ),
    _rewrite(r"(\w+)\[(\d*):(\d+)\]", "slicing needs a call", _rewrite_slice),
    _rewrite(r"\"(?:[^\"]|\"\")*\"", 'a quote within a string is `\\"`', _rewrite_quotes),
)
