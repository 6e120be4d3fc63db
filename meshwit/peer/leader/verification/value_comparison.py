"""Compares the results of tasks. Adapter: it reads blobs."""

import itertools
import math
import operator
import re
import stat
from collections import Counter
from collections.abc import Hashable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from meshwit.blob import Blob
from meshwit.codec import Codec
from meshwit.lazy import lazy_module
from meshwit.model.display_text import count_text, one_line
from meshwit.peer.leader.verification.content_comparison import contents_agree, is_plausible_size
from meshwit.peer.leader.verification.loans import IncomparableError, ResultPart
from meshwit.programs.messages import RunReply, unpack
from meshwit.workspace.commits.borrowed_runs import find_file_type, select_judged
from meshwit.workspace.commits.validation import Attempt, check_findings
from meshwit.workspace.entries import Content, EntryKind, PathEntry, StoredContent, content_size

if TYPE_CHECKING:
    import numpy as np
else:
    np = lazy_module("numpy")

TOLERANCES: Final = {2: 1e-2, 4: 1e-4, 8: 1e-9}
"""Relative, by the bytes of a floating-point number."""
EXCERPT_CHARS: Final = 48
_UNUSUAL_PATH: Final = re.compile(rb"(^|/)([./]|$)|[\\:\0]")
_WHOLE: Final = ResultPart("the value", "value")
_STDOUT: Final = ResultPart("stdout", "stdout")
_OF_THE_RUN: Final = ("seconds", "device", "stderr")
"""Entries in the row of a program that differ from run to run."""
_KIND_NAMES: Final = {
    EntryKind.FILE: "a whole file",
    EntryKind.FOLDER: "a folder",
    EntryKind.LINK: "a link",
    EntryKind.ABSENT: "a deletion",
    EntryKind.OMITTED: "nothing",
    EntryKind.APPENDED: "an addition",
}


class _Change(NamedTuple):
    kind: EntryKind
    execution_bit: int
    content: object
    moved_from: bytes


class ValueComparison:
    """A `Comparison` for the values of activities."""

    def __init__(self, codec: Codec) -> None:
        self._codec = codec

    def shape(self, value: Any) -> Hashable:
        """The types in a value, and the media types of its files."""
        if isinstance(value, Blob):
            return value.media_type
        if isinstance(value, dict | list | tuple):
            return type(value), frozenset(map(self.shape, value.values() if isinstance(value, dict) else value))
        wire = self._codec.registered(type(value))
        return (wire.tag, self.shape(wire.encode(value))) if wire else type(value).__name__

    def parts(self, value: Any) -> dict[ResultPart, object]:
        """The entries of a map, or else the whole value."""
        if isinstance(value, dict) and value and all(isinstance(key, str) for key in value):
            return {ResultPart(repr(key), ("entry", key)): content for key, content in value.items()}
        return {_WHOLE: value}

    def files(self, value: Any) -> set[ResultPart]:
        """See `Comparison`."""
        return {part for part, content in self.parts(value).items() if isinstance(content, Blob) and content.size}

    def differences(self, own: Any, other: Any) -> dict[ResultPart, str]:
        """See `Comparison`."""
        ours, theirs, found = self.parts(own), self.parts(other), {}
        for part in ours | theirs:
            name = one_line(part.name, 2 * EXCERPT_CHARS)
            if part not in ours or part not in theirs:
                found[part] = f"{name} is {'missing' if part in ours else 'extra'}"
            elif text := self._first_difference(ours[part], theirs[part]):
                found[part] = text if part == _WHOLE else f"in {name}, {text}"
        return found

    def _first_difference(self, own: Any, other: Any) -> str:
        if type(own) is type(other) and not isinstance(own, Blob):
            if isinstance(own, list | tuple) and len(own) == len(other):
                return next(filter(None, map(self._first_difference, own, other)), "")
            if isinstance(own, dict):
                for key in own | other:
                    if key not in own or key not in other:
                        return f"{_excerpt(key)} is {'missing' if key in own else 'extra'}"
                    if found := self._first_difference(own[key], other[key]):
                        return f"in {_excerpt(key)}, {found}"
                return ""
            if wire := self._codec.registered(type(own)):
                return self._first_difference(wire.encode(own), wire.encode(other))
        return "" if self._equal(own, other) else _contrast(own, other)

    def _equal(self, own: Any, other: Any) -> bool:
        if isinstance(own, Blob | bytes) and isinstance(other, Blob | bytes):
            return own == other or _files_agree(own, other)
        if type(own) is not type(other) or isinstance(own, list | tuple):
            return False
        if isinstance(own, float):
            is_close = math.isclose(own, other, rel_tol=TOLERANCES[8], abs_tol=1e-12)
            return is_close or (math.isnan(own) and math.isnan(other))
        if isinstance(own, str):
            return own == other or contents_agree(own.encode(), other.encode())
        if hasattr(own, "dtype"):
            return _arrays_agree(np.asarray(own), np.asarray(other))
        return own == other if isinstance(own, int) else self._codec.encode(own) == self._codec.encode(other)


