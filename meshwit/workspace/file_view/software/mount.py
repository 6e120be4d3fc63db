"""One caller's software mount, and the views that use it."""

import contextlib
import os
import socket
import sys
import threading
import time
import traceback
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.system.mounting.fuse import FuseConnection
from meshwit.system.mounting.launcher_client import LauncherLink
from meshwit.system.mounting.request_log import log_requests
from meshwit.workspace.file_view.caller_files import CallerFiles
from meshwit.workspace.file_view.nodes import ViewNode
from meshwit.workspace.file_view.queries import ReportReads, SharingFaultError, ViewFaultError
from meshwit.workspace.file_view.remote_files import PeerLink, RemoteFiles, send_quietly
from meshwit.workspace.file_view.software.filesystem import SoftwareFilesystem, SpoiledPagesError
from meshwit.workspace.file_view.software.messages import (
    MOUNT_LOST,
    SOFTWARE_CURRENT_S,
    BeginTask,
    JoinMount,
    SoftwareUse,
    TaskNotice,
    receive,
    send,
)
from meshwit.workspace.file_view.stalls import TaskWaits
from meshwit.workspace.interrupted_runs import make_private_folder
from meshwit.workspace.observations import ViewFault, ViewFaultKind
from meshwit.workspace.paths import remove_tree

NOTICE_S: Final = 10.0
"""The wait for a view to confirm a notice. A stopped process must not hold up the other slots for longer."""
_JOBS_MAX: Final = 256


class SharingView:
    """The view of one slot, as a mount knows it. Raises OSError if its process has ended.

    Attributes:
        began, waits: of its current task; see `RemoteFiles`.
        is_active: it has begun a task or made a request since it last finished one.
    """

    def __init__(self, request: JoinMount, notices: socket.socket) -> None:
        self.folders, self.namespace = request.folders, _identify_namespace(request.process)
        self.task, self.link = request.task, None if request.task.access is None else PeerLink(request.task.access)
        self.began, self.waits = 0.0, TaskWaits()
        self.is_active = True
        self.bytecode: list[ViewNode] = []
        self._notices = notices
        notices.settimeout(NOTICE_S)

    def begin(self, task: BeginTask) -> None:
        """Start the accounts of a task."""
        if self.link is not None and task.access is not None and task.access != self.link.access:
            self.link.close()
            self.link = PeerLink(task.access)
        self.task, self.is_active = task, True
        self.began, self.waits = time.monotonic(), TaskWaits(task.process)

    def notify(self, notice: TaskNotice) -> None:
        """Return once a notice has taken effect."""
        with contextlib.suppress(OSError):  # its process has ended, and so has its attempt
            send(self._notices, notice)
            receive(self._notices)

    def close(self) -> None:
        """Close its connection to the peer."""
        if self.link is not None:
            self.link.close()


