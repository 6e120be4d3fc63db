"""Turns the trace of a run into the conditions under which its result holds."""

from __future__ import annotations

import posixpath
import re
import stat
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Final

from msgspec.structs import replace

from meshwit.programs.messages import RunReply, RunRequest
from meshwit.programs.run_cache.cached_runs import ListingCondition, OutputUse, PathCondition
from meshwit.programs.run_cache.file_contents import check_closed, hash_version
from meshwit.programs.run_cache.listed_names import digest_names, list_patterns, select_modules
from meshwit.programs.run_cache.program_traits import CodeHint, ProgramTraits, TimeUse
from meshwit.programs.run_cache.run_code import RunCode
from meshwit.programs.run_cache.run_settings import ALL_NAMES, IgnoredInput, parse_ignored
from meshwit.workspace.entries import Entries, EntryKind, PathEntry
from meshwit.workspace.file_view.queries import FolderNames
from meshwit.workspace.input_trace import FirstWrite, TracedPath
from meshwit.workspace.observations import FileStatus, ListingUse
from meshwit.workspace.paths import display_path, is_bytecode

HASHED_BYTES_PER_S: Final = 500 * 10**6
"""A file that would take longer to hash than a second and than the run is identified by its status instead."""
_DESCRIPTOR: Final = re.compile(rb"/dev/stdin|/(dev|proc/self)/fd/\d+")
_CHANGES_SHELL: Final = (b"BASH_ENV", b"BASH_FUNC_", b"BASHOPTS")


