"""Commits a task that goes on running, and then shows it the caller's current files."""

import contextlib
import os
import stat
import sys
import threading
import time
from collections.abc import Callable, Collection, Set
from typing import TYPE_CHECKING, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.mounting import launcher
from meshwit.system.mounting.fuse import FuseConnection
from meshwit.workspace.entries import ABSENT_ENTRY, ContentPacker, Entries, EntryKind, PathEntry
from meshwit.workspace.file_view.connections.route import CallerRoute
from meshwit.workspace.file_view.filesystem import Renewal, ViewFilesystem
from meshwit.workspace.file_view.layer_changes import collect_changes
from meshwit.workspace.file_view.nodes import ViewNode
from meshwit.workspace.file_view.queries import CommitChanges, CommitStage, ViewFaultError
from meshwit.workspace.file_view.write_layer import WriteLayer
from meshwit.workspace.observations import Dependence, ViewFaultKind
from meshwit.workspace.path_kinds import PathKind, name_database


class ViewParts(NamedTuple):
    """The parts of a `MountedView`.

    Attributes:
        lock: keeps the kernel's requests waiting.
        expire_names: makes the kernel look up names again, and drop those of these nodes. It needs the lock free.
    """

    layer: WriteLayer
    files: ViewFilesystem
    connection: FuseConnection
    lock: threading.Lock
    expire_names: Callable[[set[ViewNode]], None]


class Coordination(NamedTuple):
    """The data through which a task may be coordinating with others, by absolute paths; see `ConnectionClaim`."""

    shared: list[bytes]
    folders: list[bytes]


