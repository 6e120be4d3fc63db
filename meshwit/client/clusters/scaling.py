"""Decides when to submit and withdraw the peers of a cluster. Core."""

import math
from collections.abc import Mapping, Set
from dataclasses import dataclass
from typing import Final

from meshwit.client.clusters.cluster_files import ClusterSettings, ClusterStatus

WAITING_S: Final = 3.0
"""Work must wait this long, so that short jobs start no peers."""
QUEUED_S_MAX: Final = 12 * 3600.0
"""A peer that has not started by then is submitted again, since its certificate would expire while it runs."""
FAILURES_MAX: Final = 3
RETRY_S: Final = 5.0
CONNECTED: Final = "connected"


@dataclass
class _Submitted:
    at: float
    jobs: set[str]
    """Those whose work has been waiting all the time since."""


class Scaling:
    """Updates a cluster's `status`."""

    def __init__(self, settings: ClusterSettings, status: ClusterStatus) -> None:
        self._settings, self._status = settings, status
        self._peers: dict[str, _Submitted] = {}
        self._waiting_since: dict[str, float] = {}
        self._unsuitable: set[str] = set()
        self._retried: set[str] = set()
        self._retry_at = self._needed_at = -math.inf

    def decide(
        self, waiting: Mapping[str, int], now: float, dependent: Set[str] = frozenset()
    ) -> tuple[int, list[str]]:
        """Given the tasks without a slot by job, return how many peers to submit, and which to withdraw.

        A `dependent` job cannot continue without a peer, so it gets one more after it has left one idle.
        """
        status, settings = self._status, self._settings
        retried = (self._unsuitable & dependent) - self._retried
        self._retried = (self._retried | retried) & waiting.keys()
        self._unsuitable = (self._unsuitable - retried) & waiting.keys()
        jobs = {job for job, tasks in waiting.items() if tasks > 0} - self._unsuitable
        self._waiting_since = {job: self._waiting_since.get(job, now) for job in jobs}
        for peer in self._peers.values():
            peer.jobs &= jobs
        tasks = sum(waiting[job] for job in jobs if now - self._waiting_since[job] >= WAITING_S)
        wanted = math.ceil(tasks / (settings.slots or 1)) if status.has_worked else 1
        wanted = 0 if status.is_stopped else min(wanted, 1) if status.failures else wanted
        self._needed_at = now if wanted else self._needed_at
        queued = [name for name in self._peers if status.peers[name] != CONNECTED]
        is_unneeded = now - self._needed_at > settings.idle_s
        withdrawn = [name for name in queued if is_unneeded or now - self._peers[name].at > QUEUED_S_MAX]
        count = min(wanted - len(queued), settings.peers_max - len(self._peers)) if now >= self._retry_at else 0
        return max(0, count), withdrawn

    def record_submission(self, name: str, now: float) -> None:
        """Record a submission."""
        self._peers[name], self._status.peers[name] = _Submitted(now, set(self._waiting_since)), "submitted"

    def record_connection(self, name: str) -> None:
        """Record that a peer is in the mesh."""
        self._status.peers[name], self._status.has_worked = CONNECTED, True

    def ended(self, name: str, now: float, *, has_worked: bool | None = None, error: str = "") -> None:
        """Record the end of a peer. Jobs that left it idle, for example by a requirement, get no further one."""
        jobs = self._peers.pop(name, _Submitted(now, set())).jobs
        self._status.peers.pop(name, None)
        if error:
            self._status.failures += now >= self._retry_at  # peers that fail together count once
            self._status.error, self._retry_at = error, now + RETRY_S * self._status.failures
            self._status.is_stopped = self._status.failures >= FAILURES_MAX
        elif has_worked is not None:
            self._unsuitable |= set() if has_worked else jobs
            if has_worked:
                self._retried.clear()
            if not self._status.is_stopped:
                self._status.failures, self._status.error = 0, ""
