"""Finds where another process of this device sees other files than this one, as in a container or a chroot.

It compares what each path leads to, and not the namespaces, since many of those show the same files. The source is
`/proc/PID/mountinfo` (see proc(5)), which is readable from within a user namespace too, unlike `/proc/PID/root`.
"""

import contextlib
import glob
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.system import SYSTEM, known_tools
from meshwit.system.mounting.mountinfo import parse_mountinfo

ROOT: Final = b"/"
_EXAMINED_FOLDERS_MAX: Final = 1000
"""A mount with more folders than this is taken to have files too."""


class _Mount(NamedTuple):
    """A line of a mount table. It shows the folder `inner` of a file system, which `source` identifies."""

    number: bytes
    kind: bytes
    source: bytes
    inner: bytes


class _MountTable:
    """The mounts of one process. Raises OSError."""

    def __init__(self, text: bytes) -> None:
        lines = parse_mountinfo(os.fsdecode(text))
        numbers = {line.number for line in lines}
        self._mounts: dict[tuple[bytes, bytes], _Mount] = {}
        for line in lines:
            # Each mount of an overlay has its own device number, but the same layers give the same files.
            source = line.options if line.kind == "overlay" else line.device
            parent = line.parent if line.parent in numbers and line.parent != line.number else ""
            mount = _Mount(*map(os.fsencode, (line.number, line.kind, source, line.inner)))
            self._mounts[os.fsencode(parent), os.fsencode(line.point)] = mount
        self.points = {point for _, point in self._mounts}

    def find_mount(self, path: bytes) -> tuple[_Mount, bytes]:
        """Return the mount that shows a path, and where that is mounted. A later mount can cover earlier ones."""
        found, parts = (_Mount(b"", b"", b"", ROOT), ROOT), path.split(b"/")  # a chroot has no mount for its root
        for point in (b"/".join(parts[:count]) or ROOT for count in range(1, len(parts) + 1)):
            while mount := self._mounts.get((found[0].number, point)):
                found = mount, point
        return found

    def locate(self, path: bytes) -> tuple[bytes, bytes]:
        """Return the file system that a path leads to, and its path there."""
        mount, point = self.find_mount(path)
        return mount.source, os.path.normpath(os.path.join(mount.inner, os.path.relpath(path, point)))


def identify_root() -> str:
    """Return what two processes must share for their mount tables to be comparable; empty except on Linux."""
    if SYSTEM.name != "linux":
        return ""
    status, processes = os.stat(ROOT), ""
    with contextlib.suppress(OSError):
        processes = os.readlink("/proc/self/ns/pid")
    return f"{status.st_dev}:{status.st_ino} {processes}"


def find_other_files(pid: int, root: str, local_paths: Sequence[bytes] = ()) -> bytes:
    """Return a path at which a process sees other files than this one; empty if there is none.

    Args:
        root: its `identify_root`; empty if that is unknown.
        local_paths: it may have its own files there.
    """
    if SYSTEM.name != "linux" or pid == os.getpid():
        return b""
    for theirs, own in zip(root.split(), identify_root().split(), strict=False):
        if theirs != own:  # in another namespace of processes, `pid` would name a stranger
            return ROOT
    try:
        # The tables are read one after the other, so a mount in between would look like a difference.
        first = set(_list_differences(pid, local_paths))
        return min(first.intersection(_list_differences(pid, local_paths)), default=b"") if first else b""
    except OSError, ValueError:
        return b""


def _list_differences(pid: int, local_paths: Sequence[bytes]) -> Iterator[bytes]:
    contents = [Path(f"/proc/{process}/mountinfo").read_bytes() for process in ("self", pid)]
    if contents[0] == contents[1]:
        return
    own, theirs = map(_MountTable, contents)
    if own.locate(folder := os.getcwdb()) != theirs.locate(folder):
        yield max(own.find_mount(folder)[1], theirs.find_mount(folder)[1])
    points, exempt = own.points | theirs.points, tuple(path + b"/" for path in (*_list_device_paths(), *local_paths))
    for point in points:
        if own.locate(point) == theirs.locate(point) or (point + b"/").startswith(exempt):
            continue
        # This is how a sandbox keeps a folder from a service. Its owner wants those files to be out of reach.
        is_withheld = point not in own.points and theirs.find_mount(point)[0].kind == b"tmpfs"
        if not is_withheld and _is_usable(point, points):
            yield point


def _list_device_paths() -> Iterator[bytes]:
    for row in (
        known_tools.KERNEL_INTERFACES,
        known_tools.LOCAL_SERVICES,
        known_tools.NETWORK_SETTINGS,
        known_tools.HARDWARE_SERVICES,
        known_tools.DRIVER_FILES,
        known_tools.SERVICE_MOUNTS,
    ):
        for pattern in row.expand({"UID": str(SYSTEM.owner_ids()[0])}):
            yield from glob.glob(pattern) if b"*" in pattern else [pattern]


def _is_usable(point: bytes, points: set[bytes]) -> bool:
    """Whether this process can find or create a file below a mount point, apart from the further `points` there."""
    if not os.path.isdir(point):
        return os.path.lexists(point)
    for count, (parent, folders, files) in enumerate(os.walk(point)):
        if files or os.access(parent, os.W_OK) or count > _EXAMINED_FOLDERS_MAX:
            return True
        folders[:] = [name for name in folders if os.path.join(parent, name) not in points]
    return False
