"""Reads the records of a job by cursor, from whichever peer has the latest. Shell."""

import asyncio
import contextlib
from typing import Final, NamedTuple

import msgspec

from meshwit.model.delivery import DeliveryTerms
from meshwit.model.ids import PeerId
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.messages import PagedRecord, RecordCursor, RecordPage, RecordQuery
from meshwit.peer.engine import JobEngine
from meshwit.peer.protocol.replication import LogId, Term
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.peer.replication.records import (
    Body,
    ChangesRecord,
    DecisionRecord,
    EndRecord,
    JobSpec,
    LogRecord,
    ResultsRecord,
    decode_body,
    encode_body,
)
from meshwit.peer.replication.store.job_store import StoreError

PAGE_BYTES: Final = 4 * 1024 * 1024
PAGE_RECORDS: Final = 256
"""The blobs of a page are fetched before any of its records is delivered."""
PAGE_S: Final = 300.0
"""A single record can be large, and the link slow."""
SURVEY_S: Final = 5.0
_LINEAGES_MAX: Final = 64


class _StoredCopy(msgspec.Struct, frozen=True):
    """What one peer has of a job: the highest term of which it has records, and their number."""

    term: Term
    count: int
    terms: DeliveryTerms | None


class _Lineage(NamedTuple):
    """The term of a log as its records state it, and the records that count before its own."""

    term: Term
    earlier: list[tuple[LogId, int]]


class _Specification(msgspec.Struct, frozen=True):
    spec: JobSpec
    buffers: list[bytes]


