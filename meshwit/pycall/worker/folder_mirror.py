"""Fills a worker process's folder with the caller's files just before a function uses them, and commits its changes.

A call sees each file as it is at the first access. Nothing reaches the caller's folder before the call has returned, so
it can be abandoned at any point, and repeated on the caller's device.
"""

import contextlib
import errno
import gc
import math
import os
import shutil
import socket
import time
from collections.abc import Sequence
from functools import cached_property
from typing import Final

import msgspec

from meshwit.attempts.claims import ClaimKind, ConnectionClaim
from meshwit.attempts.running_task import RunningTask
from meshwit.blob import BlobSource
from meshwit.lazy import lazy_module
from meshwit.pycall.caller_system import CallerSystem
from meshwit.pycall.folder_queries import CallQuery, Conclude, Lock
from meshwit.pycall.local_connection import LocalConnection
from meshwit.pycall.served_folder import Commit, Describe, FolderAnswer, FolderQuery, Read, Spell
from meshwit.pycall.worker.letter_case import CallSpellings, OtherCaseError
from meshwit.system import SYSTEM
from meshwit.workspace.commits.validation import Attempt, check_findings
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.entries import (
    ABSENT_ENTRY,
    INLINE_BYTES_MAX,
    ContentPacker,
    Entries,
    EntryKind,
    PathEntry,
    open_content,
)
from meshwit.workspace.paths import display_path, is_within, list_upwards, parents, status_of

_psutil = lazy_module("psutil")

CURRENT_S: Final = 1.0
"""After this time a path is checked again, so that a call can wait for a file."""
_JOURNALS: Final = (b"-journal", b"-wal")
_OF_READERS: Final = (b"-wal", b"-shm")
"""Reading a database in WAL mode creates these files."""
GUESSED_BYTES_MAX: Final = 64 * 10**6
"""Limit for a file that a call only mentions."""


