"""Decorators for the requirements of an activity: the properties that a device needs to run it.

    @requires_memory(min="8GiB")
    @activity
    def Simulate(self, ...): ...

They can be combined, in any order among themselves and around `@activity`. On a `Controller` they apply to all of its
activities that run on workers. `meshwit.requirements.expressions` describes the expressions.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from meshwit.model.sizes import parse_size
from meshwit.requirements.expressions import all_of, is_name, parse_requirement
from meshwit.requirements.installed_programs import PROGRAM

_OS_NAMES = ("linux", "windows", "macos", "android")


def requires[T: Callable[..., Any]](expression: str) -> Callable[[T], T]:
    """Adds a condition, `"gpu.cuda and site == 'berlin'"`. It is parsed when the controller is read."""
    if not isinstance(expression, str):
        raise TypeError(f"@requires takes an expression in quotes, not {expression!r}")

    def note(wanted: T) -> T:
        wanted.__requires__ = (expression, *expressions_of(wanted))  # type: ignore[attr-defined]
        return wanted

    return note


def requires_cpu[T: Callable[..., Any]](min_logical_cores: int) -> Callable[[T], T]:
    """Require a minimum number of logical cores available to the peer. Raises ValueError."""
    return requires(f"cpu.cores >= {_check_positive(min_logical_cores, 'min_logical_cores')}")


def requires_memory[T: Callable[..., Any]](min: str | int) -> Callable[[T], T]:
    """Require a minimum amount of memory available to the peer: `"8GiB"`, or bytes. Raises ValueError."""
    return requires(f"memory >= {_size(min)}")


def requires_gpu[T: Callable[..., Any]](
    min_vram: str | int | None = None, features: Sequence[str] = ()
) -> Callable[[T], T]:
    """Requires a GPU.

    Args:
        min_vram: least memory of the largest GPU: `"8GiB"`, or bytes.
        features: `"cuda"` for `gpu.cuda` and so on.

    Raises:
        ValueError: an argument is not valid.
    """
    conditions = ["gpu"]
    if min_vram is not None:
        conditions.append(f"gpu.memory >= {_size(min_vram)}")
    for feature in (features,) if isinstance(features, str) else features:
        if not is_name(f"gpu.{feature}"):
            raise ValueError(f'"{feature}" cannot be a feature of a GPU: for example, "cuda"')
        conditions.append(f"gpu.{feature}")
    return requires(" and ".join(conditions))


def requires_program[T: Callable[..., Any]](*names: str) -> Callable[[T], T]:
    """Requires installed programs, by the names of their commands: `"ffmpeg"`. `Context.run` runs them.

    Raises:
        ValueError: a name cannot be that of a program.
    """
    for name in names:
        if not is_name(f"{PROGRAM}{name}"):
            raise ValueError(f'"{name}" cannot be the name of a program: write that of its command, such as "ffmpeg"')
    return requires(" and ".join(f"{PROGRAM}{name}" for name in names))


def programs_in(requirement: str) -> list[str]:
    """The programs that a requirement names."""
    return re.findall(rf"\b{re.escape(PROGRAM)}([\w+.-]+)", requirement)


def requires_os[T: Callable[..., Any]](*names: str) -> Callable[[T], T]:
    """Requires one of these systems: `"linux"`, `"windows"`, `"macos"`, `"android"`. Raises ValueError."""
    unknown = [name for name in names if name not in _OS_NAMES]
    if unknown or not names:
        problem = f'"{unknown[0]}" is not a known system' if unknown else "no system is named"
        raise ValueError(f"{problem}: choose from {', '.join(_OS_NAMES)}")
    return requires(" or ".join(f"os == '{name}'" for name in names))


def expressions_of(wanted: object) -> tuple[str, ...]:
    """The expressions that decorators added to a method or class, the uppermost first."""
    found: tuple[str, ...] = getattr(wanted, "__requires__", ())
    return found


def join_expressions(activity: str, expressions: Iterable[str]) -> str:
    """The expressions joined with `and`, each parsed by itself. Raises TypeError naming the activity."""
    try:
        # The joined text is parsed again, since it has limits too.
        return str(parse_requirement(str(all_of(parse_requirement(one) for one in expressions))))
    except ValueError as reason:
        raise TypeError(f"{activity}: {reason}") from None


def _check_positive(number: int, name: str) -> int:
    if isinstance(number, bool) or not isinstance(number, int) or number < 1:
        raise ValueError(f"{name} must be a whole number above 0, it is {number!r}")
    return number


def _size(size: str | int) -> str:
    return f"{parse_size(size) if isinstance(size, str) else _check_positive(size, 'a size')}B"
