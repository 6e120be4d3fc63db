"""Decides, by the table of known tools, which times and which listed names the programs of a run can have used."""

import enum
import re
import stat
from functools import lru_cache
from typing import Final

from meshwit.programs.run_cache.file_contents import read_version
from meshwit.programs.run_cache.plain_commands import PlainCommand, parse_plain
from meshwit.programs.run_cache.program_traits import ProgramTraits
from meshwit.system import known_tools
from meshwit.workspace.input_trace import InputTrace, TracedPath
from meshwit.workspace.observations import FileStatus
from meshwit.workspace.paths import is_shared_library, is_within

_SCRIPT_BYTES_MAX: Final = 20 * 10**6
"""A larger script is not searched, and is taken to compare times."""
_COMPARISON: Final = re.compile(rb"""[\s'"](%s)[\s'"]""" % b"|".join(known_tools.TIME_COMPARISONS.entries))
_EVALUATED_VARIABLES: Final = (b"BASH", b"GLOBSORT", b"HISTCMD", b"OPTIND", b"RANDOM", b"SECONDS", b"SRANDOM")


class TimeUse(enum.IntEnum):
    """Whether a run has used the times of a path."""

    NONE = 0
    POSSIBLE = 1
    """They count unless the run is cached by content."""
    EVIDENT = 2


class RunPrograms:
    """The programs of a run in a `folder`, which are positions in `traits`. Raises as `read_version`."""

    def __init__(self, trace: InputTrace, folder: bytes) -> None:
        self._trace, self._folder = trace, folder
        self.traits = [ProgramTraits(program, folder) for program in trace.programs]
        self._read: list[dict[bytes, FileStatus]] = [{} for _ in self.traits]
        for path, seen in trace.paths.items():
            if seen.status and stat.S_ISREG(seen.status.mode) and not is_shared_library(path):
                # A program that examines a descriptor may have inherited it, as stdin, and reads without opening.
                inheritors = (number for number, is_named in seen.examiners.items() if seen.is_read and not is_named)
                for number in seen.readers.union(inheritors):
                    self._read[number][path] = seen.status
        numbers = range(len(self.traits))
        self._commands = list(map(self._parse_command, numbers))
        self._time_uses = list(map(self._classify, numbers))

    def _parse_command(self, number: int) -> PlainCommand | None:
        """All that a shell has run, if that is plain. bash runs a script without `#!` under its own arguments."""
        text = self.traits[number].shell_command
        if text is None or any(map(known_tools.SHELL_SETTINGS.matches, self._trace.tool_variables)):
            return None
        has_scripts = number in self._trace.script_runners or any(
            path.endswith(b"bashrc") or status.mode & 0o111 for path, status in self._read[number].items()
        )
        command = None if has_scripts else parse_plain(text)
        return None if command and any(map(self._adds_code, command.words)) else command

    def _adds_code(self, word: bytes) -> bool:
        """Whether a word calls an exported function, or changes the shell."""
        return b"BASH_FUNC_%s%%%%" % word in self._trace.tool_variables or word.startswith(_EVALUATED_VARIABLES)

    def list_patterns(self, number: int) -> tuple[bytes, ...]:
        """All patterns by which a program selects the names that it lists; none if it may use any name."""
        command = self._commands[number]
        return command.patterns if command else ()

    def find_time_use(self, path: bytes, seen: TracedPath) -> TimeUse:
        """Return how far the times of a path can have mattered."""
        if seen.status is None:
            return TimeUse.NONE
        examiners = set(seen.examiners)
        if stat.S_ISREG(seen.status.mode) and not (seen.write or seen.is_read):
            examiners.update(seen.lookups)  # statx can skip its request
        if is_within(self._folder, path):  # every shell checks these when it starts
            examiners = {number for number in examiners if not self.traits[number].is_shell}
        use = max((self._time_uses[number] for number in examiners), default=TimeUse.NONE)
        return TimeUse.NONE if stat.S_ISDIR(seen.status.mode) and use is TimeUse.POSSIBLE else use

    def _classify(self, number: int) -> TimeUse:
        traits, command = self.traits[number], self._commands[number]
        if traits.is_shell:
            words = b" ".join([b"", *(command.words if command else traits.arguments), b""])
            scripts = () if command else self._read[number].items()
            if _COMPARISON.search(words) or any(_compares_times(*script) for script in scripts):
                return TimeUse.EVIDENT
        if traits.is_standard or command:
            return TimeUse.NONE
        return TimeUse.EVIDENT if traits.is_in(known_tools.TIME_TOOLS) else TimeUse.POSSIBLE


@lru_cache(10_000)
def _compares_times(path: bytes, status: FileStatus) -> bool:
    if b"\0" in read_version(path, status, 256):
        return False
    return status.size > _SCRIPT_BYTES_MAX or bool(_COMPARISON.search(read_version(path, status, status.size)))
