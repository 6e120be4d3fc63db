"""The process that keeps the software mounts of a device. A fork server starts it when the first view asks."""

import contextlib
import os
import select
import socket
import sys
import threading
import time
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.workspace.file_view.queries import SharingFaultError, ViewFaultError
from meshwit.workspace.file_view.software.messages import (
    BeginTask,
    JoinMount,
    SharedFolders,
    SoftwareShape,
    receive,
    send,
)
from meshwit.workspace.file_view.software.mount import SharingView, SoftwareMount

IDLE_S: Final = 600.0
"""A mount that no view has had for this long ends. The blocks stay in the device's cache."""


class SoftwareKeeper:
    """Gives each view that connects the mount for its shape."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._mounts: dict[SoftwareShape, SoftwareMount] = {}

    def serve(self, door: socket.socket) -> None:
        """Accept the sockets that views send through the door, until no process has its other end."""
        while True:
            if select.select([door], [], [], IDLE_S / 10)[0]:
                data, descriptors, _, _ = socket.recv_fds(door, 1, 2)
                if not data:
                    break
                ends = [socket.socket(fileno=descriptor) for descriptor in descriptors]
                threading.Thread(target=self._serve_view, args=ends, name="meshwit-keeper", daemon=True).start()
            self._close_unused(time.monotonic() - IDLE_S)
        self._close_unused(time.monotonic())

    def _close_unused(self, before: float) -> None:
        with self._lock:
            for shape, mount in list(self._mounts.items()):
                if not mount.views and mount.used_at <= before:
                    self._mounts.pop(shape).close()

    def _find_mount(self, request: JoinMount) -> SoftwareMount:
        with self._lock:
            if (mount := self._mounts.get(request.shape)) and mount.fault:
                self._mounts.pop(request.shape).close()
            if request.shape not in self._mounts:
                self._mounts[request.shape] = SoftwareMount(request)
            self._mounts[request.shape].used_at = time.monotonic()
            return self._mounts[request.shape]

    def _serve_view(self, requests: socket.socket, notices: socket.socket) -> None:
        """After any OSError, the view finds its sockets closed, and does without the mount."""
        with requests, notices, contextlib.suppress(OSError, ViewFaultError), contextlib.ExitStack() as stack:
            request = receive(requests)[0]
            assert isinstance(request, JoinMount)
            mount, view = self._find_mount(request), SharingView(request, notices)
            stack.callback(mount.leave, view)
            _send_folders(requests, mount, _begin(mount, view, request.task))
            while True:
                message = receive(requests)[0]
                send(requests, _begin(mount, view, message) if isinstance(message, BeginTask) else mount.finish(view))


def _begin(mount: SoftwareMount, view: SharingView, task: BeginTask) -> SharedFolders:
    try:
        return SharedFolders(mount.begin(view, task), server=mount.server.native_id or 0)
    except ViewFaultError as error:
        return SharedFolders(fault=error.fault)
    except OSError as reason:
        return SharedFolders(fault=SharingFaultError(f"could not check its software ({reason})").fault)


def _send_folders(requests: socket.socket, mount: SoftwareMount, shared: SharedFolders) -> None:
    with contextlib.ExitStack() as stack:
        clones = []
        for folder in shared.folders:
            clones.append(mount.clone(folder))
            stack.callback(os.close, clones[-1])
        send(requests, shared, clones)
