"""The replacement strings that only the command line has: Perl expressions, and those of `--plus`."""

import itertools
import os
import re
from collections.abc import Callable, Mapping
from functools import cached_property, lru_cache, partial
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.programs.templates import PERL_EXPRESSION, ComputedField, Inputs, Replacement

if TYPE_CHECKING:
    from meshwit.client.each.expansion import perl_expressions
else:
    perl_expressions = lazy_module("meshwit.client.each.expansion.perl_expressions")

REMEMBERED_MAX: Final = 100_000
"""Results of each expression. With fewer than the values of all open runs, a repeat could get another command."""


def _split_extensions(count: int, value: str) -> tuple[str, str]:
    stem, *extensions = value.rsplit(".", count)
    is_in_name = {"/", os.sep}.isdisjoint("".join(extensions))
    return (stem, ".".join(extensions)) if len(extensions) == count and is_in_name else (value, "")


_PATH_PARTS: Final[dict[str, Callable[[str], str]]] = {
    "+/": lambda value: value[: max(0, value.rfind("/"), value.rfind(os.sep))],
    "+.": lambda value: value.rpartition(".")[2] if "." in value else "",
    "+..": lambda value: _split_extensions(2, value)[1],
    "+...": lambda value: _split_extensions(3, value)[1],
    "..": lambda value: _split_extensions(2, value)[0],
    "...": lambda value: _split_extensions(3, value)[0],
    "/..": lambda value: _split_extensions(2, os.path.basename(value))[0],
    "/...": lambda value: _split_extensions(3, os.path.basename(value))[0],
}
_SUBSTITUTIONS: Final = {
    "##": r"s/^$pattern//",
    "#": r"s/^$pattern//",
    "%%": r"s/$pattern$//",
    "%": r"s/(.*)$pattern$/$1/",
    "^^": r"s/$pattern/\U$&/g",
    "^": r"s/^(?:$pattern)/\U$&/",
    ",,": r"s/$pattern/\L$&/g",
    ",": r"s/^(?:$pattern)/\L$&/",
    "//": r"s/$pattern/$text/g",
    "/#": r"s/^$pattern/$text/",
    "/%": r"s/$pattern$/$text/",
    "/": r"s/$pattern/$text/",
}
"""In Perl, since users write the patterns in its dialect. Longer operators come first."""
_FILTERS: Final[dict[str, Callable[[list[bytes]], bool]]] = {
    "uniq": lambda values: len(set(values)) == len(values),
    "choose_k": lambda values: all(first < second for first, second in itertools.pairwise(values)),
}
_COUNTERS: Final = ("##", "0#", "0%", "slot")
_OF_SSH: Final = ("sshlogin", "host", "agrp", "hgrp")
_POSITION: Final = r"-?\d{1,9}"
_OPERATIONS: Final = (
    *map(re.escape, _PATH_PARTS),
    r"(?::-|[#%^,])[^}]+",
    r":\d+(?::\d+)?",
    r"(?:/[/#%]|/(?![#%]))[^/}]+/[^}]*",
)
_PLUS: Final = (
    rf"(?<!\$)\{{(?:{'|'.join((*_COUNTERS, *_FILTERS, *_OF_SSH))}|(?:{_POSITION})?(?:{'|'.join(_OPERATIONS)}))\}}"
)


