"""Serves the view in which a worker process or a template runs the caller's own Python.

The process that the pool has started is a launcher at first. This one stays outside, to serve the view until it is
unmounted, and to obey `pycall.worker.viewed_calls` or the template:

    ("begin", folder, job)                              -> ("begun", whether the view notices connections)
    ("connect",)                                        -> ("checked", whether the call may run); see `HOLDS_SOCKET`
    ("write-through", whether)                          -> ("switched",)
    ("list-read",)                                      -> ("read", the files that the call has read so far)
    ("report", an encoded CallReport)                   -> ("reported",)
    ("discard",)                                        -> ("discarded", an encoded fault or None)
    ("finish", CallEnd as a tuple)                      -> ("finished", an encoded fault or None, CallStamps, whether
                                                            the call waits in the `CommitQueue`, whether it connected)
    ("batch", the words of its calls by position)       -> ("noted",)
    ("commit",)                                         -> ("committed", each encoded fault by position)
"""

import contextlib
import mmap
import os
import socket
import sys
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn

import msgspec

import meshwit

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.files.debug_log import DEBUG_VARIABLE
from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM
from meshwit.system.mounting import launcher
from meshwit.system.mounting.device_paths import DevicePaths, list_device_paths
from meshwit.system.mounting.forked_launcher import DEVICE_ROOT
from meshwit.system.mounting.launcher_client import LauncherLink
from meshwit.workspace.ahead.run_traces import RUN_ENDED
from meshwit.workspace.credentials import list_stores, locate_own_store, map_local_paths
from meshwit.workspace.entries import ContentPacker, Entries
from meshwit.workspace.file_view.batches.commit_queue import CommitQueue
from meshwit.workspace.file_view.batches.slot_batch import SINGLE_AFTER_CONFLICT
from meshwit.workspace.file_view.batches.task_words import Words
from meshwit.workspace.file_view.call_protocol import (
    CHANNEL_VARIABLE,
    HOLDS_SOCKET,
    NEEDS_COMMIT,
    TEMPLATE,
    TRACED_CALLS,
    CallEnd,
    ViewedPython,
    ViewOrder,
)
from meshwit.workspace.file_view.caller_files import CallerFiles, FileSource
from meshwit.workspace.file_view.connections.route import CallerRoute
from meshwit.workspace.file_view.live.publisher import LiveRoute
from meshwit.workspace.file_view.mounted_view import MountedView, TaskOutcome, ViewShape, find_exempt, find_libraries
from meshwit.workspace.file_view.named_maps.viewed_stamps import ViewedStamps
from meshwit.workspace.file_view.queries import CommitChanges, DescribeCaller, ReportReads, ViewFaultError
from meshwit.workspace.file_view.remote_files import PeerLink, RemoteFiles, send_quietly
from meshwit.workspace.file_view.software.link import SoftwareLink, find_shareable
from meshwit.workspace.file_view.software.messages import BeginTask
from meshwit.workspace.file_view.traced_files import TracedFiles
from meshwit.workspace.live_paths import LivePaths
from meshwit.workspace.observations import ListingUse, TaskObservations, ViewFault, ViewFaultKind
from meshwit.workspace.path_kinds import NO_ROOTS
from meshwit.workspace.paths import display_path, is_bytecode
from meshwit.workspace.transient_contents import TransientPacker, discard_transient, list_parts

_blob_store = lazy_module("meshwit.files.blob_store")

REPORTED_CALLS: Final = 2
_SERVERS_MAX: Final = 256
"""The addresses that are remembered. One prevents reuse; the others only show whether any is the caller's."""
_MODULES: Final = b"/.meshwit-worker"
"""Holds this device's meshwit, which the worker process must share with its pool."""


