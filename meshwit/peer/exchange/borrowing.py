"""Offers lenders to the jobs that borrow, and filters the messages between them. Shell."""

import asyncio
import os
import shutil
from collections.abc import Collection, Sequence, Set
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from meshwit.codec import Buffer
from meshwit.events import Borrowed
from meshwit.model.display_text import count_text, one_line
from meshwit.model.ids import PeerId
from meshwit.model.outsiders import LendingOffer, Outsider
from meshwit.peer.control.api import PeerError
from meshwit.peer.engine import JobEngine
from meshwit.peer.exchange.contact.contacts import Contacts
from meshwit.peer.exchange.credit.service import Credit
from meshwit.peer.exchange.job_routes import blobs_in
from meshwit.peer.leader.effects import BlockLender, CreditLender
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.worker_peer import LoanTerms, WorkerPeer
from meshwit.peer.people.usage import REFERENCE_SCORE
from meshwit.peer.policy.work_kinds import task_kinds
from meshwit.peer.protocol import tasks
from meshwit.requirements.allowed_functions import PICKLE

SLOTS_MAX: Final = 256
REFRESH_S: Final = 1.0
"""Interval at which jobs learn of blocks and of new measurements of links."""
DISK_SHARE_MAX: Final = 0.25
"""The part of the free disk space that all lenders' unverified files may take."""
_FOR_LENDERS: Final = (
    "step",
    "header",
    "priority",
    "one_at_a_time",
    "exclusive",
    "timeout_s",
    "memory_max_bytes",
    "blobs",
    "shared",
    "software",
    "builds",
    "cores",
    "memory_bytes",
    "resources",
    "programs",
)


class _PinnedFile(NamedTuple):
    """A lender's file, which is kept while one of the `items` that it came with awaits verification."""

    size: int
    items: set[int]