class ComputedFields:
    """The `FieldSyntax` of one job. Equal replacement strings have equal values in all its templates.

    Attributes:
        fields: those found so far.
        needs_total: one of them uses `total`, the number of runs.
        slots: the highest value of `{%}`.
    """

    def __init__(self, *, plus: bool) -> None:
        self.pattern = f"{PERL_EXPRESSION}|{_PLUS}" if plus else PERL_EXPRESSION
        self.fields: dict[str, ComputedField] = {}
        self.needs_total = False
        self.total, self.slots = 0, 1

    def parse(self, written: str, positions: Mapping[str, int]) -> ComputedField:
        """See `FieldSyntax`."""
        if written not in self.fields:
            try:
                is_perl = written.startswith("{=")
                self.fields[written] = self._parse_perl(written, positions) if is_perl else self._parse_plus(written)
            except ValueError as reason:
                raise ValueError(f"cannot use {written}: {reason}") from None
        return self.fields[written]

    @property
    def may_skip(self) -> bool:
        """Whether `admits` can be false."""
        return any(field.may_skip for field in self.fields.values())

    def admits(self, inputs: Inputs) -> bool:
        """Evaluate the fields for a run that has no slot yet; false if one skips it. Raises ValueError."""
        fields = (field for field in self.fields.values() if not field.uses_slot)
        return not any(value.skips_run for field in fields for value in field.expand(inputs, inputs.values))

    @cached_property
    def _perl(self) -> perl_expressions.PerlProcess:
        return perl_expressions.PerlProcess()

    def _parse_perl(self, written: str, positions: Mapping[str, int]) -> ComputedField:
        code, position = written[2:-2], 0
        if found := re.match("|".join([*(rf"{re.escape(name)}(?=\s)" for name in positions), _POSITION]), code):
            code, position = code[found.end() :], positions.get(found[0]) or int(found[0])
        if found := re.search(r"[$@%](?:Global|opt)::\w+|\$job->\{", code):
            raise ValueError(f"{found[0]} is internal to GNU parallel")
        words = set(re.findall(r"\w+", code))
        if {"skip", "slot"} <= words:
            raise ValueError("a run has no slot() yet when skip() is decided")
        self.needs_total |= "total_jobs" in words
        return self._compile(written, code, position, uses_slot="slot" in words)._replace(
            uses_number="seq" in words,
            is_volatile=bool(re.search(r"\b(?:total_jobs|rand|(?:local|gm)?time|yyyy\w+|hh_?mm\w*)\b", code)),
            may_skip="skip" in words,
            may_be_command=position in (0, 1),
        )

    def _compile(self, written: str, code: str, position: int, *, uses_slot: bool = False) -> ComputedField:
        self._perl.compile(code)
        evaluate = lru_cache(REMEMBERED_MAX)(partial(self._perl.evaluate, code))
        uses_values = bool(re.search(r"\barg\b", code))

        def compute(value: str, inputs: Inputs) -> Replacement:
            used = Inputs(tuple(inputs.values) if uses_values else (), inputs.number, inputs.slot if uses_slot else 1)
            try:
                return evaluate(value, used, self.total)
            except ValueError as reason:
                raise ValueError(f"{written} failed for the input {value[:100]!r}: {reason}") from None

        return ComputedField(position, compute, uses_slot=uses_slot)

    def _parse_plus(self, written: str) -> ComputedField:
        name = written[1:-1]
        if name in _OF_SSH:
            raise ValueError("a run has no device yet when its command is built; use $(hostname)")
        if name in _COUNTERS:
            return self._parse_counter(name)
        if name in _FILTERS:
            return ComputedField(0, partial(_filter_run, name), may_skip=True)
        operation = name.lstrip("-0123456789")
        position = int(name.removesuffix(operation) or 0)
        if operation in _PATH_PARTS:
            return ComputedField(position, lambda value, _: Replacement(_PATH_PARTS[operation](value)))
        if operation.startswith(":-"):
            return ComputedField(position, lambda value, _: Replacement(operation[2:] if value in ("", "0") else value))
        if operation.startswith(":"):
            start, _, length = operation[1:].partition(":")
            part = slice(int(start), int(start) + int(length) if length else None)
            return ComputedField(position, lambda value, _: Replacement(os.fsdecode(os.fsencode(value)[part])))
        return self._compile(written, _write_substitution(operation), position)

    def _parse_counter(self, name: str) -> ComputedField:
        def compute(_: str, inputs: Inputs) -> Replacement:
            count = {"##": self.total, "0#": inputs.number}.get(name, inputs.slot)
            highest = {"0#": self.total, "0%": self.slots}.get(name, 0)
            return Replacement(str(count).zfill(len(str(highest))))

        counts_runs = "#" in name
        self.needs_total |= counts_runs
        return ComputedField(None, compute, uses_slot=not counts_runs, is_volatile=counts_runs)


def _filter_run(name: str, value: str, inputs: Inputs) -> Replacement:
    return Replacement(value, skips_run=not _FILTERS[name](list(map(os.fsencode, inputs.values))))


def _write_substitution(operation: str) -> str:
    """The Perl code for `%.gz` or `/a/b`. It gets both operands as data."""
    operator = next(operator for operator in _SUBSTITUTIONS if operation[:-1].startswith(operator))
    pattern, text = operation.removeprefix(operator), ""
    if operator[0] == "/":
        pattern, _, text = pattern.partition("/")
    elif operator == "#":  # the shortest match
        pattern = re.sub(r"(\\.|\[\^?.[^]]*\])|([*+])\??", lambda found: found[1] or f"{found[2]}?", pattern)
    operands = ", ".join(f"pack('H*', '{os.fsencode(operand).hex()}')" for operand in (pattern, text))
    return f"my ($pattern, $text) = ({operands}); {_SUBSTITUTIONS[operator]}"
