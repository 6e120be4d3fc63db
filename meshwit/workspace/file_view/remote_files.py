"""The caller's files as a view on another device gets them, through its own peer.

A round trip can take longer than all else that a lookup costs. So each task begins with one query about the paths that
tasks keep using, and a folder in which it looks up many names is fetched whole. Short tasks share that
query with the rest of their batch; see `batches`.
"""

import contextlib
import os
import socket
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.attempts.running_task import RunningTask
from meshwit.files.debug_log import IS_DEBUGGING, log_debug
from meshwit.workspace.entries import Entries
from meshwit.workspace.file_view.availability import ViewAccess
from meshwit.workspace.file_view.batches.path_forecast import PathForecast
from meshwit.workspace.file_view.batches.slot_batch import HOLD_S
from meshwit.workspace.file_view.batches.task_words import Words
from meshwit.workspace.file_view.blocks.block_cache import BlockCache, name_version
from meshwit.workspace.file_view.blocks.block_size import BLOCK_BYTES, PIECE_BLOCKS, count_blocks
from meshwit.workspace.file_view.exports import ENTRIES_MAX
from meshwit.workspace.file_view.queries import (
    PRIVATE_LINK,
    CommitChanges,
    ExaminePaths,
    FileBlocks,
    FolderNames,
    ListNames,
    NeedBlocks,
    ReportStall,
    ViewAnswer,
    ViewFaultError,
    ViewQuery,
    join_path,
)
from meshwit.workspace.file_view.stalls import StallMeter, TaskWaits
from meshwit.workspace.live_paths import LivePaths
from meshwit.workspace.observations import FileStatus, TaskObservations, ViewFaultKind
from meshwit.workspace.paths import display_path, is_shared_library, parents

FIRST_ENTRIES_MAX: Final = 500
"""A folder with more entries is not fetched whole for a single lookup."""
ENTRIES_PER_MISS: Final = 500
"""About as many statuses can be sent in the time of one round trip."""
AHEAD_BLOCKS_MAX: Final = 64
NAMES_CURRENT_S: Final = 1.0
_KNOWN_MAX: Final = 200_000
_STREAMS_MAX: Final = 1000


class PeerLink:
    """A connection to this device's peer. Thread-safe. Methods raise ViewFaultError.

    Attributes:
        wants_stalls: as of the latest answer.
    """

    def __init__(self, access: ViewAccess) -> None:
        self.access, self.wants_stalls = access, False
        self._lock = threading.RLock()
        self._ends: tuple[socket.socket, BinaryIO] | None = None

    def close(self) -> None:
        """Close the connection. A later query opens a new one."""
        for end in self._ends or ():
            end.close()
        self._ends = None

    def send(self, query: ViewQuery) -> None:
        """Send a query that has no answer."""
        data = msgspec.msgpack.encode(query)
        with self._lock:
            try:
                self._connect()[0].sendall(len(data).to_bytes(4, "little") + data)
            except OSError:
                raise self._describe_loss() from None

    def ask(self, query: ViewQuery) -> ViewAnswer:
        """Send a query, and wait for its answer. Also raises the OSError that the caller would have got.

        There is no timeout here, because the peer answers with a fault if the caller's device is lost.
        """
        with self._lock:
            self.send(query)
            try:
                answers = self._connect()[1]
                answer = msgspec.msgpack.decode(
                    answers.read(int.from_bytes(answers.read(4), "little")), type=ViewAnswer
                )
            except OSError, msgspec.MsgspecError:
                raise self._describe_loss() from None
        self.wants_stalls = answer.wants_stalls
        if answer.fault:
            raise ViewFaultError(*msgspec.structs.astuple(answer.fault))
        if answer.error:
            raise OSError(answer.error, os.strerror(answer.error))
        return answer

    def send_live(self, paths: LivePaths, process: int, changes: Entries, append_id: bytes) -> None:
        """Have the caller's device apply live files of the task that a worker process is running."""
        self.ask(CommitChanges(changes, TaskObservations(live=paths), process, is_interim=True, append_id=append_id))

    def report_partial(self, paths: LivePaths, process: int, path: bytes) -> None:
        """Have the caller told that the unfinished text of a live path is under another name."""
        self.ask(CommitChanges({}, TaskObservations(live=paths, partial=path), process, is_interim=True))

    def _connect(self) -> tuple[socket.socket, BinaryIO]:
        if self._ends is None:
            RunningTask.own_addresses.add(self.access.port)
            connection = socket.create_connection(("127.0.0.1", self.access.port))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._ends = connection, connection.makefile("rb")
            connection.sendall(self.access.secret)
        return self._ends

    def _describe_loss(self) -> ViewFaultError:
        self.close()
        return ViewFaultError(ViewFaultKind.SERVING, "lost the connection to its peer")


