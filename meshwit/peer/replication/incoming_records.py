"""Records and specifications from other peers: checks them, fetches their blobs and stores them, in order. Shell."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

from meshwit.codec import Buffer, CodecError
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import LogId, StandbyRequest, Versions
from meshwit.peer.replication.records import EndRecord, JobSpec, LogRecord, decode_spec
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.peer.replication.store.store_thread import StoreThread
from meshwit.peer.replication.takeover_handler import CannotLeadError

type Fetch = Callable[[Sequence[tuple[str, int]], Sequence[PeerId]], Coroutine[Any, Any, str]]
"""Fetches blobs from peers that have them; returns an error message or an empty string."""


class RecordsRefusedError(Exception):
    """Records or a specification cannot be stored here; the message says why."""


class IncomingRecords:
    """Validates and stores incoming records in order.

    Args:
        prepare: called before `check`.
        check: raises CannotLeadError if a job cannot be led here.
        admit: called after `check`, with the sender. It raises the same.
        fetch: fetches blobs to this device.
        spawn: runs a coroutine in the background.
    """

    def __init__(
        self,
        disk: StoreThread,
        prepare: Callable[[JobSpec], Awaitable[None]],
        check: Callable[[JobSpec], object],
        admit: Callable[[JobSpec, Sequence[PeerId]], Awaitable[None]],
        fetch: Fetch,
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        self._disk = disk
        self._prepare = prepare
        self._check = check
        self._admit = admit
        self._fetch = fetch
        self._spawn = spawn
        self._last: dict[str, asyncio.Task[None]] = {}

    def run_in_order(self, job: str, work: Coroutine[Any, Any, None]) -> None:
        """Run work for a job after all earlier work for the same job."""
        previous = self._last.get(job)

        async def run_after_previous() -> None:
            if previous is not None:
                await asyncio.wait([previous])
            await work

        task = self._last[job] = self._spawn(run_after_previous())

        def finished(_: object) -> None:
            work.close()
            if self._last.get(job) is task:
                del self._last[job]

        task.add_done_callback(finished)

    def is_busy(self, job: str) -> bool:
        """Whether records of a job are being stored, or their blobs fetched."""
        return job in self._last

    async def specification(
        self, peer: PeerId, message: StandbyRequest, buffers: Sequence[Buffer]
    ) -> tuple[JobSpec, Versions]:
        """Store a job's specification with the blobs of its arguments; returns it and the count of records here.

        Raises RecordsRefusedError."""
        try:
            spec = decode_spec(message.header)
            if spec.id != message.job:
                raise ValueError(f"the specification is of the job {spec.id[:40]}, not from {message.job[:40]}")
            await self._prepare(spec)
            self._check(spec)
            await self._admit(spec, [peer])
            await self._fetch_blobs(spec.arguments.blobs, peer)
            store = self._disk.store
            await self._disk.run(store.put, spec, buffers)
            return spec, (await self._disk.run(store.history, spec.id)).versions
        except (ValueError, CannotLeadError, StoreError, CodecError) as reason:
            raise RecordsRefusedError(str(reason)) from None

    async def records(
        self, peer: PeerId, job: str, log: LogId, first: int, records: Sequence[LogRecord]
    ) -> EndRecord | None:
        """Store records with the blobs that they refer to; returns the record of the job's end if it is among them.

        Raises RecordsRefusedError."""
        await self._fetch_blobs(list(dict.fromkeys(blob for record in records for blob in record.blobs)), peer)
        try:
            await self._disk.run(self._disk.store.append, job, log, first, records)
        except (StoreError, ValueError, KeyError) as reason:
            raise RecordsRefusedError(str(reason)) from None
        return next((each.body for each in records if isinstance(each.body, EndRecord)), None)

    async def _fetch_blobs(self, blobs: Sequence[tuple[str, int]], peer: PeerId) -> None:
        why = await self._fetch(blobs, [peer]) if blobs else ""
        if why:
            raise RecordsRefusedError(why)
