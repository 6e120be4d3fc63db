"""A view that collects the `InputTrace` of each task.

The kernel keeps only pages between tasks. Within a task it caches no attributes, no absent names, and no names of the
user's files, so each test for a file and each `stat` is a request.
"""

import contextlib
import errno
import os
import stat
import sys
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system import known_tools
from meshwit.system.known_entries import name_tool
from meshwit.system.mounting import waiting_threads
from meshwit.system.mounting.accounts import ACCOUNT_FILES
from meshwit.system.mounting.fuse import OPENED_TO_EXECUTE, NodeAttributes, OpenedFile
from meshwit.workspace.file_view.filesystem import ENTRY_S, ViewFilesystem
from meshwit.workspace.file_view.module_searches import ModuleSearches, find_script_folder
from meshwit.workspace.file_view.nodes import ViewNode
from meshwit.workspace.file_view.private_memory import MEMORY_PROBE
from meshwit.workspace.file_view.queries import FolderNames, join_path
from meshwit.workspace.file_view.write_layer import refuse
from meshwit.workspace.input_trace import TRACE_FORMAT, FirstWrite, InputTrace, TracedListing, TracedPath, TracedProgram
from meshwit.workspace.observations import FileStatus, is_same_version
from meshwit.workspace.path_kinds import PathKind
from meshwit.workspace.paths import display_path

LOOKUPS_MAX: Final = 32
"""After this many lookups of one path, the run counts as having tested for it."""
TRACE_BYTES_MAX: Final = 30 * 10**6
"""A trace must fit into the reply."""
NOT_TRACED: Final = "was not traced"
_UNINSPECTED: Final = "ran a program that cannot be inspected"
_PATH_BYTES: Final = 150


