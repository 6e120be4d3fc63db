"""Words and forms of other languages lead to something that a script can have."""

import pytest

from meshwit.lang.check.checker import find_diagnostics
from meshwit.lang.hints import other_language_names
from meshwit.lang.hints.other_language_syntax import FORMS, OtherLanguageForm
from meshwit.plugins.discovery import installed

OFFER = installed().offer


def error_codes(statement: str) -> list[str]:
    """The codes of the errors of a statement, or of a job beside the others."""
    inside, beside = ("", statement) if statement.startswith("Job:") else (statement, "")
    text = f"Job:Work(Int:n, IntCollection:xs)\n{{\n{inside}\n}}\n{beside}\n"
    return [one.code for one in find_diagnostics(text, OFFER) if one.severity.value == "error"]


@pytest.mark.parametrize("form", FORMS, ids=lambda form: form.pattern.pattern)
def test_suggested_code_compiles(form: OtherLanguageForm) -> None:
    assert error_codes(form.instead.replace("IntCollection:xs", "IntCollection:more")) == []


def test_hint_tables_name_existing_symbols() -> None:
    assert {name for name in OFFER.hints.synonyms if name not in OFFER.activities} == set()
    assert {name for name in other_language_names.TYPES if name not in OFFER.types} == set()


@pytest.mark.parametrize(
    "line",
    [
        "for x in xs { Trace(x); }",
        "for x in xs:",
        "if n == 1 { Trace(n); }",
        "If n == 1 { Trace(n); }",
        "Try { Trace(n); } Catch(Exception e) { Trace(e); }",
        "List<Int> ys = [1];",
        "while n < 3 { n = n + 1; }",
        "switch (n) { case 1: Trace(1); }",
        "def double(n): return n * 2",
        "function double(n) { return n * 2; }",
        "import math;",
        'throw "reason";',
        'print "a";',
        "Int:k = n ** 2;",
        "Int:k = n ^ 2;",
        'String:s = f"{n}";',
        'String:s = $"{n}";',
        'String:s = "a" . "b";',
        "List<Int>:ys = [1];",
        "Int[]:ys = [1];",
        'Map:m = {"a": 1};',
        'Map:m = Map("a": 1);',
        "IntCollection:ys = xs[0:2];",
        "IntCollection:ys = [x * 2 for x in xs];",
        "IntCollection:ys = xs.map(x => x * 2);",
        "Bool:b = 1 in xs;",
        'Trace("a b".replace("a", "b").upper());',
    ],
)
def test_other_language_syntax_gives_one_error(line: str) -> None:
    assert error_codes(line) == ["WIT135"]


@pytest.mark.parametrize(
    ("line", "written"),
    [
        ("Bool:b = n =! 2;", "n != 2"),
        ("Bool:b = xs[0] =< 2;", "xs[0] <= 2"),
        ("If(n => 3) { }", "n >= 3"),
        ("Int:k = 5, j = 6;", "Int:k = 5; Int:j = …;"),
        ("Int:k := 5;", "Int:k = 5"),
        ("Bool:b = xs[0] is not None;", "xs[0] != NULL"),
        ("Bool:b = n is 3;", "n == 3"),
        ("Trace(7 mod n);", "7 % n"),
        ("Trace(7 // 2);", "7 / 2"),
        ('String:w = "big" if n > 2 else "small";', 'If(n > 2) { w = "big"; } Else { w = "small"; }'),
        ("For i = 1 To 10", "ForEach(i in Int.Range(1, 11)) { … }"),
        ("for i = 0 to n {", "ForEach(i in Int.Range(0, n + 1)) { … }"),
        ("ForEach(x of xs) { Trace(x); }", "ForEach(x in xs) { … }"),
        ("ForEach x in [1, 2] { Trace(x); }", "ForEach(x in [1, 2]) { … }"),
        ("for x in [1, 2]:", "ForEach(x in [1, 2]) { … }"),
        ("Job:F(Int:n) -> Int { Return(n); }", "Job:F(Int:n)"),
        ("Job:F(Double:x = 0,5) { Trace(x); }", "Double:x = 0.5"),
        ("Int:my count = 2;", "Int:my_count"),
        ("Trace(n) if n > 2;", "If(n > 2) { Trace(n); }"),
        ("Int:k = 1,000;", "1000"),
        ("Double:x = 3,5;", "3.5"),
        ("const Int:k = 2;", "Int:k"),
        ("Int:my-count = 2;", "Int:my_count"),
        ('Trace["a"];', 'Trace("a")'),
        ("TimeSpan:t = 10:30;", 'TimeSpan:t = "10:30"'),
        ("Array:ys = (1, 2, 3);", "= [1, 2, 3]"),
        ("Trace(xs[0].First Name);", 'xs[0]["First Name"]'),
        ("Trace(Math.Round(2.456; 2));", "Math.Round(2.456, 2)"),
        ('Trace(", ".join(xs));', 'Text.Join(", ", xs)'),
        ("Trace(s.Trim().Lower());", "Text.Lower(Text.Trim(s))"),
        ('String:s = "He said ""hi""";', r'"He said \"hi\""'),
        ("Trace(s[1:3]);", "Text.Part(s, 1, 2)` for a string, `Transform.Take(Transform.Skip(s, 1), 2)"),
        ("Trace(2x);", "2 * x"),
    ],
)
def test_other_language_line_is_translated(line: str, written: str) -> None:
    inside, beside = ("", line) if line.startswith("Job:") else (line, "")
    text = f"Job:Work(Int:n, IntCollection:xs)\n{{\n{inside}\n}}\n{beside}\n"
    errors = [one for one in find_diagnostics(text, OFFER) if one.severity.value == "error"]
    assert [one.help for one in errors if one.span[0] >= text.index(line)] == [f"write `{written}`"]


@pytest.mark.parametrize("line", ['Trace("it is late" n);', "Trace(1 ~ 7 mod 3 ~ n);", 'Trace("for \\" 7 mod 3" n);'])
def test_strings_and_comments_get_no_hints(line: str) -> None:
    assert error_codes(line) == ["WIT106"]


@pytest.mark.parametrize("sign", ["×*", "÷/", "–-", "−-"])
def test_mathematical_symbols(sign: str) -> None:
    (fault,) = find_diagnostics(f"Job:Main() {{ Trace(6 {sign[0]} 3); }}", OFFER)
    assert fault.label == f"did you mean `{sign[1]}`?"
