"""Starts and ends of jobs as events of the mesh: a leader publishes its latest ones in a record. Shell."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from typing import Final

import msgspec

from meshwit.ids import PeerId
from meshwit.peer.mesh import profile
from meshwit.peer.system.delayed_call import DelayedCall

TOPIC: Final = "jobs"
LATEST_MAX: Final = 32
PUBLISH_AFTER_S: Final = 0.5
"""News of this time share one record."""
TEXTS: Final = {
    "started": "starts",
    "continued": "resumes",
    "completed": "has completed",
    "failed": "has failed at",
    "cancelled": "has cancelled",
    "held": "holds",
}
"""By what became of a job; the kind of its event is `job-` and that word."""


class JobChange(msgspec.Struct, frozen=True, array_like=True):
    """One piece of news; `time` is in seconds since 1970."""

    job: str
    name: str
    what: str
    time: float


class JobsProfile(msgspec.Struct, frozen=True):
    """Topic `jobs`: the latest news, oldest first."""

    changes: tuple[JobChange, ...] = ()


class JobNews:
    """See the module. To be made on the running loop.

    Args:
        publish: publishes a record of this peer: topic and payload.
        tell: shows an event: kind, text, peer and job.
        name_of: returns the name of a member.
    """

    def __init__(
        self,
        me: PeerId,
        publish: Callable[[str, bytes], object],
        tell: Callable[[str, str, str, str], None],
        name_of: Callable[[PeerId], str],
    ) -> None:
        self._me = me
        self._publish = publish
        self._tell = tell
        self._name_of = name_of
        self._since = time.time()
        self._own: deque[JobChange] = deque(maxlen=LATEST_MAX)
        self._seen: dict[PeerId, tuple[JobChange, ...]] = {}
        self._publishing = DelayedCall(PUBLISH_AFTER_S, self._publish_own)

    def close(self) -> None:
        """Publish nothing more."""
        self._publishing.close()

    def changed(self, job: str, name: str, what: str) -> None:
        """Tell of a job that this peer leads; `what` is a key of `TEXTS`."""
        self._own.append(JobChange(job, profile.plain(name, 64), what, time.time()))
        self._show(self._me, self._own[-1])
        self._publishing.request()

    def record_changed(self, owner: PeerId, payload: bytes) -> None:
        """Show what is new in the record of another peer, and not from before this one started."""
        changes = (profile.decode(payload, JobsProfile) or JobsProfile()).changes[-LATEST_MAX:]
        before, self._seen[owner] = self._seen.get(owner), changes
        for each in changes:
            if each.time >= self._since if before is None else each not in before:
                self._show(owner, each)

    def _publish_own(self) -> None:
        self._publish(TOPIC, profile.encode(JobsProfile(tuple(self._own))))

    def _show(self, leader: PeerId, change: JobChange) -> None:
        if change.what in TEXTS:
            job, name = profile.plain(change.job, 64), profile.plain(change.name, 64)
            text = f"{self._name_of(leader)} {TEXTS[change.what]} {name}, job {job}"
            self._tell(f"job-{change.what}", text, leader, job)