class _CallServer:
    """Owns the view of one worker process, and commits what each of its calls has done."""

    def __init__(self, python: ViewedPython, worker: int, link: LauncherLink, flag: mmap.mmap) -> None:
        self._python, self._worker, self._flag = python, worker, flag
        self._link, self._calls = PeerLink(python.access), 0
        self._store = _blob_store.BlobStore(Path(python.blobs))
        caller = python.caller
        profile = self._link.ask(DescribeCaller()).caller
        assert profile is not None
        self._roots = profile.roots
        self.paths = _list_paths(python)
        if not python.is_home:
            self.paths = self.paths._replace(generated=profile.account_files)
        shape = ViewShape(
            python.device,
            caller.user,
            caller.group,
            self.paths,
            find_exempt(caller.folder),
            libraries=find_libraries(caller.folder, profile.roots),
            has_live_paths=bool(python.live_paths),
            binds_libraries=python.is_home and not python.trace,  # they need to be observed only to be sent ahead
            shared_software=find_shareable(caller.folder, profile.roots) if python.shares_software else frozenset(),
        )
        software = SoftwareLink(self._describe_task(python.job), worker) if shape.shared_software else None
        source = self._source = _choose_source(python, self._link)
        self._queue, self._single_calls = CommitQueue(self._link.ask), 0
        self._remote = source if isinstance(source, RemoteFiles) else None
        self._may_group = not (python.is_training or python.live_paths)
        self._is_in_batch = False
        if self._remote is not None:
            self._remote.commit_earlier = self._queue.commit
        self._stamps = ViewedStamps(source, profile.roots or NO_ROOTS) if python.traces_inputs else None
        self._servers: set[str] = set()
        publish = self._publish if python.is_training else None
        self.view = MountedView(link, shape, source, Path(python.scratch), caller.folder, publish, software)
        if self.view.live:
            live = LivePaths(python.live_paths)
            send, report = partial(self._link.send_live, live, worker), partial(self._link.report_partial, live, worker)
            self.view.live.route = LiveRoute(live, self._store, send, report_partial=report)
        # A process can have only one interceptor, and the forks of a template need theirs.
        if not (python.is_training or python.is_template):
            self.view.intercept_calls(worker)
            # A call that uses the shared memory of the caller's device must leave the view there too, since the view
            # would not see what it reads.
            self.view.guard_shared_memory()
        if (guard := self.view.guard) is not None:
            guard.route = CallerRoute(self._link, self._store, worker, is_remote=not python.is_home)
            guard.route.before_commit, guard.on_connect = self._queue.commit, self._note_server
        self.view.on_use = self._raise_flag
        self._raise_flag()

    def _describe_task(self, job: str) -> BeginTask:
        return BeginTask(job, access=self._python.access, is_followed=not self._python.is_template)

    def _raise_flag(self) -> None:
        """Have the running call validated. The worker process reads this byte, so other calls save a round trip."""
        self._flag[0] |= NEEDS_COMMIT

    def _note_server(self, host: str) -> None:
        if host and self._python.traces_inputs and len(self._servers) < _SERVERS_MAX:
            self._servers.add(host)
        self._flag[0] = NEEDS_COMMIT | HOLDS_SOCKET

    def _check_held_socket(self) -> bool:
        """Before a call: let it count as connected if its process has a connection. Returns whether it may run."""
        guard = self.view.guard
        assert guard is not None
        guard.disown()
        if not guard.holds_connection():
            self._flag[0] &= ~HOLDS_SOCKET
            return True
        self._raise_flag()
        return guard.check()

    def handle_command(self, message: tuple[Any, ...]) -> tuple[Any, ...]:
        match message:
            case ("begin", bytes(folder), job):
                if self.view.software and (fault := self.view.software.begin(self._describe_task(job))):
                    self.view.fail(fault)
                try:
                    self.view.begin(folder, job, self._roots)
                except ViewFaultError as error:
                    self.view.fail(error.fault)
                return "begun", self.view.guard is not None
            case ("connect",):
                return "checked", self._check_held_socket()
            case ("write-through", bool(writes_through)):
                self.view.set_write_through(writes_through=writes_through)
                return ("switched",)
            case ("report", bytes(line)):
                self._report(line)
                return ("reported",)
            case ("list-read",):
                return "read", self.view.list_read()
            case ("discard",):
                fault = self._discard()
                return "discarded", fault and _encode_fault(fault)
            case ("batch", dict(words)):
                self._begin_batch(words)
                return ("noted",)
            case ("commit",):
                faults = self._queue.take_faults()
                for discarded in faults.values():
                    self._note_discard(discarded)
                return "committed", {position: _encode_fault(fault) for position, fault in faults.items()}
        end = CallEnd(*message[1])
        if self.view.guard is not None:
            end = end._replace(has_connected=self.view.guard.has_connected)
        fault, stamps, is_queued = self._finish(end)
        if fault:
            self._note_discard(fault)
        return "finished", fault and _encode_fault(fault), stamps, is_queued, end.has_connected

    def _begin_batch(self, words: dict[int, Words]) -> None:
        if self._remote is not None:
            self._is_in_batch = bool(words) and self._may_group and self._single_calls <= 0
            with self.view.pause_requests():
                self._remote.begin_batch(words if self._is_in_batch else {})

    def _note_discard(self, fault: ViewFault) -> None:
        if fault.kind is ViewFaultKind.CHANGED:
            self._single_calls = SINGLE_AFTER_CONFLICT
        if self._servers:  # the process may keep a response for its next call
            self._raise_flag()

    def _discard(self) -> ViewFault | None:
        """End what a template has done. Return the reason if its forks, which have other views, would miss anything."""
        outcome = self.view.finish(ContentPacker(self._store), has_processes=True)
        send_quietly(self._link, ReportReads(outcome.read_blocks))
        if self.view.software and (lost := self.view.software.fault):  # no import is to blame for that
            return ViewFault(ViewFaultKind.SERVING, lost.detail)
        if written := [path for path in outcome.changes if not is_bytecode(path)]:
            return ViewFault(ViewFaultKind.SPECIAL, f"writes {display_path(min(written))}")
        return outcome.observations.fault

    def _report(self, line: bytes) -> None:
        for path, data in ((self._python.trace, RUN_ENDED), (self._python.report, line)):
            with contextlib.suppress(OSError), open(path, "ab", 0) as file:  # only the caller's device has these
                file.write(data)

    def _finish(self, end: CallEnd) -> tuple[ViewFault | None, bytes, bool]:
        """End a call. Return the reason if it does not count, any encoded `CallStamps`, and whether it is queued."""
        began = min(end.began, (self._remote and self._remote.examined_at) or end.began)
        self._single_calls -= 1
        if self.view.live:
            self.view.live.finish(has_succeeded=not (end.has_raised or end.is_abandoned), has_processes=True)
        # This precedes `finish`, which raises the flag again if the next call inherits open files.
        self._flag[0] &= ~NEEDS_COMMIT
        if end.has_connected:  # nothing repeats it
            end = end._replace(has_raised=end.has_raised or end.is_abandoned, is_abandoned=False)
        # The changes of a named map may be logged for delivery, which needs persistent blobs.
        is_transient = self._may_group and not self._python.traces_inputs
        packer = (TransientPacker if is_transient else ContentPacker)(self._store)
        outcome = self.view.finish(packer, has_processes=True)
        changes, observed = outcome.changes, outcome.observations
        observed.has_connected = end.has_connected
        self._calls += 1
        if isinstance(self._source, TracedFiles):
            self._source.is_tracing = self._calls < TRACED_CALLS
        if self._calls <= REPORTED_CALLS:
            send_quietly(self._link, ReportReads(outcome.read_blocks))
        if (observed.fault and not end.has_connected) or (changes and end.is_abandoned):
            discard_transient(changes, self._store)
            detail = f"wrote {display_path(min(changes, default=b''))}, and then failed"
            return observed.fault or ViewFault(ViewFaultKind.SPECIAL, detail), b"", False
        # The view can only infer why a folder was listed, whereas the worker process knows.
        for path in map(os.fsencode, end.import_folders):
            if (listing := observed.listings.get(path)) and listing.use is ListingUse.SEARCH:
                listing.use, listing.names = ListingUse.IMPORT, b""
        observed.shared_folders += [
            path for path, lookups in end.shared_folders.items() if outcome.lookups_before_mkdir.get(path, 0) <= lookups
        ]
        stamps = self._encode_stamps(outcome, end)
        locked = [path for path in end.locked if path in observed.paths]  # and so not the device's own
        # `tempfile` names its files in this way.
        lock_names = (path for path in outcome.transient if not os.path.basename(path).startswith(b"tmp"))
        query = CommitChanges(
            changes,
            observed,
            process=self._worker,
            has_raised=end.has_raised,
            locked=locked,
            patched=outcome.patched,
            possible_lock=next(lock_names, b""),
            seconds=0.0 if outcome.has_open_data else time.monotonic() - began,
            parts=list_parts(changes),
            result=end.result if changes else b"",
        )
        if self._remote is not None and self._is_in_batch:
            with self.view.pause_requests():
                self._remote.learn(end.position, observed, outcome.read_blocks)
                self._remote.expect_changes(map(observed.lengthen, changes))
                # The results of a named map are a chain, from which a late discard would remove a link.
                if not (end.is_abandoned or self._python.traces_inputs) and self._queue.offer(end.position, query):
                    return None, stamps, True
                return self._commit(query), stamps, False
        return self._commit(query), stamps, False

    def _commit(self, query: CommitChanges) -> ViewFault | None:
        self._queue.commit()  # the calls of a process take effect in their order
        try:
            self._link.ask(query)
        except ViewFaultError as error:
            return error.fault
        finally:
            discard_transient(query.changes, self._store)
        return None

    def _encode_stamps(self, outcome: TaskOutcome, end: CallEnd) -> bytes:
        if self._stamps is None:
            return b""
        stamps = self._stamps.describe(outcome, end.searched)
        stamps.servers = sorted(self._servers) if self.view.guard else None
        return msgspec.msgpack.encode(stamps)

    def _publish(self, collect: Callable[[ContentPacker], Entries]) -> None:
        if changes := collect(ContentPacker(self._store)):
            self._link.ask(CommitChanges(changes, TaskObservations(), self._worker, is_interim=True))


