"""Requirement condition trees, evaluated against device capabilities.

An unknown capability meets no condition; only `not` inverts that.
"""

import operator
from collections.abc import Callable, Iterable, Mapping
from typing import Any, ClassVar, Final

import msgspec

from meshwit.requirements.values import Value, comparable, described, is_true

OPERATORS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<=": operator.le,
    ">=": operator.ge,
    "<": operator.lt,
    ">": operator.gt,
}
"""Comparisons by their symbols."""


class Requirement(msgspec.Struct, frozen=True):
    """Conditions on a device's capabilities. `str` round-trips through the parser."""

    binds: ClassVar[int] = 3
    """Precedence, for parentheses: 0 `or`, 1 `and`, 2 `not`, 3 the rest."""

    def met_by(self, capabilities: Mapping[str, object]) -> bool:
        """True if a device with these capabilities meets the requirement."""
        return self._is_met(capabilities)

    def lacks(self, capabilities: Mapping[str, object]) -> list[str]:
        """Unmet conditions in words; empty if and only if a device with these capabilities meets the requirement."""
        return [] if self._is_met(capabilities) else self._describe_unmet(capabilities)

    def _is_met(self, capabilities: Mapping[str, object]) -> bool:
        raise NotImplementedError

    def _describe_unmet(self, capabilities: Mapping[str, object]) -> list[str]:
        raise NotImplementedError

    def _parenthesize(self, binds: int) -> str:
        return f"({self})" if self.binds < binds else str(self)


class Every(Requirement, frozen=True):
    """`and`: all of two or more parts. Without parts it requires nothing."""

    parts: tuple[Requirement, ...] = ()
    binds: ClassVar[int] = 1

    def _is_met(self, capabilities: Mapping[str, object]) -> bool:
        return all(part._is_met(capabilities) for part in self.parts)

    def _describe_unmet(self, capabilities: Mapping[str, object]) -> list[str]:
        return [words for part in self.parts for words in part.lacks(capabilities)]

    def __str__(self) -> str:
        return " and ".join(part._parenthesize(2) for part in self.parts)


class Some(Requirement, frozen=True):
    """`or`: at least one of two or more parts."""

    parts: tuple[Requirement, ...]
    binds: ClassVar[int] = 0

    def _is_met(self, capabilities: Mapping[str, object]) -> bool:
        return any(part._is_met(capabilities) for part in self.parts)

    def _describe_unmet(self, capabilities: Mapping[str, object]) -> list[str]:
        return [", or else ".join(" and ".join(part._describe_unmet(capabilities)) for part in self.parts)]

    def __str__(self) -> str:
        return " or ".join(part._parenthesize(1) for part in self.parts)


class Not(Requirement, frozen=True):
    """`not`: the part does not hold."""

    part: Requirement
    binds: ClassVar[int] = 2

    def _is_met(self, capabilities: Mapping[str, object]) -> bool:
        return not self.part._is_met(capabilities)

    def _describe_unmet(self, capabilities: Mapping[str, object]) -> list[str]:
        has = "it"
        if isinstance(self.part, Compare):
            has = described(capabilities.get(self.part.name), self.part.value)
        return [f"{self}: this device has {has}"]

    def __str__(self) -> str:
        return f"not {self.part._parenthesize(2)}"


class Has(Requirement, frozen=True):
    """A name alone: the capability is known and true, see `is_true`."""

    name: str

    def _is_met(self, capabilities: Mapping[str, object]) -> bool:
        return is_true(capabilities.get(self.name))

    def _describe_unmet(self, capabilities: Mapping[str, object]) -> list[str]:
        return [f"{self}: none"]

    def __str__(self) -> str:
        return self.name


class Compare(Requirement, frozen=True):
    """A comparison of a capability with a value."""

    name: str
    symbol: str
    value: Value

    def _is_met(self, capabilities: Mapping[str, object]) -> bool:
        sides = comparable(capabilities.get(self.name), self.value, ordered=self.symbol not in ("==", "!="))
        return sides is not None and OPERATORS[self.symbol](*sides)

    def _describe_unmet(self, capabilities: Mapping[str, object]) -> list[str]:
        return [f"{self}: this device has {described(capabilities.get(self.name), self.value)}"]

    def __str__(self) -> str:
        return f"{self.name} {self.symbol} {self.value}"


NOTHING: Final = Every()
"""The requirement that every device meets."""


def all_of(requirements: Iterable[Requirement]) -> Requirement:
    """The requirements joined with `and`, each once."""
    parts: dict[Requirement, None] = {}
    for one in requirements:
        parts.update(dict.fromkeys(one.parts if isinstance(one, Every) else (one,)))
    return next(iter(parts)) if len(parts) == 1 else Every(tuple(parts))


def any_of(requirements: Iterable[Requirement]) -> Requirement:
    """The requirements joined with `or`, each once."""
    parts: dict[Requirement, None] = {}
    for one in requirements:
        parts.update(dict.fromkeys(one.parts if isinstance(one, Some) else (one,)))
    return next(iter(parts)) if len(parts) == 1 else Some(tuple(parts))
