"""Stores a package as a change set, whose blobs are the same for every job. Adapter.

A standby that has them from an earlier job therefore fetches nothing.
"""

import contextlib
import hashlib
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from meshwit.files.blob_store import BlobStore
from meshwit.workspace.ahead.change_sets import ChangeSet, SoftwareManifest
from meshwit.workspace.ahead.manifest import list_blobs, make_packer, read_entry, store_manifest
from meshwit.workspace.entries import StoredContent

_REMEMBERED_MAX: Final = 4096
"""A package that has been forgotten is read and hashed again."""
_stored: dict[bytes, list[StoredContent]] = {}
"""The manifest and the further blobs of each package, by the versions of its files."""


def store_package(files: Mapping[bytes, bytes], store: BlobStore) -> ChangeSet:
    """Return the set for some files, which are given by the paths of their entries. Raises OSError."""
    statuses = {}
    for path, file in files.items():
        with contextlib.suppress(OSError):
            statuses[path] = os.lstat(file)
    versions = [
        (path, each.st_ino, each.st_size, each.st_mtime_ns, each.st_ctime_ns) for path, each in statuses.items()
    ]
    blobs = _stored.get(key := hashlib.blake2b(repr(versions).encode()).digest())
    if blobs is None or not all(store.find(blob.hash, blob.size) for blob in blobs):
        packer = make_packer(store)
        entries = {
            path: read_entry(Path(os.fsdecode(files[path])), status, packer) for path, status in statuses.items()
        }
        # Installing the same package into another environment can change this time, through a hard link.
        entries = {path: msgspec.structs.replace(entry, changed_ns=0) for path, entry in entries.items()}
        read_only = [path for path in entries if not os.access(files[path], os.W_OK)]
        blobs = [store_manifest(SoftwareManifest(entries, read_only, "", b""), store), *list_blobs(entries)]
        if len(_stored) >= _REMEMBERED_MAX:
            _stored.clear()
        _stored[key] = blobs
    return ChangeSet(software=blobs[0], inputs=blobs, is_package=True)