def _encode_fault(fault: ViewFault) -> bytes:
    return msgspec.msgpack.encode(fault.as_discard())


def _choose_source(python: ViewedPython, link: PeerLink) -> FileSource:
    if not python.is_home:
        return RemoteFiles(python.device, link)
    return TracedFiles(python.trace) if python.trace else CallerFiles()


def _list_paths(python: ViewedPython) -> DevicePaths:
    own = map(os.fsencode, filter(None, (python.blobs, python.scratch, python.pool_folder)))
    user = python.caller.user
    sources = {_MODULES + b"/meshwit": os.fsencode(next(iter(meshwit.__path__)))}
    if python.is_template:
        sources[DEVICE_ROOT] = b"/"
    if python.is_training:  # it cannot move to the caller's device for a credential, so it gets this device's
        sources |= {path: locate_own_store(name) for path, name in list_stores(python.variables, user).items()}
    sources |= map_local_paths(python.local_paths, python.variables, user)
    return list_device_paths(user, is_home=python.is_home).including(own).replacing(sources)


def serve_view(descriptors: Sequence[int]) -> NoReturn:
    """The entry of the server; see `ProcessSources.start_viewed`."""
    order_file, flag, errors, for_launcher, for_worker = descriptors
    SYSTEM.name_process("meshwit-view")
    os.dup2(errors, 2)
    with open(order_file, "rb") as file:
        order = msgspec.msgpack.decode(file.read(), type=ViewOrder)
    _serve(order, socket.socket(fileno=for_launcher), socket.socket(fileno=for_worker), flag)


