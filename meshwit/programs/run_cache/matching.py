"""Compares an entry with the caller's files, and builds the reply that a run would give now."""

from __future__ import annotations

import stat
import time
from typing import Final

from msgspec.structs import replace

from meshwit.programs.messages import RunReply
from meshwit.programs.run_cache.cached_runs import CachedRun, ListingCondition, OutputUse, PathCondition
from meshwit.programs.run_cache.file_contents import hash_version, read_names, read_status
from meshwit.programs.run_cache.listed_names import digest_names, is_module_file, select_modules
from meshwit.programs.run_cache.run_settings import IGNORE_VARIABLE
from meshwit.system.mounting.device_paths import SYSTEM_FOLDERS
from meshwit.workspace.entries import EntryKind, PathEntry
from meshwit.workspace.file_view.queries import ViewFaultError, join_path
from meshwit.workspace.input_trace import ANY_MODULE
from meshwit.workspace.observations import (
    IS_OWN,
    MAY_WRITE,
    Dependence,
    FileStatus,
    Observation,
    ObservedListing,
    TaskObservations,
)
from meshwit.workspace.paths import display_path

_OF_SYSTEM: Final = tuple(folder + b"/" for folder in SYSTEM_FOLDERS)


class EntryMatch:
    """One comparison. What it sees becomes the observations of the reply, so a later change is a conflict."""

    def __init__(self, run: CachedRun, folder: bytes) -> None:
        self.run, self._observed = run, TaskObservations(folder)
        self._statuses: dict[bytes, FileStatus | None] = {}

    def find_change(self) -> str:
        """The first condition that does not hold; empty if all do."""
        path = b""
        try:
            for path, condition in self.run.paths.items():
                now = self._statuses[path] = read_status(path, condition.status)
                if change := _compare_output(condition, now) if condition.output else _compare(path, condition, now):
                    return f"{self._show(path)} {change}"
            for listing in self.run.listings:
                path = listing.path
                if change := self._compare_listing(listing):
                    return change
        except (OSError, ViewFaultError):
            return f"{self._show(path)} is changing, or cannot be read"
        return ""

    def _show(self, path: bytes) -> str:
        return display_path(self._observed.shorten(path))

    def _compare_listing(self, listing: ListingCondition) -> str:
        path, status = listing.path, self._statuses.get(listing.path)
        before = self.run.paths[path].status if status else None
        is_same = status and before and (status.inode, status.changed_ns) == (before.inode, listing.changed_ns)
        if is_same and (listing.modules is not None or self._observed.shorten(path).startswith(_OF_SYSTEM)):
            return ""
        found = read_names(path)
        if listing.modules is None:
            self._observed.listings.setdefault(path, ObservedListing(listing.use, found.names, found.changed_ns))
            is_equal = digest_names(found, listing.patterns) == listing.digest
            return "" if is_equal else f"the names in {self._show(path)} have changed"
        for name in sorted(select_modules(found) ^ listing.modules):
            if is_module_file(name) or self.run.sought_modules & {name, ANY_MODULE}:
                return f"{self._show(join_path(path, name))} {'is gone' if name in listing.modules else 'is new'}"
        return ""

    def make_reply(self) -> RunReply:
        """The result, once `find_change` has found none."""
        observed, changes = self._observed, dict(self.run.reply.changes)
        changes_system = any(path.startswith(_OF_SYSTEM) for path in changes)
        for path, condition in self.run.paths.items():
            now, short = self._statuses[path], observed.shorten(path)
            if condition.output is OutputUse.ENSURE_FOLDER:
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
        return replace(self.run.reply, changes=changes, observations=observed, started=time.time())


def _compare(path: bytes, condition: PathCondition, now: FileStatus | None) -> str:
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
    if condition.has_times:
        return f"has changed or has another time, which the run may use (see {IGNORE_VARIABLE})"
    return "has changed" if condition.is_read and hash_version(path, now) != condition.digest else ""


def _compare_output(condition: PathCondition, now: FileStatus | None) -> str:
    if now is None:
        return "" if condition.may_be_absent else "is gone"
    kind = stat.S_IFDIR if condition.output is OutputUse.ENSURE_FOLDER else stat.S_IFREG
    if stat.S_IFMT(now.mode) != kind or (kind == stat.S_IFREG and now.names > 1):
        return "has been replaced or linked"
    has_mode = not condition.modes or stat.S_IMODE(now.mode) in condition.modes
    has_mode &= now.default_mode == condition.default_mode
    return "" if has_mode and now.rights & IS_OWN and now.rights & MAY_WRITE else "has other permissions"
