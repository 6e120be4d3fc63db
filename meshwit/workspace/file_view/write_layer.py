"""The tree that a task sees: the caller's files, with the task's own changes laid over them."""

import errno
import itertools
import os
import stat
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Set
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system import known_tools
from meshwit.system.mounting.device_paths import SYSTEM_FOLDERS
from meshwit.system.mounting.fuse import ROOT_NODE
from meshwit.workspace.file_view.caller_files import describe_change
from meshwit.workspace.file_view.held_contents import HeldContents
from meshwit.workspace.file_view.nodes import PrivateContent, ViewNode
from meshwit.workspace.file_view.queries import FolderNames, ViewFaultError, join_path
from meshwit.workspace.file_view.read_tracking import TaskRecord
from meshwit.workspace.observations import IS_OWN, MAY_ENTER, MAY_READ, MAY_WRITE, Dependence, FileStatus, ViewFaultKind
from meshwit.workspace.paths import display_path, is_code, parents

MOVED_ENTRIES_MAX: Final = 20_000
"""A folder is moved file by file. A run that moves a larger one is repeated in place."""
STAND_IN: Final = FileStatus(stat.S_IFDIR | 0o555, rights=MAY_READ | MAY_ENTER)
"""The status of a folder that exists only for a mount."""


class LayerRules(NamedTuple):
    """How a view differs from the caller's tree.

    Attributes:
        mount_points: whether each is a folder. They exist, with their parents, even if the caller lacks them.
        hidden: paths that are absent.
        exempt: a folder within the system's that tasks may change all the same.
        is_root: the caller is root, so that permissions do not show which folders are the system's.
        withheld: those of the hidden paths that hold the caller's data, which a task must not replace.
        libraries: folders of software besides the system's. Tasks may change these.
    """

    mount_points: Mapping[bytes, bool]
    hidden: frozenset[bytes]
    exempt: bytes
    is_root: bool
    withheld: frozenset[bytes] = frozenset()
    libraries: frozenset[bytes] = frozenset()


