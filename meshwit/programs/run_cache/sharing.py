"""Exchanges entries between the devices of one person, as requests that run no program.

At its first miss, a job asks each device for the entries of its folder. Large outputs follow only for those that match.
"""

import contextlib
import threading
from collections.abc import Iterator, Sequence
from typing import Any, Final, Protocol

from meshwit.blob import BlobSource
from meshwit.programs.messages import CacheQuery, Packed, RunReply, RunRequest, pack, unpack
from meshwit.programs.run_cache import run_store
from meshwit.programs.run_cache.cached_runs import CachedRun, decode_run
from meshwit.programs.run_host import RunHost
from meshwit.workspace.entries import Content, ContentPacker, EntryKind, PathEntry, StoredContent, open_content

ANSWER_S: Final = 2.0
"""A device whose slots are all busy delays a job by this much. If lower, distant devices do not answer in time."""
ANSWER_BYTES_MAX: Final = 32 * 10**6
"""A device answers with its most recently used entries, up to this size."""


class OwnDevices(Protocol):
    """The other devices of the caller's owner."""

    def ask_own_devices(self, request: Packed, timeout_s: float, names: Sequence[str] = ()) -> Iterator[Any]:
        """The replies that arrive in time, from the named devices or from all."""


def answer_query(query: CacheQuery, host: RunHost) -> RunReply:
    """The reply of this device, whose changes are the wanted files. Raises PermissionError for other people."""
    if not host.is_own:
        raise PermissionError("the run cache serves only its owner")
    found: dict[str, Content] = {}
    for blob in query.blobs:
        with contextlib.suppress(OSError), open_content(blob, host.store):
            found[blob.hash] = blob
    packer, room = ContentPacker(host.store), ANSWER_BYTES_MAX
    for file in () if query.blobs else run_store.list_files(query.scope):
        with contextlib.suppress(OSError):
            if file.name not in query.known and (size := file.stat().st_size) <= room:
                found[f"{query.scope}/{file.parent.name}/{file.name}"] = packer.file(file, size)
                room -= size
    changes = {name.encode(errors="replace"): PathEntry(EntryKind.FILE, content) for name, content in found.items()}
    return RunReply(device=host.name, changes=changes)


class SharedEntries:
    """Fetches the entries that other devices have for the folder with this `scope`. Thread-safe."""

    def __init__(self, devices: OwnDevices, scope: str, store: BlobSource) -> None:
        self._devices, self._scope, self._store = devices, scope, store
        self._lock = threading.Lock()
        self._entries: dict[bytes, list[tuple[str, Content]]] | None = None
        self._silent: set[str] = set()

    def find(self, key: str) -> Iterator[tuple[str, CachedRun]]:
        """The entries for a command, with their devices."""
        # The lock is held while asking, so that the runs of a job share one query.
        with self._lock:
            if self._entries is None:
                self._entries = {}
                known = frozenset(file.name for file in run_store.list_files(self._scope))
                for reply in self._ask(CacheQuery(self._scope, known), ANSWER_S):
                    for name, file in reply.changes.items():
                        self._entries.setdefault(name.rpartition(b"/")[0], []).append(
                            (reply.device, file.content or b"")
                        )
        for device, content in self._entries.get(key.encode(), ()):
            with contextlib.suppress(OSError, ValueError), open_content(content, self._store) as data:
                yield device, decode_run(data.read())

    def fetch_blobs(self, device: str, blobs: list[StoredContent], computed_s: float) -> None:
        """Try to get an entry's large outputs, for as long as computing them took."""
        query = CacheQuery(self._scope, blobs=blobs)
        if device not in self._silent and not list(self._ask(query, ANSWER_S + computed_s, [device])):
            self._silent.add(device)

    def _ask(self, query: CacheQuery, timeout_s: float, names: Sequence[str] = ()) -> Iterator[RunReply]:
        request = pack(RunRequest(command=b"", cache_query=query), (), self._store)
        for packed in self._devices.ask_own_devices(request, timeout_s, names):
            with contextlib.suppress(ValueError):
                yield unpack(packed, RunReply)