class TaskSyncs:
    """Methods raise ViewFaultError, and need the view's lock to be free.

    Args:
        process: one that is in the view.
    """

    def __init__(self, view: ViewParts, process: int) -> None:
        self._layer, self._files, self._connection, self._lock, self._expire_names = view
        self._root = b"/proc/%d/root" % process

    def is_data_file(self, path: bytes) -> bool:
        """Whether the task has a file or folder at a path, which it shares with other tasks as data."""
        with self._lock:
            layer, node = self._layer, self._layer.find_known(path) or self._layer.held.get(path)
            if node is None or node.is_system or node.is_mounted or layer.record.observed.is_live(path):
                return False
            return layer.record.classify(path) is PathKind.DATA

    def has_changed(self, path: bytes) -> bool:
        """Whether the task has written to a file, or to its database's journal, since the last commit."""
        with self._lock:
            nodes = (node for changed, node in self._layer.walk() if name_database(changed) == path)
            return any(_is_rewritten(node) and node.size and not node.name.endswith(b"-shm") for node in nodes)

    def is_new(self, path: bytes) -> bool:
        """Whether the task has made what is at a path, so that the caller may lack it."""
        with self._lock:
            return (node := self._layer.find_known(path)) is not None and not node.origin

    def is_current(self, path: bytes) -> bool:
        """Whether the task has the caller's version of a file."""
        with self._lock:
            node, now = self._layer.find_known(path), self._layer.source.status(path, is_fresh=True)
            if node is None or node.status is None or now is None:
                return node is not None and node.status is None and not (now and now.size)
            return now.version == node.status.version

    def find_coordination(self) -> Coordination:
        """Look at what the task has changed so far."""
        with self._lock:
            record, found = self._layer.record, Coordination([], [])
            for path, node in self._layer.walk():
                seen = record.observed.paths.get(path)
                is_update = seen and seen.status and seen.dependence is Dependence.CONTENT and _is_rewritten(node)
                if (is_update or path in record.exclusive_names) and self._is_data(path):
                    found.shared.append(path)
                elif node.is_folder and not node.origin and path not in record.observed.shared_folders:
                    found.folders.append(path)
            return found

    def _is_data(self, path: bytes) -> bool:
        record = self._layer.record
        return record.classify(path) is PathKind.DATA and not record.observed.is_live(path)

    def check(self, route: CallerRoute) -> None:
        """Raise if another task has changed what this one has read."""
        with self._lock:
            observed = self._layer.record.observed
            changes: Entries = {observed.shorten(path): ABSENT_ENTRY for path in self._layer.vacated}
            changes |= {observed.shorten(path): _outline(node) for path, node in self._layer.walk()}
            route.commit(self._describe(changes, CommitStage.CHECK))

    def sync(self, route: CallerRoute, *, held: Collection[bytes], unfinished: Set[bytes]) -> None:
        """Apply the task's changes so far.

        Args:
            held: see `CommitChanges`.
            unfinished: paths whose files stay private if they are open for writing, other than to append.
        """
        self._flush()
        with self._lock:
            layer, record = self._layer, self._layer.record
            opened = self._files.list_open()
            kept = {
                node for node, is_written in opened if is_written and node.links and layer.locate(node) in unfinished
            }
            kept |= {node for path, node in layer.walk() if not node.is_folder and record.observed.is_live(path)}
            try:
                changes = collect_changes(layer, ContentPacker(route.store), kept)
            except OSError as reason:
                raise ViewFaultError(ViewFaultKind.SERVING, f"could not store its files: {reason.strerror}") from None
            try:
                if changes:
                    route.commit(self._describe(changes, CommitStage.SYNC, held))
            finally:  # even a commit that fails keeps the files of a connected task, which must not be sent again
                record.observed.has_synced |= bool(changes)
                replaced = self._start_anew(kept, {node for node, _ in opened if node.content and node.links} - kept)
        self._expire_names(replaced)

    def _describe(self, changes: Entries, stage: CommitStage, held: Collection[bytes] = ()) -> CommitChanges:
        record = self._layer.record
        seconds = 0.0 if record.has_open_data else (time.time_ns() - record.began_ns) / 1e9
        return CommitChanges(changes, record.observed, process=0, seconds=seconds, stage=stage, held=list(held))

    def _start_anew(self, kept: Set[ViewNode], still_open: Set[ViewNode]) -> set[ViewNode]:
        layer = self._layer
        paths = {node: layer.locate(node) for node in (*kept, *still_open)}
        replaced = set(layer.reset_except(kept))
        layer.record.begin_anew({paths[node] for node in kept})
        for node in still_open:
            if (status := layer.source.status(paths[node], is_fresh=True)) and stat.S_ISREG(status.mode):
                layer.rebase(node, paths[node], status)
                replaced.discard(node)
        return replaced

    def renew(self, path: bytes, link: bytes) -> bool:
        """Let an open file show the caller's version. Returns whether that is another one than it has shown.

        A view that buffers writes owns the sizes of its files, and only a truncation changes what the kernel has.

        Args:
            link: leads to that file, in `/proc`.
        """
        with self._lock:
            if (status := self._layer.source.status(path, is_fresh=True)) is None or not stat.S_ISREG(status.mode):
                return False
            renewal = self._files.renewal = Renewal(threading.get_native_id(), path, status)
        with contextlib.suppress(OSError):  # the task has closed it
            os.truncate(link, status.size)
        self._files.renewal = None
        if renewal.node is not None:
            self._connection.expire_attributes(renewal.node.number, with_listing=True)
            self._expire_names(set())
        return renewal.has_changed

    def _flush(self) -> None:
        """Have the kernel send the writes that it has buffered."""
        with contextlib.suppress(OSError):  # the task has ended, and so has closed its files
            root = open_descriptor(self._root, os.O_RDONLY | os.O_DIRECTORY)
            try:
                launcher.sync_mount(root)
            finally:
                os.close(root)


def _is_rewritten(node: ViewNode) -> bool:
    """Whether a file has changes that cannot be merged with those of other tasks."""
    return node.content is not None and node.content.appended_from is None and node.content.is_pending


def _outline(node: ViewNode) -> PathEntry:
    if node.is_folder:
        return PathEntry(EntryKind.FOLDER)
    is_append = node.content is not None and node.content.appended_from is not None
    return PathEntry(EntryKind.APPENDED if is_append else EntryKind.FILE)
