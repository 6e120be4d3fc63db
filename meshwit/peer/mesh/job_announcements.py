"""Report job starts and completions as mesh events; each leader publishes its latest in a record. Shell."""

import time
from collections import deque
from collections.abc import Callable
from typing import Final

import msgspec

from meshwit.model.ids import PeerId
from meshwit.peer.mesh import peer_records
from meshwit.peer.timers.delayed_call import DelayedCall

TOPIC: Final = "jobs"
LATEST_MAX: Final = 32
PUBLISH_AFTER_S: Final = 0.5
"""Changes within this interval share one record."""
TEXTS: Final = {
    "started": "starts",
    "continued": "resumes",
    "completed": "has completed",
    "failed": "has failed at",
    "cancelled": "has cancelled",
    "held": "holds",
}
"""Messages by job status; the event kind is `job-` plus the status."""


class JobChange(msgspec.Struct, frozen=True, array_like=True):
    """One job status change; `time` is in seconds since 1970."""

    job: str
    name: str
    what: str
    time: float


class JobsProfile(msgspec.Struct, frozen=True):
    """Topic `jobs`: the latest changes, oldest first."""

    changes: tuple[JobChange, ...] = ()


class JobNews:
    """Publishes and displays job status changes. Create it on the running loop.

    Args:
        publish: publishes a record of this peer: topic and payload.
        notify: shows an event: kind, text, peer and job.
        name_of: returns the name of a member.
    """

    def __init__(
        self,
        me: PeerId,
        publish: Callable[[str, bytes], object],
        notify: Callable[[str, str, str, str], None],
        name_of: Callable[[PeerId], str],
    ) -> None:
        self._me = me
        self._publish = publish
        self._notify = notify
        self._name_of = name_of
        self._since = time.time()
        self._own: deque[JobChange] = deque(maxlen=LATEST_MAX)
        self._seen: dict[PeerId, tuple[JobChange, ...]] = {}
        self._publishing = DelayedCall(PUBLISH_AFTER_S, self._publish_own)

    def close(self) -> None:
        """Stop publishing."""
        self._publishing.close()

    def changed(self, job: str, name: str, what: str) -> None:
        """Announce a change to a job this peer leads; `what` is a key of `TEXTS`."""
        self._own.append(JobChange(job, peer_records.sanitize(name, 64), what, time.time()))
        self._show(self._me, self._own[-1])
        self._publishing.request()

    def record_changed(self, owner: PeerId, payload: bytes) -> None:
        """Show new entries in another peer's record, except those from before this peer started."""
        changes = (peer_records.decode(payload, JobsProfile) or JobsProfile()).changes[-LATEST_MAX:]
        before, self._seen[owner] = self._seen.get(owner), changes
        for change in changes:
            if change.time >= self._since if before is None else change not in before:
                self._show(owner, change)

    def _publish_own(self) -> None:
        self._publish(TOPIC, peer_records.encode(JobsProfile(tuple(self._own))))

    def _show(self, leader: PeerId, change: JobChange) -> None:
        if change.what in TEXTS:
            job, name = peer_records.sanitize(change.job, 64), peer_records.sanitize(change.name, 64)
            text = f"{self._name_of(leader)} {TEXTS[change.what]} {name}, job {job}"
            self._notify(f"job-{change.what}", text, leader, job)
