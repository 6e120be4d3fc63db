"""Turns the trace of a run into the conditions under which its result holds."""

import os
import posixpath
import stat
from collections.abc import Container, Iterator
from typing import Final

from msgspec.structs import replace

from meshwit.programs.messages import RunReply, RunRequest
from meshwit.programs.run_cache.cached_runs import ListingCondition, OutputUse, PathCondition
from meshwit.programs.run_cache.file_contents import check_closed, hash_version
from meshwit.programs.run_cache.listed_names import digest_names, remove_tool_state, select_modules
from meshwit.programs.run_cache.run_programs import RunPrograms, TimeUse
from meshwit.system import known_tools
from meshwit.workspace.commits.tool_state import select_tool_state
from meshwit.workspace.entries import EntryKind, PathEntry
from meshwit.workspace.file_view.queries import FolderNames, ViewFaultError
from meshwit.workspace.input_trace import FirstWrite, TracedPath
from meshwit.workspace.observations import MAY_READ, FileStatus, ListingUse
from meshwit.workspace.path_kinds import PathKind, PathKinds, name_database
from meshwit.workspace.paths import display_path, is_bytecode, parents

HASHED_BYTES_PER_S: Final = 500 * 10**6
"""A file that would take longer to hash than a second and than the run is identified by its status instead."""
_REPLACING: Final = FirstWrite.TRUNCATED, FirstWrite.REMOVED, FirstWrite.RENAMED_OVER


