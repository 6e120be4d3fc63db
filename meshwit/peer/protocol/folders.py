"""Messages with which tasks use their caller's files; see `pycall.served_folder` and `workspace.file_view.queries`.

The body is one buffer. A view sends its requests only to a leader that has offered it.
"""

import msgspec


class FolderRequest(msgspec.Struct, frozen=True, array_like=True, tag=90):
    """A worker's query. A commit has the `item` of its call, unless that was cancelled."""

    step: int
    serial: int
    item: int | None


class FolderResponse(msgspec.Struct, frozen=True, array_like=True, tag=91):
    """The leader's answer."""

    serial: int


class ViewRequest(msgspec.Struct, frozen=True, array_like=True, tag=92):
    """A view's query, with the fields of `FolderRequest`.

    Attributes:
        takes_buffers: the answer may have further buffers; see `queries.detach_contents`.
    """

    step: int
    serial: int
    item: int | None
    takes_buffers: bool = False


class ViewResponse(msgspec.Struct, frozen=True, array_like=True, tag=93):
    """The leader's answer."""

    serial: int
