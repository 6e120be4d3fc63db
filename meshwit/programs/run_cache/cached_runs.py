"""The stored form of a run: its result, and the conditions under which running it again would give the same."""

import enum
import hashlib
import zlib
from typing import Final

import msgspec

from meshwit.programs.messages import RunReply
from meshwit.workspace.entries import StoredContent
from meshwit.workspace.input_trace import TRACE_FORMAT, USABLE_FORMATS
from meshwit.workspace.observations import FileStatus, ListingUse, ViewFault

MAGIC: Final = b"MWR%d" % TRACE_FORMAT
_USABLE_MAGICS: Final = tuple(b"MWR%d" % number for number in USABLE_FORMATS)
_DIGEST_BYTES: Final = 32


class OutputUse(enum.IntEnum):
    """How a run writes a path without depending on what is there."""

    NONE = 0
    OVERWRITE = 1
    """An existing file keeps its mode."""
    REPLACE = 2
    APPEND = 3
    ENSURE_FOLDER = 4


class PathCondition(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What a run needs at one path. Except for an output, the type, mode, rights and link target always count.

    Attributes:
        status: as the run found it; see `TracedPath`.
        has_times: the whole status counts.
        digest: of the content, if that counts. With times, it only serves to explain a miss.
        may_be_absent, modes, default_mode: what an output may find.
        is_empty: whether an output must be empty or absent, or must have content; None if that does not count.
        needs_times: they would count even by content.
    """

    status: FileStatus | None
    has_size: bool = False
    has_times: bool = False
    is_read: bool = False
    digest: bytes = b""
    output: OutputUse = OutputUse.NONE
    may_be_absent: bool = False
    modes: tuple[int, ...] = ()
    default_mode: int | None = None
    is_empty: bool | None = None
    needs_times: bool = False


class ListingCondition(msgspec.Struct, frozen=True, array_like=True):
    """What a run needs of a folder's names.

    Attributes:
        use: for validation.
        changed_ns: see `FolderNames`.
        digest: of all names and types in their order, or of the sorted ones that match the `patterns`.
        modules: instead, if Python only searched it for modules: the names that may be one.
        skips_state: the names of tool state do not count.
    """

    path: bytes
    use: ListingUse
    changed_ns: int
    digest: bytes = b""
    patterns: tuple[bytes, ...] = ()
    modules: frozenset[bytes] | None = None
    skips_state: bool = False


class SettingsDigest(msgspec.Struct, frozen=True):
    """Identifies the variables of a run without revealing them.

    Attributes:
        digest: of all together, so that no value can be guessed by itself.
        tags: one byte for each, which is enough to name the cause of most misses.
        session_names: the variables of a session that count.
    """

    digest: bytes
    tags: dict[bytes, int]
    session_names: frozenset[bytes]


class CachedRun(msgspec.Struct, frozen=True):
    """An entry of the run cache: a reply, and the conditions under which it can be restored.

    Attributes:
        key: identifies the folder, the command and stdin.
        sought_modules: in format 3, the names that Python has tried to import.
        is_by_content: it lacks the conditions that a run needs which is not cached by content.
        tool_state: what the run found where it changed tool state. A change is restored only if that is still there.
        omitted: see `TaskObservations`.
    """

    key: str
    settings: SettingsDigest
    paths: dict[bytes, PathCondition]
    listings: list[ListingCondition]
    sought_modules: frozenset[bytes]
    reply: RunReply
    is_by_content: bool = False
    tool_state: dict[bytes, FileStatus | None] = {}
    omitted: dict[bytes, ViewFault] = {}

    @property
    def blobs(self) -> set[StoredContent]:
        """The contents that are in the blob store."""
        contents = self.reply.stdout, self.reply.stderr, *(change.content for change in self.reply.changes.values())
        return {content for content in contents if isinstance(content, StoredContent)}


def digest_of(value: object) -> bytes:
    """The BLAKE2b-256 hash of a value's MessagePack encoding."""
    return hashlib.blake2b(msgspec.msgpack.encode(value, order="deterministic"), digest_size=_DIGEST_BYTES).digest()


def encode_run(run: CachedRun) -> bytes:
    """The content of an entry's file."""
    body = zlib.compress(msgspec.msgpack.encode(run), 1)
    return MAGIC + digest_of(body) + body


def decode_run(data: bytes) -> CachedRun:
    """Decode the content of an entry's file. Raises ValueError if it is damaged or has another format."""
    body = data[len(MAGIC) + _DIGEST_BYTES :]
    if not (data.startswith(_USABLE_MAGICS) and data.startswith(digest_of(body), len(MAGIC))):
        raise ValueError("the entry is damaged")
    try:
        return msgspec.msgpack.decode(zlib.decompress(body), type=CachedRun)
    except (zlib.error, msgspec.MsgspecError) as reason:
        raise ValueError(f"the entry is invalid: {reason}") from None
