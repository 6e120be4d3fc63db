"""Keep a history of the owner's finished jobs, even after their results are deleted. Shell."""

import contextlib
from collections.abc import Callable

from meshwit.model.ids import PeerId
from meshwit.peer.protocol.peer_contributions import JobAccount
from meshwit.peer.replication.records import EndRecord, JobSpec
from meshwit.peer.replication.store.history_store import HistoryStore, PastJob
from meshwit.peer.replication.store.store_service import StoreService
from meshwit.peer.replication.store.store_thread import StoreThread


class HistoryService:
    """Access to the job history.

    Args:
        past: the history store; None disables it.
        belongs: true for submitters whose jobs are recorded here.
        wall: seconds since 1970.
    """

    def __init__(
        self,
        past: HistoryStore | None,
        belongs: Callable[[PeerId], bool],
        stored: StoreService,
        disk: StoreThread,
        wall: Callable[[], float],
    ) -> None:
        self.past = past
        self._belongs = belongs
        self._stored = stored
        self._disk = disk
        self._wall = wall

    async def open(self) -> None:
        """Open the history."""
        if self.past is not None:
            await self._disk.run(self.past.open, self._wall())

    async def close(self) -> None:
        """Close the history."""
        if self.past is not None:
            await self._disk.run(self.past.close)

    def ended(self, spec: JobSpec, end: EndRecord) -> None:
        """Keep a finished job's summary, and its full record if it belongs to this device's owner."""
        self._stored.ended(spec.id, end)
        if self.past is not None and spec.text and self._belongs(spec.submitter):
            account = self._stored.listed_account(spec.id)
            listed = PastJob(self._stored.specs[spec.id], end.state, end.ended_at, None, account)
            self._disk.start(self.past.add, spec, end, self._wall(), listed)

    async def account(self, job: str) -> JobAccount:
        """The work summary of a finished job, even an old one. Raises LookupError and StoreError."""
        with contextlib.suppress(LookupError):
            return await self._stored.account(job)
        return (await self.find(job)).account

    async def find(self, job: str) -> PastJob:
        """What is remembered of a job whose results are gone. Raises LookupError."""
        return await self.ask(lambda past: past.find(job))

    async def ask[T](self, question: Callable[[HistoryStore], T]) -> T:
        """Query the history on its thread. Raises LookupError."""
        if self.past is None:
            raise LookupError("this peer remembers no jobs")
        return await self._disk.run(question, self.past)
