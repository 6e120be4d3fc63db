"""What a view asks the caller's device. Paths are absolute."""

import enum
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from meshwit.attempts.causes import Discard
from meshwit.attempts.claims import ConnectionClaim
from meshwit.workspace.entries import Entries
from meshwit.workspace.observations import FileStatus, TaskObservations, ViewFault, ViewFaultKind
from meshwit.workspace.path_kinds import PathRoots
from meshwit.workspace.transient_contents import BundledParts

PRIVATE_LINK: Final = -1
"""Stands in `ViewAnswer.statuses` in place of an errno, for a path whose status is withheld."""
_DETACHED_BYTES_MIN: Final = 256 * 1024


class ViewFaultError(Exception):
    """The attempt cannot continue in this view."""

    def __init__(self, kind: ViewFaultKind, detail: str, path: bytes = b"", is_of_sharing: bool = False) -> None:
        super().__init__(detail)
        self.fault = ViewFault(kind, detail, path, is_of_sharing)

    @classmethod
    def of(cls, discard: Discard) -> ViewFaultError:
        """Return the error for a refusal by the caller's device."""
        return ViewFaultError(*msgspec.structs.astuple(ViewFault.of(discard)))


class SharingFaultError(ViewFaultError):
    """The attempt needs a view that does not use the device's software mount."""

    def __init__(self, detail: str, path: bytes = b"") -> None:
        super().__init__(ViewFaultKind.SERVING, detail, path, is_of_sharing=True)


class FolderNames(msgspec.Struct, frozen=True, array_like=True):
    """The `names` of a folder, joined by `/`, and for each one the file type of its mode, shifted into a byte.

    Attributes:
        changed_ns: of the folder; 0 if it is so recent that a further change could leave it the same.
    """

    names: bytes
    types: bytes
    changed_ns: int

    def split(self) -> list[bytes]:
        """The names, in the order of the caller's disk."""
        return self.names.split(b"/") if self.names else []


class FileBlocks(msgspec.Struct, frozen=True, array_like=True):
    """Blocks of one version of a file, by their numbers."""

    path: bytes
    status: FileStatus
    blocks: list[int]


class CallerProfile(msgspec.Struct, frozen=True):
    """Where and how the programs of a job start.

    Attributes:
        device: identifies the caller's device.
        folder: free of symbolic links.
        proof: shows the caller that a reply comes from a device that was served.
        instruction_sets: of its processor, which its programs may rely on.
        account_files: the contents that these files have on other devices; see `complete_account_files`.
        ports: those on which its device listened, for the time when it cannot be asked. None if they are unknown.
        roots: a stored profile may have none, and then all paths are data.
    """

    device: str
    user: int
    group: int
    folder: bytes
    shell: bytes
    variables: dict[bytes, bytes]
    proof: str = ""
    instruction_sets: frozenset[str] = frozenset()
    account_files: dict[bytes, bytes] = {}
    ports: frozenset[int] | None = None
    roots: PathRoots | None = None


class DescribeCaller(msgspec.Struct, frozen=True, tag=0):
    """Asks for the `CallerProfile`."""


class ExpectedUse(enum.IntEnum):
    """How much of a file a task will probably need."""

    STATUS = 0
    START = 1
    WHOLE = 2


class ExaminePaths(msgspec.Struct, frozen=True, tag=1):
    """Asks for the status of paths, and of all entries of `folder` unless it has more than `entries_max`.

    Attributes:
        expected: those of the `paths` that are the own files of the batch's tasks; see `path_forecast`.
        wants_contents: the answer should bring the small ones of those that will be read.
    """

    paths: list[bytes]
    folder: bytes = b""
    entries_max: int = 0
    expected: dict[bytes, ExpectedUse] = {}
    wants_contents: bool = False


class ListNames(msgspec.Struct, frozen=True, tag=2):
    """Asks for the `FolderNames`, unless they are still those of `changed_ns`."""

    path: bytes
    changed_ns: int = 0


class ReadBlocks(msgspec.Struct, frozen=True, tag=3):
    """Asks for the bytes of consecutive blocks."""

    file: FileBlocks


class NeedBlocks(msgspec.Struct, frozen=True, tag=4):
    """Asks the view's own peer to cache blocks. It answers once it has the first `awaited`; for none, never."""

    file: FileBlocks
    awaited: int


class ReportReads(msgspec.Struct, frozen=True, tag=5):
    """What one task has read, for the caller's device to suggest to others. It has no answer."""

    files: list[FileBlocks]


class CommitStage(enum.IntEnum):
    """When a task asks for a commit."""

    END = 0
    CHECK = 1
    """It is about to connect. Its reads are validated, and its changes are only outlined."""
    SYNC = 2
    """It takes or releases a real lock, or is about to connect with files that other tasks must see."""


class CommitChanges(msgspec.Struct, frozen=True, tag=6):
    """Asks to validate a Python call, or a task that is still running, and to apply its changes.

    Attributes:
        process: its worker process.
        has_raised: then it counts only if the caller's device cannot repeat it.
        locked: the files that it has locked through Python.
        patched: see `TaskOutcome`. Native code may have locked those.
        is_interim: the changes are those of a running task, and are not validated. They belong to a training, unless
            the observations name live paths.
        possible_lock: a name that it has made and removed again, if any.
        seconds: how long ago the call began; 0 if it may have read older versions than it would have found then.
        append_id: see `LiveCommits.commit`.
        parts: those of its files that share transient blobs.
        held: the files whose real locks are held for it, or are about to be.
        journal, title: those of its job, if it is a command.
        result: see `RunningTask.encode_result`.
    """

    changes: Entries
    observations: TaskObservations
    process: int
    has_raised: bool = False
    locked: list[bytes] = []
    patched: list[bytes] = []
    is_interim: bool = False
    possible_lock: bytes = b""
    seconds: float = 0.0
    append_id: bytes = b""
    parts: BundledParts = {}
    stage: CommitStage = CommitStage.END
    held: list[bytes] = []
    journal: str = ""
    title: str = ""
    result: bytes = b""


