"""Diagnostics report every error once, with its location and a fix.

The book tests single faults and their lines. These tests concern whole reports (all faults of a file at once, spans,
codes, suggestions, no consequences of other faults) and files that no example line can hold, because they end too
early. Source: the language's description, section Diagnostics.
"""

import re
from dataclasses import dataclass
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import meshwit

CODE = re.compile(r"WIT\d{3}")
TOKEN_LIST = re.compile(r"\b[A-Z]{3,}(_[A-Z]+)*\b.*,.*\b[A-Z]{3,}\b|expect\w* (one of|\{)|mismatched|extraneous|viable")


@dataclass(frozen=True)
class Fault:
    """One faulty statement, the words that the span must touch, and the expected words of the report."""

    statement: str
    words: str
    says: str
    exact: bool = True


FAULTS = [
    Fault("Int:a = 1 + ;", "+ ;", "", exact=False),
    Fault("Int b = 2;", "Int b", "Int:b", exact=False),
    Fault("Vector:c = Matrx.GetRow(m, 0);", "Matrx.GetRow", r"Matrx\.GetRow.*Matrix\.GetRow"),
    Fault('Strng:d = "x";', "Strng", "Strng.*String"),
    Fault("Trace(totl);", "totl", "totl.*total"),
    Fault("Byte:e = 300;", "300", "Byte"),
    Fault('If(23) { Trace("never"); }', "23", "Bool"),
    Fault("Color:f = Color(1, 2);", "Color(1, 2)", r"Color\(", exact=False),
    Fault("Squre(3);", "Squre", "Squre.*Square"),
    Fault('ProcessingOptions:g = ProcessingOptions("Queued", Retrys: 2);', "Retrys", "Retrys.*Retries"),
]

HEAD = "Job:Main()\n{\n    Matrix:m = [[1, 2], [3, 4]];\n    Int:total = 1;\n"
TAIL = "}\n\nJob:Square(Int:x)\n{\n    Return(x * x);\n}\n"
TEN_FAULTS = HEAD + "".join(f"    {fault.statement}\n" for fault in FAULTS) + TAIL

SOUND = """Job:Main(IntCollection:frames)
{
    ~ every frame on some peer ~
    TupleCollection:done = Grid.ForEach(frame in frames, "Queued") => Tuple(frame, frame * 2);
    Int:sum = 0;
    ForEach(entry in done)
    {
        If(entry.Item1 % 2 == 0 && entry.Item2 > 4) { Continue; }
        Try { sum = sum + entry.Item2; } Catch(String:error) { Trace("lost: " + error); }
    }
    Return(sum, Twice(sum));
}
Job:Twice(Int:n) { Return(n * 2); }
"""
PIECES = [
    *re.findall(r'\w+|"[^"]*"|\S', SOUND),
    "Matrix",
    "1e999",
    '"',
    "~",
    "=>",
    "[",
    "]",
    "-",
    "99999999999",
    "é",
    "\n",
]


def compiled_errors(text: str) -> list[Any]:
    """The errors of a script, without its warnings; none if it compiles."""
    try:
        meshwit.compile(text)
    except meshwit.ScriptError as refusal:
        return [each for each in refusal.diagnostics if each.severity.value == "error"]
    return []


def words_of(diagnostic: Any) -> str:
    """All texts of a diagnostic, for a regular expression."""
    return f"{diagnostic.message}\n{diagnostic.label}\n{diagnostic.help}"


def says(regex: str, diagnostic: Any) -> bool:
    """True if the diagnostic matches the expectation."""
    return re.search(regex, words_of(diagnostic), re.IGNORECASE | re.DOTALL) is not None


def assert_well_formed(text: str, diagnostics: list[Any]) -> None:
    """Every diagnostic has a code, a message, and a span inside the text."""
    for diagnostic in diagnostics:
        start, end = diagnostic.span
        assert CODE.fullmatch(diagnostic.code), diagnostic.code
        assert diagnostic.message.strip(), diagnostic.code
        assert 0 <= start <= end <= len(text), (diagnostic.span, len(text))


def at_statement(fault: Fault) -> tuple[int, int]:
    """The place of a fault's statement in `TEN_FAULTS`."""
    start = TEN_FAULTS.index(fault.statement)
    return start, start + len(fault.statement)


def diagnostic_of(fault: Fault) -> Any:
    """The one error whose span begins within the statement of a fault."""
    start, end = at_statement(fault)
    found = [each for each in compiled_errors(TEN_FAULTS) if start <= each.span[0] <= end]
    assert len(found) == 1, [each.message for each in found]
    return found[0]