class SoftwareMount:
    """Owns a mount and the thread that serves it. Thread-safe. Methods raise OSError and ViewFaultError.

    Attributes:
        views: those that have joined, the latest to begin a task last.
        fault: why no further task can use it.
        used_at: when the last view left, by the monotonic clock.
    """

    def __init__(self, request: JoinMount) -> None:
        shape, access = request.shape, request.task.access
        self.views: dict[int, SharingView] = {}
        self.fault: ViewFault | None = None
        self.used_at = time.monotonic()
        self._stalled_s = 0.0
        self._source = (
            CallerFiles() if access is None else RemoteFiles(shape.device, PeerLink(access), has_software=True)
        )
        self._lock = threading.Lock()
        """Held during each request of the kernel."""
        self._holder_lock = threading.Lock()
        """Held while waiting for the kernel, which may first need answers, and so `_lock`."""
        self._checked_at: dict[tuple[str, int], float] = {}
        self._changing_jobs: set[str] = set()
        self._requester: SharingView | None = None
        self._served: SharingView | None = None
        self._private = make_private_folder(Path(os.fsdecode(request.scratch)))
        with contextlib.ExitStack() as stack:
            stack.callback(remove_tree, self._private)
            (self._private / "mount").mkdir()
            self._holder = stack.enter_context(contextlib.closing(LauncherLink.start()))
            device = self._holder.mount(shape.user, shape.group, self._private / "mount", checks_modes=True)
            stack.pop_all()
        self._files = SoftwareFilesystem(self._source, shape, self._private, self)
        if IS_DEBUGGING:
            log_requests(self._files, self._files.locate, lambda text, *parts: log_debug(f"software: {text}", *parts))
        owner = shape.user, shape.group
        self._connection = FuseConnection(device, self._files, owner, _RequestScope(self), self._note_error)
        self.server = threading.Thread(target=self._serve, args=(device,), name="meshwit-software", daemon=True)
        self.server.start()

    def _serve(self, device: int) -> None:
        try:
            self._connection.serve()
        finally:  # whatever has ended it, no process may keep waiting
            self.fault = self.fault or MOUNT_LOST
            os.close(device)
            remove_tree(self._private)

    def close(self) -> None:
        """End the mount as soon as no view has it any more."""
        with self._holder_lock:
            self._holder.close()

    # --- views -----------------------------------------------------------------------------------------------------

    def begin(self, view: SharingView, task: BeginTask) -> list[bytes]:
        """Bring the mount up to date for a task, and return those of the view's folders that the caller has."""
        with self._holder_lock:
            with self._lock:
                view.begin(task)
                self.views.pop(view.namespace, None)
                self.views[view.namespace] = view
                if self.fault:
                    raise SharingFaultError(self.fault.detail)
            self._check_once(view)
        with self._lock:
            self._work_for(view)
            return [folder for folder in view.folders if self._has_folder(folder)]

    def _has_folder(self, folder: bytes) -> bool:
        try:
            return self._files.has_folder(folder)
        except OSError:
            return False

    def _check_once(self, view: SharingView) -> None:
        key, now = (view.task.job, view.task.snapshot), time.monotonic()
        is_recent = key in self._checked_at and now - self._checked_at[key] < SOFTWARE_CURRENT_S
        if is_recent and view.task.job not in self._changing_jobs:
            return
        with self._lock:
            self._work_for(view)
            if isinstance(self._source, RemoteFiles):
                self._source.begin_job()
            self._source.begin_task()
            names, folders = self._files.find_changes()
            if len(self._checked_at) > _JOBS_MAX:
                self._checked_at.clear()
            self._checked_at[key] = now
        for folder, name in names:
            self._connection.expire_name(folder.number, name, drop=not self._connection.can_expire)
        for folder in folders:
            self._connection.expire_attributes(folder.number, with_listing=True)

    def clone(self, folder: bytes) -> int:
        """Return a descriptor of a folder for `LauncherLink.attach`."""
        with self._holder_lock:
            return self._holder.clone(folder)

    def finish(self, view: SharingView) -> SoftwareUse:
        """End the task of a view."""
        with self._lock:
            written, view.bytecode, view.is_active = view.bytecode, [], False
            bytecode = list(filter(None, map(self._files.describe_bytecode, written)))
            unsettled, self._files.unsettled = self._files.unsettled, set()
            blocks = self._files.take_read_blocks()
        if blocks:
            # The caller suggests to other devices what two tasks have read. The second one reads from the kernel here.
            send_quietly(view.link, ReportReads(blocks * 2))
        if unsettled:
            with self._holder_lock:
                self._holder.examine(sorted(unsettled))
        return SoftwareUse(view.waits.stalled_s, bytecode)

    def leave(self, view: SharingView) -> None:
        """Forget a view."""
        with self._lock:
            if self.views.get(view.namespace) is view:
                del self.views[view.namespace]
            self.used_at = time.monotonic()
            view.close()

    # --- within a request ------------------------------------------------------------------------------------------

    def begin_request(self) -> None:
        """Take the lock, and find the task that is waiting."""
        self._lock.acquire()
        try:
            self._requester = self.views.get(_identify_namespace(self._files.thread))
        except OSError:
            self._requester = None
        if self._requester is not None:
            self._requester.is_active = True
        # The peer answers only for a job that is running.
        latest = max(reversed(self.views.values()), key=lambda view: view.is_active, default=None)
        self._work_for(self._requester or latest)

    def end_request(self) -> None:
        """Charge the waiting to all tasks of the job, since they wait for the same pages, and release the lock."""
        source, served = self._source, self._served
        if isinstance(source, RemoteFiles) and served and (waited_s := source.waits.stalled_s - self._stalled_s):
            for view in self.views.values():
                if view.task.job == served.task.job and view.waits is not source.waits:
                    view.waits.stalled_s += waited_s
        self._requester = None
        self._lock.release()

    def _work_for(self, view: SharingView | None) -> None:
        self._served = view
        if isinstance(source := self._source, RemoteFiles) and view and view.link:
            # Only the task that is waiting could be ended by the answer to a report.
            source.link, source.waits = view.link, view.waits if view is self._requester else TaskWaits()
            source.began, self._stalled_s = view.began, source.waits.stalled_s

    def _list_concerned(self) -> Iterable[SharingView]:
        """A program with a mount namespace of its own, such as a sandbox, could belong to any task."""
        busy = [view for view in self.views.values() if view.is_active or view.task.is_followed]
        return [self._requester] if self._requester else busy

    def note_locker(self) -> None:
        """See `Requester`."""
        for view in self._list_concerned():
            view.notify(TaskNotice())

    def note_bytecode(self, node: ViewNode) -> None:
        """See `Requester`."""
        if self._requester is not None and node.name.endswith(b".pyc"):
            self._requester.bytecode.append(node)

    def _note_error(self, error: Exception) -> None:
        if not isinstance(error, ViewFaultError):
            traceback.print_exception(error)
            error = SharingFaultError(f"met an error in the mount of its software ({error!r})")
        if is_persistent := isinstance(error, SpoiledPagesError):
            self.fault = error.fault
        if error.fault.kind is ViewFaultKind.CHANGED:
            self._checked_at.clear()
        for view in self.views.values() if is_persistent else self._list_concerned():
            if error.fault.is_of_sharing:  # its repeat may change what the job's next run needs
                self._changing_jobs.add(view.task.job)
            view.notify(TaskNotice(error.fault, is_persistent))


class _RequestScope:
    """Surrounds each request of the kernel."""

    def __init__(self, mount: SoftwareMount) -> None:
        self._mount = mount

    def __enter__(self) -> None:
        self._mount.begin_request()

    def __exit__(self, *_: object) -> None:
        self._mount.end_request()


def _identify_namespace(process: int) -> int:
    return os.stat(f"/proc/{process}/ns/mnt").st_ino