class RunComparison(ValueComparison):
    """A `Comparison` for the runs of programs: their standard output, their changes, and a script's value."""

    def shape(self, value: Any) -> Hashable:
        """The kinds of change, so that no unverified run adds a hidden or executable file, a link or a deletion,
        unless runs on members do too."""
        if run_failure(value):
            return None
        reply, _, row = _read_run(value)
        kinds = Counter(
            (_unify_kind(entry.kind), entry.mode, bool(entry.modified_ns), entry.content is None, _path_shape(path))
            for path, entry in reply.changes.items()
        )
        changes = frozenset((kind, count.bit_length()) for kind, count in kinds.items())
        return len(value), changes, ValueComparison(self._codec).shape(row)

    def parts(self, value: Any) -> dict[ResultPart, object]:
        """Standard output, each changed path, and the parts of a script's value."""
        reply, contents, row = _read_run(value)
        changes = {
            _path_part(path): _Change(entry.kind, entry.mode & stat.S_IXUSR, contents[path], _moved_from(path, entry))
            for path, entry in reply.changes.items()
        }
        return {_STDOUT: contents[None], **changes, **super().parts(row)}

    def files(self, value: Any) -> set[ResultPart]:
        """See `Comparison`."""
        return {
            _path_part(path)
            for path, entry in _read_run(value)[0].changes.items()
            if entry.kind in (EntryKind.FILE, EntryKind.APPENDED) and entry.content and content_size(entry.content)
        }

    def _first_difference(self, own: Any, other: Any) -> str:
        if not (isinstance(own, _Change) and isinstance(other, _Change)):
            return super()._first_difference(own, other)
        if other.kind not in (own.kind, _unify_kind(own.kind)):
            return f"{_KIND_NAMES[other.kind]} instead of {_KIND_NAMES[own.kind]}"
        if own.execution_bit != other.execution_bit:
            return "the permission to execute differs"
        if own.moved_from != other.moved_from:
            return "the file that was moved there differs"
        return super()._first_difference(own.content, other.content)


def _unify_kind(kind: EntryKind) -> EntryKind:
    """In a lender's copy, appending to a file that does not exist yet looks like writing it; see `BorrowedRuns`."""
    return EntryKind.FILE if kind is EntryKind.APPENDED else kind


def run_failure(value: Any) -> str:
    """Why the run of a program has no usable result; empty if it has one."""
    try:
        reply = _read_run(value)[0]
    except ValueError, TypeError, LookupError, AttributeError:
        return "an invalid reply"
    if discard := check_findings(Attempt(reply.changes, {}, reply.findings, reply.missed)):
        return f"it {discard.detail}"
    last = reply.stderr.strip().rpartition(b"\n")[2] if isinstance(reply.stderr, bytes) else b""
    return reply.failure and f"{reply.failure}: {last.decode(errors='replace')}".removesuffix(": ")


