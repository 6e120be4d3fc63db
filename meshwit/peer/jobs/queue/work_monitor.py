"""Report what this device is running to the others, and account for it. Shell."""

import asyncio
import datetime
import logging
import secrets
import time
from collections import Counter
from collections.abc import Callable
from typing import Annotated, Final

import msgspec

from meshwit.bench.cores import usable_cores
from meshwit.model.ids import PeerId
from meshwit.peer.bulletin.bulletin_service import BulletinService
from meshwit.peer.control.views import UsageQuery, UsageRow
from meshwit.peer.engine import JobEngine
from meshwit.peer.people import usage
from meshwit.peer.policy.roles import Right
from meshwit.peer.timers.ticks import next_tick
from meshwit.peer.worker.usage_meter import UsageMeter

REPORT_EVERY_S: Final = 1.0
LIMITED_REPORT_EVERY_S: Final = 0.25
"""The interval while a person with a slot limit has work here. Their tasks start two reports after they arrive."""
_ID_CHARS_MAX: Final = 64
_Count = Annotated[int, msgspec.Meta(ge=0, le=1_000_000)]

_log = logging.getLogger(__name__)


class WorkStatus(msgspec.Struct, frozen=True):
    """A device's running tasks by job, and its `SlotLimits.demands`."""

    tasks: dict[str, _Count] = {}
    demands: dict[str, tuple[_Count, _Count]] = {}


class WorkMonitor:
    """Knows what each linked device is running; `score` returns this device's, or 0 until it is measured.

    Attributes:
        tasks: the running tasks of each device, by job.
    """

    def __init__(self, engine: JobEngine, bulletin: BulletinService, score: Callable[[], float]) -> None:
        self.tasks: dict[PeerId, dict[str, int]] = {}
        self._engine = engine
        self._bulletin = bulletin
        self._score = score
        self._slots = max(usable_cores(), engine.workers)
        self._meter = engine.services.worker_service.meter = UsageMeter()
        self._limits = engine.services.worker_service.host.slot_grants.limits
        self._log = usage.UsageLog(bulletin.replica, engine.name, secrets.token_hex(6))
        bulletin.on_status = self._status_received

    def tasks_by_job(self) -> Counter[str]:
        """The running tasks of each job in the mesh."""
        total = Counter[str]()
        for tasks in filter(None, self.tasks.values()):
            total.update(tasks)
        return total

    async def usage(self, asked: UsageQuery) -> list[UsageRow]:
        """Device hours by person, job, day or device. A guest gets only their own."""
        policy, me = self._engine.mesh.policy, self._engine.me
        sees_all, own = policy.may(me, Right.SEE_ALL), policy.person_of(me).id
        records = list(self._bulletin.replica.records(usage.KIND))
        return await asyncio.to_thread(usage.usage_rows, records, asked, lambda person: sees_all or person == own)

    async def run(self) -> None:
        """Report until cancelled."""
        published_at = time.monotonic()
        try:
            while True:
                await next_tick(LIMITED_REPORT_EVERY_S if self._limits.demands else REPORT_EVERY_S)
                tasks = self.tasks[self._engine.me] = self._account()
                status, links = WorkStatus(tasks, self._limits.report()), self._engine.linked_peers()
                urgent = links if status.demands else self._engine.services.worker_service.host.leaders()
                self._bulletin.set_status(msgspec.msgpack.encode(status), urgent)
                pause_s = usage.choose_publish_pause_s(len(links), is_working=bool(tasks))
                if time.monotonic() - published_at >= pause_s:
                    published_at = time.monotonic()
                    self._publish()
        finally:
            self._account()
            self._publish()

    def _account(self) -> dict[str, int]:
        """Log the time used; return the tasks by job, with one for a job that is only between two batches."""
        used, running = self._meter.take(asyncio.get_running_loop().time()), self._meter.tasks()
        for job, (ticket, slot_s) in used.items():
            current, owner = self._engine.mesh.policy.current(job, ticket), self._engine.mesh.policy.owner_of(ticket)
            score = self._score() or usage.REFERENCE_SCORE
            self._log.add(datetime.date.today(), job, current.title or current.name, owner, slot_s / self._slots, score)
        return {job[:_ID_CHARS_MAX]: max(1, running[job]) for job in sorted(used)}

    def _publish(self) -> None:
        try:
            self._log.publish(time.time())
        except ValueError as error:
            _log.warning("usage is not recorded: %s", error)

    def _status_received(self, peer: PeerId, payload: bytes) -> None:
        try:
            status = msgspec.msgpack.decode(payload, type=WorkStatus)
        except msgspec.MsgspecError, ValueError, RecursionError:
            self.tasks.pop(peer, None)
            self._limits.reported.pop(peer, None)
        else:
            self.tasks[peer], self._limits.reported[peer] = status.tasks, status.demands