class FolderAccess:
    """The way to the caller's folder for one step."""

    def __init__(self, port: int, secret: bytes) -> None:
        self._port, self._secret = port, secret

    @cached_property
    def _connection(self) -> LocalConnection:
        RunningTask.own_addresses.add(self._port)
        connection = socket.create_connection(("127.0.0.1", self._port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(self._secret)
        return LocalConnection(connection)

    def ask(self, query: FolderQuery | CallQuery) -> FolderAnswer:
        """Send a query and return its result. Raises OSError, and ValueError with the reason for a refusal."""
        self._connection.send(msgspec.msgpack.encode(query))
        while (data := self._connection.receive(3600)) is None:
            pass
        if (answer := msgspec.msgpack.decode(data, type=FolderAnswer)).refusal:
            raise ValueError(answer.refusal)
        return answer

    def conclude(self) -> bool:
        """True if the exception of the running call will be its outcome. Raises OSError."""
        try:
            self.ask(Conclude(os.getpid()))
        except ValueError:
            return False
        return True


class FolderMirror:
    """The files of the running call. All methods raise OSError or ValueError if it must run on the caller's device.

    Attributes:
        written: the paths that the call has opened for writing through Python.
        exclusive: those that it has created in a way that fails if they exist.
        may_hold_files: it has opened any for writing, or native code has opened a file.
        left_open: after a connected call, why its process must run no further one.
        orders: the names in the folders that it has listed, in the order of the caller's disk.
    """

    def __init__(
        self,
        workspace: Workspace,
        store: BlobSource,
        access: FolderAccess,
        system: CallerSystem | None = None,
        *,
        ignores_case: bool = False,
    ) -> None:
        """`ignores_case` describes the disk of the workspace."""
        self.orders: dict[bytes, list[bytes]] = {}
        self.written: set[bytes] = set()
        self.exclusive: set[bytes] = set()
        self.may_hold_files, self.left_open = False, ""
        self._workspace, self._store, self._access = workspace, store, access
        self._checked_at: dict[bytes, float] = {}
        self._appended: set[bytes] = set()
        self._databases: set[bytes] = set()
        self._locked: set[bytes] = set()
        self._renewed: Entries = {}
        self._tails: set[bytes] = set()
        """Files of which only the new end is here."""
        self._spellings: CallSpellings | None = None
        self._caller_ignores_case = bool(system and system.ignores_case)
        if system is not None and (system.ignores_case or ignores_case):
            self._spellings = CallSpellings(
                workspace.locate, system, lambda paths: access.ask(Spell(paths, system.name)).spellings
            )
            self._spellings.note_fetched(() if system.ignores_case else workspace.entries())

    def spell(self, path: bytes) -> bytes:
        """The path in the copy that means what this one does on the caller's disk. Also raises OtherCaseError."""
        self._lift_guard(path)
        if self._spellings is None:
            return path
        if self._caller_ignores_case:
            return self._spellings.resolve(path)
        if (twin := self._spellings.find_confusable(path)) and twin not in self._checked_at:
            left = (each for each in self._workspace.entries() if is_within(each, twin))
            self._workspace.update(dict.fromkeys(left, ABSENT_ENTRY))  # an earlier call has used them
        if not (twin and self._spellings.find_confusable(path)):
            return path
        if self._access.ask(Describe(paths=[path])).entries[path].kind is EntryKind.ABSENT:
            raise OtherCaseError(errno.ENOENT, os.strerror(errno.ENOENT), os.fsdecode(path))
        raise ValueError(f"this device takes it for {display_path(twin)}")

    def _lift_guard(self, path: bytes) -> None:
        """Remove what a program has got in place of a folder above an outside path. Looking there would be a miss."""
        for folder in parents(path) if path.startswith(b"/") else ():
            if self._workspace.entry(folder).kind is EntryKind.OMITTED:
                self._workspace.update({folder: ABSENT_ENTRY})

    def need(self, path: bytes) -> None:
        """Bring one path up to date."""
        if path in self._tails:
            raise ValueError("it uses a file after appending to it")
        if path != b"." and time.monotonic() - self._checked_at.get(path, -CURRENT_S) >= CURRENT_S:
            self.fetch(Describe(paths=[path]))

    def need_database(self, path: bytes) -> None:
        """Fetch an SQLite database. Without a journal, its file holds all that has been committed, and nothing else."""
        if path in self._databases or path in self.written:
            return
        self.need(path)
        journals = [path + ending for ending in _JOURNALS]
        entries = self._access.ask(Describe(paths=[path, *journals])).entries
        if path not in entries or entries[path].kind is EntryKind.LINK:
            raise ValueError("it is a database behind a link")
        if any(entries.get(each, ABSENT_ENTRY).size for each in journals):
            raise ValueError("it is a database with a journal")
        if entries[path].version != self._workspace.entry(path).version:
            raise ValueError("it is a database that is changing")
        self._databases.add(path)

    def find_open(self, descriptor: int) -> bytes:
        """Return the path of a file that the call has open; empty unless it is one of the caller's."""
        opened = os.fstat(descriptor)
        statuses = ((path, status_of(self._workspace.locate(path))) for path in (*self.written, *self._checked_at))
        return next((path for path, status in statuses if status and os.path.samestat(status, opened)), b"")

    def lock(self, path: bytes) -> None:
        """For a connected call: hold the caller's lock of a file until the call ends, and see the current files."""
        if path in self._locked:
            return
        if refusal := RunningTask.claim(ConnectionClaim(ClaimKind.LOCKING, [path])).refusal:
            raise ValueError(f"it {refusal.detail}")
        self._access.ask(Lock(path, os.getpid()))
        self._locked.add(path)
        self._checked_at |= dict.fromkeys(self._checked_at.keys() - self.written - self._locked, -math.inf)
        now, earlier = (
            self._access.ask(Describe(paths=[path])).entries.get(path, ABSENT_ENTRY),
            self._workspace.entry(path),
        )
        if (
            now.size and now.version != earlier.version and path not in self._appended
        ):  # it is open, and must stay one file
            content = self._access.ask(Read({path: now})).entries[path].content or b""
            with open_content(content, self._store) as current:
                if not self._workspace.receive({path: current.read()}):
                    raise ValueError("it has changed since the call opened it")
            self._renewed[path] = now

    def append_to(self, path: bytes) -> None:
        """Prepare a file for appending, which does not need its content."""
        if path not in self.written:
            self._appended.add(path)
        if path not in self._checked_at and path not in self._tails:
            self.need(list_upwards(path)[0])
            self._workspace.update({path: ABSENT_ENTRY})
            self._tails.add(path)

    def prefetch(self, paths: Sequence[bytes]) -> None:
        """Fetch those of these paths that are files of moderate size."""
        if self._spellings and self._caller_ignores_case:
            self._spellings.look_up(paths)
        if wanted := [
            each for each in map(self.spell, paths) if each not in self._checked_at and each not in self._tails
        ]:
            entries = self._access.ask(Describe(paths=wanted)).entries
            self._take({path: each for path, each in entries.items() if each.size <= GUESSED_BYTES_MAX})

    def fetch(self, query: Describe) -> None:
        """Bring what a query describes up to date."""
        answer = self._access.ask(query)
        if withheld := [path for path in query.paths if answer.entries.get(path) == PathEntry(EntryKind.OMITTED)]:
            raise ValueError(f"{display_path(withheld[0])} cannot be sent")
        if answer.program and not shutil.which(answer.program):
            raise ValueError(f"{answer.program} is not installed")
        if not answer.like.admits(SYSTEM.name):
            raise ValueError(answer.like.describe_refusal(SYSTEM.name))
        if self._tails & answer.entries.keys():
            raise ValueError("it uses a file after appending to it")
        self._appended.update(answer.append_only)
        self.orders |= answer.orders
        if self._spellings and query.listed:
            self._spellings.note_listed(answer.entries)
        placed = self._workspace.entries() if not query.paths else {}
        stale = [path for path in placed if path not in self._checked_at or list_upwards(path)[0] in query.listed]
        found = {
            path: entry
            for path, entry in answer.entries.items()
            if entry.kind is not EntryKind.OMITTED or path not in self._checked_at
        }
        self._take(dict.fromkeys(stale, ABSENT_ENTRY) | found)
        for path in set(stale) - found.keys():
            del self._checked_at[path]

    def _take(self, described: Entries) -> None:
        for root in described.keys() & {b"/" + drive for drive in self._workspace.further_drives}:
            self._workspace.update({root: described[root]})  # `outdated` would take its absence for a change
        entries = self._workspace.outdated(described)
        for path in self._appended & self.written:  # may be open, and look unchanged until its buffer is flushed
            entries.pop(path, None)
        wanted: Entries = {}
        size = 0
        files = [(path, each) for path, each in entries.items() if each.content is None]
        for number, (path, entry) in enumerate(files, 1):
            wanted[path], size = entry, size + entry.size
            if size > INLINE_BYTES_MAX / 2 or number == len(files):
                entries |= self._access.ask(Read(wanted)).entries
                wanted, size = {}, 0
        self._workspace.update(entries)
        if self._spellings:
            self._spellings.note_fetched(path for path, each in described.items() if each.kind is not EntryKind.ABSENT)
        self._workspace.date_folders({path: entry for path, entry in described.items() if path not in self._checked_at})
        now = time.monotonic()
        self._checked_at |= {path: now for path, each in described.items() if each.kind is not EntryKind.OMITTED}

    def finish(self, value: object, *, commit: bool, has_raised: bool = False, drive: bytes | None = None) -> None:
        """End the call. Its files stay for the next one. If it `has_raised`, only a last attempt is committed.

        Args:
            value: its result, if it has one.
            drive: see `real_root` of `Workspace.collect`.
        """
        self._release_databases()
        if (left_open := self._find_left_open()) and not RunningTask.has_connected:
            raise ValueError(left_open)
        self.left_open = left_open
        seen = self._workspace.entries() | self._renewed
        changes, missed, findings = self._workspace.collect(
            ContentPacker(self._store), self._appended, self.written, real_root=drive
        )
        unused = [
            path for path, entry in seen.items() if path not in self._checked_at and entry.kind is not EntryKind.OMITTED
        ]
        self._workspace.update(dict.fromkeys(unused if self._checked_at else seen, ABSENT_ENTRY))
        # The caller has had a lock file since it was locked, and others may be waiting for that very one.
        changes = {
            path: change
            for path, change in changes.items()
            if path not in self._locked or change.content or seen.get(path, ABSENT_ENTRY).size
        }
        if missed:
            raise ValueError(f"{display_path(min(missed))}, which was not sent")
        if changed := changes.keys() & {path + end for path in self._databases for end in (b"", *_JOURNALS)}:
            raise ValueError(f"{display_path(min(changed))}, and changes that database")
        if discard := check_findings(Attempt(changes, seen, findings, has_connected=RunningTask.has_connected)):
            raise ValueError(f"of a call that {discard.detail}")
        if findings.with_copy_path:
            raise ValueError(f"{display_path(findings.with_copy_path[0])}, and writes a path of this device into it")
        if not (changes or self.written):
            return
        name = display_path(min(changes or self.written))
        if not (commit or (has_raised and self._access.conclude())):
            raise ValueError(f"{name}, and then fails")
        before = {
            prefix: msgspec.structs.replace(seen.get(prefix) or ABSENT_ENTRY, content=b"")
            for path in changes
            for prefix in (*parents(path), path)
        }
        try:
            result = b"" if value is None else RunningTask.encode_result(value)
            self._access.ask(
                Commit(changes, before, os.getpid(), None, RunningTask.has_connected, result, frozenset(self._locked))
            )
        except ValueError as reason:
            raise ValueError(f"{name}: {reason}") from None

    def _release_databases(self) -> None:
        """Raise if a connection outlives the call, since it would miss the caller's later changes."""
        files = {str(self._workspace.locate(path)): path for path in self._databases}
        for generation in (0, 1, 2) if files else ():  # a dropped connection is part of a reference cycle
            gc.collect(generation)
            if not (still_open := files.keys() & {file.path for file in SYSTEM.list_open_files(_psutil.Process())}):
                break
            if generation == 2:
                raise ValueError(f"{display_path(files[min(still_open)])}, and keeps it open")
        placed = self._workspace.entries() if files else {}
        for file, path in files.items():
            for ending in (each for each in _OF_READERS if path + each not in placed):
                with contextlib.suppress(FileNotFoundError):
                    if ending != b"-wal" or not os.path.getsize(f"{file}-wal"):
                        os.remove(file + os.fsdecode(ending))

    def _find_left_open(self) -> str:
        """Describe a file that could still be written after the call."""
        inside, root = os.path.join(self._workspace.folder, ""), str(self._workspace.root)
        for file in SYSTEM.list_open_files(_psutil.Process()) if self.may_hold_files else ():
            if file.path.startswith((inside, root)) and file.mode != "r":
                return f"{file.path.removeprefix(inside).removeprefix(root)}, and keeps it open"
        return ""
