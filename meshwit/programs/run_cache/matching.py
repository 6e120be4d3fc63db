"""Compares an entry with the caller's files, and builds the reply that a run would give now."""

import os
import stat
import time
from typing import Final

from msgspec.structs import replace

from meshwit.programs.messages import RunReply
from meshwit.programs.run_cache.cached_runs import CachedRun, ListingCondition, OutputUse, PathCondition
from meshwit.programs.run_cache.file_contents import hash_version, read_names, read_status
from meshwit.programs.run_cache.listed_names import digest_names, is_module_file, remove_tool_state, select_modules
from meshwit.system.mounting.device_paths import SYSTEM_FOLDERS
from meshwit.workspace.attempt_log import CacheUse
from meshwit.workspace.entries import EntryKind, PathEntry
from meshwit.workspace.file_view.queries import ViewFaultError, join_path
from meshwit.workspace.observations import (
    IS_OWN,
    MAY_WRITE,
    Dependence,
    FileStatus,
    Observation,
    ObservedListing,
    TaskObservations,
)
from meshwit.workspace.path_kinds import PathKinds
from meshwit.workspace.paths import display_path

_OF_SYSTEM: Final = tuple(folder + b"/" for folder in SYSTEM_FOLDERS)
_SAME_CONTENT: Final = "has the same content, but another time"
_OTHER_TIME: Final = "has another time"
_USED_TIME: Final = "has another time, which counts for this run"


class EntryMatch:
    """Compares one entry with the caller's files.

    What it sees becomes the observations of the reply, so a change before the commit is a conflict.
    """

    def __init__(self, run: CachedRun, folder: bytes, kinds: PathKinds) -> None:
        self.run, self._observed, self._kinds = run, TaskObservations(folder), kinds
        self._statuses: dict[bytes, FileStatus | None] = {}

    def find_miss(self) -> CacheUse | None:
        """Return the first condition that does not hold. A mere time is reported only if nothing else has changed."""
        path, by_times = b"", None
        try:
            for path, condition in self.run.paths.items():
                now = self._statuses[path] = read_status(path, condition.status)
                change = _compare_output(condition, now) if condition.output else _compare(path, condition, now)
                is_replaced = not condition.is_read and self._observed.shorten(path) in self.run.reply.changes
                if change == _SAME_CONTENT or (change == _OTHER_TIME and is_replaced):
                    by_times = by_times or replace(self._describe(path, change), is_by_times=True)
                elif change and is_replaced and condition.status is None and not condition.output:
                    return self._describe(
                        path, "exists now, which the run checks; a result is stored for that case too"
                    )
                elif change:
                    return self._describe(path, change)
            for listing in self.run.listings:
                path = listing.path
                if miss := self._compare_listing(listing):
                    return miss
        except OSError, ViewFaultError:
            return self._describe(path, "is changing, or cannot be read")
        return by_times

    def _describe(self, path: bytes, change: str) -> CacheUse:
        shown = display_path(self._observed.shorten(path))
        return CacheUse(miss=f"{shown} {change}", path=shown)

    def _compare_listing(self, listing: ListingCondition) -> CacheUse | None:
        path, status = listing.path, self._statuses.get(listing.path)
        before = self.run.paths[path].status if status else None
        is_same = status and before and (status.inode, status.changed_ns) == (before.inode, listing.changed_ns)
        if is_same and (listing.modules is not None or self._observed.shorten(path).startswith(_OF_SYSTEM)):
            return None
        found = read_names(path)
        if listing.modules is None:
            self._observed.listings.setdefault(path, ObservedListing(listing.use, found.names, found.changed_ns))
            found = remove_tool_state(path, found, self._kinds) if listing.skips_state else found
            is_equal = digest_names(found, listing.patterns) == listing.digest
            return None if is_equal else self._describe(path, "has other entries, and the run lists it")
        for name in sorted(select_modules(found) ^ listing.modules):
            entry, is_new = join_path(path, name), name not in listing.modules
            if is_module_file(name) or name in self.run.sought_modules or (is_new and _has_modules(entry)):
                return self._describe(entry, "is new" if is_new else "is gone")
        return None

    def make_reply(self) -> RunReply:
        """Return the restored reply. Call it only after `find_miss` has returned None."""
        observed, changes = self._observed, dict(self.run.reply.changes)
        changes_system = any(path.startswith(_OF_SYSTEM) for path in changes)
        for path, condition in self.run.paths.items():
            now, short = self._statuses[path], observed.shorten(path)
            if condition.output is OutputUse.ENSURE_FOLDER:
                # Whether the folder must be made depends on what is there now, not on what the stored run found.
                changes.pop(short, None)
                if now is None:
                    changes[short] = PathEntry(EntryKind.FOLDER, mode=condition.modes[0] & 0o777)
                    observed.shared_folders.append(path)
            elif condition.output is OutputUse.OVERWRITE:
                changes[short] = replace(changes[short], source=short if now else b"")
            is_fixed = short.startswith(_OF_SYSTEM) and not (changes_system or (now and now.rights & MAY_WRITE))
            if not is_fixed and (now is None or now.mode):
                dependence = Dependence.CONTENT if condition.is_read else Dependence.STATUS
                is_name = condition.output or (now and not (condition.has_size or short in changes))
                observed.paths[path] = Observation(now, Dependence.NAME if is_name else dependence)
                if condition.output is OutputUse.APPEND and condition.is_empty:
                    observed.paths[path].dependence = Dependence.EMPTINESS
        # These get their old status, so that the commit leaves out tool state which has changed since.
        observed.paths |= {path: Observation(status) for path, status in self.run.tool_state.items()}
        observed.omitted = self.run.omitted
        return replace(self.run.reply, changes=changes, observations=observed, started=time.time())


def _has_modules(path: bytes) -> bool:
    return os.path.isdir(path) and any(map(is_module_file, read_names(path).split()))


def _compare(path: bytes, condition: PathCondition, now: FileStatus | None) -> str:
    """Return how an input violates its condition, or an empty string. The file is read only if its status differs."""
    before = condition.status
    if now == before:
        return ""
    if before is None or now is None:
        return "is new" if now else "is gone"
    if stat.S_IFMT(now.mode) != stat.S_IFMT(before.mode) or now.target != before.target:
        return "has been replaced"
    if (now.mode, now.rights, now.default_mode) != (before.mode, before.rights, before.default_mode):
        return "has other permissions"
    if condition.has_size and now.size != before.size:
        return "has changed"
    if (now.modified_ns, now.changed_ns, now.inode) == (before.modified_ns, before.changed_ns, before.inode):
        return ""
    if condition.digest and hash_version(path, now) != condition.digest:
        return "has changed"
    if not condition.has_times:
        return ""
    if condition.needs_times:
        return _USED_TIME
    return _SAME_CONTENT if condition.digest else _OTHER_TIME


def _compare_output(condition: PathCondition, now: FileStatus | None) -> str:
    if now is None:
        return "" if condition.may_be_absent and condition.is_empty is not False else "is gone"
    if condition.is_empty not in (None, not now.size):
        return "is no longer empty" if now.size else "is empty"
    kind = stat.S_IFDIR if condition.output is OutputUse.ENSURE_FOLDER else stat.S_IFREG
    if stat.S_IFMT(now.mode) != kind or (kind == stat.S_IFREG and now.names > 1):
        return "has been replaced or linked"
    has_mode = not condition.modes or stat.S_IMODE(now.mode) in condition.modes
    has_mode &= now.default_mode == condition.default_mode
    return "" if has_mode and now.rights & IS_OWN and now.rights & MAY_WRITE else "has other permissions"