class RecordFeed:
    """Reads the records of jobs wherever they are stored, and serves this peer's to the others."""

    def __init__(self, engine: JobEngine) -> None:
        assert engine.replicated is not None
        self._engine, self._calls = engine, engine.services.calls
        self._replication = engine.replicated.replication
        self._lineages: dict[tuple[str, LogId], _Lineage] = {}
        self._calls.serve("stored-copy", str, self._describe_copy)
        self._calls.serve("records", RecordQuery, self._read_page)
        self._calls.serve("specification", str, self._read_specification)

    async def find_terms(self, job: str) -> DeliveryTerms:
        """The terms of a job, as some peer stores them. Raises PeerError."""
        if terms := next((copy.terms for _, copy in await self._list_copies(job) if copy.terms), None):
            return terms
        raise PeerError(f"the job {job} has no recorded destination")

    async def list_holders(self, job: str) -> list[PeerId]:
        """The devices that store a job, those with its latest records first. Raises PeerError if there are none."""
        return [peer for peer, _ in await self._list_copies(job)]

    async def read_specification(self, job: str) -> tuple[JobSpec, list[bytes]]:
        """A job as it was submitted, with the buffers of its arguments. Raises PeerError."""
        for holder in await self.list_holders(job):
            with contextlib.suppress(PeerError):
                found = await self._calls.call(holder, "specification", job, _Specification, PAGE_S)
                return found.spec, found.buffers
        raise PeerError(f"no device that is online can send the parameters of the job {job}")

    async def read(self, query: RecordQuery, *, only_own: bool) -> RecordPage:
        """The next page, with its blobs on this device; `only_own` distrusts other people's. Raises PeerError."""
        term = self._replication.term(query.job)
        is_led = term is not None and self._replication.core.jobs.is_led(query.job)
        if term is not None and is_led and self._may_ask(term.leader, only_own=only_own):
            holder = term.leader
        else:
            holder, _ = (await self._list_copies(query.job, only_own=only_own))[0]
        page = await self._calls.call(holder, "records", query, RecordPage, PAGE_S)
        try:
            blobs = [blob for record in page.records for blob in _list_results(decode_body(record.body))]
        except ValueError as reason:
            raise PeerError(str(reason)) from None
        if failure := await self._engine.services.blobs.fetch(list(dict.fromkeys(blobs)), [holder]):
            raise PeerError(f"the files of the job cannot be fetched: {failure}")
        return page

    def _may_ask(self, peer: PeerId, *, only_own: bool) -> bool:
        mesh = self._engine.mesh
        is_trusted = peer == self._engine.me or mesh.is_own(peer) or (not only_own and mesh.policy.may_stand_by(peer))
        return is_trusted and self._calls.can_call(peer)

    async def _list_copies(self, job: str, *, only_own: bool = False) -> list[tuple[PeerId, _StoredCopy]]:
        """The latest first."""
        me, copies = self._engine.me, []

        async def ask(peer: PeerId) -> None:
            with contextlib.suppress(PeerError):
                copies.append((peer, await self._calls.call(peer, "stored-copy", job, _StoredCopy, SURVEY_S)))

        if job not in self._replication.stored_jobs.specs:
            await self._engine.mesh.find_leader(job)
        peers = {me, *self._engine.linked_peers()}
        await asyncio.gather(*(ask(peer) for peer in peers if self._may_ask(peer, only_own=only_own)))
        if not copies:
            raise PeerError(f"no device that is online has results of the job {job} that this one may read")
        return sorted(copies, key=lambda pair: (pair[1].term, pair[1].count, pair[0] == me), reverse=True)

    def _find_spec(self, peer: PeerId, job: str) -> JobSpec:
        spec = self._replication.stored_jobs.specs.get(job)
        is_allowed = self._replication.may_hold(job, peer) and self._engine.services.known_jobs.is_visible(job, peer)
        if spec is None or not is_allowed or self._replication.term(job) is None:
            raise PeerError(f"the job {job} is not stored on that device")
        return spec

    async def _describe_copy(self, peer: PeerId, job: str) -> _StoredCopy:
        spec, tracked = self._find_spec(peer, job), self._replication.core.jobs[job]
        term = tracked.term
        if tracked.versions and term.log not in tracked.versions:  # it has only heard of that term
            epoch, leader = max(tracked.versions)
            term = Term(epoch, 0, leader)
        return _StoredCopy(term, tracked.versions.get(term.log, 0), spec.delivery)

    async def _read_specification(self, peer: PeerId, job: str) -> _Specification:
        self._find_spec(peer, job)
        try:
            spec, buffers = await self._replication.stored_jobs.specification(job)
        except (StoreError, LookupError) as reason:
            raise PeerError(str(reason)) from None
        return _Specification(spec, list(map(bytes, buffers)))

    async def _read_page(self, peer: PeerId, query: RecordQuery) -> RecordPage:
        copy, job = await self._describe_copy(peer, query.job), query.job
        head = copy.term.log
        start = position = query.cursor.position if (query.cursor.epoch, query.cursor.leader) == head else 0
        try:
            if (lineage := await self._find_lineage(job, head)) is None:
                return RecordPage(query.cursor)
            for log, count in [*lineage.earlier, (head, copy.count)]:
                if position < count or log == head:
                    break
                position -= count
            stop = min(count, position + PAGE_RECORDS)
            records = await self._replication.stored_jobs.read(job, log, range(position, stop), PAGE_BYTES)
        except StoreError as reason:
            raise PeerError(str(reason)) from None
        wanted = (ChangesRecord,) if query.changes else (ResultsRecord, DecisionRecord)
        end = next((record.body for record in records if log == head and isinstance(record.body, EndRecord)), None)
        return RecordPage(
            RecordCursor(*head, start + len(records) - (end is not None)),
            [
                PagedRecord(log[0], encode_body(record.body), list(map(bytes, record.buffers)))
                for record in records
                if isinstance(record.body, wanted)
            ],
            has_more=bool(records) and (log != head or position + len(records) < count),
            state=end.state if end else None,
            error=end.failure.message if end and end.failure else "",
            term=lineage.term,
        )

    async def _find_lineage(self, job: str, head: LogId) -> _Lineage | None:
        """None while some of the records are missing here."""
        if (job, head) not in self._lineages:
            history = await self._replication.stored_jobs.history(job)
            if history.head != head or history.lacking():
                return None
            if len(self._lineages) >= _LINEAGES_MAX:
                del self._lineages[next(iter(self._lineages))]
            self._lineages[job, head] = _Lineage(history.term(head), history.lineage()[:-1])
        return self._lineages[job, head]


def _list_results(body: Body) -> list[BlobRef]:
    return body.outputs if isinstance(body, ChangesRecord) else LogRecord(body).blobs
