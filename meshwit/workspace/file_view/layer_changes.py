"""Turns a `WriteLayer` into the changes that the caller's device applies."""

import stat
import sys
import time
from collections import Counter
from collections.abc import Container
from typing import TYPE_CHECKING, Final

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.workspace.entries import ABSENT_ENTRY, Content, ContentPacker, Entries, EntryKind, PathEntry
from meshwit.workspace.file_view.nodes import PrivateContent, ViewNode
from meshwit.workspace.file_view.queries import ViewFaultError
from meshwit.workspace.file_view.read_tracking import TaskRecord
from meshwit.workspace.file_view.write_layer import WriteLayer
from meshwit.workspace.observations import IS_OWN, Dependence, FileStatus, ViewFaultKind
from meshwit.workspace.path_kinds import PathKind, classify_by_names
from meshwit.workspace.paths import display_path

HOLE_BYTES_MAX: Final = 32 * 10**6
"""Sending a file fills its holes."""
_CHUNK_BYTES: Final = 1 << 20


def collect_changes(layer: WriteLayer, packer: ContentPacker, unfinished: Container[ViewNode] = ()) -> Entries:
    """Return a task's changes, except for files that are `unfinished` or live. Raises ViewFaultError and OSError."""
    record = layer.record
    changes = {path: ABSENT_ENTRY for path in layer.vacated if not record.observed.is_live(path)}
    by_names = classify_by_names()
    first_names: dict[ViewNode, bytes] = {}
    # The caller stages files in the order of their paths, and so reads each bundle once.
    walked = sorted(layer.walk(), key=lambda found: (found[0] != found[1].origin, found[0]))
    walked = [(path, node) for path, node in walked if not record.observed.is_live(path)]
    name_counts = Counter(node for _, node in walked)
    for path, node in walked:
        if node in unfinished or by_names.classify(path) is PathKind.DEVICE:
            continue
        if node.origin and node.content and name_counts[node] > 1:
            node.content.appended_from = None  # both names get the whole new version
        # A node with several names is sent once. Its further names are hard links to the first.
        if (first := first_names.setdefault(node, path)) != path:
            is_written = first in changes and changes[first].content is not None
            original = record.observed.shorten(first if is_written else node.origin or first)
            changes[path] = _describe_link(node, path, original, is_callers=bool(node.origin) and not is_written)
            continue
        try:
            change = _describe(layer, packer, path, node)
        except ViewFaultError as error:
            # An attempt can do without a change to tool state. The caller's device checks that classification.
            is_alone = node.origin in (b"", path) and name_counts[node] == 1
            if not (is_alone and record.classify(path) is PathKind.TOOL_STATE):
                raise
            record.observed.omitted[record.observed.shorten(path)] = error.fault
            continue
        if change is not None:
            changes[path] = change
        elif node.origin == path:  # it was moved away and back
            changes.pop(path, None)
    return {
        record.observed.shorten(path): msgspec.structs.replace(change, source=record.observed.shorten(change.source))
        for path, change in changes.items()
        if by_names.classify(path) is not PathKind.DEVICE
    }


