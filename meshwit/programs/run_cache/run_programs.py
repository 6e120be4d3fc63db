"""Decides which times, variables and listed names the programs of a run can have used.

All of them count, except where the trace, a plain command or a standard tool rules that out. The text of a script
rules nothing out, since it can compute its code.
"""

from __future__ import annotations

import posixpath
import re
import stat
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import lru_cache
from typing import Final

from meshwit.programs.run_cache.file_contents import hash_version, read_version
from meshwit.programs.run_cache.plain_commands import PlainCommand, parse_plain
from meshwit.programs.run_cache.program_traits import ProgramTraits, TimeUse
from meshwit.programs.run_cache.run_settings import ALL_NAMES, IgnoredInput, find_session_names, parse_ignored
from meshwit.workspace.input_trace import InputTrace, TracedPath
from meshwit.workspace.observations import FileStatus

_SEARCHED_BYTES_MAX: Final = 20 * 10**6
_CHANGES_SHELL: Final = frozenset(b"BASH_ENV BASHOPTS SHELLOPTS GLOBSORT BASH_FUNC_command_not_found_handle%%".split())
_LOADER: Final = re.compile(rb".*/ld-[\w.-]+\.so[\d.]*")
_LIBRARY: Final = re.compile(rb".*/(lib|ld-|gconv/)[\w.+-]+\.so[\d.]*")
_GLIBC: Final = re.compile(rb".*/libc(\.so\.6|-2\.\d+\.so)")
_TIME_ZONE: Final = re.compile(rb".*/(localtime|zoneinfo(/.*)?)")
_EVALUATED_VARIABLES: Final = (b"BASH", b"GLOBSORT", b"HISTCMD", b"OPTIND", b"RANDOM", b"SECONDS", b"SRANDOM")
_CLOCK: Final = b"/tmp"
"""Its time is that of the last temporary file of any program, including meshwit."""
_DEPENDENCY_PRAGMA: Final = b"GCC dependency"
_LINE_SPLICE: Final = re.compile(rb"(?:\\|\?\?/)[ \t\r]*\n")


