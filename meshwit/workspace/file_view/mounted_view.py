"""Mounts a view, which serves one task at a time. It outlasts them, so that the kernel keeps the pages of files."""

import contextlib
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.system import SYSTEM
from meshwit.system.mounting.device_paths import SHARED_MEMORY, SYSTEM_FOLDERS, DevicePaths
from meshwit.system.mounting.fuse import FuseConnection
from meshwit.system.mounting.intercepted_calls import CallHandlers, answer_calls
from meshwit.system.mounting.launcher import CHANGES, CONNECTIONS
from meshwit.system.mounting.launcher_client import LauncherLink
from meshwit.system.mounting.request_log import log_requests
from meshwit.system.mounting.waiting_threads import INSPECTABLE_MINOR
from meshwit.workspace.commits.journal_folders import undo_folder
from meshwit.workspace.entries import ContentPacker, Entries, describe_changes
from meshwit.workspace.file_view.caller_files import FileSource
from meshwit.workspace.file_view.connections.guard import ConnectionGuard
from meshwit.workspace.file_view.connections.syncs import ViewParts
from meshwit.workspace.file_view.filesystem import ViewFilesystem
from meshwit.workspace.file_view.held_contents import HeldContents
from meshwit.workspace.file_view.layer_changes import collect_changes
from meshwit.workspace.file_view.live.filesystem import LiveFilesystem
from meshwit.workspace.file_view.live.publisher import LivePublisher
from meshwit.workspace.file_view.nodes import ViewNode
from meshwit.workspace.file_view.private_memory import MEMORY_PROBE, PrivateMemory, describe_memory_use
from meshwit.workspace.file_view.queries import FileBlocks, SharingFaultError, ViewFaultError, join_path
from meshwit.workspace.file_view.read_tracking import TaskRecord
from meshwit.workspace.file_view.software.link import NoSharingError, SoftwareLink
from meshwit.workspace.file_view.software.messages import SOFTWARE_CURRENT_S, SoftwareShape, TaskNotice
from meshwit.workspace.file_view.tracing_filesystem import NOT_TRACED, TracingFilesystem
from meshwit.workspace.file_view.write_layer import LayerRules, WriteLayer
from meshwit.workspace.input_trace import InputTrace
from meshwit.workspace.interrupted_runs import WrittenNames, make_private_folder
from meshwit.workspace.observations import MAY_WRITE, Dependence, TaskObservations, ViewFault, ViewFaultKind
from meshwit.workspace.path_kinds import NO_ROOTS, PathKind, PathKinds, PathRoots, name_database
from meshwit.workspace.paths import display_path, is_shared_library, is_within, remove_tree

RELEASE_S: Final = 0.2
"""The kernel reports in the background that a file was closed."""
_LINKS_MAX: Final = 40


class ViewShape(NamedTuple):
    """What cannot change once a view is mounted.

    Attributes:
        device: the caller's.
        exempt, libraries: see `LayerRules`.
        buffers_writes: see `FuseFilesystem`. All files must be closed when a task ends.
        traces_inputs: see `TracingFilesystem`.
        has_live_paths: see `LiveFilesystem`. It rules out the two before.
        binds_libraries: the `libraries` come straight from this device's disk, which is faster but not observed.
        shared_software: the folders that come from the device's software mount, if the caller has them.
    """

    device: str
    user: int
    group: int
    paths: DevicePaths
    exempt: bytes = b""
    traces_inputs: bool = False
    libraries: frozenset[bytes] = frozenset()
    buffers_writes: bool = False
    has_live_paths: bool = False
    binds_libraries: bool = False
    shared_software: frozenset[bytes] = frozenset()


