"""What each attempt of a job read and wrote, and why it was repeated, for `meshwit explain`. It is only a cache."""

import contextlib
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from meshwit.attempts.causes import Discard
from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.files.eviction import DAY_S, RECENT_S, CacheEntry, scan_files
from meshwit.model.display_text import count_text
from meshwit.system import SYSTEM
from meshwit.workspace.commits.undo import KEPT_DAYS
from meshwit.workspace.commits.validation import Attempt
from meshwit.workspace.entries import EntryKind
from meshwit.workspace.observations import Dependence, ListingUse
from meshwit.workspace.paths import display_path, is_bytecode

PATHS_MAX: Final = 100
"""An attempt lists this many paths of each kind. Those in the job's folder come first."""
BYTES_MAX: Final = 20 * 10**6
"""The limit for one job's log. Beyond it, only discarded attempts and the causes of cache misses are added."""
WORKFLOW_VARIABLE: Final = "MESHWIT_WORKFLOW_STEP"
"""A workflow tool sets it to `LOG:NUMBER` for `meshwit exec`, which then adds its attempts to that log too."""
_CHANGES: Final = {EntryKind.ABSENT: "deleted", EntryKind.APPENDED: "appended to"}


class CacheUse(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the run cache did for an attempt.

    Attributes:
        miss: the cause of a miss, which may concern a `path`.
        obstacle: why it was not stored; it completes "it ...".
        is_by_times: the miss would have been a hit by content.
    """

    is_hit: bool = False
    miss: str = ""
    obstacle: str = ""
    path: str = ""
    is_by_times: bool = False

    def describe(self) -> Iterator[str]:
        """Phrases that follow the name of a run."""
        if self.miss:
            yield f"missed the cache: {self.miss}"
        if self.obstacle:
            yield f"was not cached, because it {self.obstacle}"


NO_CACHE: Final = CacheUse()


class LoggedAttempt(msgspec.Struct, frozen=True, omit_defaults=True):
    """One attempt.

    Attributes:
        repeated_because: completes "it ..."; empty if it counted.
        paths: by what it did with them, how many there were, and some of them.
        title: its input, recipe or rule.
        reason, path: the name of its `DiscardReason`, and the file concerned.
        left_out: if set, this is no attempt, but says why the job did without the device.
        note: if set, this is no attempt either, but a line about the whole job.
        has_failed: it counted, as a failure.
        has_connected: so it has failed instead of being repeated.
    """

    item: int
    device: str
    has_view: bool
    repeated_because: str = ""
    paths: dict[str, tuple[int, list[str]]] = {}
    cache: CacheUse = NO_CACHE
    title: str = ""
    reason: str = ""
    path: str = ""
    seconds: float = 0.0
    left_out: str = ""
    note: str = ""
    has_failed: bool = False
    has_connected: bool = False

    def describe(self) -> Iterator[str]:
        """Lines for people."""
        verdict = "failed after connecting" if self.has_connected else "discarded"
        outcome = f"{verdict}, because it {self.repeated_because}" if self.repeated_because else "counted"
        place = f"attempt on {self.device or 'another device'}, {'in' if self.has_view else 'without'} a view"
        yield f"{'restored from the cache' if self.cache.is_hit else place}: {outcome}"
        yield from (f"  {phrase}" for phrase in self.cache.describe())
        for use, (count, paths) in self.paths.items():
            yield from (f"  {use} {path}" for path in paths)
            if count > len(paths):
                yield f"  {use} {count_text(count - len(paths), 'more path')}"


def _log_folder() -> Path:
    return SYSTEM.cache_folder() / "attempts"


class AttemptLog:
    """That of one job. It ignores errors of the disk."""

    def __init__(self, job: str) -> None:
        self._file, self._size = _log_folder() / re.sub(r"[^A-Za-z0-9-]", "_", job), 0

    def add(
        self,
        item: int,
        device: str,
        attempt: Attempt,
        discard: Discard | None = None,
        *,
        seconds: float = 0.0,
        cache: CacheUse = NO_CACHE,
        title: str = "",
        has_failed: bool = False,
    ) -> LoggedAttempt:
        """Note how an attempt has ended."""
        is_brief = self._size > BYTES_MAX and discard is None
        paths = {} if is_brief else {use: _shorten(found) for use, found in _group_paths(attempt).items() if found}
        logged = LoggedAttempt(
            item,
            device,
            bool(attempt.observations),
            paths=paths,
            cache=cache,
            title=title,
            seconds=seconds,
            has_failed=has_failed,
            has_connected=attempt.has_connected,
        )
        if discard is not None:
            path = display_path(discard.paths[0]) if discard.paths else ""
            logged = replace(logged, repeated_because=discard.detail, reason=discard.reason.name, path=path)
        if IS_DEBUGGING:
            verdict = f"is discarded: {discard.reason.name} {discard.paths}" if discard else "counts"
            log_debug("job %s, item %d on %s %s; %s", self._file.name, item, device, verdict, cache)
        if is_brief and not (cache.miss or cache.obstacle):
            return logged
        self.write(logged)
        return logged

    def add_notes(self, notes: Iterable[str]) -> None:
        """Keep lines about the whole job, which it does not print itself."""
        for note in notes:
            self.write(LoggedAttempt(0, "", has_view=False, note=note))

    def write(self, logged: LoggedAttempt) -> None:
        """Append a record. Several processes may do so at once."""
        data = msgspec.msgpack.encode(logged)
        with contextlib.suppress(OSError):
            if not self._size:
                _log_folder().mkdir(0o700, parents=True, exist_ok=True)
            self._size += len(data)
            with self._file.open("ab", buffering=0) as file:
                file.write(len(data).to_bytes(4, "little") + data)


def list_entries() -> Iterator[CacheEntry]:
    """List the logs for eviction."""
    for path, status in scan_files(_log_folder()):
        yield CacheEntry(
            path=path,
            size=status.st_size,
            used_at=status.st_mtime,
            protected_until=status.st_mtime + RECENT_S,
            expires_at=status.st_mtime + KEPT_DAYS * DAY_S,
        )


def _group_paths(attempt: Attempt) -> dict[str, list[bytes]]:
    groups: dict[str, list[bytes]] = {"read": list(attempt.findings.read or ())}
    if observed := attempt.observations:
        read = (path for path, seen in observed.paths.items() if seen.dependence is Dependence.CONTENT and seen.status)
        listed = (path for path, listing in observed.listings.items() if listing.use is not ListingUse.IMPORT)
        groups = {"read": list(map(observed.shorten, read)), "listed": list(map(observed.shorten, listed))}
    for path, change in attempt.changes.items():
        groups.setdefault(_CHANGES.get(change.kind, "wrote"), []).append(path)
    return groups


def _shorten(paths: Iterable[bytes]) -> tuple[int, list[str]]:
    ordered = sorted(paths, key=lambda path: (is_bytecode(path), path.startswith(b"/"), b"/site-packages/" in path))
    return len(ordered), list(map(display_path, ordered[:PATHS_MAX]))


def find_logged_job(start: str) -> str:
    """The id of the only logged job that begins like this; empty if there is none, or several."""
    with contextlib.suppress(OSError):
        if len(found := [file.name for file in _log_folder().iterdir() if file.name.startswith(start)]) == 1:
            return found[0]
    return ""


def find_latest_log() -> tuple[float, str]:
    """Return when a job was last logged, and its id; 0 and an empty string if none was."""
    return max(((status.st_mtime, Path(path).name) for path, status in scan_files(_log_folder())), default=(0.0, ""))


def read_attempts(job: str) -> Iterator[LoggedAttempt]:
    """Yield the attempts of a job, as far as they can be read."""
    with contextlib.suppress(OSError, msgspec.MsgspecError), (_log_folder() / job).open("rb") as file:
        while size := int.from_bytes(file.read(4), "little"):
            yield msgspec.msgpack.decode(file.read(size), type=LoggedAttempt)
