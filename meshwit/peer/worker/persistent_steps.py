"""Remembers the steps whose processes go on loading after their end, since their Python caller is still running.

Those processes may need further files, for which this device asks in the name of the caller's latest step. The leader's
side is `leader.persistent_callers`.
"""

from typing import Final, NamedTuple

from meshwit.model.ids import PeerId
from meshwit.peer.exec.dedicated.pool_set import PoolSet
from meshwit.peer.worker.task_host import TaskHost

ENDED_MAX: Final = 256
"""Beyond this many ended steps, the oldest is forgotten. Its leader may have failed to report the end of its caller."""


class StepAddress(NamedTuple):
    """A step as its leader knows it."""

    leader: PeerId
    step: int


class _Caller(NamedTuple):
    leader: PeerId
    tenant: str
    has_view: bool


class PersistentSteps:
    """Follows the steps of one worker service, by their numbers in the pool."""

    def __init__(self, host: TaskHost, pools: PoolSet) -> None:
        self._host, self._pools = host, pools
        self._open: dict[int, tuple[_Caller, int]] = {}
        self._ended: dict[int, tuple[_Caller, int]] = {}

    def open(self, number: int, *, is_own: bool) -> bool:
        """Follow a step if its leader, another device of the same owner, outlasts it. Returns whether it does."""
        hosted = self._host.hosted(number)
        calling = hosted.opened.calling if hosted and is_own and hosted.leader != self._host.me else None
        if hosted and calling and calling.process:
            self._open[number] = _Caller(hosted.leader, calling.tenant, calling.view is not None), hosted.opened.step
        return number in self._open

    def close(self, number: int) -> None:
        """Note the end of a step. It replaces the caller's earlier ones, unless a process still loads for those."""
        if (closed := self._open.pop(number, None)) is None:
            return
        for earlier in [earlier for earlier, (caller, _) in self._ended.items() if caller == closed[0]]:
            del self._ended[earlier]
            if self._pools.is_loading(earlier):
                self._ended[earlier] = closed
        self._ended[number] = closed
        if len(self._ended) > ENDED_MAX:
            del self._ended[next(iter(self._ended))]

    def find_address(self, number: int) -> StepAddress | None:
        """Return where the processes of a step ask for files; None if nobody serves them any more."""
        if (hosted := self._host.hosted(number)) is not None:
            return StepAddress(hosted.leader, hosted.opened.step)
        ended = self._ended.get(number)
        return StepAddress(ended[0].leader, ended[1]) if ended else None

    def end(self, leader: PeerId, tenant: str = "") -> None:
        """End the warm-ups for one caller of a leader, or for all."""
        for number, (caller, _) in list(self._ended.items()):
            if caller.leader == leader and tenant in ("", caller.tenant):
                del self._ended[number]
                self._pools.end_warm_ups(caller.tenant)
