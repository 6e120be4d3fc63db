"""Decides when the software of a job goes to its standbys, and knows how far it has come. Shell.

A running job sends what it names at once, and then whatever its trace shows. A scheduled job has no trace, so all its
software goes into its terms.
"""

import asyncio
import enum
import logging
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from meshwit.cancel_shield import wait_shielded
from meshwit.lazy import lazy_module
from meshwit.model.delivery import DeliveryTerms
from meshwit.peer.control.api import PeerError
from meshwit.peer.delivery.readiness import SentSoftware
from meshwit.peer.delivery.sending_ahead import InputSending
from meshwit.peer.engine import JobEngine
from meshwit.peer.protocol.tasks import BlobRef
from meshwit.workspace.ahead.change_sets import ChangeSet, list_package_blobs
from meshwit.workspace.ahead.folder_setup import FolderSetup
from meshwit.workspace.commits.journal_folders import hold_lock
from meshwit.workspace.entries import StoredContent
from meshwit.workspace.file_view.availability import is_wanted
from meshwit.workspace.paths import status_of

if TYPE_CHECKING:
    from meshwit.peer.delivery import named_programs
    from meshwit.peer.delivery.software import software_sending
else:
    named_programs = lazy_module("meshwit.peer.delivery.named_programs")
    software_sending = lazy_module("meshwit.peer.delivery.software.software_sending")

TRACE_EVERY_S: Final = 0.7
OFFER_AGAIN_S: Final = 30.0
_log = logging.getLogger(__name__)


class FeedPhase(enum.Enum):
    """What is happening to the software of a running job."""

    IDLE = enum.auto()
    WAITING = enum.auto()
    """More is expected to go, once a first run shows it or a standby accepts it."""
    SENDING = enum.auto()


@dataclass(slots=True)
class _Feed:
    """The software of one running job.

    Attributes:
        record: adds sets to the job's records.
    """

    job: str
    setup: FolderSetup
    trace: Path
    record: Callable[[list[ChangeSet]], None]
    task: asyncio.Task[None] = field(init=False)
    phase: FeedPhase = FeedPhase.IDLE
    sent: SentSoftware = field(default_factory=lambda: SentSoftware(is_pending=True))


