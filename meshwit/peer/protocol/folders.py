"""Messages with which functions use their caller's folder; see `programs.served_folder`. The body is one buffer."""

from __future__ import annotations

import msgspec


class FolderRequest(msgspec.Struct, frozen=True, array_like=True, tag=90):
    """A worker's query. A commit has the `item` of its call, unless that was cancelled."""

    step: int
    serial: int
    item: int | None


class FolderResponse(msgspec.Struct, frozen=True, array_like=True, tag=91):
    """The leader's answer."""

    serial: int