def _describe(layer: WriteLayer, packer: ContentPacker, path: bytes, node: ViewNode) -> PathEntry | None:
    """Return the change that gives the caller this node at a path, or None if none is needed."""
    if stat.S_ISSOCK(node.mode):  # of no use once its process has ended
        return None
    if stat.S_ISLNK(node.mode):
        return None if node.origin == path else PathEntry(EntryKind.LINK, node.target)
    if not (node.is_folder or stat.S_ISREG(node.mode)):
        raise ViewFaultError(ViewFaultKind.SPECIAL, f"made the special file {display_path(path)}")
    entry = describe_attributes(node, layer.record)
    if node.is_folder:
        return entry
    if node.status and node.status.names > 1 and (node.content or node.has_new_attributes):
        _check_other_names(layer.record, node.origin, node.status)
    # The content is still the caller's, so only a new name, mode or time needs to be sent.
    if (content := node.content) is None or (node.status and content.appended_from == node.size == node.status.size):
        is_same = node.status and (node.mode, node.modified_ns) == (node.status.mode, node.status.modified_ns)
        return None if is_same and node.origin == path else msgspec.structs.replace(entry, source=node.origin)
    if not content.is_pending:
        return None
    content.is_pending = False
    is_in_place = node.origin in (path, b"") and path not in layer.vacated
    # Sending only the new bytes lets the commit merge them with what other tasks have appended.
    if content.appended_from is not None and not node.has_new_attributes and is_in_place:
        start, content.appended_from = content.appended_from, node.size
        tail = pack_range(layer, packer, content, start, node.size)
        return msgspec.structs.replace(entry, kind=EntryKind.APPENDED, content=tail)
    if node.status and node.origin == path and not node.status.rights & IS_OWN:
        raise ViewFaultError(ViewFaultKind.SPECIAL, f"modified {display_path(path)}, which belongs to someone else")
    if node.status and node.status.names > 1:
        raise ViewFaultError(ViewFaultKind.SPECIAL, f"modified {display_path(node.origin)}, which has hard links")
    # The whole file is sent, so any bytes that it has inherited must still be current at the commit.
    layer.depend(node, Dependence.CONTENT)
    content.make_whole(layer.source)
    content.resize(node.size)
    content.is_pending = False
    if node.size > HOLE_BYTES_MAX and content.count_holes() > HOLE_BYTES_MAX:
        raise ViewFaultError(ViewFaultKind.SPECIAL, f"made the sparse file {display_path(path)}")
    if not node.handles:
        content.close()
    whole = packer.file(content.file, node.size, is_final=not node.handles)
    return msgspec.structs.replace(entry, content=whole, source=path if node.origin == path else b"")


def _check_other_names(record: TaskRecord, path: bytes, status: FileStatus) -> None:
    """Raise if the task has also used another hard link to a file that it has changed.

    Each name of a file has its own node, so a change through one does not show through another.
    """
    for other, seen in record.observed.paths.items():
        if other != path and seen.status and (seen.status.disk, seen.status.inode) == (status.disk, status.inode):
            raise ViewFaultError(
                ViewFaultKind.SPECIAL, f"changed {display_path(path)}, and used its hard link {display_path(other)}"
            )


def _describe_link(node: ViewNode, path: bytes, original: bytes, *, is_callers: bool) -> PathEntry:
    if not stat.S_ISREG(node.mode) or (is_callers and node.content):
        raise ViewFaultError(ViewFaultKind.SPECIAL, f"made the hard link {display_path(path)}")
    return PathEntry(EntryKind.FILE, is_file=is_callers, same_as=original)


def describe_attributes(node: ViewNode, record: TaskRecord) -> PathEntry:
    """Return the entry of a file or folder with its mode and time, but without content."""
    kind, content = (EntryKind.FOLDER, b"") if node.is_folder else (EntryKind.FILE, None)
    is_kept = node.status is not None and node.status.modified_ns == node.modified_ns
    # The clocks of devices differ, so a time from this device's clock is sent as an age.
    if not is_kept and record.is_recent(node.modified_ns):
        return PathEntry(kind, content, node.mode & 0o777, age_ns=max(0, time.time_ns() - node.modified_ns))
    return PathEntry(kind, content, node.mode & 0o777, modified_ns=node.modified_ns or 1)


def pack_range(layer: WriteLayer, packer: ContentPacker, content: PrivateContent, start: int, stop: int) -> Content:
    """Return a copy of some bytes of a written file. Raises ViewFaultError and OSError."""
    if stop - start <= _CHUNK_BYTES:
        return packer.data(content.read(layer.source, start, stop - start))
    tail = content.file.with_suffix(".tail")
    try:
        tail.touch(0o600)  # it may become the blob itself
        with tail.open("wb") as file:
            for offset in range(start, stop, _CHUNK_BYTES):
                file.write(content.read(layer.source, offset, min(_CHUNK_BYTES, stop - offset)))
        return packer.file(tail, stop - start, is_final=True)
    finally:
        tail.unlink(missing_ok=True)
