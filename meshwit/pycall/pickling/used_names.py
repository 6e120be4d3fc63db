"""Finds global variables and modules that a function uses without cloudpickle seeing it."""

import dis
import sys
from collections.abc import Collection, Iterable, Iterator
from functools import lru_cache
from types import CodeType, ModuleType
from typing import Final

from meshwit.lazy import lazy_pattern

_BY_STRING: Final = frozenset({"globals", "eval", "exec"})
_IN_TEXTS: Final = (
    (("query", "eval"), "@", lazy_pattern(r"(?<![\w.])@([^\W\d]\w*)")),
    (("sql", "duckdb"), "", lazy_pattern(r"(?i)\b(?:from|join)\s+([^\W\d]\w*)")),
    ((), "~", lazy_pattern(r"(?<![\w.])([^\W\d]\w*+)[\w.]*+\(")),
)
"""Some libraries resolve names in strings against their caller's variables: pandas' `price < @LIMIT`, DuckDB's `from
sales`, the formula `np.log(y) ~ x`. Each entry has trigger names in the code, a marker in the string, and a pattern."""


@lru_cache(1024)
def names_in(code: CodeType) -> tuple[str, ...]:
    """Names that the code may look up in the global variables, or as attributes."""
    return tuple(
        dict.fromkeys([*(name for each in nested_code(code) for name in each.co_names), *names_in_queries(code)])
    )


@lru_cache(1024)
def names_in_queries(code: CodeType) -> tuple[str, ...]:
    """Variable names in the code's query and formula strings."""
    codes = list(nested_code(code))
    used = {name for each in codes for name in each.co_names}
    texts = [text for each in codes for text in each.co_consts if isinstance(text, str)]
    kinds = [(mark, pattern) for names, mark, pattern in _IN_TEXTS if not names or used.intersection(names)]
    return tuple(name for mark, pattern in kinds for text in texts if mark in text for name in pattern.findall(text))


@lru_cache(1024)
def computes_names(code: CodeType) -> bool:
    """True if the code uses `globals`, `eval` or `exec`, and so may read any global variable."""
    return any(
        not _BY_STRING.isdisjoint(inner_code.co_names)
        and not _BY_STRING.isdisjoint(_operands(inner_code, "LOAD_GLOBAL"))
        for inner_code in nested_code(code)
    )


@lru_cache(1024)
def names_in_class_bodies(code: CodeType) -> tuple[str, ...]:
    """Global variables that the bodies of classes within the code read."""
    bodies = (each for each in nested_code(code) if "__qualname__" in each.co_names)
    return tuple(
        name for body in bodies for name in sorted(_operands(body, "LOAD_NAME") - _operands(body, "STORE_NAME"))
    )


@lru_cache(1024)
def imported_packages(code: CodeType) -> frozenset[str]:
    """The top-level modules in the import statements of the code."""
    return frozenset(name.partition(".")[0] for inner in nested_code(code) for name in _operands(inner, "IMPORT_NAME"))


def list_global_names(code: CodeType) -> list[str]:
    """Return the global variables that the code, or a function or comprehension within it, reads."""
    return sorted({name for inner in nested_code(code) for name in _operands(inner, "LOAD_GLOBAL")})


def _operands(code: CodeType, operation: str) -> set[str]:
    return {each.argval for each in dis.get_instructions(code) if each.opname == operation}


def submodules(values: Iterable[object], names: Collection[str]) -> Iterator[ModuleType]:
    """Loaded modules that these names lead to from the packages among the values: `xml.dom.minidom` from `xml`."""
    for value in values:
        if isinstance(value, ModuleType) and "__path__" in vars(value):
            paths = [f"{value.__name__}.{name}" for name in names]
            found = [each for path in paths if getattr(each := sys.modules.get(path), "__name__", "") == path and each]
            yield from found
            yield from submodules(found, names)


def nested_code(code: CodeType) -> Iterator[CodeType]:
    """The code, and that of all functions and comprehensions within it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from nested_code(constant)