class TracingFilesystem(ViewFilesystem):
    """Notes which program uses each path, and how. Call `begin_trace` before the first request and each task."""

    def begin_trace(self, obstacle: str = "") -> None:
        """Forget the earlier task. With an `obstacle`, no process is inspected."""
        self._trace, self._trace_bytes = InputTrace(TRACE_FORMAT, obstacle=obstacle), 0
        self._programs: dict[TracedProgram, int] = {}
        self._script_folders: dict[int, bytes] = {}
        self._searches: dict[tuple[int, int], ModuleSearches] = {}
        self._searching: dict[int, ModuleSearches] = {}
        self._starting: set[int] = set()
        self._subjects: dict[ViewNode, TracedPath] = {}
        self._looked_up: dict[int, ViewNode] = {}
        self._layer.software_paths.clear()
        self._layer.on_listing = self._note_listing

    def take_trace(self) -> InputTrace:
        """The trace of the task that has ended."""
        trace = self._trace
        trace.programs = list(self._programs)
        for searches in self._searches.values():
            trace.listings.update(replace(one, is_module_search=is_search) for one, is_search in searches.listings)
        self.begin_trace(NOT_TRACED)
        return InputTrace(obstacle=trace.obstacle) if trace.obstacle else trace

    # --- bookkeeping -----------------------------------------------------------------------------------------------

    def _give_up(self, obstacle: str) -> None:
        self._trace.obstacle = self._trace.obstacle or obstacle

    def _grow(self, size: int) -> None:
        self._trace_bytes += size
        if self._trace_bytes > TRACE_BYTES_MAX:
            self._give_up("used too many files and programs")

    def _identify_program(self) -> int:
        """Return the position in the trace of the program that makes the current request."""
        if self._trace.obstacle:
            return 0
        try:
            executable = waiting_threads.read_executable(self.thread)
            program = TracedProgram(executable, waiting_threads.read_arguments(self.thread))
        except OSError:
            self._give_up(_UNINSPECTED)
            return 0
        if program not in self._programs:
            self._programs[program] = len(self._programs)
            self._grow(_PATH_BYTES + len(program.arguments))
            if known_tools.PYTHONS.matches(name_tool(executable)):
                self._script_folders[self._programs[program]] = self._find_script_folder()
        return self._programs[program]

    def _find_script_folder(self) -> bytes:
        with contextlib.suppress(OSError):
            if not waiting_threads.read_variables(self.thread).get(b"PYTHONSAFEPATH"):
                arguments = waiting_threads.read_arguments(self.thread).split(b"\0")[1:-1]
                return find_script_folder(arguments, waiting_threads.read_working_folder(self.thread))
        return b""

    def _follow_searches(self, program: int) -> ModuleSearches | None:
        if self.thread not in self._searching and (folder := self._script_folders.get(program)):
            self._searching[self.thread] = self._searches.setdefault((program, self.thread), ModuleSearches(folder))
        return self._searching.get(self.thread)

    def _note_path(self, path: bytes, status: FileStatus | None) -> TracedPath:
        if (traced := self._trace.paths.get(path)) is None:
            traced = self._trace.paths[path] = TracedPath(status)
            self._grow(_PATH_BYTES + len(path))
        elif not is_same_version(status, traced.status):
            kind = self._layer.record.classify(path)
            if kind in (PathKind.DATA, PathKind.SOFTWARE):
                self._give_up(f"used {display_path(path)}, which changed meanwhile")
        return traced

    def _find_subject(self, node: ViewNode) -> TracedPath:
        """The path whose earlier state shows in a node. If there is none, the result is not part of the trace."""
        if node not in self._subjects:
            is_callers = node.origin and node.status and not self._layer.is_stand_in(node)
            self._subjects[node] = self._note_path(node.origin, node.status) if is_callers else TracedPath()
        return self._subjects[node]

    def _find_named(self, folder: ViewNode, name: bytes) -> TracedPath:
        return self._trace.paths.get(join_path(self._layer.locate(folder), name)) or TracedPath()

    def _note_write(self, traced: TracedPath, write: FirstWrite) -> None:
        if traced.write is FirstWrite.NONE:
            traced.write, traced.writer = write, self._identify_program()

    # --- names -----------------------------------------------------------------------------------------------------

    def lookup(self, folder: int, name: bytes) -> NodeAttributes:
        """See `FuseFilesystem`."""
        parent = self._nodes[folder]
        if searches := self._searching.get(self.thread):
            searches.note_lookup(join_path(self._layer.locate(parent), name))
        self._looked_up.pop(self.thread, None)
        try:
            if (found := super().lookup(folder, name)) is None:
                # The kernel would cache a reply of None, and hide the next test for this name.
                raise refuse(errno.ENOENT)
        except OSError as reason:
            self._note_lookup(parent, name, None if reason.errno == errno.ENOENT else FileStatus(0))
            raise
        node = self._looked_up[self.thread] = self._nodes[found.node]
        if node.is_mounted and node.origin in ACCOUNT_FILES:  # it is a completed copy of the caller's
            traced = self._note_path(node.origin, self._layer.source.status(node.origin))
            traced.is_read = traced.is_needed = True
        elif not self._layer.is_stand_in(node):
            self._note_lookup(parent, name, node.status)
        return found

    def _note_lookup(self, folder: ViewNode, name: bytes, status: FileStatus | None) -> None:
        path = join_path(self._layer.locate(folder), name)
        if name in folder.children or path in self._layer.rules.hidden or folder.origin == MEMORY_PROBE:
            return
        if not folder.origin and path in self._trace.paths:  # the task has made the folder
            status = self._trace.paths[path].status
        traced = self._note_path(path, status)
        if folder.is_system or len(traced.lookups) >= LOOKUPS_MAX:
            traced.is_needed |= not (status and stat.S_ISDIR(status.mode))
        elif traced.write is FirstWrite.NONE:
            traced.lookups.append(self._identify_program())

    def _enter(self, folder: ViewNode, name: bytes, node: ViewNode) -> NodeAttributes:
        node.lookups += 1
        self._nodes[node.number] = node
        if node.is_mounted:
            is_of_device = node.origin in self._layer.rules.mount_points and node.origin not in ACCOUNT_FILES
            self.entry_s = None if is_of_device else 0
        else:
            self.entry_s = ENTRY_S if node.is_folder or stat.S_ISLNK(node.mode) else 0
            self.cached_names[folder, name] = node
        return self._describe(node, is_watched=True)

    def _make(self, folder: ViewNode, name: bytes, mode: int, target: bytes = b"") -> ViewNode:
        node, traced = super()._make(folder, name, mode, target), self._find_named(folder, name)
        if traced.status is None and traced.write is FirstWrite.NONE:
            self._subjects[node], traced.creation_mode = traced, stat.S_IMODE(node.mode)
        return node

    def _depend_on_absence(self, folder: ViewNode, name: bytes) -> None:
        super()._depend_on_absence(folder, name)
        self._note_write(self._find_named(folder, name), FirstWrite.EXCLUSIVE)

    def link(self, node: int, folder: int, name: bytes) -> NodeAttributes:
        """See `FuseFilesystem`."""
        self._find_subject(self._nodes[node]).is_read = True
        return super().link(node, folder, name)

    def _remove(self, folder: ViewNode, name: bytes, node: ViewNode) -> None:
        self._note_departure(node)
        super()._remove(folder, name, node)
        self._note_write(self._find_named(folder, name), FirstWrite.REMOVED)

    def rename(self, folder: int, name: bytes, new_folder: int, new_name: bytes, flags: int) -> None:
        """See `FuseFilesystem`."""
        source, target = (
            self._find_named(self._nodes[folder], name),
            self._find_named(self._nodes[new_folder], new_name),
        )
        self._note_departure(self._find(self._nodes[folder], name))
        source.is_needed, is_first = True, target.write is FirstWrite.NONE
        super().rename(folder, name, new_folder, new_name, flags)
        if is_first and not flags:
            target.write, target.writer = FirstWrite.RENAMED_OVER, self._identify_program()

    def _note_departure(self, node: ViewNode) -> None:
        traced = self._find_subject(node)
        if node.is_folder:
            traced.is_needed = True
            if node.origin and self._layer.record.classify(node.origin) is not PathKind.TOOL_STATE:
                self._trace.has_moved_folders = True

    # --- attributes ------------------------------------------------------------------------------------------------

    def _describe(self, node: ViewNode, *, is_watched: bool) -> NodeAttributes:
        return super()._describe(node, is_watched=True)

    def examine(self, node: int) -> NodeAttributes:
        """See `FuseFilesystem`. A `stat` by name directly follows its lookup."""
        found, program = self._nodes[node], self._identify_program()
        traced = self._find_subject(found)
        is_named = self._looked_up.pop(self.thread, None) is found or not stat.S_ISREG(found.mode)
        traced.examiners[program] = is_named or traced.examiners.get(program, False)
        if searches := self._follow_searches(program):
            searches.note_examined(found.origin, is_folder=found.is_folder)
        return super().examine(node)

    def change(self, node: int, mode: int | None, size: int | None, modified_ns: int | None) -> NodeAttributes:
        """See `FuseFilesystem`."""
        found = self._nodes[node]
        self._find_subject(found).is_needed |= not found.content
        return super().change(node, mode, size, modified_ns)

    def _resize(self, node: ViewNode, size: int) -> None:
        traced = self._find_subject(node)
        super()._resize(node, size)
        if size:
            traced.is_read = True
            return
        if traced.write in (FirstWrite.OPENED, FirstWrite.APPENDED):
            traced.write = FirstWrite.TRUNCATED
            if traced.examiners.get(traced.writer) is False and not traced.is_read:
                del traced.examiners[traced.writer]  # a runtime checks the type of an open file before it truncates it
        # Nothing of the earlier version is left, so later reads of this node do not make it an input.
        self._subjects[node] = TracedPath()

    # --- files and folders -----------------------------------------------------------------------------------------

    def _add_handle(self, node: ViewNode, flags: int) -> OpenedFile:
        traced, access = self._find_subject(node), flags & os.O_ACCMODE
        self._looked_up.pop(self.thread, None)
        if searches := self._searching.get(self.thread):
            searches.note_opened_file(node.origin)
        if access != os.O_RDONLY and traced.write is FirstWrite.NONE:
            self._note_write(traced, FirstWrite.APPENDED if flags & os.O_APPEND else FirstWrite.OPENED)
            if traced.status and not self._trace.obstacle:
                with contextlib.suppress(OSError):
                    if node.parent and (mode := waiting_threads.read_creation_mode(self.thread)) is not None:
                        traced.creation_mode = node.parent.mask_mode(mode, waiting_threads.read_umask(self.thread))
        elif access != os.O_RDONLY and not flags & os.O_TRUNC:
            traced.is_read |= not flags & os.O_APPEND or traced.writer != self._identify_program()
        reads = access != os.O_WRONLY and not flags & os.O_TRUNC
        traced.is_read |= reads
        if flags & OPENED_TO_EXECUTE:
            self._note_start()
        elif reads:
            traced.readers.add(program := self._identify_program())
            if self.thread in self._starting:
                self._starting.remove(self.thread)
                self._note_variables()
            if node.content and node.mode & 0o111:
                self._trace.script_runners.add(program)
        return super()._add_handle(node, flags)

    def _note_start(self) -> None:
        self._searching.pop(self.thread, None)
        if not self._trace.obstacle:
            self._starting.add(self.thread)
            try:
                self._trace.umasks.add(waiting_threads.read_umask(self.thread))
            except OSError:
                self._give_up(_UNINSPECTED)

    def _note_variables(self) -> None:
        """Note the variables that change what a shell does.

        While a binary is being opened, `/proc` still shows the previous program. So this waits for the first file that
        the new one opens.
        """
        try:
            variables = waiting_threads.read_variables(self.thread)
        except OSError:
            self._give_up(_UNINSPECTED)
            return
        self._trace.tool_variables.update(
            name for name in variables if name.startswith(b"BASH_FUNC_") or known_tools.SHELL_SETTINGS.matches(name)
        )

    def open_folder(self, node: int) -> int:
        """See `FuseFilesystem`."""
        if searches := self._searching.get(self.thread):
            searches.note_opened_folder(self._nodes[node].origin)
        return super().open_folder(node)

    def list_folder(self, handle: int, offset: int, size: int) -> bytes:
        """See `FuseFilesystem`."""
        self._find_subject(self._folders[handle].node).is_needed = True
        return super().list_folder(handle, offset, size)

    def _note_listing(self, folder: ViewNode, found: FolderNames) -> None:
        self._find_subject(folder).is_needed = True
        listing = TracedListing(folder.origin, self._identify_program(), found.names, found.types, found.changed_ns)
        searches = self._searching.get(self.thread)
        # With `-c`, the folder that Python searches follows its working directory.
        if searches and searches.folder == folder.origin == self._find_script_folder():
            searches.note_listing(listing)
            self._grow(len(found.names))
        elif listing not in self._trace.listings:
            self._trace.listings.add(listing)
            self._grow(len(found.names))
