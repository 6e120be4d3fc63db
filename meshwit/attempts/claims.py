"""What an attempt reports before its first connection, and which attempts of a job may be connected together."""

import enum
from collections.abc import Callable, Hashable
from typing import Annotated, Final

import msgspec

from meshwit.attempts.causes import Discard, DiscardReason
from meshwit.model.display_text import one_line

PATHS_MAX: Final = 1000
"""An attempt reports this many paths of each kind. Tasks coordinate through a few files, not through thousands."""
REMEMBERED_MAX: Final = 100_000
"""A job forgets the oldest paths beyond these. One that its tasks share is reported again and again."""

PASSED_BYTES_MAX: Final = 10**7
"""The limit for the files that an attempt in a copy passes on. Beyond it, the next one fails if it changes them too."""

type PassedFiles = Annotated[dict[bytes, bytes], msgspec.Meta(max_length=PATHS_MAX)]
"""Contents by their paths."""
type _Paths = Annotated[list[bytes], msgspec.Meta(max_length=PATHS_MAX)]


class ClaimKind(enum.IntEnum):
    """The state of the attempt that makes a claim."""

    PRIVATE = 0
    """It works in a view or a copy, and is about to connect."""
    IN_PLACE = 1
    """It works on the files themselves, and is about to connect."""
    STARTING = 2
    """It is about to start in place. It holds no lock yet, so it can wait for other attempts."""
    PORT = 3
    """It only asks whether it may use its device's `localhost`."""
    CONNECTED = 4
    """It has connected before, and has more to report."""
    LOCKING = 5
    """It cannot be stopped any more, and needs the `shared` files to itself until it ends."""
    PASSING = 6
    """It has ended, and passes the files that it has written to the next attempts that lock one."""

    @property
    def is_first(self) -> bool:
        """Whether the attempt can still be stopped."""
        return self < ClaimKind.CONNECTED

    @property
    def is_private(self) -> bool:
        """Whether the attempt works in a view or a copy."""
        return self not in (ClaimKind.IN_PLACE, ClaimKind.STARTING)


class ConnectionClaim(msgspec.Struct, frozen=True, omit_defaults=True):
    """Asks the leader of a job whether an attempt may connect.

    Attributes:
        shared: the data files that it has locked exclusively, or read and then changed, and the names that it has
            created exclusively.
        folders: those that it has made. One that it removes again may have been a lock, and is then `shared`.
        key: identifies its item, if each attempt at that has another number.
        port: the connection is to this port of `localhost`, which may mean the caller's device.
        listener: see `find_listener`, on the attempt's device.
        may_be_stale: it cannot compare its files with the caller's, so waiting for other attempts would not help it.
        obstacle: why it could not coordinate with tasks on the caller's device; it completes "it ...".
        files: see `ClaimKind.PASSING`.
    """

    kind: ClaimKind = ClaimKind.PRIVATE
    shared: _Paths = []
    folders: _Paths = []
    key: bytes = b""
    port: Annotated[int, msgspec.Meta(ge=0, lt=2**16)] = 0
    listener: int = 0
    may_be_stale: bool = False
    obstacle: Annotated[str, msgspec.Meta(max_length=400)] = ""
    files: PassedFiles = {}


class ClaimAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """The leader's answer. The attempt must not go on if there is a `refusal`.

    Attributes:
        files: for `ClaimKind.LOCKING`, what earlier holders of locks have written.
    """

    refusal: Discard | None = None
    files: PassedFiles = {}


GRANTED: Final = ClaimAnswer()

type ClaimConnection = Callable[[ConnectionClaim], ClaimAnswer]
"""Sends a claim for the running attempt, and waits for the answer."""