def _serve(order: ViewOrder, for_launcher: socket.socket, for_worker: socket.socket, flag: int) -> NoReturn:
    link = LauncherLink(for_launcher, device_root=b"" if order.inherited else DEVICE_ROOT)
    server = _CallServer(order.python, order.worker, link, mmap.mmap(flag, 1))
    with contextlib.closing(server.view):
        folder = Path(os.fsdecode(order.python.caller.folder))
        if order.inherited:
            _start_python(order.python, order.inherited, link, server.paths, folder)
        else:
            link.resume(folder)
        threading.Thread(target=_serve_commands, args=(server, for_worker), daemon=True).start()
        server.view.await_unmount()
    os._exit(0)


def _start_python(
    python: ViewedPython, inherited: tuple[int, int, int], link: LauncherLink, paths: DevicePaths, folder: Path
) -> None:
    argument, channel, flag = inherited
    search_path = os.pathsep.join(filter(None, (os.fsdecode(_MODULES), python.variables.get("PYTHONPATH"))))
    variables = paths.add_drivers(python.variables) | {"PYTHONPATH": search_path, CHANNEL_VARIABLE: f"{channel},{flag}"}
    variables.pop(DEBUG_VARIABLE, None)  # in the view, the log would be the caller's
    role = [TEMPLATE] if python.is_template else []
    command = [python.caller.python, "-P", "-m", "meshwit.peer.exec.worker_main", *role, str(argument)]
    link.replace_launcher(command, folder, variables)


def _serve_commands(server: _CallServer, channel: socket.socket) -> None:
    with channel, contextlib.suppress(ConnectionError):
        while True:
            launcher.send_message(channel, server.handle_command(launcher.receive_message(channel)[0]))