class SoftwareFeeds:
    """Sends the software of the jobs that this peer has submitted."""

    def __init__(self, engine: JobEngine, sending: InputSending) -> None:
        assert engine.replicated is not None
        self._engine, self._replication, self._sending = engine, engine.replicated.replication, sending
        self._feeds: dict[str, _Feed] = {}

    def start(
        self,
        job: str,
        setup: FolderSetup,
        base: StoredContent,
        terms: DeliveryTerms,
        record: Callable[[list[ChangeSet]], None],
    ) -> None:
        """Send the software of a job with a trace, until `stop`. `base` is the manifest of its folder."""
        assert setup.trace is not None
        feed = self._feeds[job] = _Feed(job, setup, setup.trace, record)
        feed.task = asyncio.create_task(self._run(feed, base, terms))

    def stop(self, job: str) -> None:
        """This peer no longer leads a job."""
        if (feed := self._feeds.pop(job, None)) is not None:
            feed.task.cancel()

    def find_phase(self, job: str) -> FeedPhase:
        """Return what is happening to the software of any job."""
        return self._feeds[job].phase if job in self._feeds else FeedPhase.IDLE

    def describe(self, job: str) -> SentSoftware:
        """Return what has arrived."""
        return self._feeds[job].sent if job in self._feeds else SentSoftware()

    async def add_to_terms(self, terms: DeliveryTerms, variables: Mapping[str, str]) -> DeliveryTerms:
        """Add its software to the terms of a scheduled job, which may start without any run on this device."""
        if terms.programs is None or terms.manifest is None or terms.starts_at_home:
            return terms
        able = list(filter(self._sending.can_share_software, self._sending.list_own_peers()))
        if not (able and is_wanted(variables)) or named_programs.relies_on_installed(terms.programs):
            return terms
        try:
            room = max(await self._sending.ask_for_room(able))  # it is kept by those that accept it
            software = await self._begin(StoredContent(*terms.manifest), terms, variables, room)
            return await asyncio.to_thread(software.complete_terms, terms)
        except (OSError, ValueError) as reason:
            raise PeerError(f"the job's programs cannot be sent ahead: {reason}") from None

    async def _begin(
        self, base: StoredContent, terms: DeliveryTerms, variables: Mapping[str, str], room: int
    ) -> software_sending.SoftwareSending:
        engine, private = self._engine, self._sending.list_private_folders()
        return await asyncio.to_thread(
            lambda: software_sending.SoftwareSending(engine, base, terms, variables, private, room)
        )

    async def _run(self, feed: _Feed, base: StoredContent, terms: DeliveryTerms) -> None:
        while not any(map(self._sending.can_share_software, self._sending.list_ready(feed.job))):
            await asyncio.sleep(TRACE_EVERY_S)
        if terms.programs is None or named_programs.relies_on_installed(terms.programs):
            feed.phase, feed.sent = FeedPhase.IDLE if terms.programs is None else FeedPhase.WAITING, SentSoftware()
            while not feed.trace.exists():
                await asyncio.sleep(TRACE_EVERY_S)
        feed.phase, feed.sent = FeedPhase.SENDING, SentSoftware(is_pending=True)
        try:
            room = min(await self._sending.ask_for_room(self._sending.list_ready(feed.job)), default=sys.maxsize)
            await self._follow_trace(feed, await self._begin(base, terms, feed.setup.variables, room))
        except (OSError, ValueError) as reason:
            feed.phase, feed.sent = FeedPhase.IDLE, SentSoftware(unsent=f"its programs cannot be sent ahead ({reason})")
            _log.warning("the programs of the job %s cannot be sent ahead: %s", feed.job, reason)

    async def _follow_trace(self, feed: _Feed, software: software_sending.SoftwareSending) -> None:
        sent_size = 0
        while True:
            size = status.st_size if (status := status_of(feed.trace)) else 0
            if size != sent_size or software.has_more:
                await self._send_next(feed, software, sent_size := size)
            else:
                # Python may be importing for a while before it opens a model or its settings.
                is_early = size == 0 or (bool(feed.sent.whole) and feed.sent.traced is None)
                feed.phase = FeedPhase.WAITING if is_early else FeedPhase.IDLE
            if not software.has_more:
                await asyncio.sleep(TRACE_EVERY_S)

    async def _send_next(self, feed: _Feed, software: software_sending.SoftwareSending, trace_size: int) -> None:
        feed.phase = FeedPhase.SENDING
        sets = await asyncio.to_thread(_take_sets, feed, software)
        if blobs := list_package_blobs(sets):
            await self._offer_packages(feed, blobs)
        feed.record(sets)
        sent = await asyncio.to_thread(software.describe, feed.trace, trace_size)
        await wait_shielded(self._replication.secured(feed.job))
        feed.sent = sent

    async def _offer_packages(self, feed: _Feed, blobs: list[BlobRef]) -> None:
        """Return once a standby has them. Its link may come back, and its owner may make room."""
        while True:
            feed.phase, feed.sent = FeedPhase.SENDING, feed.sent._replace(is_pending=True, unsent="")
            if not (refusal := await self._sending.offer_to_standbys(feed.job, blobs)):
                return
            feed.phase = FeedPhase.WAITING
            feed.sent = feed.sent._replace(unsent=f"its packages cannot be sent ahead ({refusal})")
            await asyncio.sleep(OFFER_AGAIN_S)


def _take_sets(feed: _Feed, software: software_sending.SoftwareSending) -> list[ChangeSet]:
    sets = software.take(feed.trace if feed.trace.exists() else None)
    with hold_lock(feed.setup.log.with_suffix(".lock")):  # a run whose changes were read is in the log by then
        return sets
