"""Sends the live paths of a view to the caller. The task keeps seeing its own versions, in the write layer.

Nothing says whether a file is a log or a checkpoint, so what is done to it decides when it is sent:

- **Appended bytes** are sent at the next tick. They replace nothing.
- **A written file** is sent once its last descriptor is closed. The kernel also closes the files of a dying process,
  so such a file stays unfinished unless its task succeeds. The view answers no request while it sends, which keeps a
  task from getting more than one checkpoint ahead of its caller.
- **Unfinished text**, as in `program > log`, is sent line by line. It gets its own name only if that replaces nothing.
  Otherwise the user is told where it is, since the name still shows the earlier version.
- **A removal** waits for the next finished file, since a program may remove a checkpoint before it writes the next.
"""

import contextlib
import dataclasses
import os
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.blob import BlobSource
from meshwit.system.mounting.waiting_threads import is_failing
from meshwit.workspace.entries import ABSENT_ENTRY, ContentPacker, Entries, EntryKind, PathEntry
from meshwit.workspace.file_view.filesystem import ViewFilesystem
from meshwit.workspace.file_view.layer_changes import describe_attributes, pack_range
from meshwit.workspace.file_view.nodes import ViewNode
from meshwit.workspace.file_view.queries import ViewFaultError, join_path
from meshwit.workspace.file_view.write_layer import WriteLayer
from meshwit.workspace.live_paths import PARTIAL_SUFFIX, LivePaths
from meshwit.workspace.observations import ViewFault, ViewFaultKind
from meshwit.workspace.paths import display_path
from meshwit.workspace.transient_contents import LivePacker

TICK_S: Final = 1.0
"""Logs are sent this often, and text must be unfinished for as long. Each time, the caller waits for its disk."""
RETRY_S: Final = 10.0
"""Ticks pause this long after a failure, such as a full disk. The task goes on, and tries again at its end."""
_CHUNK_BYTES: Final = 1 << 20


class LiveRoute(NamedTuple):
    """Which files of a task are live, and how they reach the caller.

    Attributes:
        send: acts as `LiveCommits.commit`. If it raises, the changes may or may not have been applied.
        count_signals: returns how many signals the caller has sent to the task.
        report_partial: is called with a path once its unfinished text has arrived under another name.
    """

    paths: LivePaths
    store: BlobSource
    send: Callable[[Entries, bytes], object]
    count_signals: Callable[[], int] = lambda: 0
    report_partial: Callable[[bytes], object] = lambda _: None


class _Append(NamedTuple):
    """A message that extends the caller's file by the bytes up to `stop`."""

    id: bytes
    stop: int


@dataclasses.dataclass
class _LiveFile:
    """What the caller has of one node.

    Attributes:
        target, sent: its file at that path ends with the first `sent` bytes. Without a target, it has none of them.
        since, signals: the time and the task's count of signals when the present version was begun.
        is_closed: a descriptor was closed after the last write, although others may be left.
        is_broken: that happened because its writer failed or was interrupted.
        is_replacement: the task has removed an earlier version, which the caller still had when this one was begun.
        unconfirmed: the append after `sent`, if it is unknown whether the caller has applied it.
    """

    node: ViewNode
    target: bytes = b""
    sent: int = 0
    since: float = 0.0
    signals: int = 0
    is_closed: bool = False
    is_broken: bool = False
    is_replacement: bool = False
    unconfirmed: _Append | None = None

    def forget_sent(self) -> None:
        """Have the file sent whole the next time."""
        self.target, self.sent, self.unconfirmed = b"", 0, None

    @property
    def is_log(self) -> bool:
        """Whether the task has done nothing but append to its path."""
        return not self.is_replacement and self.node.content is not None and self.node.content.appended_from is not None

    @property
    def is_finished(self) -> bool:
        """Whether it may replace an earlier version."""
        return not (self.node.writers or self.is_broken)


