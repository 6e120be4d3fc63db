"""What a peer, a worker process in a view, and the server of that view exchange."""

from typing import Final, NamedTuple

import msgspec

from meshwit.workspace.file_view.availability import CallerView, ViewAccess
from meshwit.workspace.path_stamps import CallInput

CHANNEL_VARIABLE: Final = "MESHWIT_VIEW_CHANNEL"
"""Two descriptors: a socket to the server, and a byte in which it sets the following bits."""
NEEDS_COMMIT: Final = 1
"""The running call must be validated."""
HOLDS_SOCKET: Final = 2
"""The process may still have a connection, so that its next call must be checked before it starts."""
TEMPLATE: Final = "template"
"""The first argument with which `worker_main` becomes a template."""
TRACED_CALLS: Final = 4
"""What later calls of a process use is mostly their own data, which is sent ahead only if their items name it."""


class ViewedPython(msgspec.Struct, frozen=True):
    """How to start a worker process with a caller's Python.

    Attributes:
        device: the caller's.
        is_training: its calls start ranks, which publish their files as they close them.
        blobs, scratch, pool_folder: the folders that it shares with its peer.
        is_home: this is the caller's device, whose view only serves to observe the calls of a named map.
        traces_inputs, trace, report: see `CallerContext`.
        shares_software: its view uses the device's software mount, which is first checked for `job`.
        is_template: it runs no call, but forks the processes that do.
    """

    device: str
    caller: CallerView
    variables: dict[str, str]
    local_paths: tuple[bytes, ...]
    access: ViewAccess
    is_training: bool
    blobs: str
    scratch: str
    pool_folder: str = ""
    live_paths: tuple[bytes, ...] = ()
    is_home: bool = False
    traces_inputs: bool = False
    trace: bytes = b""
    report: bytes = b""
    shares_software: bool = False
    job: str = ""
    is_template: bool = False


class ViewOrder(msgspec.Struct, frozen=True):
    """What the server of a view starts with.

    Attributes:
        worker: the id of the process that enters the view.
        inherited: if that is a launcher, the numbers of its descriptors for `worker_main` and for `CHANNEL_VARIABLE`.
            None if a template has forked it.
    """

    python: ViewedPython
    worker: int
    inherited: tuple[int, int, int] | None


class CallEnd(NamedTuple):
    """What only the worker process knows about a call.

    Attributes:
        has_raised: its exception will be its outcome, unless the caller's device can repeat it.
        is_abandoned: it will be repeated in any case.
        locked: see `CommitChanges`.
        shared_folders: see `TaskObservations`; each with the number of lookups that making it takes.
        import_folders: those of its module path that only imports have listed.
        began: by the monotonic clock, which all processes share.
        searched: the folders that Python code has listed other than to import.
        position: its place in the `SlotBatch`.
        result: see `RunningTask.encode_result`.
        has_connected: as far as the process has noticed.
    """

    has_raised: bool
    is_abandoned: bool
    locked: list[bytes]
    shared_folders: dict[bytes, int]
    import_folders: list[str]
    began: float
    searched: list[bytes]
    position: int
    result: bytes
    has_connected: bool


class CallReport(msgspec.Struct, omit_defaults=True):
    """What one of a map's first calls has needed of its caller's device. It is stored as one line of JSON.

    Attributes:
        read: the files that it has read.
        needs_view: completes "a call ..." if it has done something that a copy of the folder does not allow.
        uses_service: it has connected to a server on that device.
        unobserved: describes code that it has run, and whose connections could not be observed.
    """

    is_viewed: bool = False
    read: list[bytes] = []
    needs_view: str = ""
    uses_service: bool = False
    unobserved: str = ""


class CallStamps(msgspec.Struct):
    """What a call of a named map has read and written, by absolute paths.

    Attributes:
        statuses: the stamps of the size and time of each file that it has read.
        servers: the addresses to which its process has connected by TCP; None if the kernel does not report that.
    """

    inputs: list[CallInput] = []
    outputs: list[CallInput] = []
    statuses: dict[bytes, str] = {}
    servers: list[str] | None = None