class SharedFiles:
    """Keeps the tasks of one job from coordinating through private versions of a file.

    Attributes:
        cause: why the job must go on in place, or else take turns.
    """

    def __init__(self) -> None:
        self.cause: Discard | None = None
        self._reporters: dict[bytes, Hashable] = {}
        self._connected: dict[Hashable, set[bytes]] = {}
        self._awaited: dict[Hashable, list[bytes]] = {}
        self._passed: PassedFiles = {}

    def admit(self, attempt: Hashable, item: Hashable, claim: ConnectionClaim, *, has_home: bool) -> ClaimAnswer | None:
        """Judge a claim. Returns None if it must be judged again when another attempt has ended.

        Args:
            has_home: the caller's device can run the job.
        """
        if claim.kind is ClaimKind.STARTING and self.cause and self._connected.keys() - {attempt}:
            return None
        if not claim.kind.is_private:
            return GRANTED
        if claim.kind is ClaimKind.PASSING:
            passed = self._passed | claim.files
            has_room = len(passed) <= PATHS_MAX and sum(map(len, passed.values())) <= PASSED_BYTES_MAX
            self._passed = passed if has_room else claim.files
            return GRANTED
        self._awaited.pop(attempt, None)
        in_use = self._note_shared(attempt, item, claim.shared)
        if claim.obstacle and has_home:
            self.cause = self.cause or Discard(DiscardReason.SHARED, one_line(claim.obstacle, 400))
        if claim.kind is ClaimKind.PRIVATE and self.cause and (has_home or claim.may_be_stale):
            return ClaimAnswer(self.cause)
        if in_use and claim.kind is not ClaimKind.CONNECTED and not self._would_deadlock(attempt, claim.shared):
            self._awaited[attempt] = claim.shared
            return None
        self._connected.setdefault(attempt, set()).update(claim.shared, claim.folders)
        if in_use:
            return ClaimAnswer(describe_sharing(in_use[0]))
        return ClaimAnswer(files=self._passed) if claim.kind is ClaimKind.LOCKING else GRANTED

    def _note_shared(self, attempt: Hashable, item: Hashable, shared: list[bytes]) -> list[bytes]:
        """Note what an attempt reports, and return those of the paths that another connected attempt is using."""
        others = (paths for other, paths in self._connected.items() if other != attempt) if shared else ()
        in_use = sorted(path for paths in others for path in paths.intersection(shared))
        reported = [path for path in shared if self._reporters.setdefault(path, item) != item]
        while len(self._reporters) > REMEMBERED_MAX:
            del self._reporters[next(iter(self._reporters))]
        if contested := in_use or reported:
            self.note_conflict(contested[0])
        return in_use

    def _would_deadlock(self, attempt: Hashable, wanted: list[bytes]) -> bool:
        """Whether the holders of these paths wait for an attempt, directly or through others."""
        blockers = [holder for holder in self._list_holders(wanted) if holder != attempt]
        for blocker in blockers:  # it grows
            blockers += [each for each in self._list_holders(self._awaited.get(blocker, [])) if each not in blockers]
        return attempt in blockers

    def _list_holders(self, paths: list[bytes]) -> list[Hashable]:
        return [attempt for attempt, held in self._connected.items() if held.intersection(paths)]

    def note_conflict(self, path: bytes) -> None:
        """Note that tasks coordinate through this file, or that a connected one has failed over it."""
        self.cause = self.cause or describe_sharing(path)

    def end(self, attempt: Hashable) -> bool:
        """Note the end of an attempt, and return whether others may have been waiting for it."""
        self._awaited.pop(attempt, None)
        return self._connected.pop(attempt, None) is not None


def describe_sharing(path: bytes) -> Discard:
    """Return the reason for stopping an attempt that coordinates with others through a file."""
    name = one_line(path.decode(errors="backslashreplace"), 300)
    return Discard(DiscardReason.SHARED, f"locked or updated {name}, as another task did", [path])


def describe_service(port: int) -> Discard:
    """Return the reason for stopping an attempt whose `localhost` must be the caller's."""
    return Discard(DiscardReason.SERVICE, f"connected to port {port} of the caller's localhost")
