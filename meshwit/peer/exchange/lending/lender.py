"""Lend this device while its terms allow it and nobody in the mesh needs it. Shell."""

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from meshwit.bench.cores import usable_cores
from meshwit.codec import Buffer
from meshwit.model.lending import LendingChange, LendingTerms, LendingView
from meshwit.model.outsiders import LendingOffer, Outsider
from meshwit.peer.control.api import PeerError, PeerView
from meshwit.peer.engine import JobEngine
from meshwit.peer.exchange.contact.contacts import Contacts
from meshwit.peer.exchange.credit.service import Credit
from meshwit.peer.exchange.job_routes import OutsideJobRoutes, OutsideRoute, decline
from meshwit.peer.exchange.lending.exposure import LentSoftware, make_offer
from meshwit.peer.exchange.lending.lent_worker import LentWorker
from meshwit.peer.exchange.lending.terms import TermsBook, select_devices
from meshwit.peer.jobs.worker_heartbeats import BEAT_S
from meshwit.peer.people.usage import REFERENCE_SCORE
from meshwit.peer.people.working_hours import WorkingHours
from meshwit.peer.policy import work_permission
from meshwit.peer.policy.roles import Right
from meshwit.peer.protocol.tasks import ToPeer
from meshwit.peer.transport.nat.relay_budget import RelayBudget
from meshwit.peer.worker.usage_meter import UsageMeter
from meshwit.system import SYSTEM

QUIET_S: Final = 3.0
"""Lending resumes this long after the mesh's last task. Lower: tasks are started and killed between a job's steps."""

_log = logging.getLogger(__name__)


