"""Reports the requests that change a view to its `LivePublisher`."""

import sys
from typing import TYPE_CHECKING

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.system.mounting.fuse import NodeAttributes
from meshwit.workspace.file_view.filesystem import ViewFilesystem
from meshwit.workspace.file_view.live.publisher import LivePublisher
from meshwit.workspace.file_view.nodes import ViewNode
from meshwit.workspace.file_view.queries import join_path


class LiveFilesystem(ViewFilesystem):
    """Serves tasks that have live paths. It must not buffer writes, since the kernel would hold back their logs."""

    publisher: LivePublisher

    def make(self, folder: int, name: bytes, mode: int, target: bytes = b"") -> NodeAttributes:
        """See `FuseFilesystem`."""
        made = super().make(folder, name, mode, target)
        self.publisher.note_name(self._nodes[made.node], self._locate(folder, name))
        return made

    def link(self, node: int, folder: int, name: bytes) -> NodeAttributes:
        """See `FuseFilesystem`."""
        self.publisher.note_change(self._nodes[node])  # a node knows only its latest name
        linked = super().link(node, folder, name)
        self.publisher.note_name(self._nodes[node], self._locate(folder, name))
        return linked

    def remove(self, folder: int, name: bytes) -> None:
        """See `FuseFilesystem`."""
        super().remove(folder, name)
        self.publisher.note_removal(self._locate(folder, name))

    def rename(self, folder: int, name: bytes, new_folder: int, new_name: bytes, flags: int) -> None:
        """See `FuseFilesystem`."""
        super().rename(folder, name, new_folder, new_name, flags)
        node = self._find(self._nodes[new_folder], new_name)
        self.publisher.note_name(node, self._locate(new_folder, new_name), old_path=self._locate(folder, name))

    def change(self, node: int, mode: int | None, size: int | None, modified_ns: int | None) -> NodeAttributes:
        """See `FuseFilesystem`."""
        changed = super().change(node, mode, size, modified_ns)
        if self._nodes[node].has_new_attributes:
            self.publisher.note_attributes(self._nodes[node])
        return changed

    def _resize(self, node: ViewNode, size: int) -> None:
        super()._resize(node, size)
        self.publisher.note_change(node)

    def write(self, handle: int, offset: int, data: memoryview) -> None:
        """See `FuseFilesystem`."""
        super().write(handle, offset, data)
        self.publisher.note_change(self._files[handle].node, offset)

    def flush(self, handle: int) -> None:
        """See `FuseFilesystem`."""
        super().flush(handle)
        if (opened := self._files[handle]).writes:
            self.publisher.note_close(opened.node, self.thread)

    def release(self, handle: int) -> None:
        """See `FuseFilesystem`."""
        opened = self._files.get(handle)
        super().release(handle)
        if opened is not None and opened.writes:
            self.publisher.note_release(opened.node)

    def _locate(self, folder: int, name: bytes) -> bytes:
        return join_path(self._layer.locate(self._nodes[folder]), name)