class NeedBlobs(msgspec.Struct, frozen=True, tag=7):
    """Asks the view's own peer to fetch blobs, by hash and size, that it has skipped for a request."""

    blobs: list[tuple[str, int]]


class CheckPort(msgspec.Struct, frozen=True, tag=8):
    """Asks for a fault if a connection to this port of `localhost` must be made on the caller's device.

    Attributes:
        listener: see `connections.find_listener`, on the view's device.
    """

    port: int
    listener: int


class ReadInBulk(msgspec.Struct, frozen=True, tag=9):
    """Asks for runs of consecutive blocks, as far as they can be read.

    Attributes:
        avoided: the devices to which the leader should not refer.
        caller: the device of the files, if a neighbour is asked for what it has cached.
    """

    runs: list[FileBlocks]
    avoided: frozenset[str] = frozenset()
    caller: str = ""


class CommitGroup(msgspec.Struct, frozen=True, tag=10):
    """Asks to commit calls of one batch, each by itself and in this order; see `commit_queue`.

    Attributes:
        positions: those of the calls in their batch.
        items: their numbers in the step, which the view's own peer adds; None for a cancelled one.
    """

    calls: list[CommitChanges]
    positions: list[int]
    items: list[int | None] = []


class ReadOutput(msgspec.Struct, frozen=True, tag=11):
    """Asks the device of a task for a piece of a transient blob. This one goes from the leader to the worker."""

    hash: str
    offset: int
    size: int


class ReportStall(msgspec.Struct, frozen=True, tag=12):
    """Reports that the task of a worker process waits for files. The fault `RECALLED` in the answer ends its attempt.

    Attributes:
        is_startup: they are software.
    """

    process: int
    waited_s: float
    is_startup: bool


class ClaimTask(msgspec.Struct, frozen=True, tag=13):
    """Asks the view's own peer to pass on the claim of a worker process. A refusal is the fault of the answer."""

    process: int
    claim: ConnectionClaim


class LockFile(msgspec.Struct, frozen=True, tag=14):
    """Asks for the real lock of a file. The error is EAGAIN if another program keeps it for a moment.

    Attributes:
        owner: identifies the view.
    """

    owner: bytes
    path: bytes


class UnlockFiles(msgspec.Struct, frozen=True, tag=15):
    """Releases real locks; without `paths`, all of this owner."""

    owner: bytes
    paths: list[bytes] = []


type ViewQuery = (
    DescribeCaller
    | ExaminePaths
    | ListNames
    | ReadBlocks
    | NeedBlocks
    | ReportReads
    | CommitChanges
    | NeedBlobs
    | CheckPort
    | ReadInBulk
    | CommitGroup
    | ReadOutput
    | ReportStall
    | ClaimTask
    | LockFile
    | UnlockFiles
)


class ViewAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The answer to any query.

    Attributes:
        error: the errno that the caller would have got.
        statuses: None for an absent path, or an errno.
        is_complete: they include all entries of the folder.
        suggested: blocks that this device will probably need.
        wants_stalls: the leader may recall a task after a `ReportStall`.
        was_queued: it had to wait behind blocks that were on their way to this device.
        contents, referrals: the runs of a bulk read with their bytes, and the other runs by the device that holds them.
        is_compressed: each of the `contents` is a Zstandard frame.
        folders: further folders of software, all of whose entries are among the `statuses`.
        faults: those of the calls of a `CommitGroup` that do not count, by their places in it.
    """

    fault: ViewFault | None = None
    error: int = 0
    caller: CallerProfile | None = None
    statuses: dict[bytes, FileStatus | int | None] = {}
    is_complete: bool = False
    names: FolderNames | None = None
    data: bytes = b""
    suggested: list[FileBlocks] = []
    wants_stalls: bool = False
    was_queued: bool = False
    contents: list[tuple[FileBlocks, bytes]] = []
    is_compressed: bool = False
    referrals: dict[str, list[FileBlocks]] = {}
    folders: dict[bytes, FolderNames] = {}
    faults: dict[int, ViewFault] = {}


def detach_contents(answer: ViewAnswer) -> tuple[ViewAnswer, list[bytes]]:
    """Return an answer without its large contents, and those. As buffers of a message, they are never copied."""
    if len(answer.data) >= _DETACHED_BYTES_MIN:
        return msgspec.structs.replace(answer, data=b""), [answer.data]
    if not (large := [data for _, data in answer.contents if len(data) >= _DETACHED_BYTES_MIN]):
        return answer, []
    contents = [(run, data if len(data) < _DETACHED_BYTES_MIN else b"") for run, data in answer.contents]
    return msgspec.structs.replace(answer, contents=contents), large


def attach_contents(answer: ViewAnswer, large: Sequence[Any]) -> ViewAnswer:
    """Reverse `detach_contents`. The buffers stand in for `bytes`, and are only measured, sliced and written."""
    if not (large and answer.contents):
        return msgspec.structs.replace(answer, data=large[0]) if large else answer
    rest = iter(large)
    return msgspec.structs.replace(answer, contents=[(run, data or next(rest, b"")) for run, data in answer.contents])


def describe_failure(detail: str) -> ViewAnswer:
    """Return the answer for a query that could not be served. The detail completes "it ..."."""
    return ViewAnswer(fault=ViewFault(ViewFaultKind.SERVING, detail))


def join_path(folder: bytes, name: bytes) -> bytes:
    """The path of an entry."""
    return folder + name if folder == b"/" else folder + b"/" + name