class Lender:
    """This device as a lender. Call `refresh` when the owners of devices change.

    Args:
        find_software: probes the device; blocks.
        peers: lists the devices of the mesh, this one first.
        score: this device's, or 0 until it is measured.
    """

    def __init__(
        self,
        engine: JobEngine,
        contacts: Contacts,
        routes: OutsideJobRoutes,
        credit: Credit,
        book: TermsBook,
        find_software: Callable[[], LentSoftware],
        peers: Callable[[], list[PeerView]],
        score: Callable[[], float],
    ) -> None:
        self._engine = engine
        self._contacts = contacts
        self._credit = credit
        self._book = book
        self._find_software = find_software
        self._peers = peers
        self._score = score
        self._loop = asyncio.get_running_loop()
        self._mesh_worker = engine.services.worker_service
        self._cores = max(usable_cores(), engine.workers)
        self._record = book.latest(engine.me)
        self._software: LentSoftware | None = None
        self._worker: LentWorker | None = None
        self._worker_terms: LendingTerms | None = None
        self._ending: set[asyncio.Task[None]] = set()
        self._offered: tuple[LendingOffer | None, bool] = None, False
        self._budgets = RelayBudget(0), RelayBudget(0)
        self._needed_at = -math.inf
        self._is_in_use = self._is_use_unknown = self._is_closed = False
        self._note = ""
        self._served: set[str] = set()
        self._changed = asyncio.Event()
        routes.from_borrower = self._on_message
        contacts.on_unlink.append(self._on_unlink)
        self._mesh_worker.on_demand = self._give_way
        book.subscribe(self.refresh)

    def views(self) -> list[LendingView]:
        """The terms of each of the owner's devices, this one first."""
        here, *others = (self._book.view(each) for each in self._peers() if each.own)
        tasks = self._worker.meter.tasks().items() if self._worker and self._worker.meter else ()
        borrowers = {self._contacts.name_of(party): count for party, count in tasks}
        is_unknown = here.terms.enabled and not self._contacts.has_sources
        note = "the mesh has no partner or board yet: see `meshwit exchange`" if is_unknown else self._note
        return [replace(here, note=here.note or note, borrowers=borrowers), *others]

    async def change(self, asked: LendingChange) -> list[LendingView]:
        """Change the terms of some of the owner's devices. A stop of this one returns when its sandboxes have ended."""
        changes = {each.id: self._book.changed(each.id, asked) for each in select_devices(asked, self._peers())}
        if (own := changes.get(self._engine.me)) and own.enabled:
            await self._probe(own)
            if len(changes) == 1 and (problem := self._problem(own)):
                raise PeerError(f"this device cannot lend: {problem}")
        await self._book.write(changes)
        if self._ending:
            await asyncio.wait(self._ending)
        return [each for each in self.views() if each.id in changes]

    def refresh(self) -> None:
        """Apply the owner's latest terms."""
        self._record = self._book.latest(self._engine.me)
        self._changed.set()
        if not self._is_closed:
            self._apply()

    async def run(self) -> None:
        """Watch the device and send heartbeats until cancelled."""
        try:
            while True:
                self._changed.clear()
                if self._record.terms.enabled:
                    await self._probe(self._record.terms)
                self._apply()
                if self._worker is not None:
                    self._worker.beat()
                    self._account(self._worker)
                await (asyncio.sleep(BEAT_S) if self._record.terms.enabled else self._changed.wait())
        finally:
            self._is_closed = True
            self._replace_worker(None)
            await asyncio.gather(*self._ending)

    async def _probe(self, terms: LendingTerms) -> None:
        self._software = self._software or await asyncio.to_thread(self._find_software)
        idle_s = await asyncio.to_thread(SYSTEM.input_idle_s) if terms.when == "idle" else None
        self._is_use_unknown = idle_s is None and terms.when == "idle"
        self._is_in_use = idle_s is not None and idle_s < work_permission.IDLE_AFTER_S

    def _apply(self) -> None:
        terms, offer = self._within_device_limits(self._record.terms), None
        if terms.enabled and self._software is None:
            return
        problem = self._problem(terms) if terms.enabled else ""
        try:
            self._replace_worker(terms if terms.enabled and not problem else None)
        except OSError as error:
            problem = str(error)
        self._note = problem
        if self._worker is not None and self._software is not None:
            self._note = self._pause_reason(terms)
            self._worker.rest(bool(self._note))
            offer = make_offer(terms, self._software, self._engine.capabilities, self._engine.device.controllers or {})
            offer = replace(offer, slots=0) if self._note else offer
        for budget in self._budgets:
            budget.mbit = terms.mbit if offer else 0
        if self._offered != (offered := (offer, terms.to == "anybody")):
            self._offered = offered
            self._contacts.offer(offer, public=offered[1])
        if self._worker is not None:
            self._worker.dismiss(lambda route: self._contacts.may_borrow(route.outsider))
        self._book.confirm(self._record, problem)

    def _within_device_limits(self, terms: LendingTerms) -> LendingTerms:
        grants = self._mesh_worker.host.slot_grants
        memory_bytes = int(min(terms.memory_bytes or grants.memory_bytes / 2, grants.memory_bytes))
        return replace(terms, cores=min(terms.cores or grants.slots, grants.slots), memory_bytes=memory_bytes)

    def _problem(self, terms: LendingTerms) -> str:
        assert self._software is not None
        role = self._engine.mesh.policy.role_of(self._engine.me)
        if role is not None and not role.may(Right.LEND):
            return role.refusal(Right.LEND)
        if not self._software.sandbox.tier:
            return f"it has no sandbox ({self._software.sandbox.problem})"
        has_work = self._software.blender or set(terms.kinds) != {"blender"}
        return "" if has_work else "it has no Blender that runs in the sandbox"

    def _pause_reason(self, terms: LendingTerms) -> str:
        grants = self._mesh_worker.host.slot_grants
        if any(step.busy for step in grants.hosted()):
            self._needed_at = self._loop.time()
        reasons = {
            "paused outside its hours": datetime.now() not in WorkingHours(terms.hours),
            "paused while it rests": grants.resting,
            "paused while it is in use": self._is_in_use,
            "paused because it does not report its use; `--when always` lets it lend": self._is_use_unknown,
            "paused for the mesh's own work": self._loop.time() - self._needed_at < QUIET_S,
        }
        return next((reason for reason, holds in reasons.items() if holds), "")

    def _give_way(self) -> None:
        self._needed_at = self._loop.time()
        if self._worker is not None and not self._note:
            self._apply()

    def _replace_worker(self, terms: LendingTerms | None) -> None:
        """End all borrowed work if the resources or kinds have changed. Raises OSError."""
        terms = terms and replace(terms, to="partners", hours="", when="idle", mbit=0)
        if terms == self._worker_terms:
            return
        old, self._worker, self._worker_terms = self._worker, None, None
        if old is not None:
            old.rest(True)
            old.dismiss(lambda _: False, "has changed its terms" if terms else "has stopped lending")
            self._account(old)
            self._ending.add(task := self._loop.create_task(old.finish()))
            task.add_done_callback(self._ending.discard)
        if terms is not None and self._software is not None:
            self._worker = LentWorker(self._engine.device, self._software.sandbox, terms, self._standing)
            self._worker.meter, self._worker_terms = UsageMeter(), terms

    def _standing(self, party: str) -> int:
        return self._credit.standing(party) + self._contacts.is_partner(party)

    def _account(self, worker: LentWorker) -> None:
        weight = (self._score() or REFERENCE_SCORE) / REFERENCE_SCORE / self._cores
        for party, (ticket, slot_s) in worker.meter.take(self._loop.time()).items() if worker.meter else ():
            self._credit.meter(ticket.device, party, slot_s * weight)
            if party not in self._served:
                self._served.add(party)
                _log.info("runs tasks for the borrower %s", self._contacts.name_of(party))
        for party in self._served - {step.opened.job for step in worker.host.slot_grants.hosted()}:
            self._served.remove(party)
            _log.info("has no more tasks of the borrower %s", self._contacts.name_of(party))

    def _on_message(self, route: OutsideRoute, message: ToPeer, buffers: Sequence[Buffer]) -> None:
        if self._worker is None or not self._contacts.may_borrow(route.outsider):
            decline(route, message)
        else:
            route.link.budgets = self._budgets
            self._worker.serve(route, message, buffers)

    def _on_unlink(self, outsider: Outsider) -> None:
        if self._worker is not None:
            self._worker.dismiss(lambda route: route.outsider.id != outsider.id)
