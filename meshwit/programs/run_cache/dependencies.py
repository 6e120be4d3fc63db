"""Turns the trace of a run into the conditions under which its result holds."""

from __future__ import annotations

import os
import posixpath
import stat
from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from meshwit.programs.messages import RunReply, RunRequest
from meshwit.programs.run_cache.cached_runs import ListingCondition, OutputUse, PathCondition
from meshwit.programs.run_cache.file_contents import check_closed, hash_version
from meshwit.programs.run_cache.listed_names import digest_names, select_modules
from meshwit.programs.run_cache.run_programs import RunPrograms
from meshwit.workspace.entries import Entries, EntryKind, PathEntry
from meshwit.workspace.file_view.queries import FolderNames
from meshwit.workspace.input_trace import FirstWrite, TracedPath
from meshwit.workspace.observations import FileStatus, ListingUse
from meshwit.workspace.paths import display_path, is_bytecode, parents

HASHED_BYTES_PER_S: Final = 500 * 10**6
"""A file that would take longer to hash than a second and than the run is identified by its status instead."""


class RunDependencies:
    """Of a traced run whose changes have not been applied yet. Raises as `read_version`."""

    def __init__(self, request: RunRequest, reply: RunReply, variables: Mapping[bytes, bytes]) -> None:
        assert reply.inputs is not None and reply.observations is not None
        self._request, self._seconds, self._trace, observed = request, reply.seconds, reply.inputs, reply.observations
        self._observed, self._paths = observed, dict(self._trace.paths)
        self._uses = RunPrograms(self._trace, observed.folder, variables)
        self._programs = self._uses.traits
        self._changes = {observed.lengthen(path): change for path, change in reply.changes.items()}
        self.sought_modules = frozenset(self._trace.sought_modules)
        self._timed: set[bytes] = set()
        self._add_moved_files()
        self._drop_bytecode(self._add_compiled_sources())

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
        return self._uses.list_session_names()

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
                if (link := self._paths.get(origin)) and link.status and link.status.target:
                    origin = os.path.realpath(origin)
                if (source := self._paths.get(origin)) and source.status and stat.S_ISREG(source.status.mode):
                    if source.is_read or source.status.changed_ns < compiled.status.changed_ns:
                        replaced.add(path)
                    else:  # Python overlooks an edit that keeps the size and the second
                        self._timed.add(origin)
                    self._paths[origin] = replace(source, is_read=True)
                else:  # the cache folder is behind a link
                    self._timed.update(other for other in self._paths if other.endswith(b".py"))
        return replaced

    def _drop_bytecode(self, replaced: set[bytes]) -> None:
        """Bytecode is neither input nor output, as long as only imports use it."""
        bytecode = {path: seen for path, seen in self._paths.items() if is_bytecode(path)}
        if self._trace.uses_bytecode or any(is_bytecode(listing.path) for listing in self._trace.listings):
            return
        for path, seen in bytecode.items():
            self._changes.pop(path, None)
            if path in replaced or not (seen.is_read and seen.status):
                del self._paths[path]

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
        status, has_times = seen.status, path in self._timed or self._uses.uses_times(path, seen)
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

    def _describe_folder(self, path: bytes, seen: TracedPath) -> PathCondition | None:
        if not (seen.lookups and self._programs[seen.lookups[0]].ensures_folder(path)):
            return None
        above = (self._trace.paths.get(folder) for folder in sorted(parents(path), reverse=True))
        parent = next((traced.status for traced in above if traced and traced.status), FileStatus(0))
        mode = 0o777 & ~(self._request.umask & 0o077) if parent.default_mode is None else parent.default_mode
        mode |= parent.mode & stat.S_ISGID
        change = self._changes.get(path)
        if seen.status is None:
            is_usual = change is not None and change.kind is EntryKind.FOLDER and seen.creation_mode == mode
        else:
            is_usual = change is None and seen.status.mode == stat.S_IFDIR | mode and len(self._trace.umasks) == 1
            is_usual &= seen.status.default_mode == parent.default_mode
        condition = PathCondition(
            seen.status,
            output=OutputUse.ENSURE_FOLDER,
            may_be_absent=True,
            modes=(mode,),
            default_mode=parent.default_mode,
        )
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
            found = FolderNames(listing.names, listing.types, 0)
            use = observed.use if (observed := self._observed.listings.get(listing.path)) else ListingUse.SEARCH
            condition = ListingCondition(listing.path, use, listing.changed_ns)
            if listing.is_module_search:
                yield replace(condition, modules=select_modules(found))
            else:
                patterns = self._uses.list_patterns(listing.program)
                yield replace(condition, digest=digest_names(found, patterns), patterns=patterns)


def _is_folder(status: FileStatus | None) -> bool:
    return status is not None and stat.S_ISDIR(status.mode)
