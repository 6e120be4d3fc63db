"""The way from a view to whatever decides about its task's connections, locks and early commits."""

import secrets
import sys
from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.attempts.claims import ClaimConnection, ConnectionClaim
from meshwit.blob import BlobSource
from meshwit.system.connections import find_listener
from meshwit.workspace.file_view.call_commits import CallCommits
from meshwit.workspace.file_view.connections.held_locks import HeldLocks
from meshwit.workspace.file_view.queries import (
    CheckPort,
    ClaimTask,
    CommitChanges,
    LockFile,
    UnlockFiles,
    ViewFaultError,
)
from meshwit.workspace.file_view.remote_files import PeerLink
from meshwit.workspace.path_kinds import PathRoots


class CallerRoute:
    """Leads through this device's peer. Methods raise ViewFaultError.

    Args:
        process: the worker process.
        is_remote: the view is on another device than the caller's.

    Attributes:
        journal, title: see `CommitChanges`.
        is_final: the task cannot be repeated, so the check waits for other tasks instead of stopping it.
        claim_directly: takes the place of the peer for claims.
        before_commit: applies what earlier tasks of the process have left to be applied.
    """

    def __init__(self, link: PeerLink | None, store: BlobSource, process: int, *, is_remote: bool) -> None:
        self.store = store
        self.journal, self.title, self.is_final = "", "", False
        self.claim_directly: ClaimConnection | None = None
        self.before_commit: Callable[[], None] = lambda: None
        self._access, self._process, self._is_remote = link.access if link else None, process, is_remote
        self._owner = secrets.token_bytes(8)

    @cached_property
    def _link(self) -> PeerLink:
        """The view's own link must stay free for files."""
        assert self._access is not None
        return PeerLink(self._access)

    @cached_property
    def _waiting_link(self) -> PeerLink:
        """A request for one lock must not delay the release of another. The peer releases all when this closes."""
        assert self._access is not None
        return PeerLink(self._access)

    def close(self) -> None:
        """Release all locks."""
        for name in ("_link", "_waiting_link"):
            if link := vars(self).get(name):
                link.close()

    def check_port(self, port: int) -> None:
        """Raise if a connection to this port of `localhost` must be made on the caller's device."""
        if self._is_remote:
            self._link.ask(CheckPort(port, find_listener(port)))

    def claim(self, claim: ConnectionClaim) -> None:
        """Raise if the leader refuses a claim."""
        if self.claim_directly is None:
            self._link.ask(ClaimTask(self._process, claim))
        elif refusal := self.claim_directly(claim).refusal:
            raise ViewFaultError.of(refusal)

    def commit(self, query: CommitChanges) -> None:
        """Have the caller's device check or apply what a running task has done."""
        self.before_commit()
        self._link.ask(msgspec.structs.replace(query, process=self._process, journal=self.journal, title=self.title))

    def lock(self, path: bytes) -> None:
        """Take a real lock. Also raises the OSError of `HeldLocks.lock`."""
        self._waiting_link.ask(LockFile(self._owner, path))

    def unlock(self, paths: list[bytes]) -> None:
        """Release real locks."""
        self._link.ask(UnlockFiles(self._owner, paths))


class LocalRoute(CallerRoute):
    """Works on the caller's files itself. It needs `claim_directly`."""

    def __init__(self, store: BlobSource, folder: bytes, roots: PathRoots) -> None:
        super().__init__(None, store, 0, is_remote=False)
        self._folder, self._roots, self._locks = folder, roots, HeldLocks()

    @cached_property
    def _commits(self) -> CallCommits:
        return CallCommits(self._folder, self._roots, self.store, self.journal, self.title)

    def close(self) -> None:
        """See `CallerRoute`."""
        self.unlock([])

    def commit(self, query: CommitChanges) -> None:
        """See `CallerRoute`."""
        query = msgspec.structs.replace(query, journal=self.journal)
        for fault in self._commits.commit_all({0: (query, 0)}, "run", has_home=False).values():
            raise ViewFaultError(*msgspec.structs.astuple(fault))

    def lock(self, path: bytes) -> None:
        """See `CallerRoute`."""
        self._locks.lock(self._owner, path)

    def unlock(self, paths: list[bytes]) -> None:
        """See `CallerRoute`."""
        self._locks.unlock(lambda _: True, paths)
