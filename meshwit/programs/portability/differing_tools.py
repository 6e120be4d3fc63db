"""Decides on which systems the standard tools of a command behave as they do on the caller's. Core.

`known_tools` lists, for each system, the tools that deviate from GNU's on Linux. Two systems agree on a tool if it
deviates on neither. Other programs are not judged, so a job only reports that it has used several systems.
"""

import os
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import pairwise
from typing import Final, NamedTuple

from meshwit.named_paths.shell_syntax import ShellScanner, split_calls
from meshwit.system import known_tools

_TITLES: Final = {"linux": "Linux", "windows": "Windows", "macos": "macOS", "android": "Android"}
_NESTING_MAX: Final = 4
"""The depth to which `sh -c` and launchers such as `xargs` are followed."""


class LikeSystems(NamedTuple):
    """The systems that can run a command, as values of `os`, and a tool that rules out others. Empty for all."""

    names: tuple[str, ...] = ()
    tool: str = ""

    def admits(self, system: str) -> bool:
        """Whether a device may run the command. So may one whose system is unknown, since it checks for itself."""
        return not (self.names and system) or system in self.names

    @property
    def requirement(self) -> str:
        """The same condition as a requirement."""
        return " or ".join(f"os == {name!r}" for name in self.names)

    def describe_refusal(self, system: str) -> str:
        """Say why a system cannot run the command."""
        return f"{self.tool} behaves differently on {name_system(system)}"


ANY_SYSTEM: Final = LikeSystems()


class CallerTools:
    """The tools that a job's commands mean, which are those of its caller's system.

    Args:
        name: that system's value of `os`; empty if a stored job does not say.
        has_program: whether a program is installed there.

    Attributes:
        offered: the systems of the devices that meet the job's requirements; None if the caller's always counts.
    """

    def __init__(self, name: str, has_program: Callable[[str], object]) -> None:
        self.name, self._has_program = name, lru_cache(256)(has_program)
        self.offered: Collection[str] | None = None

    def find_like(self, calls: Iterable[Sequence[str]]) -> LikeSystems:
        """Return the systems for a command with these programs and arguments.

        A job that asks only for other systems means their tools, and so does one that names a tool the caller lacks.
        """
        like = ANY_SYSTEM
        for name, arguments in _list_tools(calls) if self.name else ():
            if self.name == "windows" and known_tools.WINDOWS_NAMESAKES.matches(name):
                unlike = {self.name}
            elif not (unlike := self._list_deviating(name, arguments)) or not self._has_program(os.fsdecode(name)):
                continue
            systems = like.names or tuple(dict.fromkeys((self.name, *_TITLES)))
            kept = (self.name,) if self.name in unlike else tuple(system for system in systems if system not in unlike)
            like = like if kept == like.names else LikeSystems(kept, os.fsdecode(name))
        return like if self.offered is None or any(map(like.admits, self.offered)) else ANY_SYSTEM

    def _list_deviating(self, name: bytes, arguments: Sequence[bytes]) -> set[str]:
        found = {"windows"} if known_tools.UNLIKE_ON_WINDOWS.matches_call(name, arguments) else set()
        if known_tools.UNLIKE_WITHOUT_GNU.matches_call(name, arguments):
            found |= {self.name, *_TITLES} - {"linux", "windows"}
        return found


class SystemsUsed:
    """The systems on which the commands of one job have run."""

    def __init__(self, names: Iterable[str] = ()) -> None:
        self._names, self._is_reported = set(names), False

    def add(self, name: str) -> None:
        """Note the system of a run that counts; empty if it is unknown."""
        self._names.add(name)

    def take_notice(self) -> str:
        """Return a line for the user if there are several, but only once."""
        titles = sorted(map(name_system, self._names - {""}), key=str.lower)
        if self._is_reported or len(titles) < 2:
            return ""
        self._is_reported = True
        return f"commands ran on {', '.join(titles[:-1])} and {titles[-1]}, whose programs may differ"


def name_system(name: str) -> str:
    """Return what people call the system with this value of `os`."""
    return _TITLES.get(name, name[:20])


def find_windows_namesake(calls: Iterable[Sequence[str]]) -> str:
    """Return a program of a command from Windows whose name means something else on other systems, if any."""
    return next((name.decode() for name, _ in _list_tools(calls) if known_tools.WINDOWS_NAMESAKES.matches(name)), "")


def _list_tools(calls: Iterable[Sequence[str]], depth: int = 0) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield each program by its usual name, with its arguments, and also those that it starts by name."""
    for program, *rest in calls if depth <= _NESTING_MAX else ():
        folder, _, name = os.fsencode(program).rpartition(b"/")
        if folder not in (b"", b"/bin", b"/usr/bin"):  # the user's own `./sort` is no standard tool
            continue
        name, arguments = name.removesuffix(b".exe"), list(map(os.fsencode, rest))
        yield name, arguments
        if known_tools.SHELLS.matches(name):
            codes = (code for option, code in pairwise(rest) if option[:1] == "-" and "c" in option)
            yield from _list_tools(split_calls(ShellScanner().feed(next(codes, "")).words()), depth + 1)
        elif known_tools.LAUNCHERS.matches(name):
            # Only the launcher knows where its own arguments end, so any of them may be the program.
            starts = (at for at, word in enumerate(arguments) if _is_listed(word.rpartition(b"/")[2]))
            yield from _list_tools((rest[at:] for at in starts), depth + 1)


def _is_listed(name: bytes) -> bool:
    rows = known_tools.UNLIKE_WITHOUT_GNU, known_tools.UNLIKE_ON_WINDOWS, known_tools.WINDOWS_NAMESAKES
    return known_tools.SHELLS.matches(name) or any(row.matches(name) for row in rows)