class LivePublisher:
    """Serves one view. The `note` methods are called within requests, which hold the `lock`.

    Attributes:
        route: that of the running task.
    """

    def __init__(self, layer: WriteLayer, files: ViewFilesystem, lock: threading.Lock) -> None:
        self.route: LiveRoute | None = None
        self._layer, self._filesystem, self._lock = layer, files, lock
        self._files: dict[bytes, _LiveFile] = {}
        self._pending: set[bytes] = set()
        self._removed: set[bytes] = set()
        self._with_partial: set[bytes] = set()
        self._retry_at = 0.0
        self._closed = threading.Event()
        threading.Thread(target=self._tick, name="meshwit-live", daemon=True).start()

    def close(self) -> None:
        """Stop sending logs."""
        self._closed.set()

    def covers(self, path: bytes) -> bool:
        """Return whether an absolute path is live for the running task."""
        return self.route is not None and self.route.paths.covers(path)

    def finish(self, *, has_succeeded: bool, has_processes: bool) -> None:
        """Send what is left at the end of a task. If that fails, the attempt does not count.

        Args:
            has_processes: they outlast the task, and may keep a log open for the next one.
        """
        with self._lock:
            record = self._layer.record
            record.observed.live = self.route.paths if self.route else None
            try:
                self._send_rest(has_succeeded=has_succeeded, has_processes=has_processes)
            except ViewFaultError as error:
                record.fail(error.fault)
            except OSError as reason:
                record.fail(ViewFault(ViewFaultKind.SERVING, f"could not send its live files: {reason.strerror}"))
            for path, file in list(self._files.items()):
                if not (has_processes and file.node.writers):
                    del self._files[path]
                elif file.node.content and file.node.links == 1:
                    file.node.content.is_pending = False  # lets the layer drop it once it is closed
            self._pending = {path for path in self._pending & self._files.keys() if not self._files[path].is_broken}
            self._with_partial &= self._files.keys()
            self._removed.clear()

    # --- requests --------------------------------------------------------------------------------------------------

    def note_change(self, node: ViewNode, offset: int = -1) -> None:
        """Note a write at an offset, or else a change to the size or the attributes."""
        if (path := self._track(node)) is None:
            return
        file = self._files[path]
        # What the caller has may no longer be the beginning of this file, so it must be sent whole.
        if offset < (file.unconfirmed.stop if file.unconfirmed else file.sent):
            file.forget_sent()
        if offset < 0 or path not in self._pending:
            self._begin_version(path)
        if offset >= 0 or not node.size:
            file.is_closed = file.is_broken = False

    def note_attributes(self, node: ViewNode) -> None:
        """Note a new mode or time. A log stays a log, since sending it whole would drop the lines of other tasks."""
        # The caller could not append to a write-protected file.
        is_writable = node.mode & stat.S_IWUSR and (node.status is None or node.status.mode & stat.S_IWUSR)
        has_name = node.links and not node.is_retired
        if stat.S_ISREG(node.mode) and is_writable and has_name and self.covers(self._layer.locate(node)):
            self._layer.write_to(node)  # a file that is unchanged so far counts as extended by nothing
            if (path := self._track(node)) and self._files[path].is_log:
                self._begin_version(path)
                return
        self.note_change(node)

    def note_close(self, node: ViewNode, thread: int) -> None:
        """Note that a thread closes one of the descriptors with which a file can be written."""
        if self.route and (path := self._track(node)) in self._pending:
            file = self._files[path]
            file.is_closed = True
            file.is_broken |= is_failing(thread) or file.signals != self.route.count_signals()

    def note_release(self, node: ViewNode) -> None:
        """Note that the last descriptor of one opening is closed."""
        path = self._layer.locate(node)
        if path in self._pending and self._files[path].is_finished and not self._files[path].is_log:
            self._send_ready(removes=node.size > 0)

    def note_removal(self, path: bytes) -> None:
        """Note that a name is gone."""
        if self._files.pop(path, None) or self.covers(path):
            self._pending.discard(path)
            self._removed.add(path)

    def note_name(self, node: ViewNode, path: bytes, *, old_path: bytes = b"") -> None:
        """Note that a node has a new name, and with it all that is below it. Raises as `FileSource.read`."""
        has_finished_file = False
        for new_path, moved in _walk(path, node):
            if old_path:
                self.note_removal(old_path + new_path.removeprefix(path))
            if self.covers(moved.origin) or self.covers(new_path):
                self._copy_content(moved)
            if self.covers(new_path):
                self._add(new_path, _LiveFile(moved))
                has_finished_file |= stat.S_ISREG(moved.mode) and not moved.writers
        if has_finished_file:
            self._send_ready(removes=True)

    def _track(self, node: ViewNode) -> bytes | None:
        """Return the path of a node if it is live, and follow the node from now on."""
        if not node.links or node.is_retired or not self.covers(path := self._layer.locate(node)):
            return None
        if (known := self._files.get(path)) is None or known.node is not node:
            file = _LiveFile(node, is_replacement=path in self._removed)
            if node.content and node.content.appended_from is not None and not file.is_replacement:
                file.target, file.sent = path, node.content.appended_from
            self._add(path, file)
        return path

    def _add(self, path: bytes, file: _LiveFile) -> None:
        self._files[path] = file
        self._removed.discard(path)
        self._begin_version(path)

    def _begin_version(self, path: bytes) -> None:
        assert self.route is not None
        self._files[path].since, self._files[path].signals = time.monotonic(), self.route.count_signals()
        self._pending.add(path)

    def _copy_content(self, node: ViewNode) -> None:
        """Make a file independent of the caller's version, which is about to change."""
        if stat.S_ISREG(node.mode):
            content = self._layer.write_to(node)
            content.make_whole(self._layer.source)
            if not node.links:
                content.discard(is_open=True)
            elif not node.handles:
                content.close()

    # --- sending ---------------------------------------------------------------------------------------------------

    def _tick(self) -> None:
        while not self._closed.wait(TICK_S):
            with self._lock:
                if self._pending and time.monotonic() >= self._retry_at:
                    self._send_ready(removes=False)

    def _send_ready(self, *, removes: bool) -> None:
        try:
            self._send_growth(time.monotonic() - TICK_S)
            self._send_finished([path for path in self._pending if self._files[path].is_finished], removes=removes)
        except ViewFaultError, OSError:
            self._retry_at = time.monotonic() + RETRY_S

    def _send_rest(self, *, has_succeeded: bool, has_processes: bool) -> None:
        for path, file in self._files.items():
            if file.node.content and self._layer.locate(file.node) != path:  # writes went by another of its names
                file.forget_sent()
                self._pending.add(path)
        finished = []
        for path in self._pending:
            file = self._files[path]
            # The kernel reports the last close in the background, so `writers` may be out of date.
            is_open = has_processes and file.node.writers and not file.is_closed
            if not is_open and (has_succeeded or not file.is_broken):
                finished.append(path)
        self._send_finished(finished, removes=has_succeeded or len(finished) == len(self._pending))
        self._send_growth(time.monotonic(), has_failed=not has_succeeded)
        for path in self._pending if has_succeeded else ():
            if self._files[path].node.size and not self._files[path].sent:
                detail = f"did not close {display_path(path)}, which it opened for writing"
                raise ViewFaultError(ViewFaultKind.SPECIAL, detail, path)

    def _send_finished(self, paths: list[bytes], *, removes: bool) -> None:
        """Send whole files in one message, so that a folder of them arrives even if this device is lost meanwhile."""
        if self.route is None:
            return
        files = {path: self._files[path] for path in sorted(paths)}
        obsolete = self._with_partial & files.keys()
        for path, file in list(files.items()):
            # A message can fail halfway and is then repeated, so nothing may follow an append in it.
            if file.target == path and stat.S_ISREG(file.node.mode):
                self._send_up_to(file, path, file.node.size)
                if file.node.has_new_attributes:
                    self._send({path: replace(describe_attributes(file.node, self._layer.record), source=path)})
                self._pending.remove(path)
                del files[path]
        # What was in a folder must go before a file can take the name of that folder.
        replaced = tuple(path + b"/" for path, file in files.items() if not file.node.is_folder)
        removed = sorted((path for path in self._removed if removes or path.startswith(replaced)), reverse=True)
        changes = {path: ABSENT_ENTRY for path in removed if path.startswith(replaced)}
        obsolete |= self._with_partial.intersection(removed)
        with contextlib.closing(LivePacker(self.route.store)) as packer:
            for path, file in files.items():
                changes |= self._describe(file, path, file.node.size, packer)
            changes |= {path + PARTIAL_SUFFIX: ABSENT_ENTRY for path in obsolete}
            self._send(changes | dict.fromkeys(removed, ABSENT_ENTRY))
        for path, file in files.items():
            file.target, file.sent, file.unconfirmed = path, file.node.size, None
        self._pending -= files.keys()
        self._removed -= set(removed)
        self._with_partial -= obsolete

    def _send_growth(self, begun_before: float, *, has_failed: bool = False) -> None:
        """Send what has been added to the files that are unfinished. A failed task will not finish its last line."""
        for path in sorted(self._pending):
            file, node = self._files[path], self._files[path].node
            if self.route is None or file.is_finished:
                continue
            if file.is_log or (file.target == path and 0 < node.appenders == node.writers):
                target, stop = path, node.size
            elif file.since <= begun_before and (stop := self._find_text_end(file, whole=has_failed)) > file.sent:
                target = file.target or self._choose_name(path)
            else:
                continue
            if stop > file.sent:
                is_new_partial = target not in (path, file.target)
                self._send_up_to(file, target, stop)
                if is_new_partial and not self._layer.record.observed.fault:
                    self.route.report_partial(path)

    def _send_up_to(self, file: _LiveFile, target: bytes, stop: int) -> None:
        """Give the caller the first `stop` bytes of one file, by appending if it has their beginning."""
        assert self.route is not None
        if file.unconfirmed and file.unconfirmed.stop < stop:
            # The caller skips an id that it knows, so the repeated append must not carry any newer bytes.
            self._send_up_to(file, target, file.unconfirmed.stop)
        if file.target == target:
            file.unconfirmed = file.unconfirmed or _Append(os.urandom(16), stop)
            stop = file.unconfirmed.stop
        with contextlib.closing(LivePacker(self.route.store)) as packer:
            self._send(self._describe(file, target, stop, packer), file.unconfirmed.id if file.unconfirmed else b"")
        file.target, file.sent, file.unconfirmed = target, stop, None

    def _find_text_end(self, file: _LiveFile, *, whole: bool) -> int:
        """Return how far the file can be sent as text, in lines or `whole`. As for grep, text has no null bytes."""
        node, end = file.node, file.sent
        assert node.content is not None
        for offset in range(file.sent, node.size, _CHUNK_BYTES):
            chunk = node.content.read(self._layer.source, offset, min(_CHUNK_BYTES, node.size - offset))
            if b"\0" in chunk:
                return file.sent
            if length := len(chunk) if whole else max(chunk.rfind(b"\n"), chunk.rfind(b"\r")) + 1:
                end = offset + length
        return end

    def _choose_name(self, path: bytes) -> bytes:
        present = self._layer.source.status(path, is_fresh=True)
        if present is None or not present.size:
            return path
        self._with_partial.add(path)
        return path + PARTIAL_SUFFIX

    def _describe(self, file: _LiveFile, target: bytes, stop: int, packer: ContentPacker) -> Entries:
        """Return the changes that give the caller the first `stop` bytes of a file at a path."""
        node, layer = file.node, self._layer
        changes, entry = self._describe_new_folders(node, target), describe_attributes(node, layer.record)
        if node.is_folder:
            changes[target] = entry
        elif stat.S_ISLNK(node.mode):
            changes[target] = PathEntry(EntryKind.LINK, node.target)
        elif stat.S_ISREG(node.mode):
            if file.target == target:
                kind, start = EntryKind.APPENDED, file.sent
            else:
                kind, start = EntryKind.FILE, 0
                self._copy_content(node)
            assert node.content is not None
            changes[target] = replace(entry, kind=kind, content=pack_range(layer, packer, node.content, start, stop))
            node.content.note_applied()
            if not node.handles:
                node.content.close()
        return changes

    def _describe_new_folders(self, node: ViewNode, path: bytes) -> Entries:
        """Return the folders above a live path that the task has made, and that were not sent yet."""
        folders: Entries = {}
        while node.parent is not None and not node.parent.origin:
            node, path = node.parent, os.path.dirname(path)
            if path not in self._files:
                self._files[path] = _LiveFile(node)
                self._removed.discard(path)
                folders = {path: describe_attributes(node, self._layer.record)} | folders
        return folders

    def _send(self, changes: Entries, append_id: bytes = b"") -> None:
        # After a fault, requests have failed, so the program may have closed a file that it could not finish.
        if not changes or self.route is None or self._layer.record.observed.fault:
            return
        for node, _ in self._filesystem.list_open():
            if node.origin in changes and node.content is None:  # such as a checkpoint that is mapped into memory
                with contextlib.suppress(ViewFaultError):  # its version is lost already, which only a read minds
                    self._copy_content(node)
        self.route.send(changes, append_id)


def _walk(path: bytes, node: ViewNode) -> Iterator[tuple[bytes, ViewNode]]:
    yield path, node
    for name, child in list(node.children.items()):
        if child is not None:
            yield from _walk(join_path(path, name), child)