class RunDependencies:
    """Of a traced run whose changes have not been applied yet. Raises as `read_version`."""

    def __init__(self, request: RunRequest, reply: RunReply, variables: Mapping[bytes, bytes], stdin: bytes) -> None:
        assert reply.inputs is not None and reply.observations is not None
        self._request, self._seconds, self._trace, observed = request, reply.seconds, reply.inputs, reply.observations
        self._observed, self._paths = observed, dict(self._trace.paths)
        self._programs = [ProgramTraits(program, observed.folder) for program in self._trace.programs]
        self._changes = {observed.lengthen(path): change for path, change in reply.changes.items()}
        self._has_plain_shell = not any(name.startswith(_CHANGES_SHELL) for name in variables)
        self._timed: set[bytes] = set()
        self._add_moved_files()
        replaced = self._add_compiled_sources()
        read = {path: seen.status for path, seen in self._paths.items() if seen.status and seen.is_read}
        arguments = (b" ".join(program.arguments) for program in self._programs)
        code = (value for value in variables.values() if b" " in value or b"(" in value or value.startswith(b"-"))
        self._code = RunCode(
            [request.command, stdin, *code, *arguments],
            {path: status for path, status in read.items() if not is_bytecode(path)},
            {path: [self._programs[one] for one in self._paths[path].readers] for path in read},
        )
        self._find_time_use, self._has_unseen_code = cache(self._judge_time_use), cache(self._judge_code)
        self._ignored = parse_ignored(variables)
        self._drop_bytecode(replaced)

    @property
    def changes(self) -> Entries:
        """Those to restore."""
        return {self._observed.shorten(path): change for path, change in self._changes.items()}

    def find_obstacle(self) -> str:
        """Why no conditions can cover the run. It completes "it ...", and is empty if they can."""
        for program, path in sorted(self._trace.device_paths):
            if not self._programs[program].may_use(path):
                return f"used {display_path(path)}, which is each device's own"
        if any(program.skips_requests for program in self._programs):
            return "ran stat --cached, which a view does not see"
        reporters = (display_path(program.name) for program in self._programs if program.reports_device)
        return next((f"ran {name}, which describes its device" for name in reporters), "")

    def list_session_names(self) -> frozenset[bytes]:
        """See `SettingsDigest`."""
        names = self._code.list_session_names()
        reads_all = (
            any(program.prints_variables for program in self._programs)
            or any(path.endswith(b"/environ") for _, path in self._trace.device_paths)
            or self._code.names(CodeHint.ANY_VARIABLE)
        )
        if IgnoredInput.SESSION not in self._ignored:
            reads_all |= any(map(self._may_read_any_variable, range(len(self._programs))))
        return frozenset([ALL_NAMES, *names]) if reads_all else names

    # --- what the trace implies ------------------------------------------------------------------------------------

    def _add_moved_files(self) -> None:
        """Files move with their folder without a request, and a change can carry the time or content of its source."""
        for path, seen in self._observed.paths.items():
            if path in self._changes or self._trace.has_moved_folders:
                self._paths.setdefault(path, TracedPath(seen.status, is_needed=True))
        kept_times = {change.modified_ns for change in self._changes.values()} - {0}
        self._timed.update(
            path for path, seen in self._paths.items() if seen.status and seen.status.modified_ns in kept_times
        )

    def _add_compiled_sources(self) -> set[bytes]:
        """Python reads a module's bytecode in place of its source. Returns the files that a source stands for."""
        replaced = set()
        for path, compiled in self._trace.paths.items():
            if compiled.is_read and compiled.status and is_bytecode(path):
                folder, name = posixpath.split(path)
                origin = posixpath.join(posixpath.dirname(folder), name.partition(b".")[0] + b".py")
                if (source := self._paths.get(origin)) and source.status and stat.S_ISREG(source.status.mode):
                    if source.is_read or source.status.changed_ns < compiled.status.changed_ns:
                        replaced.add(path)
                    else:  # Python overlooks an edit that keeps the size and the second
                        self._timed.add(origin)
                    self._paths[origin] = replace(source, is_read=True, readers=source.readers | compiled.readers)
                else:  # the source is behind a link
                    self._timed.update(other for other in self._paths if other.endswith(b".py"))
        return replaced

    def _drop_bytecode(self, replaced: set[bytes]) -> None:
        """Bytecode is neither input nor output, as long as only imports use it."""
        bytecode = {path: seen for path, seen in self._paths.items() if is_bytecode(path)}
        users = {program for seen in bytecode.values() for program in (*seen.lookups, *seen.examiners)}
        is_listed = any(is_bytecode(listing.path) for listing in self._trace.listings)
        is_imported = bytecode and not is_listed and all(self._programs[one].is_python for one in users)
        if not is_imported or self._code.names(CodeHint.PYTHON_BYTECODE):
            return
        for path, seen in bytecode.items():
            self._changes.pop(path, None)
            if path in replaced or not (seen.is_read and seen.status):
                del self._paths[path]

    def _judge_code(self, number: int) -> bool:
        """Whether an interpreter may have run code that was not searched, such as code that the run has produced."""
        program = self._programs[number]
        if program.dynamic_hint is None:
            return False
        if self._code.has_unsearched_code(program) or number in self._trace.script_runners:
            return True
        piped = (use for use in self._trace.device_paths if _DESCRIPTOR.fullmatch(use[1]))
        names = {posixpath.basename(path) for one, path in (*self._trace.read_outputs, *piped) if one == number}
        if names and program.is_shell and self._code.names(CodeHint.SHELL_SOURCING):
            return True
        script = posixpath.basename(program.script or b"")
        return any(name == script or name.endswith((b".py", b".pl", b".pm")) for name in names)

    def _judge_time_use(self, number: int) -> TimeUse:
        use = self._code.find_time_use(self._programs[number])
        return use or (TimeUse.POSSIBLE if self._has_unseen_code(number) else TimeUse.NONE)

    def _may_read_any_variable(self, number: int) -> bool:
        program = self._programs[number]
        return self._has_unseen_code(number) if program.dynamic_hint else not program.is_known_tool

    # --- paths -----------------------------------------------------------------------------------------------------

    def list_paths(self) -> dict[bytes, PathCondition]:
        """The conditions, with each folder before its contents."""
        conditions: dict[bytes, PathCondition] = {}
        implied: set[bytes] = set()
        for path, seen in sorted(self._paths.items()):
            if posixpath.dirname(path) in implied:
                implied.add(path)
                continue
            condition = conditions[path] = self._describe(path, seen)
            if condition.output is not OutputUse.ENSURE_FOLDER and not _is_folder(seen.status):
                implied.add(path)  # whatever is below it, the run has put there
        return conditions

    def _describe(self, path: bytes, seen: TracedPath) -> PathCondition:
        status, has_times = seen.status, self._has_times(path, seen)
        is_input = has_times or seen.is_read or seen.is_needed or self._trace.has_moved_folders
        if not is_input and (output := self._describe_folder(path, seen) or self._describe_output(path, seen)):
            return output
        if status is None or not stat.S_ISREG(status.mode):
            return PathCondition(status, has_times=has_times)
        is_read = seen.is_read or seen.write in (FirstWrite.OPENED, FirstWrite.APPENDED)
        if is_read:
            check_closed(path, status)
            has_times |= status.size > HASHED_BYTES_PER_S * max(1.0, self._seconds)
        digest = hash_version(path, status) if is_read and not has_times else b""
        has_size = is_read or bool(seen.examiners)
        return PathCondition(status, has_size=has_size, has_times=has_times, is_read=is_read, digest=digest)

    def _has_times(self, path: bytes, seen: TracedPath) -> bool:
        is_file = seen.status is not None and stat.S_ISREG(seen.status.mode)
        unseen = seen.lookups if is_file and not (seen.write or seen.is_read) else ()  # statx can skip its request
        use = max(map(self._find_time_use, {*unseen, *seen.examiners}), default=TimeUse.NONE)
        is_possible = use is TimeUse.POSSIBLE and not (IgnoredInput.TIMES in self._ignored or _is_clock(seen.status))
        return use is TimeUse.EVIDENT or is_possible or path in self._timed

    def _describe_folder(self, path: bytes, seen: TracedPath) -> PathCondition | None:
        if not (seen.lookups and self._programs[seen.lookups[0]].ensures_folder(path)):
            return None
        mode, change = 0o777 & ~(self._request.umask & 0o077), self._changes.get(path)
        if seen.status is None:
            is_usual = change is not None and change.kind is EntryKind.FOLDER and seen.creation_mode == mode
        else:
            is_usual = (
                change is None and seen.status.mode == stat.S_IFDIR | mode and not self._code.names(CodeHint.UMASK)
            )
        condition = PathCondition(seen.status, output=OutputUse.ENSURE_FOLDER, may_be_absent=True, modes=(mode,))
        return condition if is_usual else None

    def _describe_output(self, path: bytes, seen: TracedPath) -> PathCondition | None:
        status, change = seen.status, self._changes.get(path)
        if not seen.write or change is None or change.content is None or (status and not stat.S_ISREG(status.mode)):
            return None
        if change.same_as or change.source not in (b"", self._observed.shorten(path)):
            return None
        if not (use := self._classify_output(path, seen, change)):
            return None
        mode = stat.S_IMODE(status.mode) if status else seen.creation_mode
        if use is OutputUse.REPLACE:
            return PathCondition(status, output=use, may_be_absent=True)
        assert mode is not None
        return PathCondition(status, output=use, may_be_absent=seen.creation_mode == mode, modes=(mode, change.mode))

    def _classify_output(self, path: bytes, seen: TracedPath, change: PathEntry) -> OutputUse:
        """The call that writes a file looks it up once. Any other lookup is a test."""
        writer, programs = self._programs[seen.writer], self._programs
        if seen.write is FirstWrite.APPENDED:
            is_blind = (writer.is_shell or writer.name == b"tee") and all(
                not is_named and (programs[one].is_shell or programs[one].is_text_tool)
                for one, is_named in seen.examiners.items()
            )
            is_append = change.kind is EntryKind.APPENDED and len(seen.lookups) == 1
            return OutputUse.APPEND if is_append and is_blind else OutputUse.NONE
        if change.kind is not EntryKind.FILE or not seen.lookups:
            return OutputUse.NONE
        if (first := programs[seen.lookups[0]]).clears(path):
            return OutputUse.REPLACE if seen.status is None or writer is first else OutputUse.NONE
        if writer.overwrites_anyway:
            others = {*seen.lookups, *seen.examiners} - {seen.writer}
            if seen.write is FirstWrite.OPENED or not all(programs[one].compiles_to(path) for one in others):
                return OutputUse.NONE
            is_replaced = writer.name == b"mv" or seen.write in (FirstWrite.REMOVED, FirstWrite.RENAMED_OVER)
            return OutputUse.REPLACE if is_replaced else OutputUse.OVERWRITE
        uses = {FirstWrite.TRUNCATED: OutputUse.OVERWRITE, FirstWrite.RENAMED_OVER: OutputUse.REPLACE}
        return uses.get(seen.write, OutputUse.NONE) if len(seen.lookups) == 1 and not seen.examiners else OutputUse.NONE

    # --- listings --------------------------------------------------------------------------------------------------

    def list_listings(self) -> Iterator[ListingCondition]:
        """The conditions. If a folder changed during the run, they contradict each other."""
        for listing in self._trace.listings:
            found, program = FolderNames(listing.names, listing.types, 0), self._programs[listing.program]
            use = observed.use if (observed := self._observed.listings.get(listing.path)) else ListingUse.SEARCH
            condition = ListingCondition(listing.path, use, listing.changed_ns)
            if listing.is_module_search or (use is not ListingUse.WHOLE and self._lists_only_modules(listing.program)):
                yield replace(condition, modules=select_modules(found))
                continue
            is_command = (
                program.is_shell and self._has_plain_shell and program.arguments == [b"-c", self._request.command]
            )
            patterns = list_patterns(self._request.command) if is_command and not self._code.has_bare_script else ()
            yield replace(condition, digest=digest_names(found, patterns), patterns=patterns)

    def _lists_only_modules(self, number: int) -> bool:
        is_searched = self._programs[number].is_python and not self._has_unseen_code(number)
        return is_searched and not self._code.names(CodeHint.PYTHON_LISTING)


def _is_clock(status: FileStatus | None) -> bool:
    """The time of a shared folder such as `/tmp` is that of the last temporary file of any program."""
    shared = stat.S_IFDIR | stat.S_ISVTX | stat.S_IWOTH
    return status is not None and status.mode & shared == shared


def _is_folder(status: FileStatus | None) -> bool:
    return status is not None and stat.S_ISDIR(status.mode)
