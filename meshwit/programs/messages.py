"""What a caller sends for one run of a program, and what comes back.

Paths and commands are bytes, since file names need not be valid Unicode. Paths are relative and use `/`.
"""

from __future__ import annotations

import enum
import io
from collections.abc import Iterable
from pathlib import Path
from typing import Annotated, Any, BinaryIO, Final, TypeAlias, TypeVar

import msgspec

from meshwit.blob import Blob, BlobSource
from meshwit.files.received_files import SMALL_BYTES_MAX

T = TypeVar("T")
INLINE_BYTES_MAX: Final = 8 * 1024 * 1024
"""Further files of one message become blobs, however small."""


class StoredContent(msgspec.Struct, frozen=True, array_like=True):
    """A reference to a blob."""

    hash: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    size: int

    def bind(self, store: BlobSource) -> Blob:
        """The handle in this device's store."""
        return Blob(self.hash, self.size, "application/octet-stream", store)


Content: TypeAlias = bytes | StoredContent
Packed: TypeAlias = tuple[bytes, list[Blob]]
"""An encoded message, and the blobs that the mesh must deliver with it."""


class EntryKind(enum.IntEnum):
    """What a path is, or what a run did to it."""

    FILE = 0
    FOLDER = 1
    LINK = 2
    ABSENT = 3
    OMITTED = 4
    """It exists in the caller's folder, but is not sent."""
    APPENDED = 5
    """The content was added to the end of the file."""


class PathEntry(msgspec.Struct, frozen=True, array_like=True):
    """The state of one path.

    Attributes:
        content: the bytes of a file or the target of a link; None for a file whose content comes another way.
        modified_ns: 0 in a result for the current time, since the clocks of devices differ.
    """

    kind: EntryKind
    content: Content | None = b""
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o777)] = 0o755
    size: int = 0
    modified_ns: int = 0

    @property
    def version(self) -> tuple[int, ...]:
        """Equal if the path has not changed."""
        return self.kind, self.mode, self.size, self.modified_ns


Entries: TypeAlias = dict[bytes, PathEntry]


class RunRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """One run.

    Attributes:
        command: a line for a POSIX shell.
        layers: encoded `Entries` that many runs share. Later ones override earlier ones, and `files` override all.
        append_only: the targets of `>>`.
        variables: set on every device, whoever owns it.
        folder: the caller's folder, if the run needs it and so cannot run on another device.
        in_place: run in `folder` itself.
        keep_failed: return the changes of a run whose exit code is not 0; false if it would be retried.
        programs: must be installed on other devices.
        probe: a command, and the output that it must have on this device.
        rewritten: the targets of `>`.
    """

    command: bytes
    layers: list[StoredContent] = []
    files: Entries = {}
    append_only: list[bytes] = []
    stdin: Content = b""
    variables: dict[bytes, bytes] = {}
    umask: int = 0o022
    folder: bytes = b""
    in_place: bool = False
    timeout_s: float | None = None
    keep_failed: bool = True
    programs: list[str] = []
    probe: tuple[str, bytes] | None = None
    rewritten: list[bytes] = []


class RunReply(msgspec.Struct, frozen=True, omit_defaults=True):
    """The end of one run.

    Attributes:
        exit_code: -1 if there is an `error`, and 0 if a `signal` ended it.
        error: why it has no result of its own, such as a timeout.
        missed: omitted paths that it tried to use.
        left_processes: processes outlived it, and were killed.
    """

    exit_code: int = 0
    signal: int = 0
    started: float = 0.0
    seconds: float = 0.0
    device: str = ""
    stdout: Content = b""
    stderr: Content = b""
    changes: Entries = {}
    error: str = ""
    missed: list[bytes] = []
    left_processes: bool = False

    @property
    def status(self) -> int:
        """The exit code as a shell reports it."""
        return self.exit_code or (self.signal and 128 + self.signal)

    @property
    def failure(self) -> str:
        """Why it failed; empty if it succeeded."""
        if self.error or not self.status:
            return self.error
        return f"killed by signal {self.signal}" if self.signal else f"exit code {self.exit_code}"

    def failed(self, error: str) -> RunReply:
        """The same output, with an error and no changes."""
        return msgspec.structs.replace(self, exit_code=-1, error=error, changes={})


class ContentPacker:
    """Collects the contents of one message: small ones inline, the others as blobs."""

    def __init__(self, store: BlobSource, each_max: int = SMALL_BYTES_MAX, room: int = INLINE_BYTES_MAX) -> None:
        self._store, self._each_max, self._room = store, each_max, room

    def reserve(self, size: int) -> bool:
        """True if content of this size goes inline."""
        if size > min(self._each_max, self._room):
            return False
        self._room -= size
        return True

    def file(self, path: Path, size: int) -> Content:
        """The content of a file. Raises OSError."""
        if self.reserve(size):
            return path.read_bytes() if size else b""
        return stored(self._store.put_file(path))

    def data(self, data: bytes) -> Content:
        """The content for these bytes. Raises OSError."""
        return data if self.reserve(len(data)) else stored(self._store.put(data))


def stored(blob: Blob) -> StoredContent:
    """The reference to a blob."""
    return StoredContent(blob.hash, blob.size)


def pack(message: RunRequest | RunReply, contents: Iterable[Content | None], store: BlobSource) -> Packed:
    """Encode a message that refers to these contents."""
    blobs = dict.fromkeys(each for each in contents if isinstance(each, StoredContent))
    return msgspec.msgpack.encode(message), [each.bind(store) for each in blobs]


def unpack(packed: Any, kind: type[T]) -> T:
    """Decode and validate a message from any device. Raises ValueError."""
    try:
        return msgspec.msgpack.decode(packed[0], type=kind)
    except (msgspec.MsgspecError, TypeError, LookupError, RecursionError) as reason:
        raise ValueError(f"invalid {kind.__name__}: {reason}") from None


def open_content(content: Content, store: BlobSource) -> BinaryIO:
    """Open content for reading. Raises OSError."""
    return io.BytesIO(content) if isinstance(content, bytes) else content.bind(store).open()


def content_size(content: Content) -> int:
    """The number of bytes."""
    return len(content) if isinstance(content, bytes) else content.size
