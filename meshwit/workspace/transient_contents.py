"""Hands the outputs of a run to a caller that applies them once, and needs no stored copy afterwards.

An ordinary blob is hashed for its name, verified against that name after a transfer, and copied into the caller's
folder, since others may share it. For a large output, this costs more than many programs take to write it. A transient
blob has a random name and one reader, so its file can become the output itself. In transit, TLS alone protects
it. Results that are cached, replicated or compared with a lender's never use transient blobs.
"""

import contextlib
import io
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Annotated, BinaryIO, Final

import msgspec

from meshwit.blob import BlobSource, is_transient
from meshwit.files.blob_store import BlobStore
from meshwit.files.received_files import SMALL_BYTES_MAX
from meshwit.system import SYSTEM
from meshwit.system.disks.descriptors import open_descriptor
from meshwit.system.file_copies import read_ownership
from meshwit.workspace.entries import (
    BundledContent,
    Content,
    ContentPacker,
    Entries,
    StoredContent,
    open_content,
    stored_content,
)

BUNDLE_BYTES: Final = 2 << 20
"""Small files share blobs of this size. It is fixed, so that a file can refer to its bundle before that is full."""
type _Count = Annotated[int, msgspec.Meta(ge=0, le=BUNDLE_BYTES)]
type BundledParts = dict[bytes, tuple[_Count, _Count]]
"""The offset and length of each bundled file. They travel beside the entries, whose encoding is a stored format."""


class TransientPacker(ContentPacker):
    """Packs final files as transient blobs. Small ones that no longer fit into the message are bundled."""

    def __init__(self, store: BlobStore) -> None:
        super().__init__(store, room=BUNDLE_BYTES)
        self._put = store.put_transient
        self._bundle: tuple[str, Path] | None = None
        self._used = 0

    def file(self, path: Path, size: int, *, is_final: bool = False) -> Content:
        """See `ContentPacker`."""
        if size <= SMALL_BYTES_MAX:
            data = path.read_bytes() if size else b""
            return data if self.reserve(size) else self._add_to_bundle(data)
        if is_final:
            with contextlib.suppress(OSError):  # the store may be on another disk
                return stored_content(self._put(partial(SYSTEM.hard_link, path)))
        return super().file(path, size)

    def _add_to_bundle(self, data: bytes) -> StoredContent:
        if self._bundle is None or self._used + len(data) > BUNDLE_BYTES:
            blob = self._put(_create_bundle)
            self._bundle, self._used = (blob.hash, blob.path), 0
        name, path = self._bundle
        with path.open("r+b") as file:
            start = file.seek(self._used)
            self._used += file.write(data)
        return BundledContent(name, BUNDLE_BYTES, start, len(data))


class LivePacker(ContentPacker):
    """Packs one message of live files, whose large contents are transient blobs that last until `close`.

    It makes no bundles, since each live file is committed by itself, and a commit removes its blobs.
    """

    def __init__(self, store: BlobSource) -> None:
        super().__init__(store)
        self._places: list[Path] = []

    def file(self, path: Path, size: int, *, is_final: bool = False) -> Content:
        """See `ContentPacker`."""
        if size <= SMALL_BYTES_MAX or not isinstance(self._store, BlobStore):
            return super().file(path, size)
        if is_final:
            with contextlib.suppress(OSError):  # the store may be on another disk
                return self._put(self._store, partial(SYSTEM.hard_link, path))
        with path.open("rb") as source:
            return self._put(self._store, partial(_copy_privately, source))

    def data(self, data: bytes) -> Content:
        """See `ContentPacker`."""
        if len(data) <= SMALL_BYTES_MAX or not isinstance(self._store, BlobStore):
            return super().data(data)
        return self._put(self._store, partial(_copy_privately, io.BytesIO(data)))

    def close(self) -> None:
        """Remove the blobs, whether or not they have arrived. A retry packs its files again."""
        for place in self._places:
            with contextlib.suppress(OSError):
                place.unlink()

    def _put(self, store: BlobStore, write: Callable[[Path], None]) -> StoredContent:
        def note_and_write(place: Path) -> None:
            self._places.append(place)  # first, so that a full disk leaves no partial blob
            write(place)

        return stored_content(store.put_transient(note_and_write))


def _copy_privately(source: BinaryIO, path: Path) -> None:
    with open(path, "xb", opener=open_descriptor) as file:
        shutil.copyfileobj(source, file)


def _create_bundle(path: Path) -> None:
    with open(path, "xb", opener=open_descriptor) as file:
        file.truncate(BUNDLE_BYTES)


class BundleReader:
    """Opens the contents of an attempt. It keeps the latest bundle in memory, since that holds hundreds of files."""

    def __init__(self) -> None:
        self._name, self._bundle = "", b""

    def open(self, content: Content, store: BlobSource) -> BinaryIO:
        """See `open_content`."""
        if not isinstance(content, BundledContent):
            return open_content(content, store)
        if content.hash != self._name:
            with content.bind(store).open() as file:
                self._name, self._bundle = content.hash, file.read(BUNDLE_BYTES)
        return io.BytesIO(self._bundle[content.offset : content.offset + content.length])


def list_parts(changes: Entries) -> BundledParts:
    """Return what `restore_parts` needs."""
    contents = ((path, change.content) for path, change in changes.items())
    return {path: (part.offset, part.length) for path, part in contents if isinstance(part, BundledContent)}


def restore_parts(changes: Entries, parts: BundledParts) -> None:
    """Let the bundled files of decoded changes refer to their parts again."""
    for path in parts.keys() & changes.keys():
        if isinstance(bundle := changes[path].content, StoredContent):
            part = BundledContent(bundle.hash, bundle.size, *parts[path])
            changes[path] = msgspec.structs.replace(changes[path], content=part)


def link_transient(content: Content, store: BlobSource, file: Path) -> bool:
    """Give a transient blob a second name, and return whether that worked. Otherwise it must be copied."""
    if isinstance(content, bytes | BundledContent) or not is_transient(content.hash):
        return False
    try:
        source = content.bind(store).path
        # Only a new file shows which group, access list and security label its folder passes on.
        file.touch(0o600, exist_ok=False)
        try:
            is_alike = read_ownership(file) == read_ownership(source)
        finally:
            file.unlink()
        if not is_alike or source.stat().st_nlink > 1:
            return False
        SYSTEM.hard_link(source, file)
    except OSError:
        return False
    return True


def discard_transient(changes: Entries, store: BlobSource) -> None:
    """Free the transient blobs of changes that will not be applied. Eviction takes any that cannot be removed now."""
    with contextlib.suppress(OSError):
        remove_transient(changes, store)


def remove_transient(changes: Entries, store: BlobSource) -> None:
    """Remove the transient blobs of changes. Raises OSError, since an output must not stay linked to the store."""
    if isinstance(store, BlobStore):
        names = {change.content.hash for change in changes.values() if isinstance(change.content, StoredContent)}
        for name in filter(is_transient, names):
            store.place_in(store.folder, name).unlink(missing_ok=True)