class RemoteFiles:
    """Implements `FileSource` for a caller on another device.

    Args:
        has_software: it serves a software mount, so that its waits are part of a start-up.

    Attributes:
        link: that of the current step.
        began: when the current task first needed a file, by the monotonic clock; 0 until then.
        waits: how long that has waited for files.
        fetched_bytes: how much that has requested, beyond what the device had.
        examined_at: when the oldest status that it can show was requested; 0 if it has none.
        commit_earlier: is called before a task is shown a path that an earlier one of its batch has changed.
    """

    def __init__(self, device: str, link: PeerLink, *, has_software: bool = False) -> None:
        self.link, self._has_software = link, has_software
        self._device, self._cache = device, BlockCache(Path(link.access.cache))
        self._statuses: dict[bytes, FileStatus | int | None] = {}
        self._complete: set[bytes] = set()
        self._misses: Counter[bytes] = Counter()
        self._tried: set[bytes] = set()
        self._used: set[bytes] = set()
        self._used_earlier: set[bytes] = set()
        self._expected: list[bytes] = []
        self._names: dict[bytes, tuple[FolderNames, float]] = {}
        self._streams: dict[str, tuple[int, int, int]] = {}
        self._read_whole: set[tuple[bytes, bytes]] = set()
        self.began, self.waits, self._stalls = 0.0, TaskWaits(), StallMeter()
        self.fetched_bytes = 0
        self._name_version = lru_cache(256)(name_version)
        self.examined_at = 0.0
        self.commit_earlier: Callable[[], None] = lambda: None
        self._forecast, self._is_in_batch = PathForecast(), False
        self._changed: set[bytes] = set()
        self._changed_folders: set[bytes] = set()

    def begin_job(self) -> None:
        """Forget which paths tasks keep using, since those of another job would crowd out the new ones."""
        self._tried, self._used, self._used_earlier = set(), set(), set()
        self._read_whole, self._forecast = set(), PathForecast()

    def begin_batch(self, words: dict[int, Words]) -> None:
        """Let the tasks with these words share statuses, until the next call. With no words, each gets its own."""
        self._is_in_batch = bool(words)
        self._forecast.begin_batch(words)
        self._show_changes()

    def learn(self, position: int, observed: TaskObservations, read: list[FileBlocks]) -> None:
        """Note what the task at a position of the batch has used, after the view has finished it."""
        self._used_earlier -= self._forecast.learn(position, observed, read)

    def expect_changes(self, paths: Iterable[bytes]) -> None:
        """Note the paths that a task has changed, and that `commit_earlier` will change on the caller's device."""
        for path in paths:
            self._changed.add(path)
            self._changed_folders.add(os.path.dirname(path))

    def begin_task(self) -> None:
        """See `FileSource`. The first lookup asks about the expected paths too."""
        # A path that two tasks have used is probably shared, whereas the others were one task's own input.
        if self._used:
            self._expected = list(self._used & self._used_earlier if self._used_earlier else self._used)
            if len(self._used_earlier) >= _KNOWN_MAX:
                self._used_earlier = set()
            self._used_earlier |= self._used
        self._used, self.began, self._misses = set(), 0.0, Counter()
        self.waits = TaskWaits(self.waits.process)
        self.fetched_bytes = 0
        if not self._is_in_batch:
            self._clear()

    def forget_statuses(self) -> None:
        """See `FileSource`."""
        self._expected = list((self._statuses.keys() & self._used_earlier) - self._used) or self._expected
        self._clear()

    def _clear(self) -> None:
        self._statuses, self._complete, self._misses, self.examined_at = {}, set(), Counter(), 0.0
        self._forecast.renew()
        # The listings that were in use are kept, but the time 0 makes `names` check them first.
        self._names = {path: (names, 0.0) for path, (names, at) in self._names.items() if at}

    def _show_changes(self) -> None:
        self.commit_earlier()
        self._changed, self._changed_folders = set(), set()
        if self._statuses:
            self.forget_statuses()

    def _prepare_use(self, *, is_changed: bool) -> None:
        """Drop the statuses from earlier tasks if this one must not be shown them."""
        if not self.began:
            self.began = time.monotonic()
            if 0 < self.examined_at < self.began - HOLD_S:
                self._clear()
        if is_changed:
            self._show_changes()

    def refresh(self, paths: Iterable[bytes]) -> None:
        """See `FileSource`."""
        paths = list(paths)
        for start in range(0, len(paths), ENTRIES_MAX):
            self.examined_at = self.examined_at or time.monotonic()
            self._statuses |= self.link.ask(ExaminePaths(paths[start : start + ENTRIES_MAX])).statuses

    def status(self, path: bytes, *, is_fresh: bool = False) -> FileStatus | None:
        """See `FileSource`."""
        self._prepare_use(is_changed=path in self._changed)
        if is_fresh:
            found = self.link.ask(ExaminePaths([path])).statuses[path]
        else:
            folder = os.path.dirname(path)
            self._used.add(path)
            # In a folder that was fetched whole, an unknown name is absent.
            if path not in self._statuses and folder not in self._complete:
                self._examine(path, folder)
            found = self._statuses.get(path)
        if found == PRIVATE_LINK:
            detail = f"needed {display_path(path)}, which is private or was not sent ahead"
            raise ViewFaultError(ViewFaultKind.PRIVATE, detail, path)
        if isinstance(found, int):
            raise OSError(found, os.strerror(found))
        return found

    def _examine(self, path: bytes, folder: bytes) -> None:
        misses = self._misses[folder] = self._misses[folder] + 1
        if folder not in self._tried:
            limit = FIRST_ENTRIES_MAX
            self._tried.add(folder)
        else:  # doubling keeps the failed tries in a large folder cheap
            limit = misses * ENTRIES_PER_MISS if misses >= 8 and misses.bit_count() == 1 else 0
        own, shared, self._expected = self._forecast.take_expected(), self._expected, []
        above = {parent for inner in set(map(os.path.dirname, own)) for parent in parents(inner + b"/")}
        paths = [other for other in dict.fromkeys((path, *own, *above, *shared)) if other not in self._statuses]
        self.examined_at = self.examined_at or time.monotonic()
        answer = self._await(ExaminePaths(paths[:ENTRIES_MAX], folder, limit, expected=own))
        for found, status in answer.statuses.items():
            self._statuses.setdefault(found, status)
        if answer.is_complete:
            self._complete.add(folder)
        self._complete.update(answer.folders)
        self._tried -= answer.folders.keys()  # the kernel keeps these names, so a later miss is a further import
        self._names |= {listed: (names, 0.0) for listed, names in answer.folders.items()}

    def names(self, path: bytes, *, is_fresh: bool = False) -> FolderNames:
        """See `FileSource`."""
        self._prepare_use(is_changed=path in self._changed_folders or path in self._changed)
        known, at = self._names.get(path, (None, 0.0))
        if known and not at and isinstance(status := self._statuses.get(path), FileStatus):
            # An earlier task's listing holds if the folder had not changed when this task looked it up.
            at = time.monotonic() if 0 < known.changed_ns == status.changed_ns else 0.0
            self._names[path] = known, at
        if known is None or is_fresh or time.monotonic() - at > NAMES_CURRENT_S or not at:
            known = self.link.ask(ListNames(path, known.changed_ns if known else 0)).names or known
            assert known is not None
            self._names[path] = known, time.monotonic()
            if path in self._complete and any(join_path(path, name) not in self._statuses for name in known.split()):
                self._complete.remove(path)  # it must not list what it cannot find
        return known

    def read(self, path: bytes, status: FileStatus, offset: int, size: int) -> bytes:
        """See `FileSource`."""
        version = self._name_version(self._device, path, status)
        first, stop = offset // BLOCK_BYTES, count_blocks(min(offset + size, status.size))
        requested = self._streams[version][2] if version in self._streams else 0
        ahead = self._plan_ahead(path, version, first, stop, count_blocks(status.size))
        blocks = {block: self._cache.read(version, block) for block in range(first, stop)}
        new_blocks = len(ahead) + sum(data is None and block >= requested for block, data in blocks.items())
        self.fetched_bytes += min(new_blocks * BLOCK_BYTES, status.size)
        for _ in range(3):  # eviction can take a block before it is read
            if not (missing := [block for block, data in blocks.items() if data is None]):
                break
            self._await(NeedBlocks(FileBlocks(path, status, [*missing, *ahead]), len(missing)))
            blocks |= {block: self._cache.read(version, block) for block in missing}
            ahead = []
        if None in blocks.values():
            raise ViewFaultError(ViewFaultKind.SERVING, "found the cache of its device too small")
        if ahead:
            self.link.send(NeedBlocks(FileBlocks(path, status, ahead), 0))
        start = offset - first * BLOCK_BYTES
        return b"".join(filter(None, blocks.values()))[start : start + size]

    def _plan_ahead(self, path: bytes, version: str, first: int, stop: int, end: int) -> list[int]:
        """Stay ahead of a sequential reader by as much as it has read, in a few large steps.

        If the previous file of the same folder and extension was read whole, this one is expected to be too.
        """
        start, reached, requested = self._streams.pop(version, (first, first, stop))
        # After a seek, the reader must prove again that it is sequential.
        if not reached - 1 <= first <= reached + 1:
            start, requested = first, stop
        lead = min(stop - start - 1, AHEAD_BLOCKS_MAX)
        if not start and end > 1 and not is_shared_library(path):
            kind = os.path.dirname(path), os.path.splitext(path)[1]
            if stop == end:
                self._read_whole.add(kind)
            elif kind in self._read_whole:
                self._read_whole.remove(kind)
                lead = AHEAD_BLOCKS_MAX
        reach = stop + lead + (-(stop + lead) % PIECE_BLOCKS if lead >= PIECE_BLOCKS else 0)
        wanted = min(end, reach) if requested - stop <= lead // 2 else requested
        self._streams[version] = start, stop, max(requested, wanted)
        if len(self._streams) > _STREAMS_MAX:
            del self._streams[next(iter(self._streams))]
        return [block for block in range(max(requested, stop), wanted) if not self._cache.has(version, block)]

    def _await(self, query: NeedBlocks | ExaminePaths) -> ViewAnswer:
        began = time.monotonic()
        self.began = self.began or began
        answer = self.link.ask(query)
        now = time.monotonic()
        if IS_DEBUGGING:
            wanted = query.paths[0] if isinstance(query, ExaminePaths) else (query.file.path, query.file.blocks[0])
            log_debug("waited %.3f s for %s of %r", now - began, type(query).__name__, wanted)
        if self._stalls.counts(now - began, is_lookup=isinstance(query, ExaminePaths), was_queued=answer.was_queued):
            self.waits.stalled_s += now - began
            if self.link.wants_stalls and self.waits.take_report(now - self.began):
                self.link.ask(ReportStall(self.waits.process, self.waits.stalled_s, self._has_software))
        return answer


def send_quietly(link: PeerLink | None, query: ViewQuery) -> None:
    """Send a query on which nothing depends."""
    with contextlib.suppress(ViewFaultError):
        if link is not None:
            link.send(query)