class TaskOutcome(NamedTuple):
    """What one task has done in a view.

    Attributes:
        read_blocks: for prefetching.
        patched: the caller's files into which it has written, other than by replacing or appending.
        transient: the names of data that it has made in the caller's folders and removed again, as with a lock.
        lookups_before_mkdir: for each folder that it has made. More than making it takes means that it tested the name.
        has_open_data, inherited: see `TaskRecord`.
    """

    changes: Entries
    observations: TaskObservations
    read_blocks: list[FileBlocks]
    patched: list[bytes]
    transient: list[bytes]
    lookups_before_mkdir: dict[bytes, int]
    has_open_data: bool
    inherited: set[bytes]


def find_exempt(folder: bytes) -> bytes:
    """The `ViewShape.exempt` for a job's folder."""
    return folder if folder.startswith(tuple(system + b"/" for system in SYSTEM_FOLDERS)) else b""


def find_libraries(folder: bytes, roots: PathRoots | None) -> frozenset[bytes]:
    """The `ViewShape.libraries` for a job's folder. There are none in a project that is its own environment."""
    others = (root for root in (roots or NO_ROOTS).software if not is_within(folder, root))
    return frozenset(root + name for root in others for name in (b"/lib", b"/lib64"))


class MountedView:
    """Owns a mount and the thread that serves it. Creating one raises OSError, ViewFaultError or NoSharingError.

    Args:
        launcher: it is closed with the view.
        folder: the working directory of the first task.
        publish: applies each complete change while the view writes through, for a training. Raises ViewFaultError.
        software: for a shape with shared software. It is closed with the view, but the driver begins its tasks.

    Attributes:
        private: a folder for the files of tasks.
        live: sends the live files of tasks, if the shape allows them.
        on_use: called when a task first needs validation.
        on_fault: called when an attempt no longer counts, unless it has connected.
        guard: set if `intercept_calls` has succeeded, which also lets traced programs use a debugger.
    """

    def __init__(
        self,
        launcher: LauncherLink,
        shape: ViewShape,
        source: FileSource,
        scratch: Path,
        folder: bytes,
        publish: Callable[[Callable[[ContentPacker], Entries]], None] | None = None,
        software: SoftwareLink | None = None,
    ) -> None:
        self.launcher, self.shape, self.software = launcher, shape, software
        self.on_use: Callable[[], None] = lambda: None
        self.on_fault: Callable[[], None] = lambda: None
        self.guard: ConnectionGuard | None = None
        self._source, self._publish = HeldContents(source), publish
        self._roots: PathRoots | None = None
        self._left_open: dict[bytes, ViewFault] = {}
        """The tool state that has outlasted a task, by its database. From then on, this view has its own version."""
        self._lock = threading.Lock()
        self._importers: set[tuple[int, bytes]] = set()
        self._job: object = None
        self._refreshed_at = time.monotonic()
        self._writes_through = self._is_closed = False
        self.live: LivePublisher | None = None
        self._memory: PrivateMemory | None = None
        with contextlib.ExitStack() as stack:
            stack.callback(launcher.close)
            if software is not None:
                stack.callback(software.close)
            self.private = make_private_folder(scratch)
            stack.callback(remove_tree, self.private)
            for name in ("mount", "contents"):
                (self.private / name).mkdir()
            self._names = stack.enter_context(contextlib.closing(WrittenNames(self.private)))
            stack.callback(lambda: self.live.close() if self.live else None)
            self._mount(folder)
            self._stack = stack.pop_all()

    def _mount(self, folder: bytes) -> None:
        shape = self.shape
        bound = self._write_generated() | shape.paths.bound
        if shape.binds_libraries:
            bound |= {path: path for path in shape.libraries if os.path.isdir(path) and not os.path.islink(path)}
        resolve = partial(_resolve_parents, read_link=self._read_callers_link)
        binds = sorted((resolve(target), source) for target, source in bound.items())
        # A bind mount brings along all that is below it.
        binds = [bind for bind in binds if not any(bind[0].startswith(other + b"/") for other, _ in binds)]
        withheld = frozenset(map(resolve, shape.paths.withheld))
        mount_points = {target: os.path.isdir(source) for target, source in binds}
        hidden, self._bound = withheld.union(shape.paths.hidden), list(mount_points)
        with contextlib.ExitStack() as unserved:
            # The software mount knows a view by its namespace, which exists from here on.
            device = self.launcher.mount(shape.user, shape.group, self.private / "mount")
            unserved.callback(os.close, device)
            shared = self._join_software(self.software, mount_points, hidden) if self.software else []
            self._make_layer(folder, mount_points | dict.fromkeys([*shared, MEMORY_PROBE], True), hidden, withheld)
            self._files.beside_software = frozenset(map(os.path.dirname, shared))
            unserved.pop_all()
        self._connection = FuseConnection(
            device,
            self._files,
            (shape.user, shape.group),
            self._lock,
            self._note_error,
            reports_closes=self._publish is not None or shape.has_live_paths,
        )
        self._server = threading.Thread(target=self._serve, args=(device,), name="meshwit-view", daemon=True)
        self._server.start()
        # The launcher looks up its mount points in the view, so the server must be running by now.
        if self.software is not None:
            self.software.on_notice = self._take_notice
            self.software.attach(self.launcher)
        self.launcher.enter([(source, target) for target, source in binds])

    def _make_layer(
        self, folder: bytes, mount_points: Mapping[bytes, bool], hidden: frozenset[bytes], withheld: frozenset[bytes]
    ) -> None:
        shape = self.shape
        rules = LayerRules(
            mount_points=mount_points,
            hidden=hidden,
            withheld=withheld,
            exempt=shape.exempt,
            libraries=shape.libraries,
            is_root=shape.user == 0,
        )
        self._layer = WriteLayer(
            self._source, self._start_record(folder), rules, self.private / "contents", self._note_name
        )
        reserved = (join_path(os.fsencode(own.resolve()), b"") for own in (undo_folder(), SYSTEM.cache_folder()))
        kind = TracingFilesystem if shape.traces_inputs else ViewFilesystem
        kind = LiveFilesystem if shape.has_live_paths else kind
        self._files = kind(self._layer, self.private, tuple(reserved), self._note_completion)
        self._files.buffers_writes = shape.buffers_writes
        if isinstance(self._files, TracingFilesystem):
            self._files.begin_trace(NOT_TRACED)
        if isinstance(self._files, LiveFilesystem):
            self.live = self._files.publisher = LivePublisher(self._layer, self._files, self._lock)
        if IS_DEBUGGING:
            log_requests(self._files, self._files.locate, log_debug)

    def _join_software(
        self, software: SoftwareLink, mount_points: Mapping[bytes, bool], hidden: frozenset[bytes]
    ) -> list[bytes]:
        """Return the folders that the software mount provides. It must have the places for this device's paths."""
        shape, covering = self.shape, (*mount_points, *hidden)
        folders = sorted(root for root in shape.shared_software if not is_within(root, *covering))
        inside = {path for path in covering if is_within(path, *folders)}
        points = frozenset(point for point in mount_points.items() if point[0] in inside)
        shared = SoftwareShape(shape.device, shape.user, shape.group, points, hidden & inside)
        try:
            software.join(shared, folders, self.private.parent)
        except NoSharingError:
            self.software = None
        return software.folders

    def _write_generated(self) -> dict[bytes, bytes]:
        files = {}
        for number, (path, content) in enumerate(self.shape.paths.generated.items()):
            file = self.private / f"generated-{number}"
            file.write_bytes(content)
            file.chmod(0o444)
            files[path] = os.fsencode(file)
        return files

    def _read_callers_link(self, path: bytes) -> bytes:
        """Return the target of a symbolic link; empty for any other path."""
        try:
            return status.target if (status := self._source.status(path)) else b""
        except OSError:
            return b""
        except ViewFaultError as error:  # only a task that goes there needs a private folder
            if error.fault.kind is not ViewFaultKind.PRIVATE:
                raise
            return b""

    def _read_link(self, path: bytes) -> bytes:
        """The same, as the task sees it."""
        return node.target if (node := self._layer.find_known(path)) else self._read_callers_link(path)

    def _serve(self, device: int) -> None:
        self._server_clock = time.pthread_getcpuclockid(threading.get_ident())
        try:
            self._connection.serve()
        finally:  # whatever has ended it, no process may keep waiting
            os.close(device)

    @property
    def is_served(self) -> bool:
        """False once the mount is gone."""
        return self._server.is_alive()

    def list_servers(self) -> list[int]:
        """Return the ids of the threads that answer the kernel."""
        return [thread for thread in (self._server.native_id, self.software and self.software.server) if thread]

    def measure_answering(self) -> float:
        """Return the CPU seconds that the answers to the kernel have taken so far; 0 once the mount is gone."""
        with contextlib.suppress(OSError):
            return time.clock_gettime(self._server_clock)
        return 0.0

    def await_unmount(self) -> None:
        """Block until the last process has left the view."""
        self._server.join()

    def close(self) -> None:
        """End the view's processes, and delete its files."""
        self._is_closed = True
        self._stack.close()

    def intercept_calls(self, process: int) -> None:
        """Where the kernel allows, notice the calls that make no request to the view.

        Args:
            process: the tasks' processes are this one and its descendants.

        Raises:
            NoSharingError: the view shares software, and would not notice files that are moved there.
        """
        try:
            notifications = self.launcher.intercept_calls(CONNECTIONS | (CHANGES if self.software else 0))
        except OSError as reason:
            if self.software:
                raise NoSharingError(reason) from None
            return
        parts = ViewParts(self._layer, self._files, self._connection, self._lock, self._expire_cached)
        self.guard = ConnectionGuard(parts, process, self._is_outside, self._note_error)
        self.guard.on_first_connection = self._names.note_connection
        handlers = CallHandlers(
            may_connect=self.guard.may_connect,
            note_lock=self.guard.locks.note_call,
            release=self.launcher.release_process,
            note_move=self._check_move,
            may_write=self._may_write,
            may_map=self._may_map,
            note_interruption=self._note_interruption if self.software else None,
            has_ended=lambda: self._is_closed,
        )
        arguments = notifications, handlers
        threading.Thread(target=answer_calls, args=arguments, name="meshwit-calls", daemon=True).start()

    def _is_outside(self, path: bytes) -> bool:
        """Whether a path leads to a folder of this device."""
        with contextlib.suppress(ViewFaultError), self._lock:  # the program's own lookup reports it
            return is_within(os.path.dirname(_resolve_parents(path + b"/.", self._read_link)), *self._bound)
        return False

    def _expire_cached(self, replaced: set[ViewNode]) -> None:
        """Make the running task look up every name again."""
        with self._lock:
            names, self._files.cached_names = self._files.cached_names, {}
            software, self._layer.changed_software = self._layer.changed_software, set()
        self._expire(names, replaced, self._layer.record.observed.folder)
        self._expire_software(software)

    def _note_interruption(self) -> None:
        """Without the mount, a signal could not have made any of the intercepted changes fail.

        A connected task still counts, since most programs repeat such a call.
        """
        if not self._layer.record.observed.has_connected:
            self._note_error(SharingFaultError("got a signal while it renamed, mapped or tested a file"))

    def _check_move(self, old: bytes, new: bytes) -> None:
        assert self.software is not None
        try:
            with self._lock:
                old, new = (os.path.normpath(_resolve_parents(path, self._read_link)) for path in (old, new))
            self.software.check_move(old, new)
        except ViewFaultError as error:
            self._note_error(error)

    def _may_write(self, path: bytes) -> bool:
        """The kernel would say that all shared software is writable, since it appears as the caller's own."""
        try:
            with self._lock:
                path = os.path.dirname(_resolve_parents(path + b"/.", self._read_link))
                status = self._source.status(path) if self._is_shared(path) else None
        except ViewFaultError as error:
            self._note_error(error)
            return True
        return status is None or bool(status.rights & MAY_WRITE)

    def _may_map(self, path: bytes) -> bool:
        """Other slots would read what is written to a map at once, and the kernel may report it only much later."""
        if is_shared := self._is_shared(path):
            self._note_error(SharingFaultError(f"mapped {display_path(path)}, which is software, for writing", path))
        return not is_shared

    def _is_shared(self, path: bytes) -> bool:
        """Whether a path without links is in the software mount."""
        assert self.software is not None
        return is_within(path, *self.software.folders) and not is_within(path, *self._bound)

    def guard_shared_memory(self) -> None:
        """Where the kernel allows, and unless the job has declared it local, replace `/dev/shm`."""
        if SHARED_MEMORY not in (bound := self.shape.paths.bound):
            kept = sorted(path for path in bound if path.startswith(SHARED_MEMORY + b"/"))
            with contextlib.suppress(OSError):
                self._memory = PrivateMemory(self.launcher.cover(SHARED_MEMORY, MEMORY_PROBE, kept))
                self._stack.callback(self._memory.close)
                self._files.guards_memory = True

    def pause_requests(self) -> contextlib.AbstractContextManager[object]:
        """Keep the kernel's requests waiting during a block, which may then use the view's source."""
        return self._lock

    def set_write_through(self, *, writes_through: bool) -> None:
        """Switch between two tasks whether changes go to `publish` at once, instead of staying private."""
        with self._lock:
            self._writes_through = self._layer.record.writes_through = writes_through

    # --- tasks -----------------------------------------------------------------------------------------------------

    def _start_record(self, folder: bytes) -> TaskRecord:
        self._source.begin_task()
        record = TaskRecord(
            self._source, folder, self._importers, lambda: self.on_use(), writes_through=self._writes_through
        )
        record.begin(folder, self._roots)
        return record

    def begin(self, folder: bytes, job: object, roots: PathRoots | None = None) -> None:
        """Prepare for a task that starts in a folder. For another `job`, the software is checked again."""
        changed: list[tuple[ViewNode, bytes]] = []
        if isinstance(self._files, TracingFilesystem):
            with self._lock:
                # A trace needs every lookup, also of names that the kernel has cached since the last task ended.
                names, self._files.cached_names = self._files.cached_names, {}
                self._files.begin_trace(
                    "" if self._connection.minor >= INSPECTABLE_MINOR else "ran on Linux before 5.10"
                )
            self._expire(names, set(), folder)
        with self._lock:
            self._roots = roots
            self._layer.record.begin(folder, roots)
            self._source.begin_task()
            if self._job not in (None, job) or time.monotonic() - self._refreshed_at > SOFTWARE_CURRENT_S:
                changed, self._refreshed_at = self._layer.refresh_software(), time.monotonic()
            self._job = job
        self._expire_software(changed)

    def _expire_software(self, changed: Iterable[tuple[ViewNode, bytes]]) -> None:
        for parent, name in changed:
            self._connection.expire_name(parent.number, name, drop=not self._connection.can_expire)
            self._connection.expire_attributes(parent.number)

    def fail(self, fault: ViewFault) -> None:
        """Note that the running attempt does not count."""
        self._layer.record.fail(fault)

    def note_connection(self) -> None:
        """Note that the task has connected, if there is no `guard`. Its files are then kept even after a fault."""
        self._layer.record.observed.has_connected = True

    def list_read(self) -> list[bytes]:
        """Return the files that the task has read so far."""
        with self._lock:
            observed = self._layer.record.observed
            return list(filter(observed.was_read, observed.paths))

    def take_trace(self) -> InputTrace | None:
        """What the task has used, if the view traces that. Call it before `finish`."""
        with self._lock:
            return self._files.take_trace() if isinstance(self._files, TracingFilesystem) else None

    def finish(self, packer: ContentPacker, *, has_processes: bool) -> TaskOutcome:
        """End a task, and show the caller's files again. If it `has_processes`, they carry over to the next one."""
        still_written = self._await_releases() if has_processes else []
        if self.guard is not None:
            has_connected = self.guard.has_connected
            # A task that cannot be repeated must leave its open files as they are now.
            self.guard.finish(has_open_files=bool(still_written))
            still_written = [] if has_connected else still_written
        if self.software is not None:
            self.software.finish()
        left_in_memory = self._memory and self._memory.find_leftover()
        with self._lock:
            record, changes = self._layer.record, Entries()
            record.conclude()
            if left_in_memory:
                record.fail(describe_memory_use(left_in_memory).fault)
            if persistent_fault := self.software and self.software.fault:
                record.fail(persistent_fault)
            try:
                if record.observed.has_connected or not record.observed.fault:
                    changes = self._collect(packer, still_written)
                record.transient = [path for path in record.transient if record.classify(path) is PathKind.DATA]
            except ViewFaultError as error:
                record.fail(error.fault)
            except OSError as reason:
                record.fail(ViewFault(ViewFaultKind.SERVING, f"could not store its files: {reason.strerror}"))
            blocks = [
                FileBlocks(node.origin, node.status, sorted(node.read_blocks))
                for node in self._files.opened
                if node.status and node.read_blocks
            ]
            self._files.opened = {}
            replaced, names = set(self._layer.reset(has_processes=has_processes)), self._files.cached_names
            self._files.cached_names = {}
            software, self._layer.changed_software = self._layer.changed_software, set()
            self._names.clear()
            self._source.release_others({node.origin for node, _ in self._files.list_open()})
            self._layer.record = self._start_record(record.observed.folder)
            if left_in_memory or persistent_fault:  # the next task could use either without a request
                self.on_use()
            if has_processes:
                self._depend_on_open_files()
            else:
                self._importers.clear()
        # The lock must be free here: the kernel waits for pending requests in each folder, and those need it.
        self._expire(names, replaced, record.observed.folder)
        self._expire_software(software)
        if IS_DEBUGGING:
            used = {path: seen.dependence.name for path, seen in record.observed.paths.items()}
            log_debug("a task has ended with the fault %s, and depends on %s", record.observed.fault, used)
            log_debug("its changes: %s", describe_changes(changes))
        return TaskOutcome(
            changes=changes,
            observations=record.observed,
            read_blocks=blocks,
            patched=[path for path in record.patched if not record.observed.is_live(path)],
            transient=[path for path in record.transient if not record.observed.is_live(path)],
            lookups_before_mkdir=record.lookups_before_mkdir,
            has_open_data=record.has_open_data,
            inherited=record.list_inherited(),
        )

    def _collect(self, packer: ContentPacker, still_written: list[ViewNode]) -> Entries:
        """Return the task's changes. A file that is still being written may be inconsistent, so it is never sent."""
        record = self._layer.record
        for node in still_written:
            path = self._layer.locate(node)
            detail = f"did not close {display_path(path)}, which it opened for writing"
            kind = record.classify(path)
            if kind not in (PathKind.TOOL_STATE, PathKind.DEVICE) or node.origin not in (b"", path):
                raise ViewFaultError(ViewFaultKind.SPECIAL, detail, path)
            self._left_open[name_database(path)] = ViewFault(ViewFaultKind.SPECIAL, detail, path)
            if node.content:
                node.content.make_whole(self._source)
        changes = collect_changes(self._layer, packer, still_written)
        for path in changes if self._left_open else ():
            if fault := self._left_open.get(name_database(record.observed.lengthen(path))):
                record.observed.omitted[path] = fault
        return changes | self.software.list_bytecode(record.observed, packer) if self.software else changes

    def _await_releases(self) -> list[ViewNode]:
        """Return the files that are still open for writing, once the kernel has had time to report closed ones."""
        until = time.monotonic() + RELEASE_S
        while True:
            with self._lock:
                written = [node for node, is_written in self._files.list_open() if is_written and node.links]
                written = [node for node in written if not self._has_live_path(node)]
                awaited = [node for node in written if name_database(node.origin) not in self._left_open]
            if not awaited or time.monotonic() > until:
                return written
            time.sleep(0.001)

    def _has_live_path(self, node: ViewNode) -> bool:
        return self.live is not None and self.live.covers(self._layer.locate(node))

    def _depend_on_open_files(self) -> None:
        """Make the next task depend on the files that earlier ones have left open.

        Reading a file that is open makes no request. Loaded programs and libraries stay as they are.
        """
        kinds = PathKinds(self._layer.record.observed.folder, self._roots or NO_ROOTS, exists=lambda _: False)
        for node, _ in self._files.list_open():
            is_loaded = is_shared_library(node.name) or (node.mode & 0o111 and b"/bin/" in node.origin)
            if not (is_loaded or node.content or node.is_software) and node.status:
                self._layer.record.depend(node.origin, node.status, Dependence.CONTENT)
                self._layer.record.still_open.add(node.origin)
                self._layer.record.has_open_data |= kinds.is_data(node.origin)

    def _expire(self, names: Mapping[tuple[ViewNode, bytes], ViewNode], replaced: set[ViewNode], folder: bytes) -> None:
        """Make the next task look up every name, which shows what it uses."""
        can_expire = self._connection.can_expire
        for (parent, name), node in names.items():
            # Older kernels can only drop a name. For the working directory or one above it, that would break `getcwd`.
            if can_expire or not (node.is_folder and is_within(folder, node.origin)):
                self._connection.expire_name(parent.number, name, drop=node in replaced or not can_expire)

    @contextlib.contextmanager
    def keep_leftovers(self, job: str) -> Iterator[None]:
        """Surrounds a run, so that its job can find its new files if this process is killed."""
        self._names.job = job
        yield
        self._names.job = ""

    # --- within a request ------------------------------------------------------------------------------------------

    def _note_name(self, node: ViewNode, path: bytes) -> None:
        """Record the path of a written file, so that it can be recovered if this process is killed."""
        if node.content is not None:
            # A file with missing bytes is never recovered. The caller has what is whole of a live one.
            missing = node.content.inherited or int(self._has_live_path(node))
            is_append = 0 < node.appenders == node.writers and node.origin in (b"", path)
            start = node.content.appended_from if is_append and not self._has_live_path(node) else None
            self._names.add(node.content.file, self._layer.record.observed.shorten(path), node.mode, missing, start)

    def _note_completion(self, closed: ViewNode | None) -> None:
        """Commit the finished changes of a training, whose ranks wait for each other's files."""
        if self._writes_through and self._publish is not None:
            unfinished = {node for node, is_written in self._files.list_open() if is_written and node is not closed}
            self._publish(lambda packer: collect_changes(self._layer, packer, unfinished))
            self._layer.reset(has_processes=True)

    def _take_notice(self, notice: TaskNotice) -> None:
        """This runs without the lock, since the program that has caused the notice may be making a request here too."""
        if notice.fault is None:
            self._layer.record.note_locker()
        else:
            self._note_fault(notice.fault)

    def _note_error(self, error: Exception) -> None:
        if not isinstance(error, ViewFaultError):
            traceback.print_exception(error)
            error = ViewFaultError(ViewFaultKind.UNSUPPORTED, f"met an error in its view ({error!r})")
        self._note_fault(error.fault)

    def _note_fault(self, fault: ViewFault) -> None:
        self.fail(fault)
        if not self._layer.record.observed.has_connected:
            self.on_fault()


def _resolve_parents(path: bytes, read_link: Callable[[bytes], bytes]) -> bytes:
    """Follow the links in the parents of an absolute path."""
    *waiting, last = path.strip(b"/").split(b"/")
    resolved, links = b"/", 0
    while waiting:
        following = os.path.normpath(os.path.join(resolved, waiting.pop(0)))
        if (target := read_link(following)) and (links := links + 1) <= _LINKS_MAX:
            waiting[:0] = filter(None, target.split(b"/"))
            resolved = b"/" if target.startswith(b"/") else resolved
        else:
            resolved = following
    return join_path(resolved, last)