class Borrowing:
    """The borrower's side of the exchange. Create it on the running loop."""

    def __init__(self, engine: JobEngine, contacts: Contacts, credit: Credit) -> None:
        self._engine, self._contacts, self._credit = engine, contacts, credit
        self._leaders = engine.leader_service
        self._loop = asyncio.get_running_loop()
        self._secret = os.urandom(32)
        self._offered: dict[RunningJob, dict[PeerId, object]] = {}
        """Holds what each borrowing job knows of each lender, or None for a lender that has left."""
        self._known: dict[PeerId, Outsider] = {}
        self._unreported: dict[tuple[PeerId, int], int] = {}
        """By lender and open step, the number of items that it may still report."""
        self._pinned: dict[tuple[PeerId, int], dict[str, _PinnedFile]] = {}
        self._notes: dict[RunningJob, dict[str, str]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._leaders.on_borrowing, self._leaders.on_verdict = self._on_job_change, self._apply
        contacts.on_lenders.append(self._refresh)
        for job in [each for each in self._leaders.jobs if each.borrows]:
            self._on_job_change(job)

    def check(self, guest: str) -> None:
        """Raise PeerError unless a job that is submitted here can borrow."""
        if guest or not self._engine.mesh.policy.may_stand_by(self._engine.me):
            raise PeerError("a guest may not borrow, because that uses the credit of the mesh")
        if not self._contacts.has_sources:
            hint = "pair with another mesh: meshwit exchange pair; or use a board: meshwit exchange add BOARD"
            raise PeerError("this mesh has no partner or board to borrow from", hint)

    def close(self) -> None:
        """Offer no more lenders."""
        self._leaders.on_borrowing = lambda _: None
        self._offered.clear()
        self._notes.clear()
        self._refresh()

    # --- jobs ------------------------------------------------------------------------------------------------------

    def _on_job_change(self, job: RunningJob) -> None:
        if job not in self._leaders.jobs:
            self._offered.pop(job, None)
            self._notes.pop(job, None)
        elif job not in self._offered:
            self._offered[job], self._notes[job] = {}, {}
            self._report_notes(job, {"search": "" if self._contacts.lenders else "no lender has been found"})
        known = self._engine.registry.offer.activities
        used = [
            task_kinds(known[name] for name in offer.activities)
            for offer in self._offered
            if offer.activities is not None
        ]
        self._contacts.seek(bool(used), {kind for kinds in used for kind in kinds if kind})
        self._loop.call_soon(self._refresh)

    def _refresh(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(REFRESH_S, self._refresh) if self._offered else None
        for job, offered in list(self._offered.items()):
            self._update(job, offered)
        self._unreported = {key: count for key, count in self._unreported.items() if self._leaders.job_of_step(key[1])}
        if not self._offered:
            self._known.clear()
        for key in [key for key in self._pinned if not (self._offered and self._leaders.job_of_step(key[1]))]:
            self._unpin(key)

    def _update(self, job: RunningJob, offered: dict[PeerId, object]) -> None:
        now, lenders, perform = self._loop.time(), dict(self._contacts.lenders), partial(self._leaders.perform, job)
        self._report_notes(job, self._current_notes(job, offered))
        for peer in list(offered):
            if self._contacts.is_blocked(party := self._known[peer].party):
                del offered[peer]
                perform(job.leader.party_blocked(party, now))
            elif peer not in lenders and offered[peer] is not None:
                offered[peer] = None
                perform(job.leader.worker_left(peer, now))
        for peer, (outsider, offer) in lenders.items():
            if offered.get(peer) != (state := (offer, self._contacts.path(peer))):
                offered[peer], self._known[peer] = state, outsider
                perform(job.leader.worker_joined(self._worker(job, outsider, offer), now))

    def _current_notes(self, job: RunningJob, offered: Collection[PeerId]) -> dict[str, str]:
        """Describe the lenders and boards; see `Borrowed.notes`."""
        contacts = self._contacts
        notes = {"search": ""} if contacts.lenders else {}
        notes |= {str(peer): f"the lender {_device_name(self._known[peer])} has left" for peer in offered}
        for peer, (outsider, offer) in contacts.lenders.items():
            slots = count_text(offer.slots, "slot") if offer.slots else "no slots now"
            notes[peer] = f"the lender {_device_name(outsider)} offers {slots}, for {', '.join(offer.kinds)}"
        found = {outsider.party for outsider, _ in contacts.lenders.values()}
        for search in contacts.places.searches.values():
            board = search.board
            if board.error and not board.is_connected and contacts.depends_on(board.id, found):
                notes[board.id] = f"the board at {board.name} cannot be reached: {one_line(board.error, 200)}"
            elif board.is_connected and board.id in self._notes.get(job, ()):
                notes[board.id] = f"the board at {board.name} can be reached again"
        return notes

    def _report_notes(self, job: RunningJob, notes: dict[str, str]) -> None:
        known = self._notes.get(job, {})
        if news := {key: note for key, note in notes.items() if known.get(key) != note}:
            known |= news
            job.publish(Borrowed("", notes=news, at=job.leader.elapsed(self._loop.time())))

    def _worker(self, job: RunningJob, outsider: Outsider, offer: LendingOffer) -> WorkerPeer:
        peer, party, name = outsider.id, outsider.party, _device_name(outsider)
        capabilities = {key: value for key, value in offer.capabilities.items() if key != PICKLE}
        return WorkerPeer(
            peer,
            name,
            min(offer.slots, SLOTS_MAX),
            capabilities | {"peer": name},
            offer.controllers,
            partial(self._leaders.speeds.prior, peer),
            path=self._contacts.path(peer),
            lender=LoanTerms(
                party,
                outsider.name,
                offer.kinds,
                self._secret,
                record=self._credit.items_from(party),
                verify_all=job.verifies_all,
                keep_unchecked=job.keeps_unchecked,
                is_partner=self._contacts.is_partner(party),
            ),
        )

    def _apply(self, verdict: CreditLender | BlockLender) -> None:
        if isinstance(verdict, BlockLender):
            self._loop.call_soon(self._contacts.block, verdict.party, verdict.reason)
        elif outsider := self._known.get(verdict.peer):
            weighted_s = sum(seconds * self._weight(peer, verdict.cores) for peer, seconds in verdict.own_s.items())
            self._credit.acknowledge(outsider, verdict.items, weighted_s)
            self._unpin((verdict.peer, verdict.step), set(verdict.released))

    def _weight(self, member: PeerId, cores: int) -> float:
        """The weighted device seconds in one second of a task on a member."""
        worker = self._leaders.workers.get(member)
        slots = max(1, worker.slots if worker else 1)
        per_core = self._leaders.speeds.reported(member)[0] or REFERENCE_SCORE / slots
        return max(1, min(cores, slots)) * per_core / REFERENCE_SCORE

    # --- messages --------------------------------------------------------------------------------------------------

    def to_lender(self, peer: PeerId, message: tasks.ToPeer) -> tasks.ToPeer | None:
        """Reduce a message to what a task needs: nothing about the job, its caller or other devices."""
        key = peer, message.step
        match message:
            case tasks.OpenStep():
                self._unreported[key] = 0
                kept = {name: getattr(message, name) for name in _FOR_LENDERS}
                return tasks.OpenStep(job="", **kept)
            case tasks.AssignBatch() if key in self._unreported:
                self._unreported[key] += len(message.items.numbers)
                return replace(message, holders=[])
            case tasks.CloseStep():
                self._unreported.pop(key, None)
            case tasks.AssignBatch() | tasks.ResultsDurable():
                return None
        return message

    def from_lender(self, lender: Outsider, message: tasks.ToLeader, buffers: Sequence[Buffer]) -> None:
        """Pass on a lender's message if it concerns a step that was opened there."""
        peer = lender.id
        if isinstance(message, tasks.WorkerHeartbeat):
            for job in [job for job, offered in self._offered.items() if offered.get(peer)]:
                self._leaders.perform(job, job.leader.heard(peer, self._loop.time()))
            return
        if (peer, message.step) not in self._unreported:
            return
        match message:
            case tasks.SlotsGranted():
                message = tasks.SlotsGranted(message.step, min(message.slots, SLOTS_MAX))
            case tasks.StepRefused():
                del self._unreported[peer, message.step]
                message = replace(message, why=one_line(message.why, 300))
            case tasks.WorkerProcessDied():
                return
            case tasks.TaskResults() | tasks.ItemsReturned() if reason := self._refusal(peer, message):
                self._engine.services.say(peer, tasks.CloseStep(message.step, cancel=True))
                message = tasks.StepRefused(message.step, reason)
            case tasks.TaskResults():
                message = replace(message, number=0, files=b"", told={}, worker=message.worker % SLOTS_MAX)
        self._leaders.reported(peer, message, buffers)

    def _refusal(self, peer: PeerId, results: tasks.TaskResults | tasks.ItemsReturned) -> str:
        """Count a report against the lender's limits, and keep its files until they are verified."""
        key, blobs = (peer, results.step), blobs_in(results)
        if not results.items.sane or not bool(blobs) <= len(results.items.numbers) <= self._unreported[key]:
            return "reported items that it was not given"
        self._unreported[key] -= len(results.items.numbers)
        pinned = self._pinned.setdefault(key, {})
        if fresh := {name: max(size, 4096) for name, size in blobs if name not in pinned}:
            room = DISK_SHARE_MAX * shutil.disk_usage(self._engine.blobs.folder).free
            taken = sum(file.size for files in self._pinned.values() for file in files.values())
            if taken + sum(fresh.values()) > room:
                return "sent more files than this device's disk can hold for verification"
            for name, size in fresh.items():
                pinned[name] = _PinnedFile(size, set())
                self._engine.blobs.pin(name)
        for name, _ in blobs:
            pinned[name].items.update(results.items.numbers)
        return ""

    def _unpin(self, key: tuple[PeerId, int], released: Set[int] | None = None) -> None:
        """Give up the files of a lender's step, or those that only `released` items need."""
        pinned = self._pinned.pop(key, {})
        for name, file in list(pinned.items()):
            file.items.difference_update(released or ())
            if released is None or not file.items:
                del pinned[name]
                self._engine.blobs.unpin(name)
        if pinned:
            self._pinned[key] = pinned


def _device_name(lender: Outsider) -> str:
    return f"{lender.name}/{lender.id[1:5]}"