class RunDependencies:
    """Derives the conditions of a traced run whose changes have not been applied yet. Raises as `read_version`.

    Attributes:
        tool_state: see `CachedRun`.
    """

    def __init__(self, request: RunRequest, reply: RunReply, kinds: PathKinds, *, is_by_content: bool) -> None:
        assert reply.inputs is not None and reply.observations is not None
        self._request, self._trace, observed = request, reply.inputs, reply.observations
        self._observed, self._paths = observed, dict(self._trace.paths)
        self._kinds, self._is_by_content = kinds, is_by_content
        self._uses = RunPrograms(self._trace, observed.folder)
        self._programs = self._uses.traits
        self._changes = {observed.lengthen(path): change for path, change in reply.changes.items()}
        self._moved = {observed.lengthen(one.source) for path, one in reply.changes.items() if one.source != path}
        self._time_uses: dict[bytes, TimeUse] = {}
        self._hashed_bytes_max = self._room_for_unread = HASHED_BYTES_PER_S * max(1.0, reply.seconds)
        self._add_moved_files()
        self._replace_bytecode()
        state = set(map(observed.lengthen, select_tool_state(reply.changes, kinds)))
        self.tool_state = {path: seen.status if (seen := observed.paths.get(path)) else None for path in state}
        self._changed_folders = self._drop_tool_state(state)

    def find_obstacle(self, named_programs: Container[str]) -> str:
        """Why no conditions can cover the run. It completes "it ...", and is empty if they can."""
        for program in self._programs:
            name = display_path(program.name)
            if program.is_in(known_tools.UNSEEN_EXAMINERS):
                return f"ran {name} in a way that a view does not see"
            if program.is_in(known_tools.DEVICE_REPORTERS) and name in named_programs:
                return f"ran {name}, which describes its device"
        return ""

    # --- what the trace implies ------------------------------------------------------------------------------------

    def _add_moved_files(self) -> None:
        """Add the inputs that only the changes reveal.

        Files move with their folder without a request, and a change can carry the time or content of its source.
        """
        for path, observed in self._observed.paths.items():
            if path in self._changes or self._trace.has_moved_folders:
                self._paths.setdefault(path, TracedPath(observed.status, is_needed=True))
        kept_times = {change.modified_ns for change in self._changes.values()} - {0}
        for path, seen in self._paths.items():
            if seen.status and seen.status.modified_ns in kept_times:
                is_same_file = path in self._moved or (path in self._changes and self._changes[path].content is None)
                self._time_uses[path] = TimeUse.EVIDENT if is_same_file else TimeUse.POSSIBLE

    def _replace_bytecode(self) -> None:
        """Make the run depend on Python's sources instead of their bytecode.

        Python reads a module's bytecode in place of its source, and then the source is the input.
        """
        for path, compiled in self._trace.paths.items():
            if not (compiled.is_read and compiled.status and is_bytecode(path)):
                continue
            folder, name = posixpath.split(path)
            origin = posixpath.join(posixpath.dirname(folder), name.partition(b".")[0] + b".py")
            if (link := self._paths.get(origin)) and link.status and link.status.target:
                origin = os.path.realpath(origin)
            if (source := self._paths.get(origin)) and source.status and stat.S_ISREG(source.status.mode):
                # Python overlooks an edit that keeps the size and the second, and then the bytecode still matters.
                is_current = source.is_read or source.status.changed_ns < compiled.status.changed_ns
                if not is_current and self._kinds.is_data(origin):
                    self._time_uses[origin] = TimeUse.EVIDENT
                elif self._kinds.is_tool_state(path) and all(map(self._is_python, compiled.readers)):
                    del self._paths[path]
                self._paths[origin] = replace(source, is_read=True)

    def _is_python(self, program: int) -> bool:
        return known_tools.PYTHONS.matches(posixpath.basename(self._trace.programs[program].executable))

    def _drop_tool_state(self, changed: set[bytes]) -> set[bytes]:
        """Remove changed tool state from the inputs, and return the folders whose other names do not count either.

        Those are the folders that it has written to, as with a log, unless it also took an input from there.
        """
        written = changed.union(map(self._observed.lengthen, self._observed.omitted))
        above = {parent for path in written for parent in parents(path)}
        others = {path: seen for path, seen in self._paths.items() if written.isdisjoint((path, name_database(path)))}
        sources = {parent for path, seen in others.items() if seen.is_read and seen.status for parent in parents(path)}
        folders = set(filter(self._kinds.is_tool_state, written.union(map(posixpath.dirname, written)))) - sources
        for path, seen in list(self._paths.items()):
            kind, is_link = self._kinds.classify(path), seen.status and seen.status.target
            is_beside = not (seen.is_read and seen.status) and (posixpath.dirname(path) in folders or is_bytecode(path))
            is_dropped = (path not in others or path in above or is_beside) and not (is_link or path in self._changes)
            if kind is PathKind.DEVICE or path in changed or (kind is PathKind.TOOL_STATE and is_dropped):
                del self._paths[path]
        return folders

    # --- paths -----------------------------------------------------------------------------------------------------

    def list_paths(self) -> dict[bytes, PathCondition]:
        """Return the conditions on paths, with each folder before its contents."""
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
        status, use = seen.status, max(self._uses.find_time_use(path, seen), self._time_uses.get(path, TimeUse.NONE))
        needs_times = use is TimeUse.EVIDENT
        has_times = needs_times or (use is TimeUse.POSSIBLE and not self._is_by_content)
        # An output needs a weaker condition than an input. Otherwise a run's own result would make the next one miss.
        if not (needs_times or seen.is_read or self._trace.has_moved_folders):
            output = self._describe_append(path, seen)
            if output is None and not (has_times or seen.is_needed):
                output = self._describe_folder(path, seen) or self._describe_output(path, seen)
            if output is None and self._is_by_content:
                output = self._describe_earlier_output(path, seen)
            if output is not None:
                return output
        if status is None or not stat.S_ISREG(status.mode):
            return PathCondition(status, has_times=has_times, needs_times=needs_times)
        # A write without truncation leaves earlier bytes in the result.
        is_read = seen.is_read or seen.write in (FirstWrite.OPENED, FirstWrite.APPENDED)
        if is_read:
            check_closed(path, status)
            needs_times |= status.size > self._hashed_bytes_max
        elif use is TimeUse.POSSIBLE and self._is_by_content:
            # A tool with a cache of its own, such as mypy or cargo, only examines a source whose time it knows.
            is_read = self._may_hash_unread(path, status)
            needs_times = not is_read
        is_hashed = is_read and not needs_times and (not has_times or self._kinds.is_data(path))
        return PathCondition(
            status,
            has_size=is_read or bool(seen.examiners),
            has_times=has_times or needs_times,
            is_read=is_read,
            digest=hash_version(path, status) if is_hashed else b"",
            needs_times=needs_times,
        )

    def _may_hash_unread(self, path: bytes, status: FileStatus) -> bool:
        """Return whether to hash a file that was only examined, and count it against the budget.

        A run can examine far more files than it could have read.
        """
        if status.size > self._room_for_unread or not status.rights & MAY_READ:
            return False
        try:
            check_closed(path, status)
        except ViewFaultError:
            return False
        self._room_for_unread -= status.size
        return True

    def _describe_append(self, path: bytes, seen: TracedPath) -> PathCondition | None:
        """Return the condition for a file that the run has only appended to, or else None.

        A file is no input to a run that only appends to it, but a program may begin an empty one with a header.
        """
        status, change = seen.status, self._changes.get(path)
        is_append = seen.write is FirstWrite.APPENDED and (change is None or change.kind is EntryKind.APPENDED)
        if not is_append or not (status or change) or (status and not stat.S_ISREG(status.mode)):
            return None
        if not self._appends_unseen(seen):
            return None
        writer, examiners = self._programs[seen.writer], [self._programs[number] for number in seen.examiners]
        is_blind = len(seen.lookups) == 1 and (writer.is_shell or writer.is_in(known_tools.BLIND_APPENDERS))
        is_blind &= all(program.is_shell or program.is_standard for program in examiners)
        mode = stat.S_IMODE(status.mode) if status else seen.creation_mode
        assert mode is not None
        return PathCondition(
            status,
            output=OutputUse.APPEND,
            may_be_absent=seen.creation_mode == mode and change is not None and len(seen.lookups) == 1,
            modes=(mode,),
            is_empty=None if is_blind else not (status and status.size),
        )

    def _appends_unseen(self, seen: TracedPath) -> bool:
        """Return whether the run has appended to a file without testing it.

        A test by name can show the size of a file, and for a new one it shows that the file is absent.
        """
        is_tested = len(seen.lookups) > 1 and seen.status is None
        return not (is_tested or seen.is_needed or any(seen.examiners.values()))

    def _describe_earlier_output(self, path: bytes, seen: TracedPath) -> PathCondition | None:
        """Return the condition for an output that existed before the run, or else None.

        A file that the run has found and then replaced without reading it counts only as present.
        """
        status, change = seen.status, self._changes.get(path)
        if status is None or not stat.S_ISREG(status.mode) or seen.write not in _REPLACING or path in self._moved:
            return None
        if change is None or change.kind is not EntryKind.FILE or change.content is None or change.same_as:
            return None
        use = OutputUse.OVERWRITE if change.source else OutputUse.REPLACE
        return PathCondition(status, output=use, modes=(stat.S_IMODE(status.mode),), is_empty=not status.size)

    def _describe_folder(self, path: bytes, seen: TracedPath) -> PathCondition | None:
        """Return the condition for a folder of `mkdir -p`, if finding it and making it give the same result."""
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
        """Return the condition for a file that the run writes whatever it finds there, or else None."""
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
        """Return how a file was written, or `NONE` if its earlier state may have mattered.

        The call that writes a file looks it up once. Any other lookup is a test.
        """
        writer, programs = self._programs[seen.writer], self._programs
        if change.kind is not EntryKind.FILE or seen.write is FirstWrite.APPENDED or not seen.lookups:
            return OutputUse.NONE
        if (first := programs[seen.lookups[0]]).clears(path):
            return OutputUse.REPLACE if seen.status is None or writer is first else OutputUse.NONE
        if writer.overwrites_anyway:
            others = {*seen.lookups, *seen.examiners} - {seen.writer}
            if seen.write is FirstWrite.OPENED or not all(programs[one].compiles_to(path) for one in others):
                return OutputUse.NONE
            is_replaced = seen.write in (FirstWrite.REMOVED, FirstWrite.RENAMED_OVER)
            is_replaced |= writer.is_in(known_tools.RENAMERS)
            return OutputUse.REPLACE if is_replaced else OutputUse.OVERWRITE
        uses = {FirstWrite.TRUNCATED: OutputUse.OVERWRITE, FirstWrite.RENAMED_OVER: OutputUse.REPLACE}
        return uses.get(seen.write, OutputUse.NONE) if len(seen.lookups) == 1 and not seen.examiners else OutputUse.NONE

    # --- listings --------------------------------------------------------------------------------------------------

    def list_listings(self) -> Iterator[ListingCondition]:
        """Yield the conditions on listings. If a folder changed during the run, they contradict each other."""
        for listing in self._trace.listings:
            if listing.path in self._changed_folders:
                continue
            found = FolderNames(listing.names, listing.types, 0)
            use = observed.use if (observed := self._observed.listings.get(listing.path)) else ListingUse.SEARCH
            condition = ListingCondition(listing.path, use, listing.changed_ns)
            if listing.is_module_search:
                yield replace(condition, modules=select_modules(found))
                continue
            program, patterns = self._programs[listing.program], self._uses.list_patterns(listing.program)
            skips_state = not (program.is_shell or program.is_standard or program.is_in(known_tools.FOLDER_WALKERS))
            if skips_state:
                found = remove_tool_state(listing.path, found, self._kinds)
            if self._is_by_content and not patterns:  # on some disks, writing a file again changes the order
                patterns = (b"*",)
            yield replace(condition, digest=digest_names(found, patterns), patterns=patterns, skips_state=skips_state)


def _is_folder(status: FileStatus | None) -> bool:
    return status is not None and stat.S_ISDIR(status.mode)
