"""The stores that share the disk budget. To add one, list its `CacheEntry` values and give it a row in `list_stores`.

Job records are not a cache: their peer keeps them for as long as each job asks, and pins their blobs.
"""

import logging
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec

from meshwit.environments import store as environments
from meshwit.files.blob_store import BlobStore
from meshwit.files.cache_budget import divide_budget, fit_to_disk, read_budget, record_usage
from meshwit.files.eviction import CacheEntry, evict, scan_files, sum_sizes
from meshwit.files.kept_folders import DETACHED_OUTPUT, SAVED_COMMANDS
from meshwit.peer.cache.job_leases import find_busy_since
from meshwit.peer.cache.known_profiles import find_profiles
from meshwit.peer.cache.upload_store import list_uploads
from meshwit.programs.run_cache import run_store
from meshwit.system import SYSTEM
from meshwit.system.home import JOBS_FILE, PROMISED_FOLDER
from meshwit.workspace import attempt_log
from meshwit.workspace.commits import undo
from meshwit.workspace.file_view.blocks import block_cache

_log = logging.getLogger(__name__)


class CacheStore(NamedTuple):
    """One kind of stored data."""

    name: str
    content: str
    list_entries: Callable[[], Iterable[CacheEntry]]


class StoreUsage(msgspec.Struct, frozen=True):
    """A store before a pruning, and how much of it that pruning removes."""

    name: str
    content: str
    entries: int
    bytes: int
    protected_bytes: int
    removable_bytes: int


def list_stores(blobs: BlobStore, home: Path | None = None) -> list[CacheStore]:
    """Return all stores. `home` is considered in addition to the known ones."""
    cache = [SYSTEM.cache_folder()]
    profiles = find_profiles(home) | ({blobs.promised.parent.resolve()} if blobs.promised else set())
    return [
        CacheStore("blobs", "inputs and results of jobs", partial(_list_blobs, blobs, profiles)),
        CacheStore(block_cache.NAME, "files read from other devices", block_cache.list_entries),
        CacheStore("environments", "Python environments", environments.list_entries),
        CacheStore("undo", "files that jobs replaced or deleted", undo.list_entries),
        CacheStore("uploads", "files sent through the dashboard", partial(list_uploads, profiles)),
        CacheStore("output", "output of each --detach", partial(DETACHED_OUTPUT.list_entries, cache)),
        CacheStore("commands", "unfinished commands, for resume", partial(SAVED_COMMANDS.list_entries, profiles)),
        CacheStore("attempts", "file accesses of runs, for explain", attempt_log.list_entries),
        CacheStore(run_store.NAME, "results of runs, for --cache", run_store.list_entries),
    ]


def prune_cache(stores: Sequence[CacheStore], *, everything: bool = False, dry_run: bool = False) -> list[StoreUsage]:
    """Evict what has expired or exceeds the budget, or `everything` that is not protected. Raises OSError."""
    now, listings = time.time(), [_list_readable(store) for store in stores]
    sizes = [
        sum(entry.size for entry in entries if max(entry.expires_at, entry.protected_until) > now)
        for entries in listings
    ]
    budget = read_budget()
    effective = fit_to_disk(budget, sum(map(sum_sizes, listings)), SYSTEM.cache_folder())
    share = 0 if everything else divide_budget(effective, sizes)
    usages = [
        StoreUsage(
            name=store.name,
            content=store.content,
            entries=len(entries),
            bytes=sum_sizes(entries),
            protected_bytes=sum(entry.size for entry in entries if entry.protected_until > now),
            removable_bytes=sum_sizes(evict(entries, share, dry_run=dry_run)),
        )
        for store, entries in zip(stores, listings, strict=True)
    ]
    if not dry_run:
        record_usage(budget, {usage.name: usage.bytes - usage.removable_bytes for usage in usages})
    return usages


def measure_records(home: Path | None) -> int:
    """Return the bytes that peers keep outside the stores: job records, deliveries and logs."""
    size = 0
    for profile in find_profiles(home):
        in_stores = str(profile / PROMISED_FOLDER), str(profile / SAVED_COMMANDS.name)
        size += sum(status.st_size for path, status in scan_files(profile) if not path.startswith(in_stores))
    return size


def _list_readable(store: CacheStore) -> list[CacheEntry]:
    try:
        return list(store.list_entries())
    except OSError as error:
        _log.warning("the cache store %s is neither counted nor pruned: %s", store.name, error)
        return []


def _list_blobs(blobs: BlobStore, profiles: set[Path]) -> list[CacheEntry]:
    promised = [profile / PROMISED_FOLDER for profile in profiles if (profile / JOBS_FILE).exists()]
    has_unknown_pins = not all(map(Path.is_dir, promised))  # a stored profile may not list its pins
    return blobs.list_entries(promised, busy_since=0.0 if has_unknown_pins else find_busy_since())