class RunPrograms:
    """Of a run in a `folder`. Programs are positions in `traits`. Raises as `read_version`."""

    def __init__(self, trace: InputTrace, folder: bytes, variables: Mapping[bytes, bytes]) -> None:
        self._trace, self._folder, self._ignored = trace, folder, parse_ignored(variables)
        self.traits = [ProgramTraits(program, folder) for program in trace.programs]
        self._read: list[dict[bytes, FileStatus]] = [{} for _ in self.traits]
        for path, seen in trace.paths.items():
            if seen.status and stat.S_ISREG(seen.status.mode):
                inheritors = (number for number, is_named in seen.examiners.items() if seen.is_read and not is_named)
                for number in seen.readers.union(inheritors):
                    self._read[number][path] = seen.status
        numbers = range(len(self.traits))
        self._extended = set(filter(self._has_extension, numbers))
        self._commands = list(map(self._parse_command, numbers))
        self._time_uses = list(map(self._find_time_use, numbers))
        self._timed = {path for number in numbers for path in self._list_timed(number)}

    def _has_extension(self, number: int) -> bool:
        """Whether a tool has loaded native code, such as a builtin of bash or an extension of gawk."""
        traits = self.traits[number]
        if self._trace.tool_variables & {b"LD_PRELOAD", b"LD_AUDIT"}:
            return True
        others = (file for file in self._read[number].items() if not _LIBRARY.fullmatch(file[0]))
        return (traits.is_shell or traits.is_awk) and any(_is_binary(*file) for file in others)

    def _parse_command(self, number: int) -> PlainCommand | None:
        """All that a shell has run, if that is plain. bash runs a script without `#!` under its own arguments."""
        traits = self.traits[number]
        if traits.shell_command is None or self._trace.tool_variables & _CHANGES_SHELL:
            return None
        has_scripts = number in self._trace.script_runners or any(
            path.endswith(b"bashrc") or (status.mode & 0o111 and not _LIBRARY.fullmatch(path))
            for path, status in self._read[number].items()
        )
        if has_scripts:
            return None
        command = parse_plain(traits.shell_command)
        if command and any(map(self._adds_code, command.words)):
            return None
        return command

    def _adds_code(self, word: bytes) -> bool:
        """Whether a word calls an exported function, or changes the shell."""
        return b"BASH_FUNC_%s%%%%" % word in self._trace.tool_variables or word.startswith(_EVALUATED_VARIABLES)

    def list_patterns(self, number: int) -> tuple[bytes, ...]:
        """All patterns by which a program selects the names that it lists; none if it may use any name."""
        command = self._commands[number]
        return command.patterns if command else ()

    # --- variables -------------------------------------------------------------------------------------------------

    def list_session_names(self) -> frozenset[bytes]:
        """See `SettingsDigest`."""
        words = [word for traits in self.traits for word in traits.arguments]
        words += (word for command in self._commands if command for word in command.words)
        names = find_session_names(b" ".join(words))
        is_complete = IgnoredInput.SESSION in self._ignored or self._reads_only_named_variables()
        return names if is_complete else names | {ALL_NAMES}

    def _reads_only_named_variables(self) -> bool:
        own = set(range(len(self.traits))) - {self._trace.launcher}
        unseen = self._trace.started_files - {traits.executable for traits in self.traits}  # static, or a script
        return (
            all(map(_LOADER.fullmatch, unseen))
            and not self._extended
            and not any(path.endswith(b"/environ") for _, path in self._trace.device_paths)
            and all(self._commands[number] or self.traits[number].names_its_variables for number in own)
        )

    # --- times -----------------------------------------------------------------------------------------------------

    def uses_times(self, path: bytes, seen: TracedPath) -> bool:
        """Whether those of a path count."""
        readers = set(seen.time_readers)
        if _is_file(seen) and not (seen.write or seen.is_read):
            readers.update(set(seen.lookups) - set(seen.examiners))  # statx can skip its request
        use = max((self._time_uses[number] for number in readers), default=TimeUse.NONE)
        is_possible = use is TimeUse.POSSIBLE and IgnoredInput.TIMES not in self._ignored and path != _CLOCK
        return use is TimeUse.EVIDENT or is_possible or seen.is_compared or path in self._timed

    def _find_time_use(self, number: int) -> TimeUse:
        return max(self.traits[number].time_use, TimeUse.POSSIBLE if number in self._extended else TimeUse.NONE)

    def _list_timed(self, number: int) -> Iterator[bytes]:
        """The paths whose times matter to a tool that otherwise ignores them.

        ffmpeg examines a file by name for `-ts_from_file`. A shell's `-N` compares two times of one file.
        """
        traits, paths = self.traits[number], self._trace.paths
        if traits.is_preprocessor:
            yield from self._list_timed_sources(number)
        if traits.is_media_tool:
            yield from (path for path, seen in paths.items() if _is_file(seen) and seen.examiners.get(number))
        if traits.is_shell and self._mentions(number, b" -N "):
            tested = (path for path, seen in paths.items() if seen.examiners.get(number))
            yield from (path for path in tested if not self._folder.startswith(path + b"/"))  # bash checks its parents
        if traits.is_shell and not self._commands[number]:
            yield from self._list_sorted_matches(number)

    def _list_timed_sources(self, number: int) -> Iterator[bytes]:
        """For `#pragma GCC dependency` and `__TIMESTAMP__`. `#pragma once` tells equal files apart by their times."""
        may_warn = self._mentions(number, b"_Pragma") or self._may_have_dependency_pragma(number)
        if may_warn or self._may_format_time(number):
            yield from self._read[number]
        copies = defaultdict(list)
        for path, status in self._read[number].items():
            if status.size:
                copies[hash_version(path, status)].append(path)
        yield from (path for paths in copies.values() if len(paths) > 1 for path in paths)

    def _may_format_time(self, number: int) -> bool:
        """To do so, glibc looks for the file of the time zone."""
        read = self._read[number]
        return (
            bool(self._trace.tool_variables & {b"TZ", b"TZDIR"})
            or not any(map(_GLIBC.fullmatch, read))
            or any(map(_TIME_ZONE.fullmatch, read))
            or any(seen.status is None and _TIME_ZONE.fullmatch(path) for path, seen in self._trace.paths.items())
        )

    def _list_sorted_matches(self, number: int) -> Iterator[bytes]:
        """As of 5.3, bash can sort the matches of a pattern by time."""
        folders = tuple(posixpath.join(one.path, b"") for one in self._trace.listings if one.program == number)
        binary = self.traits[number].executable
        status = self._trace.paths.get(binary, TracedPath()).status
        if folders and (status is None or _contains(binary, status, b"GLOBSORT")):
            for path, seen in self._trace.paths.items():
                if seen.examiners.get(number) and (_is_file(seen) or path.startswith(folders)):
                    yield path

    def _may_have_dependency_pragma(self, number: int) -> bool:
        """Macros can join tokens from several files, but cannot split one."""
        texts = self._list_own_texts(number)
        pieces = _find_pragma_pieces(b" ".join(self.traits[number].arguments))
        joined = b"(%s)+" % b"|".join(pieces.union(*map(_read_pragma_pieces, texts, texts.values())))
        return all(re.fullmatch(joined, word) for word in _DEPENDENCY_PRAGMA.split())

    def _mentions(self, number: int, word: bytes) -> bool:
        texts = self._list_own_texts(number).items()
        return word in b" ".join(self.traits[number].arguments) or any(_contains(*text, word) for text in texts)

    def _list_own_texts(self, number: int) -> dict[bytes, FileStatus]:
        return {
            path: status
            for path, status in self._read[number].items()
            if not path.startswith(b"/usr/") and b"\0" not in _read_head(path, status)
        }


def _is_file(seen: TracedPath) -> bool:
    return seen.status is not None and stat.S_ISREG(seen.status.mode)


def _is_binary(path: bytes, status: FileStatus) -> bool:
    return _read_head(path, status).startswith(b"\x7fELF")


@lru_cache(10_000)
def _read_head(path: bytes, status: FileStatus) -> bytes:
    return read_version(path, status, 256)


@lru_cache(10_000)
def _contains(path: bytes, status: FileStatus, word: bytes) -> bool:
    return status.size > _SEARCHED_BYTES_MAX or word in _read_code(path, status)


@lru_cache(10_000)
def _read_pragma_pieces(path: bytes, status: FileStatus) -> frozenset[bytes]:
    return _find_pragma_pieces(_DEPENDENCY_PRAGMA if status.size > _SEARCHED_BYTES_MAX else _read_code(path, status))


def _find_pragma_pieces(code: bytes) -> frozenset[bytes]:
    return frozenset(token for token in set(re.findall(rb"\w+", code)) if token in _DEPENDENCY_PRAGMA)


def _read_code(path: bytes, status: FileStatus) -> bytes:
    return _LINE_SPLICE.sub(b"", read_version(path, status, status.size))
