"""Send job specifications and records to standbys, from memory or disk. Shell.

A job's records reach a peer in order, whatever their source. Bytes in flight are limited: the peer's `LogPositions`
acknowledge records and free up room.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import (
    RECORDS_MAX,
    AppendRecords,
    LogId,
    LogPositions,
    StandbyRequest,
    SuccessionMessage,
)
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.tasks import JobMessage
from meshwit.peer.replication import effects as do
from meshwit.peer.replication.log_recorder import LogRecorder
from meshwit.peer.replication.record_batches import append_messages
from meshwit.peer.replication.record_builder import record_size
from meshwit.peer.replication.records import LogRecord, encode_spec
from meshwit.peer.replication.settings import APPEND_BYTES_MAX
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.peer.replication.store.store_thread import StoreThread

UNDER_WAY_BYTES_MAX: Final = 32 * 1024 * 1024
"""Limit for the records of one job on their way to one peer; a single record may be larger."""
UNACKNOWLEDGED_S: Final = 30.0
"""Time after which records count as received though their peer has not acknowledged them. It may not need them, and
asks for those that it lacks."""
type _Key = tuple[PeerId, str]
type _Messages = list[tuple[AppendRecords, list[Buffer]]]
_MANY_RECORDS, _LONG_BYTES = 1024, 1024 * 1024
"""Anything larger takes over 5 ms to encode."""


class _Shipment:
    """Records of one job for one peer.

    Attributes:
        queue: records to be sent, in order.
        reading: true while the first of them are being read from disk, or encoded.
        under_way: sent and not acknowledged, by message: log, count of its records up to there, and bytes.
        bytes: size of all messages under way.
        heard_at: when the peer last acknowledged records.
    """

    __slots__ = ("bytes", "heard_at", "queue", "reading", "under_way")

    def __init__(self, now: float) -> None:
        self.queue: deque[do.SendRecords] = deque()
        self.under_way: deque[tuple[LogId, int, int]] = deque()
        self.bytes = 0
        self.reading = False
        self.heard_at = now

    @property
    def can_send(self) -> bool:
        return bool(self.queue) and not self.reading and self.bytes < UNDER_WAY_BYTES_MAX

    def add(self, effect: do.SendRecords) -> None:
        last = self.queue[-1] if self.queue else None
        if last is not None and last.log == effect.log and last.stop == effect.first:
            self.queue[-1] = msgspec.structs.replace(last, stop=effect.stop)
        else:
            self.queue.append(effect)

    def sent(self, log: LogId, stop: int, size: int) -> None:
        first = self.queue[0]
        if stop < first.stop:
            self.queue[0] = msgspec.structs.replace(first, first=stop)
        else:
            self.queue.popleft()
        self.under_way.append((log, stop, size))
        self.bytes += size

    def assume_received(self, now: float) -> None:
        self.under_way.clear()
        self.bytes = 0
        self.heard_at = now

    def acknowledge(self, versions: dict[LogId, int]) -> None:
        while self.under_way and self.under_way[0][1] <= versions.get(self.under_way[0][0], 0):
            self.bytes -= self.under_way.popleft()[2]


class LogShipper:
    """Sends records to standbys with flow control. Create it on the running loop."""

    def __init__(
        self,
        disk: StoreThread,
        recorder: LogRecorder,
        say: MessageSender[JobMessage | SuccessionMessage],
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        self._disk = disk
        self._recorder = recorder
        self._say = say
        self._spawn = spawn
        self._loop = asyncio.get_running_loop()
        self._shipments: dict[_Key, _Shipment] = {}
        self._timer: asyncio.TimerHandle | None = None

    def close(self) -> None:
        """Stop sending."""
        self._shipments.clear()
        if self._timer is not None:
            self._timer.cancel()

    def specification(self, effect: do.SendSpec) -> None:
        """Ask a peer to stand by for a job, and send it the specification."""
        self._spawn(self._send_spec(effect))

    def records(self, effect: do.SendRecords) -> None:
        """Send records, after all others of the job that are queued for the peer."""
        key = (effect.peer, effect.job)
        shipment = self._shipments.get(key)
        if shipment is None:
            shipment = self._shipments[key] = _Shipment(self._loop.time())
            self._schedule_check()
        shipment.add(effect)
        self._send(key, shipment)

    def acknowledged(self, peer: PeerId, positions: LogPositions) -> None:
        """Send more, since a peer has received records. If it asks for missing ones, drop the queue: `Leadership` then
        orders all that it lacks."""
        key = (peer, positions.job)
        shipment = self._shipments.get(key)
        if positions.ask:
            self._shipments.pop(key, None)
        elif shipment is not None:
            shipment.heard_at = self._loop.time()
            shipment.acknowledge(positions.versions)
            self._send(key, shipment)

    def unlinked(self, peer: PeerId) -> None:
        """Drop the records for a peer whose connection has ended."""
        for key in [key for key in self._shipments if key[0] == peer]:
            del self._shipments[key]

    def _schedule_check(self) -> None:
        if self._timer is None and self._shipments:
            self._timer = self._loop.call_later(UNACKNOWLEDGED_S, self._check_acknowledged)

    def _check_acknowledged(self) -> None:
        """Resume sending to peers that have acknowledged nothing for `UNACKNOWLEDGED_S`."""
        self._timer = None
        now = self._loop.time()
        for key, shipment in list(self._shipments.items()):
            if now >= shipment.heard_at + UNACKNOWLEDGED_S and not shipment.reading:
                shipment.assume_received(now)
                self._send(key, shipment)
        self._schedule_check()

    async def _send_spec(self, effect: do.SendSpec) -> None:
        log = self._recorder.logs.get(effect.job)
        if log is None:
            return
        spec, arguments = log.spec, log.arguments
        if not spec.text or (spec.arguments.sizes and not arguments):  # taken over a moment ago
            with contextlib.suppress(StoreError, LookupError):
                spec, arguments = await self._disk.run(self._disk.store.specification, effect.job)
        if spec.text:
            self._say(
                effect.peer, StandbyRequest(effect.job, effect.term, encode_spec(spec), effect.durable), arguments
            )

    def _send(self, key: _Key, shipment: _Shipment) -> None:
        while shipment.can_send:
            effect = shipment.queue[0]
            stop = min(effect.stop, effect.first + RECORDS_MAX)
            records = self._recorder.recent(effect.job, effect.log, effect.first, stop)
            if records is None or _are_large(records):
                shipment.reading = True
                self._spawn(self._read(key, shipment, effect, records or []))
            elif records:
                self._send_record_messages(shipment, effect, len(records), _messages(effect, records))
            else:
                shipment.queue.popleft()
        if not shipment.queue and not shipment.under_way:
            self._shipments.pop(key, None)

    async def _read(self, key: _Key, shipment: _Shipment, effect: do.SendRecords, records: Sequence[LogRecord]) -> None:
        """Send records that are slow to prepare: large ones, or ones read from disk if not given."""
        if not records:
            read = partial(self._disk.store.read, effect.job, effect.log, effect.first, effect.stop, APPEND_BYTES_MAX)
            with contextlib.suppress(StoreError):
                records = await self._disk.run(read)
        encode = partial(_messages, effect, records)
        messages = await asyncio.to_thread(encode) if _are_large(records) else encode()
        if self._shipments.get(key) is not shipment:
            return
        shipment.reading = False
        if records:
            self._send_record_messages(shipment, effect, len(records), messages)
        else:
            shipment.queue.popleft()
        self._send(key, shipment)

    def _send_record_messages(
        self, shipment: _Shipment, effect: do.SendRecords, count: int, messages: _Messages
    ) -> None:
        """Send as many messages as the in-flight limit allows; together they hold `count` records."""
        stops = [message.first for message, _ in messages[1:]] + [effect.first + count]
        for (message, buffers), stop in zip(messages, stops, strict=True):
            self._say(effect.peer, message, buffers)
            size = len(message.header) + sum(memoryview(each).nbytes for each in buffers)
            shipment.sent(effect.log, stop, size)
            if shipment.bytes >= UNDER_WAY_BYTES_MAX:
                return


def _messages(effect: do.SendRecords, records: Sequence[LogRecord]) -> _Messages:
    return list(append_messages(effect.job, effect.log, effect.first, records))


def _are_large(records: Sequence[LogRecord]) -> bool:
    """True if copying the records would block the loop."""
    return len(records) > _MANY_RECORDS or sum(map(record_size, records)) > _LONG_BYTES
