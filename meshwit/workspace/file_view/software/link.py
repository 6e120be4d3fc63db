"""A view's end of its connection to the keeper of software mounts."""

import contextlib
import os
import socket
import sys
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.device_paths import SYSTEM_FOLDERS
from meshwit.system.mounting.launcher_client import LauncherLink
from meshwit.workspace.entries import ContentPacker, Entries, EntryKind, PathEntry
from meshwit.workspace.file_view.queries import SharingFaultError, ViewFaultError
from meshwit.workspace.file_view.software.messages import (
    MOUNT_LOST,
    BeginTask,
    FinishTask,
    JoinMount,
    SharedFolders,
    SoftwareShape,
    SoftwareUse,
    TaskNotice,
    receive,
    send,
)
from meshwit.workspace.observations import Observation, TaskObservations, ViewFault
from meshwit.workspace.path_kinds import NO_ROOTS, PathRoots
from meshwit.workspace.paths import display_path, is_within


class NoSharingError(Exception):
    """A view cannot use the software mount. One that shares nothing may still work."""


def find_shareable(folder: bytes, roots: PathRoots | None) -> frozenset[bytes]:
    """Return the outermost folders of a caller's software, except those that contain its job's folder."""
    if SoftwareLink.door is None:
        return frozenset()
    found = [root for root in (*SYSTEM_FOLDERS, *(roots or NO_ROOTS).software) if not is_within(folder, root)]
    return frozenset(root for root in found if not any(root.startswith(other + b"/") for other in found))


class SoftwareLink:
    """Connects one view to the mount of its caller's software.

    Args:
        task: the first one.
        process: the view's launcher.

    Attributes:
        door: reaches the keeper. Only a fork server and its descendants have it.
        folders: those that the view has from the mount.
        server: see `SharedFolders`.
        fault: why no further task can use the view.
        use: that of the last task.
        on_notice: called on another thread, while the program that has caused the notice waits.
    """

    door: ClassVar[socket.socket | None] = None

    def __init__(self, task: BeginTask, process: int) -> None:
        self.folders: list[bytes] = []
        self.server = 0
        self.fault: ViewFault | None = None
        self.use = SoftwareUse()
        self.on_notice: Callable[[TaskNotice], None] = lambda _: None
        self._task, self._process = task, process
        self._requests: socket.socket | None = None
        self._clones: list[int] = []

    def join(self, shape: SoftwareShape, folders: Sequence[bytes], scratch: Path) -> None:
        """Get those of the folders that the caller has. Raises NoSharingError and ViewFaultError."""
        assert self.door is not None
        (self._requests, their_requests), (notices, their_notices) = socket.socketpair(), socket.socketpair()
        threading.Thread(target=self._take_notices, args=(notices,), name="meshwit-notices", daemon=True).start()
        try:
            with their_requests, their_notices:
                socket.send_fds(self.door, [b"!"], [their_requests.fileno(), their_notices.fileno()])
            send(self._requests, JoinMount(shape, list(folders), self._process, os.fsencode(scratch), self._task))
            shared, self._clones = receive(self._requests)
        except OSError as reason:
            raise NoSharingError(reason) from None
        assert isinstance(shared, SharedFolders)
        if shared.fault and shared.fault.is_of_sharing:
            raise NoSharingError(shared.fault.detail)
        if shared.fault:
            raise ViewFaultError(shared.fault.kind, shared.fault.detail, shared.fault.path)
        self.folders, self.server = shared.folders, shared.server

    def attach(self, launcher: LauncherLink) -> None:
        """Put the folders over those of a view that is being served. Raises NoSharingError."""
        try:
            for folder, clone in zip(self.folders, self._clones, strict=True):
                launcher.attach(clone, folder)
        except (OSError, ValueError) as reason:
            raise NoSharingError(reason) from None
        finally:
            self._close_clones()

    def _close_clones(self) -> None:
        while self._clones:
            os.close(self._clones.pop())

    def close(self) -> None:
        """Leave the mount."""
        self.on_notice = lambda _: None
        self._close_clones()
        if self._requests is not None:
            self._requests.close()

    def begin(self, task: BeginTask) -> ViewFault | None:
        """Announce a further task. Returns the reason if it needs a new view."""
        shared = self._request(task)
        if not isinstance(shared, SharedFolders):
            return self.fault
        if not shared.fault and shared.folders != self.folders:
            self.fault = SharingFaultError("began after an environment was made or removed").fault
        return self.fault or shared.fault

    def finish(self) -> None:
        """End a task, and set `use`."""
        use = self._request(FinishTask())
        self.use = use if isinstance(use, SoftwareUse) else SoftwareUse()

    def list_bytecode(self, observed: TaskObservations, packer: ContentPacker) -> Entries:
        """Return the changes that give the caller's environment the bytecode which the last task has compiled."""
        changes = Entries()
        for file in self.use.bytecode:
            if not is_within(file.path, *SYSTEM_FOLDERS):
                if not file.has_folder:
                    observed.paths[folder := os.path.dirname(file.path)] = Observation(None)
                    observed.shared_folders.append(folder)
                    changes[observed.shorten(folder)] = PathEntry(EntryKind.FOLDER, mode=0o755)
                observed.paths[file.path] = Observation(file.replaced)
                content = packer.data(file.content)
                changes[observed.shorten(file.path)] = PathEntry(EntryKind.FILE, content, file.mode & 0o777)
        return changes

    def check_move(self, old: bytes, new: bytes) -> None:
        """Raise ViewFaultError if the kernel would refuse a rename or link only because of the mount."""
        places = [next((folder for folder in self.folders if is_within(path, folder)), b"") for path in (old, new)]
        if places[0] != places[1] or old in self.folders:
            path = new if places[1] else old
            raise SharingFaultError(f"moved or linked {display_path(path)}, which is software", path)

    def _request(self, message: BeginTask | FinishTask) -> object:
        assert self._requests is not None
        try:
            send(self._requests, message)
            return receive(self._requests)[0]
        except OSError:
            self.fault = self.fault or MOUNT_LOST
            return None

    def _take_notices(self, notices: socket.socket) -> None:
        with notices, contextlib.suppress(OSError):
            while isinstance(notice := receive(notices)[0], TaskNotice):
                self.fault = self.fault or (notice.fault if notice.is_persistent else None)
                self.on_notice(notice)
                send(notices, notice)
        self.fault = self.fault or MOUNT_LOST
        self.on_notice(TaskNotice(self.fault, is_persistent=True))