def test_independent_errors_are_all_reported() -> None:
    """All faults of a file are reported at once, and nothing else."""
    errors = compiled_errors(TEN_FAULTS)
    lines = sorted(TEN_FAULTS.count("\n", 0, each.span[0]) + 1 for each in errors)
    assert lines == list(range(5, 15)), [(each.code, each.message) for each in errors]


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.statement)
def test_span_locates_error(fault: Fault) -> None:
    """The span marks the words to change: the name, the literal, or a part of the broken statement."""
    diagnostic = diagnostic_of(fault)
    start, end = diagnostic.span
    if fault.exact:
        assert TEN_FAULTS[start:end] == fault.words
    else:
        first = TEN_FAULTS.index(fault.words, at_statement(fault)[0])
        assert start <= first + len(fault.words)
        assert end >= first


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.statement)
def test_message_names_error_and_fix(fault: Fault) -> None:
    """An unknown name gets the nearest known one, a type mismatch both types, a wrong call the possible forms."""
    diagnostic = diagnostic_of(fault)
    assert says(fault.says, diagnostic), words_of(diagnostic)


def test_errors_are_well_formed() -> None:
    """Every kind of fault has a code, a message and a span."""
    errors = compiled_errors(TEN_FAULTS)
    assert errors
    assert_well_formed(TEN_FAULTS, errors)


def test_messages_do_not_list_tokens() -> None:
    """The reader learns what to write, not what the parser would accept."""
    for diagnostic in compiled_errors(TEN_FAULTS):
        assert not TOKEN_LIST.search(words_of(diagnostic)), words_of(diagnostic)


def test_one_code_per_error_kind() -> None:
    """Equal faults have equal codes; an unknown name and a wrong type have different ones."""
    by_statement = {fault.statement: diagnostic_of(fault).code for fault in FAULTS}
    assert by_statement["Byte:e = 300;"] != by_statement["Trace(totl);"]
    first, second = compiled_errors("Job:Main() { Fuu(); Baar(); }")
    assert first.code == second.code


def test_documented_example() -> None:
    """The report printed in the language's description equals the actual report."""
    text = (
        "Job:Multiply(Matrix:a)\n{\n    Vector:row = Matrx.GetRow(a, 0);\n"
        "    Vector:col = Matrix.GetColumn(a, 0);\n    Return(row, col);\n}\n"
    )
    (error,) = compiled_errors(text)
    assert error.code == "WIT203"
    assert error.message == "unknown activity `Matrx.GetRow`"
    assert text[slice(*error.span)] == "Matrx.GetRow"
    assert "did you mean `Matrix.GetRow`?" in words_of(error)


@pytest.mark.parametrize(
    ("statement", "misspelt", "meant"),
    [
        ("IntCollection:xs = Int.Rnge(0, 3);", "Int.Rnge", "Int.Range"),
        ("Vector:v = Matrix.GetCollumn(m, 0);", "Matrix.GetCollumn", "Matrix.GetColumn"),
        ("Puase(5);", "Puase", "Pause"),
        ("Guid:g = NewGiud();", "NewGiud", "NewGuid"),
        ("Lnog:l = 5;", "Lnog", "Long"),
        ("DateTimeColection:d = [];", "DateTimeColection", "DateTimeCollection"),
        ("Trace(tota);", "tota", "total"),
        ("totall = 2;", "totall", "total"),
        ("Int:n = Sqare(2);", "Sqare", "Square"),
        ('ProcessingOptions:o = ProcessingOptions("Queued", MaxClient: 2);', "MaxClient", "MaxClients"),
        ('ProcessingOptions:o = ProcessingOptions("Queued", Requres: "gpu");', "Requres", "Requires"),
        ('ProcessingOptions:o = "Adaptiv";', "Adaptiv", "Adaptive"),
        ("Int:n = Square(xx: 2);", "xx", r"\bx\b"),
    ],
)
def test_suggests_nearest_name(statement: str, misspelt: str, meant: str) -> None:
    """Activities, types, variables, jobs, options, values and parameters: each suggestion is of the same kind."""
    errors = compiled_errors(f"{HEAD}    {statement}\n{TAIL}")
    pattern = rf"{re.escape(misspelt)}\b.*did you mean.*{meant}"
    assert any(says(pattern, each) for each in errors), [words_of(each) for each in errors]


def test_no_suggestion_without_near_match() -> None:
    """A far-fetched suggestion misleads more than none."""
    (error,) = compiled_errors("Job:Main() { Zzyzxqwv(1); }")
    assert "did you mean" not in words_of(error).lower()


@pytest.mark.parametrize(
    "body",
    [
        "Flot:f = 1.5; Double:g = f + 1; Trace(g); Trace(f);",
        "Int:n = Fuu(1); Int:m = n + 1; Trace(m);",
        "Int:n = 1 + unknwn * 2; If(n > 0) { Trace(n); }",
        "ForEach(x in unknwn) { Int:n = x + 1; Trace(n); }",
        "Tuple:t = Fuu(1); Int:n = t.Item1; Trace(n);",
        "IntCollection:ys = Grid.ForEach(x in unknwn) => Int(x); Trace(ys.Count);",
        "IntCollection:ys = ForEach(x in [1]) => Fuu(x); Int:n = ys[0]; Trace(n);",
        "If(unknwn) { Trace(1); } ElseIf(true) { Trace(2); } Else { Trace(3); }",
        "While(unknwn == 3) { Break; }",
        "Whlie(true) { Break; }",
        'String:s = "a" + unknwn; Trace(s);',
    ],
)
def test_an_unknown_name_is_reported_once(body: str) -> None:
    """Consequences of an unknown name are not reported as further faults."""
    errors = compiled_errors(f"Job:Main()\n{{\n    {body}\n}}\n")
    assert len(errors) == 1, [words_of(each) for each in errors]