class WriteLayer:
    """Holds a task's changes as a tree of nodes over the caller's files. Methods raise as those of `FileSource`.

    Args:
        on_name: called when a written file gets a name.

    Attributes:
        changed_folders: the caller's folders that have other children or attributes, and are still in place.
        vacated: the caller's paths whose files or folders were removed or moved.
        held: written files that were still open when the layer was reset, by their paths.
        software_paths: what the kernel may have cached of the software.
        changed_software: the folders and names in which it differs from that, until the kernel is notified.
        on_listing: called with the caller's entries of a folder, whenever they are used.
    """

    def __init__(
        self,
        source: HeldContents,
        record: TaskRecord,
        rules: LayerRules,
        contents: Path,
        on_name: Callable[[ViewNode, bytes], None],
    ) -> None:
        self.source, self.record, self.rules = source, record, rules
        self.changed_folders: dict[ViewNode, None] = {}
        self.vacated: set[bytes] = set()
        self.held: dict[bytes, ViewNode] = {}
        self.software_paths: dict[bytes, tuple[ViewNode, FileStatus | None]] = {}
        self.changed_software: set[tuple[ViewNode, bytes]] = set()
        self._software_names: dict[bytes, FolderNames] = {}
        self.on_listing: Callable[[ViewNode, FolderNames], None] = lambda *_: None
        self._contents, self._on_name = contents, on_name
        self._numbers = itertools.count(ROOT_NODE + 1)
        self._above_mounts = {parent for path in rules.mount_points for parent in parents(path)}
        self._hidden_names: dict[bytes, list[bytes]] = {}
        for folder, name in map(os.path.split, rules.hidden - rules.mount_points.keys()):
            self._hidden_names.setdefault(folder, []).append(name)
        self._written: set[ViewNode] = set()
        self.root = ViewNode(ROOT_NODE, source.status(b"/") or STAND_IN, b"/")
        self._unchanged = {b"/": self.root}

    # --- looking ---------------------------------------------------------------------------------------------------

    def find(self, folder: ViewNode, name: bytes) -> ViewNode | None:
        """The node that has a name."""
        if name in folder.children or not folder.origin:
            return folder.children.get(name)
        path = join_path(folder.origin, name)
        # Once a held file is closed and sent, the caller's version takes over, which has the appends of others too.
        if (held := self.held.get(path)) and held.content and not (held.writers or held.content.is_pending):
            self._retire(self.held.pop(path))
        node = self.held.get(path) or self._find_callers(folder, path)
        if node is not None:
            node.parent, node.name = folder, name
        return node

    def find_known(self, path: bytes) -> ViewNode | None:
        """Return the node at a path without links, if the task has made it or looked it up. This is not observed."""
        node: ViewNode | None = self.root
        for name in filter(None, path.split(b"/")):
            if node is not None:
                is_own = name in node.children or not node.origin
                node = node.children.get(name) if is_own else self._unchanged.get(join_path(node.origin, name))
        return node

    def _find_callers(self, folder: ViewNode, path: bytes) -> ViewNode | None:
        """Return the node for the caller's version of a path, which is the same node while that version lasts."""
        is_system = path in SYSTEM_FOLDERS or (folder.is_system and path != self.rules.exempt)
        is_library = not is_system and (path in self.rules.libraries or (folder.is_software and not folder.is_system))
        if path in self.rules.mount_points:
            status: FileStatus | None = STAND_IN if self.rules.mount_points[path] else FileStatus(stat.S_IFREG)
        elif path in self._above_mounts:
            status = self._find_parent_of_mount(path)
        elif path in self.rules.hidden or _is_process_record(path):
            return None
        elif is_system or is_library:
            status = self.software_paths[path][1] if path in self.software_paths else self.source.status(path)
            self.software_paths[path] = folder, status
        else:
            status = self.record.find_status(path)
        if status is None:
            return None
        node = self._unchanged.get(path)
        # A folder keeps its node when it changes, since processes and mounts may be in it.
        if node is not None and node.is_folder and stat.S_ISDIR(status.mode):
            node.status, node.disk, node.default_mode = status, status.disk, status.default_mode
            if node not in self.changed_folders:
                node.mode, node.size, node.modified_ns = status.mode, status.size, status.modified_ns
        elif node is None or node.status is None or node.status.version != status.version:
            if node is not None:
                node.is_retired = not node.is_folder
            node = self._unchanged[path] = ViewNode(next(self._numbers), status, path)
        else:
            node.status = status  # the access time is no part of the version
        node.is_system = is_system and (self.rules.is_root or not status.rights & MAY_WRITE)
        node.is_software = node.is_system or is_library
        node.is_mounted = path in self._above_mounts or path in self.rules.mount_points
        return node

    def _find_parent_of_mount(self, path: bytes) -> FileStatus:
        """Return the status of a folder above a mount point, or a substitute if the caller has no usable one."""
        try:
            if (status := self.source.status(path)) and stat.S_ISDIR(status.mode) and status.rights & MAY_ENTER:
                return status
        except OSError:
            pass
        except ViewFaultError as error:  # this device's own folders may be below one that was not sent ahead
            if error.fault.kind is not ViewFaultKind.PRIVATE:
                raise
        return STAND_IN

    def is_stand_in(self, node: ViewNode) -> bool:
        """Whether a node exists only for a mount, and shows nothing of the caller's."""
        return node.status is STAND_IN or node.origin in self.rules.mount_points

    def list_names(self, folder: ViewNode, thread: int | None) -> dict[bytes, int]:
        """The names of a folder with the types of their modes; see `TaskRecord.list_names`."""
        names: dict[bytes, int] = {}
        if folder.origin and folder.status is not STAND_IN:
            path = folder.origin
            is_constant = folder.is_system or (folder.is_software and thread is not None)
            found = self._list_software(folder) if is_constant else self.record.list_names(path, thread)
            self.on_listing(folder, found)
            names = dict(zip(found.split(), [kind << 12 for kind in found.types], strict=True))
            records = [name for name in names if _is_process_record(join_path(path, name))] if path == b"/tmp" else []
            for name in (*self._hidden_names.get(path, ()), *records):
                names.pop(name, None)
            names |= {node.name: node.mode for node in self.held.values() if node.parent is folder}
        if folder.status is STAND_IN:
            below = (*self._above_mounts, *self.rules.mount_points)
            names = {os.path.basename(path): 0 for path in below if os.path.dirname(path) == folder.origin}
        for name, child in folder.children.items():
            if child is None:
                names.pop(name, None)
            else:
                names[name] = child.mode
        return names

    def _list_software(self, folder: ViewNode) -> FolderNames:
        known = self._software_names.get(folder.origin)
        _, status = self.software_paths.get(folder.origin, (None, None))
        if not (known and status and known.changed_ns == status.changed_ns):
            known = self._software_names[folder.origin] = self.source.names(folder.origin)
        return known

    def locate(self, node: ViewNode) -> bytes:
        """The current path of a node."""
        if node.is_folder and node.origin:
            return node.origin
        assert node.parent is not None
        return join_path(self.locate(node.parent), node.name)

    def depend(self, node: ViewNode, dependence: Dependence) -> None:
        """Note a use of what a node has from the caller. For a file that was only appended to, that is its absence."""
        content = node.content
        if node.is_system or node.is_mounted or (content and not content.inherited and content.appended_from is None):
            return
        if node.is_software and not content and is_code(node.origin):  # a task uses thousands of these
            return
        if node.origin and node.status is not None:
            self.record.depend(node.origin, node.status, dependence)
        elif self.held.get(node.origin) is node and dependence is Dependence.CONTENT and not self.record.writes_through:
            raise describe_change(node.origin)  # it lacks what others have appended
        elif content and not node.origin and self.may_exist_at_caller(node):
            self.record.depend(self.locate(node), None, dependence)

    def may_exist_at_caller(self, node: ViewNode) -> bool:
        """Whether another task could give the caller a file at the path of a node."""
        return node.parent is not None and (bool(node.parent.origin) or self.record.extend_absence(self.locate(node)))

    def drop(self, node: ViewNode) -> None:
        """Forget an unchanged file that the kernel has forgotten."""
        if self._unchanged.get(node.origin) is node and not node.is_folder:
            del self._unchanged[node.origin]

    # --- changing --------------------------------------------------------------------------------------------------

    def make(self, folder: ViewNode, name: bytes, mode: int, target: bytes = b"") -> ViewNode:
        """Add a new node."""
        mode |= folder.mode & stat.S_ISGID if stat.S_ISDIR(mode) else 0
        state = FileStatus(mode, len(target), time.time_ns(), disk=folder.disk, target=target)
        node = ViewNode(next(self._numbers), state)
        if node.is_folder:
            node.default_mode = folder.default_mode
        if stat.S_ISREG(mode):
            self._add_content(node).create()
        self.attach(folder, name, node)
        return node

    def attach(self, folder: ViewNode, name: bytes, node: ViewNode) -> None:
        """Give a node a name that is free."""
        self._set_child(folder, name, node)
        node.parent, node.name = folder, name
        self.report_names(node)

    def detach(self, folder: ViewNode, name: bytes, node: ViewNode) -> None:
        """Take a name from a node. A folder must be empty, or have been `take_over`."""
        path = join_path(folder.origin, name) if folder.origin else b""
        if node.origin and node.origin == path:
            self._vacate(node)
        self._set_child(folder, name, None)

    def delete(self, folder: ViewNode, name: bytes, node: ViewNode) -> None:
        """Remove a name, and with the last one the content."""
        self.detach(folder, name, node)
        node.links -= 1
        if node.content and not node.links:
            node.content.discard(is_open=node.handles > 0)
            self._written.discard(node)

    def take_over(self, folder: ViewNode, new_parent: ViewNode) -> None:
        """Make all that is below a folder part of the layer, so that it can be moved. An error changes nothing."""
        waiting, contents = [folder], dict[ViewNode, dict[bytes, ViewNode]]()
        count, inherited = 0, new_parent.mode & stat.S_ISGID
        for node in waiting:
            names = self.list_names(node, None)
            count += len(names)
            if count > MOVED_ENTRIES_MAX or node.is_mounted or node.mode & 0o7000 != inherited:
                kind = "large" if count > MOVED_ENTRIES_MAX else "special"
                raise ViewFaultError(
                    ViewFaultKind.SPECIAL, f"moved the {kind} folder {display_path(self.locate(node))}"
                )
            contents[node] = {name: child for name in names if (child := self.find(node, name))}
            waiting += [child for child in contents[node].values() if child.is_folder]
            for child in contents[node].values():
                _check_ordinary(child)
        # All listings and checks have succeeded, so the layer can be changed now.
        for node, children in contents.items():
            self.changed_software.update((node, name) for name in children if node.is_software)
            node.children = dict(children)
            for name, child in children.items():
                if node.origin and not child.is_folder and child.origin == join_path(node.origin, name):
                    self._vacate(child)
        for node in waiting:
            if node.origin:
                self._vacate(node)

    def own(self, node: ViewNode) -> None:
        """Prepare a node for a change, after which it no longer stands for the caller's version."""
        self.record.note_change()
        if node.is_folder:
            if node.origin:
                self.changed_folders[node] = None
                if node.is_software:  # its lookup was not recorded
                    self.record.depend(node.origin, node.status, Dependence.NAME)
            return
        if node.status is not None and self._unchanged.get(node.origin) is node:
            assert node.parent is not None
            del self._unchanged[node.origin]
            may_have_read = node.is_software and is_code(node.origin)  # see `depend`
            self.record.depend(node.origin, node.status, Dependence.CONTENT if may_have_read else Dependence.NAME)
            node.parent.children[node.name] = node
            self.own(node.parent)

    def write_to(self, node: ViewNode) -> PrivateContent:
        """The content of a file, for a change."""
        self.own(node)
        if node.content is None:
            self._add_content(node)
            self.report_names(node)
        assert node.content is not None
        return node.content

    def _add_content(self, node: ViewNode) -> PrivateContent:
        node.content = PrivateContent(self._contents / str(node.number), node)
        self._written.add(node)
        return node.content

    def _retire(self, node: ViewNode) -> None:
        node.is_retired = True
        if node.content and node in self._written:
            self._written.remove(node)
            node.content.discard(is_open=node.handles > 0)

    def _set_child(self, folder: ViewNode, name: bytes, node: ViewNode | None) -> None:
        # None hides an entry of the caller's. A folder that the task has made has none to hide.
        if node is None and not folder.origin:
            folder.children.pop(name, None)
        else:
            folder.children[name] = node
        self.own(folder)
        folder.modified_ns = time.time_ns()

    def _vacate(self, node: ViewNode) -> None:
        """Note that a node of the caller leaves its original path."""
        if stat.S_ISSOCK(node.mode) and self.held.pop(node.origin, None) is node:
            return
        _check_ordinary(node)
        self.vacated.add(node.origin)
        if self._unchanged.get(node.origin) is node:
            del self._unchanged[node.origin]
        if self.held.pop(node.origin, None) is node and node.content:  # the caller has what was sent, under this name
            self.record.find_status(node.origin)
            node.content.make_whole(self.source)
            node.origin, node.status, node.content.is_pending = b"", None, True
        else:
            self.record.depend(node.origin, node.status, Dependence.STATUS)
        if node.is_folder:
            self.changed_folders.pop(node, None)
            node.origin, node.status, node.is_software = b"", None, False

    def report_names(self, node: ViewNode) -> None:
        """Call `on_name` for a node and all below it."""
        for path, found in self._walk_from(self.locate(node), node) if node.links else ():
            if found.content:
                self._on_name(found, path)

    # --- ending ----------------------------------------------------------------------------------------------------

    def walk(self) -> Iterator[tuple[bytes, ViewNode]]:
        """All nodes that may differ from the caller's, with their paths."""
        for folder in self.changed_folders:
            if folder.has_new_attributes:
                yield folder.origin, folder
            for name, child in folder.children.items():
                if child is not None:
                    yield from self._walk_from(join_path(folder.origin, name), child)
        yield from self.held.items()

    def _walk_from(self, path: bytes, node: ViewNode) -> Iterator[tuple[bytes, ViewNode]]:
        waiting = [(path, node)]
        while waiting:
            path, node = waiting.pop()
            yield path, node
            waiting += [(join_path(path, name), child) for name, child in node.children.items() if child]

    def reset(self, *, has_processes: bool) -> list[ViewNode]:
        """Show the caller's files again, with the changes taken as applied. Returns the files that are replaced.

        Folders keep their inodes, since processes may be in them. So do the sockets of those, and the files that they
        are still writing.
        """
        walked, replaced = list(self.walk()), []
        self.held = {}
        for path, node in walked:
            node.has_new_attributes = False
            if node.is_folder:
                node.origin, node.children = path, {}
                node.status = node.status or FileStatus(node.mode, disk=node.disk, rights=IS_OWN | 7)
                self._unchanged[path] = node
            elif has_processes and (node.writers or stat.S_ISSOCK(node.mode)):
                node.origin, node.status, self.held[path] = path, None, node
                if node.content:
                    node.content.note_applied()
            else:
                replaced.append(node)
                self._retire(node)
        for path in (*self.vacated, *(path for path, _ in walked)):
            self.software_paths.pop(path, None)
        for folder in self.changed_folders:
            if folder.is_software and folder.parent is not None:
                self.software_paths.pop(folder.origin, None)
                self.changed_software.update([(folder.parent, folder.name)], ((folder, n) for n in folder.children))
            folder.children = {}
        self.changed_folders, self.vacated = {}, set()
        return replaced

    def reset_except(self, kept: Set[ViewNode]) -> list[ViewNode]:
        """As `reset`, for a task that goes on. The `kept` files were not applied, and stay changes."""
        places = {node: node.parent for node in kept if node.parent and node.parent.children.get(node.name) is node}
        for node, folder in places.items():
            del folder.children[node.name]
        replaced = self.reset(has_processes=True)
        for node, folder in places.items():
            folder.children[node.name] = node
            self.own(folder)
        return replaced

    def rebase(self, node: ViewNode, path: bytes, status: FileStatus) -> None:
        """Let an open file stand for a version of the caller's, instead of what it has had. Its size stays."""
        if (other := self._unchanged.get(path)) is not None and other is not node:
            other.is_retired = True
        if node.content is not None:
            node.content.discard(is_open=False)
            self._written.discard(node)
        self.held.pop(path, None)
        if node.parent is not None and node.parent.children.get(node.name) is node:
            del node.parent.children[node.name]
        node.origin, node.status, node.content, node.read_blocks = path, status, None, set()
        node.mode, node.modified_ns = status.mode, status.modified_ns
        node.is_retired = node.has_new_attributes = False
        self._unchanged[path] = node
        self.record.note_version(path, status)
        if node.appenders:  # the kernel writes cached pages whole, and only the content knows where an append begins
            self.write_to(node).is_pending = False

    def refresh_software(self) -> list[tuple[ViewNode, bytes]]:
        """Compare the software with the caller's. Returns the folders and names of those that have changed."""
        self.source.refresh(self.software_paths)
        changed = []
        for path, (folder, status) in list(self.software_paths.items()):
            try:
                now = self.source.status(path)
            except OSError:
                now = FileStatus(0)
            except ViewFaultError as error:
                if error.fault.kind is not ViewFaultKind.PRIVATE:
                    raise
                now = FileStatus(0)  # only an earlier job has sent it ahead, and this one may never use it
            # The version of a folder leaves out its time, which is what shows that its listing has changed.
            if (now and (now.version, now.modified_ns)) != (status and (status.version, status.modified_ns)):
                del self.software_paths[path]
                changed.append((folder, os.path.basename(path)))
        return changed


def _is_process_record(path: bytes) -> bool:
    return known_tools.PROCESS_RECORDS.matches(path)


def _check_ordinary(node: ViewNode) -> None:
    if node.status and not (node.is_folder or stat.S_ISREG(node.mode) or stat.S_ISLNK(node.mode)):
        raise ViewFaultError(ViewFaultKind.SPECIAL, f"moved or removed the special file {display_path(node.origin)}")


def refuse(code: int) -> OSError:
    """The error that a system call returns."""
    return OSError(code, errno.errorcode[code])
