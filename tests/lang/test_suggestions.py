"""Suggestions for unknown names, and the number of errors that are reported."""

import difflib
from typing import Any

import pytest
from machine import OFFER

from meshwit.lang.check.checker import find_diagnostics
from meshwit.lang.hints.name_suggestions import did_you_mean
from meshwit.lang.syntax.lexer import SourceLimits

NAMES = [*OFFER.activities, *OFFER.types, "Matrix.GetRow", "Vector.Dot"]
ERRORS_MAX = SourceLimits().diagnostics


@pytest.mark.parametrize("name", ["Matrx.GetRow", "Grid.forEach", "getrow", "Pararell.Invoke", "Strng", "Wile", "dott"])
def test_the_nearest_name_is_suggested(name: str) -> None:
    folded = {one.casefold(): one for one in NAMES}
    near = difflib.get_close_matches(name.casefold(), folded, n=1, cutoff=0.6)
    assert did_you_mean(name, NAMES) == f"did you mean `{folded[near[0]] if near else 'Vector.Dot'}`?"


@pytest.mark.parametrize("name", ["", "x", "Zyx", "a" * 100])
def test_far_names_get_no_suggestion(name: str) -> None:
    assert did_you_mean(name, NAMES) == ""


def test_unreported_errors_skip_suggestions(monkeypatch: pytest.MonkeyPatch) -> None:
    searched: list[Any] = []
    monkeypatch.setattr("meshwit.lang.check.findings.did_you_mean", lambda name, names: searched.append(name) or "")
    lines = "".join(f"Trace(a{line});\n" for line in range(3 * ERRORS_MAX))
    found = find_diagnostics(f"Job:Main()\n{{\n{lines}}}", OFFER)
    assert [one.code for one in found] == ["WIT201"] * ERRORS_MAX + ["WIT153"]
    assert len(searched) <= ERRORS_MAX + 1


def test_unreported_activities_skip_suggestions(monkeypatch: pytest.MonkeyPatch) -> None:
    searched: set[str] = set()

    class Matcher(difflib.SequenceMatcher[str]):
        def set_seq2(self, b: Any) -> None:
            searched.add(b)
            super().set_seq2(b)

    monkeypatch.setattr(difflib, "SequenceMatcher", Matcher)
    names = [f"Trace{line}" for line in range(3 * ERRORS_MAX)]
    lines = "".join(f"{name}(1);\n" for name in names)
    found = find_diagnostics(f"Job:Main()\n{{\n{lines}}}", OFFER)
    assert [one.code for one in found] == ["WIT203"] * ERRORS_MAX + ["WIT153"]
    assert {one.label for one in found[:-1]} == {"did you mean `Trace`?"}
    assert ERRORS_MAX <= sum(name.casefold() in searched for name in names) <= ERRORS_MAX + 1