def mark_borrowed(value: Any, name: str) -> Any:
    """Return the valid result of a program's run as that of the lender with this name."""
    if len(value) == 2:
        reply = msgspec.structs.replace(unpack(value, RunReply), device=name, is_borrowed=True)
        return msgspec.msgpack.encode(reply), value[1]
    mark, row, (packed,) = value
    row = row | {"device": name} if isinstance(row, dict) and "device" in row else row
    return mark, row, [mark_borrowed(tuple(packed[:2]), name)]


def _moved_from(path: bytes, entry: PathEntry) -> bytes:
    return b"" if entry.source == path else entry.source


def _path_part(path: bytes) -> ResultPart:
    return ResultPart(repr(path.decode(errors="surrogateescape")), _path_shape(path))


def _path_shape(path: bytes) -> Hashable:
    return find_file_type(path), path.count(b"/"), bool(_UNUSUAL_PATH.search(path))


def _read_run(value: Any) -> tuple[RunReply, dict[bytes | None, object], object]:
    """The reply, the contents by path (None for stdout), and the script's value.

    Raises KeyError for a blob that was not sent with it.
    """
    _, row, (packed,) = (None, None, [value]) if len(value) == 2 else value
    reply, blobs = unpack(packed, RunReply), {each.hash: each for each in packed[1]}

    def bound(content: Content | None) -> object:
        return blobs[content.hash] if isinstance(content, StoredContent) else content

    bound(reply.stderr)
    reply = msgspec.structs.replace(reply, changes=select_judged(reply.changes))
    contents = {None: bound(reply.stdout)} | {path: bound(entry.content) for path, entry in reply.changes.items()}
    if isinstance(row, dict):
        row = {name: type(each).__name__ if name in _OF_THE_RUN else each for name, each in row.items()}
    return reply, contents, row


def _contrast(own: Any, other: Any) -> str:
    """Describe two unequal values; strings from just before their first difference."""
    if type(own) is not type(other):
        return "the type or size differs"
    if isinstance(own, list | tuple):
        return f"{count_text(len(other), 'value')} instead of {len(own):,}"
    if isinstance(own, float) or (isinstance(own, int) and max(abs(own), abs(other)) < 10**EXCERPT_CHARS):
        return f"{other} instead of {own}"
    if isinstance(own, str) or (isinstance(own, bytes) and b"\0" not in own):
        same = next(itertools.compress(itertools.count(), map(operator.ne, own, other)), min(len(own), len(other)))
        start = max(0, same - EXCERPT_CHARS // 2)
        return f"{_excerpt(other[start:])} instead of {_excerpt(own[start:])}"
    return "the content differs"


def _excerpt(value: object) -> str:
    if isinstance(value, bytes):
        value = value[: 4 * EXCERPT_CHARS].decode(errors="replace")
    return repr(value[:EXCERPT_CHARS]) if isinstance(value, str) else "an entry"


def _files_agree(*files: Blob | bytes) -> bool:
    try:
        sizes = (each.path.stat().st_size if isinstance(each, Blob) else len(each) for each in files)
        return is_plausible_size(*sizes) and contents_agree(
            *(each.read() if isinstance(each, Blob) else each for each in files)
        )
    except OSError as reason:
        raise IncomparableError(str(reason)) from None


def _arrays_agree(own: Any, other: Any) -> bool:
    if (own.dtype, own.shape) != (other.dtype, other.shape):
        return False
    if own.dtype.kind not in "fc":
        return bool(own.tobytes() == other.tobytes())
    tolerance = TOLERANCES[min(8, own.real.dtype.itemsize)]
    with np.errstate(all="ignore"):
        typical = float(np.median(abs(finite))) if (finite := own[np.isfinite(own)]).size else 0.0
        return np.allclose(other, own, rtol=tolerance, atol=max(1e-12, tolerance * typical), equal_nan=True)