@pytest.mark.parametrize(
    ("text", "regex"),
    [
        ("", "job"),
        ("   \n\n", "job"),
        ("~ only a comment ~", "job"),
        ("Job:Main()\n{\n    Int:n = 1;\n", r"\}"),
        ("Job:Main()\n{\n    If(true)\n    {\n        Trace(1);\n}\n", r"\}"),
        ("Job:Main()\n{\n    Trace(1);\n}\n}\n", r"\}"),
        ("Job:Main()\n{\n    ~ no end of it\n    Trace(1);\n}\n", "comment|\x7e"),
        ('Job:Main()\n{\n    Trace("no end of it', '"|string|text'),
        ("Job:Main(", r"\)|parameter"),
        ("Job", "job|:"),
        ("Job:Main()", r"\{|block"),
        ("Trace(1);", "job"),
    ],
    ids=[
        "nothing",
        "white space",
        "only a comment",
        "job not closed",
        "inner block not closed",
        "closed twice",
        "comment not closed",
        "text not closed",
        "parameters not closed",
        "only the word",
        "no block",
        "no job",
    ],
)
def test_truncated_files_and_trailing_input(text: str, regex: str) -> None:
    """A file cut off anywhere gets an error that names the missing part."""
    errors = compiled_errors(text)
    assert errors
    assert_well_formed(text, errors)
    assert any(says(regex, each) for each in errors), [words_of(each) for each in errors]


def test_valid_script_has_no_diagnostics() -> None:
    """The script that the tests below break is correct itself."""
    assert meshwit.compile(SOUND).warnings == []


def test_compiled_script_carries_warnings() -> None:
    """Warnings have the form of errors, are marked as warnings, and point at the right words."""
    text = "Job:Main()\n{\n    Invoke()\n    {\n        Int:unused = 1;\n    }\n    Int(5);\n}\n"
    warnings = meshwit.compile(text).warnings
    assert_well_formed(text, warnings)
    assert [each.severity.value for each in warnings] == ["warning", "warning"]
    assert "unused" in text[slice(*sorted(warnings, key=lambda each: each.span)[0].span)]


def test_script_error_is_readable_exception() -> None:
    """The text of the exception alone already names the fault."""
    with pytest.raises(meshwit.ScriptError) as caught:
        meshwit.compile("Job:Main() { Trace(totl); }")
    assert "totl" in str(caught.value)


def test_run_refuses_what_compile_refuses() -> None:
    """Nothing of a wrong script runs, not even the statements before the fault."""
    with pytest.raises(meshwit.ScriptError):
        meshwit.run('Job:Main()\n{\n    Trace("before");\n    Trace(totl);\n}\n')


def test_spans_count_characters() -> None:
    """Umlauts, ideographs and emoji before the fault do not shift the span."""
    text = 'Job:Main()\n{\n    Trace("Grüße 世界 🎬"); Trace(totl);\n}\n'
    (error,) = compiled_errors(text)
    assert text[slice(*error.span)] == "totl"


def test_crlf_changes_nothing() -> None:
    """A file with Windows line ends has the same faults at the same words."""
    text = TEN_FAULTS.replace("\n", "\r\n")
    errors = compiled_errors(text)
    assert len(errors) == len(FAULTS)
    assert {"Matrx.GetRow", "Strng", "totl", "300", "23"} <= {text[slice(*each.span)] for each in errors}


@settings(max_examples=300, deadline=None)
@given(st.text(max_size=200))
def test_any_text_is_compiled_or_refused(text: str) -> None:
    """Any text gives a program or diagnostics, and nothing else."""
    assert_well_formed(text, compiled_errors(text))


@settings(max_examples=300, deadline=None)
@given(st.lists(st.sampled_from(PIECES), max_size=60))
def test_any_token_sequence_compiles_or_is_refused(pieces: list[str]) -> None:
    """The same holds for rows of the language's own words, which get deeper into the compiler."""
    text = "Job:Main() { " + " ".join(pieces) + " }"
    assert_well_formed(text, compiled_errors(text))


@settings(max_examples=300, deadline=None)
@given(st.integers(0, len(SOUND)), st.integers(0, 12), st.sampled_from(["", *PIECES]))
def test_any_mutation_compiles_or_is_refused(start: int, length: int, piece: str) -> None:
    """The same holds for a correct script with one mistake."""
    text = SOUND[:start] + piece + SOUND[start + length :]
    assert_well_formed(text, compiled_errors(text))


@settings(max_examples=100, deadline=None)
@given(st.integers(0, len(SOUND)))
def test_truncated_script_gives_few_errors(end: int) -> None:
    """While a user types, the rest of the file is missing: that gives one fault or two, not a flood."""
    assert len(compiled_errors(SOUND[:end])) <= 3
