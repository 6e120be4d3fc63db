"""The worker for borrowers: every step runs in the sandbox, within the owner's terms. Shell.

It is a second `WorkerService`, so borrowers' steps and job ids never meet those of the mesh. Their order comes from the
tickets that this device gives them: by standing, then by arrival. Extra identities therefore win no extra share.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from msgspec.structs import replace

from meshwit.bench.cores import ALL_CORES
from meshwit.codec import Buffer, CodecError
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.model.lending import LendingTerms
from meshwit.model.sizes import rough_size
from meshwit.peer.exchange.job_routes import TOO_LARGE, VALUE_BYTES_MAX, OutsideRoute, decline, message_bytes
from meshwit.peer.exchange.lending.exposure import PathRedactor
from meshwit.peer.exchange.outside_blobs import OutsideBlobs
from meshwit.peer.exec.dedicated.sandbox import Sandbox
from meshwit.peer.exec.dedicated.sandbox_pool import SandboxPool
from meshwit.peer.exec.pool import WorkerPool
from meshwit.peer.jobs.device_interface import JobDevice
from meshwit.peer.policy.job_policy import JobPolicy, Person
from meshwit.peer.protocol.package_versions import installed_builds, installed_software
from meshwit.peer.protocol.tasks import (
    AssignBatch,
    BlobRef,
    JobMessage,
    OpenStep,
    TaskResults,
    ToLeader,
    ToPeer,
)
from meshwit.peer.worker import effects as do
from meshwit.peer.worker.hosted_step import HostedStep
from meshwit.peer.worker.step_admission import StepRefusedError
from meshwit.peer.worker.worker_service import WorkerService
from meshwit.plugins.programs.versions import unmet_programs
from meshwit.system import SYSTEM
from meshwit.system.sandbox.policy import search_path

SHARED_BUFFERS_MAX: Final = 64
BORROWERS_MAX: Final = 8
"""Devices with open steps. A further one replaces the last in line, if it ranks higher."""
BORROWER_STEPS_MAX: Final = 64
HELD_BYTES_MAX: Final = 256 << 20
"""One borrower's open steps and unfinished batches may take this much of the peer's memory."""
FRESH_S: Final = 60.0
"""Time for a borrower to fetch a result, before one that ranks lower may displace it."""
THREADS_PER_CORE: Final = 8
"""Added to the sandbox's limit, since Blender starts several thread pools."""
_BATCH_BYTES, _ITEM_BYTES, _FILE_BYTES_MIN = 256 << 10, 64, 256 << 10
"""What each counts for at least, which bounds their numbers."""


@dataclass(slots=True)
class _Borrower:
    route: OutsideRoute
    blobs: OutsideBlobs
    redactor: PathRedactor
    since: float = 0.0
    held: dict[int, int] = field(default_factory=dict)
    """Bytes by the host's number of a step or batch."""
    fetching: dict[asyncio.Task[None], Sequence[BlobRef]] = field(default_factory=dict)


class _BorrowerPolicy(JobPolicy):
    """Puts all borrowers into one queue."""

    def __init__(self, ticket_of: Callable[[PeerId], JobTicket]) -> None:
        self._ticket_of = ticket_of

    def person_of(self, device: PeerId) -> Person:
        return Person("borrowers")

    def ticket_from(self, leader: PeerId, job: str, sent: JobTicket | None) -> JobTicket:
        return self._ticket_of(leader)


class LentWorker(WorkerService):
    """Runs borrowed steps, whose job id is their party. Raises OSError.

    Args:
        terms: with cores and memory filled in. Half of the disk is for blobs, and half for the sandboxes.
        standing: of a party; 0 for a stranger.
    """

    def __init__(
        self, device: JobDevice, sandbox: Sandbox, terms: LendingTerms, standing: Callable[[str], int]
    ) -> None:
        self._unused_pool = WorkerPool(terms.cores, memory_max_bytes=terms.memory_bytes)
        self._unused_pool.open()
        super().__init__(
            device.me,
            self._unused_pool,
            device.codec,
            device.registry,
            installed_software(device.owners),
            self._fetch_inputs,
            self._report,
            bytes_of=device.blobs.view,
            builds=installed_builds(device.owners),
            package_change=device.package_change,
            policy=_BorrowerPolicy(self._ticket_of),
            pool_options=device.pool_options,
        )
        self._terms = terms
        self._pinned = replace(sandbox, cpus=tuple(sorted(SYSTEM.allowed_cores() or ())[-terms.cores :]))
        self._standing = standing
        self._borrowers: dict[PeerId, _Borrower] = {}
        self._checking_programs = asyncio.Lock()

    def serve(self, route: OutsideRoute, message: ToPeer, buffers: Sequence[Buffer]) -> None:
        """Handle a message of a borrower that the terms admit."""
        peer = route.outsider.id
        if isinstance(message, OpenStep):
            if not (self._may_map(message) and self._admit(route)):
                decline(route, message)
                return
            message = self._restrict(message, route.outsider.party)
        elif isinstance(message, AssignBatch):
            message = replace(message, holders=[])
        if peer in self._borrowers:
            self.received(peer, message, buffers)
            if isinstance(message, OpenStep | AssignBatch):
                self._count_held(peer, message, buffers)
            self._preempt()

    def beat(self) -> bool:
        """See `WorkerService`."""
        has_news = super().beat()
        self._preempt()
        return has_news

    def rest(self, resting: bool, *, finishes: bool = False) -> None:
        """Kill all tasks and return their items, or take work again."""
        super().rest(resting, finishes=finishes)
        self._preempt()

    def dismiss(self, is_welcome: Callable[[OutsideRoute], bool], reason: str = "has stopped lending") -> None:
        """End the steps, and delete the files, of all borrowers that are not welcome."""
        for peer in [peer for peer, each in self._borrowers.items() if not is_welcome(each.route)]:
            self._evict(peer, reason)
            del self._borrowers[peer]

    async def finish(self) -> None:
        """Wait until all sandboxes have ended."""
        self.close()
        await self.pools.close()
        await self._unused_pool.__aexit__(None, None, None)

    # --- order of borrowers ------------------------------------------------------------------------------------------

    def _ticket_of(self, peer: PeerId) -> JobTicket:
        borrower = self._borrowers[peer]
        return JobTicket(peer, borrower.since, priority=self._standing(borrower.route.outsider.party))

    def _rank(self, peer: PeerId) -> tuple[int, float]:
        ticket = self._ticket_of(peer)
        return ticket.priority, -ticket.submitted_at

    def _steps_of(self, peer: PeerId) -> list[HostedStep]:
        return [step for step in self.host.slot_grants.hosted() if step.leader == peer]

    def _may_map(self, opened: OpenStep) -> bool:
        """Each shared buffer takes a descriptor and memory in the peer, even if all name one blob."""
        steps = [opened, *(step.opened for step in self.host.slot_grants.hosted())]
        sizes = [size for each in steps for _, size in each.shared.values()]
        return len(sizes) <= SHARED_BUFFERS_MAX and sum(sizes) <= self._terms.memory_bytes

    def _admit(self, route: OutsideRoute) -> bool:
        peer, steps = route.outsider.id, Counter(step.leader for step in self.host.slot_grants.hosted())
        if peer in steps:
            return steps[peer] < BORROWER_STEPS_MAX
        if peer not in self._borrowers:
            try:
                self._borrowers[peer] = _Borrower(route, route.blobs(), PathRedactor(route.blobs().store.folder))
            except OSError:
                return False
        self._borrowers[peer].since = self._loop.time()
        if len(steps) >= BORROWERS_MAX:
            if (last := min([peer, *steps], key=self._rank)) == peer:
                return False
            self._evict(last, "serves other borrowers first")
        return True

    def _preempt(self) -> None:
        """Kill all tasks while resting, and those of strangers while a party with standing waits for their slots."""
        grants = self.host.slot_grants
        steps = grants.hosted()
        is_awaited = grants.awaits_slots and any(
            step.allowed > step.offered and self._standing(step.opened.job) for step in steps
        )
        for step in steps:
            is_excess = is_awaited and len(step.running) > step.allowed and not self._standing(step.opened.job)
            if grants.resting or is_excess:
                self._interrupt(step)
        self.feed()

    def _evict(self, peer: PeerId, reason: str) -> None:
        if (borrower := self._borrowers.get(peer)) is None:
            return
        for step in self._steps_of(peer):
            self._refuse(step.number, reason)
        for task in borrower.fetching:
            task.cancel()
        for name in list(borrower.blobs.kept):
            borrower.blobs.delete(name)

    # --- steps -------------------------------------------------------------------------------------------------------

    def _restrict(self, sent: OpenStep, party: str) -> OpenStep:
        """The step with only the fields that a borrower may set. Every task reserves its cores' part of the memory."""
        terms = self._terms
        cores = terms.cores if sent.cores >= ALL_CORES else max(0, sent.cores)
        return OpenStep(
            sent.step,
            party,
            sent.header,
            one_at_a_time=sent.one_at_a_time or bool(sent.exclusive),
            once=sent.once,
            timeout_s=sent.timeout_s,
            memory_max_bytes=sent.memory_max_bytes,
            blobs=sent.blobs,
            shared=sent.shared,
            software=sent.software,
            builds=sent.builds,
            cores=cores,
            resources=sent.resources,
            programs=sent.programs,
            memory_bytes=max(sent.memory_bytes, terms.memory_bytes * max(1, cores) // terms.cores),
        )

    def _count_held(self, peer: PeerId, message: OpenStep | AssignBatch, buffers: Sequence[Buffer]) -> None:
        borrower, steps = self._borrowers[peer], self._steps_of(peer)
        items = len(message.items.numbers) if isinstance(message, AssignBatch) and message.items.sane else 0
        size = message_bytes(message, buffers) + _BATCH_BYTES + _ITEM_BYTES * items
        numbers = (each for step in steps for each in (step.number, *step.running, *(one.number for one in step.queue)))
        borrower.held = {number: borrower.held.get(number, size) for number in numbers}
        if sum(borrower.held.values()) + _BATCH_BYTES * len(borrower.fetching) > HELD_BYTES_MAX:
            self._evict(peer, f"holds at most {rough_size(HELD_BYTES_MAX)} of waiting work for a borrower")

    def _prepare(self, effect: do.PreparePoolStep) -> None:
        opened, number, store = effect.opened, effect.number, self._borrowers[effect.leader].blobs.store
        try:
            if opened.resources.gpus or opened.resources.gpu_memory_bytes or opened.resources.named:
                raise StepRefusedError("lends no GPUs or named resources")
            if reason := self.host.slot_grants.why_unrunnable(opened):
                raise StepRefusedError(reason)
            setup = self.admission.make_borrowed(opened, effect.buffers, self._terms.kinds, store.view)
        except (StepRefusedError, CodecError, OSError) as reason:
            self._loop.call_soon(self._refuse, number, str(reason))
            return
        self._activities[number] = setup.activity[:80]
        self._count_exactly(number)
        sandbox = self._sandbox_for(opened)
        codec_setup = self._pool_options["codec_setup"] | {"blobs": str(store.folder)}
        on_stored = partial(self._result_stored, effect.leader)
        make_pool = partial(
            SandboxPool, sandbox, opened.needed, on_stored, **{**self._pool_options, "codec_setup": codec_setup}
        )
        self.pools.prepare(
            number,
            setup.fields,
            make_pool,
            partial(self._process_died, number),
            timeout_s=sandbox.limits.time_s,
            memory_max_bytes=opened.memory_max_bytes,
            once=opened.once,
            tenant="sandbox",
        )

    def _sandbox_for(self, opened: OpenStep) -> Sandbox:
        owners, cores = self._pinned.limits, max(1, opened.cores)
        limits = replace(
            owners,
            memory_bytes=min(opened.memory_bytes, self._terms.memory_bytes),
            disk_bytes=self._terms.disk_bytes * min(cores, self._terms.cores) // (2 * self._terms.cores),
            processes=owners.processes + THREADS_PER_CORE * self._terms.cores,
            time_s=min(owners.time_s, abs(opened.timeout_s or math.inf)),  # in this order, NaN loses
        )
        return replace(self._pinned, limits=limits)

    def _submit(self, effect: do.SubmitBatch) -> None:
        super()._submit(effect)
        memory = {step.number: step.memory_bytes for step in self.host.slot_grants.hosted()}
        self.pools.trim(lambda number: memory.get(number, 0) / self._terms.memory_bytes)

    def _warm_soon(self) -> None:
        """No process starts outside a sandbox."""

    async def _unmet_programs(self, step: HostedStep) -> str:
        if "programs" not in self._terms.kinds:
            return "does not lend for programs"
        sandbox = self._sandbox_for(step.opened)
        async with self._checking_programs:
            if self.host.hosted(step.number) is not step:
                return "the step has ended"
            return await asyncio.to_thread(
                unmet_programs, step.opened.programs, search_path(sandbox.readable), sandbox.run
            )

    def _report(self, peer: PeerId, message: JobMessage, buffers: Sequence[Buffer] = ()) -> None:
        if (borrower := self._borrowers.get(peer)) is None or not isinstance(message, ToLeader):
            return
        if isinstance(message, TaskResults) and message_bytes(message, buffers) > VALUE_BYTES_MAX:
            self._loop.call_soon(self._evict, peer, TOO_LARGE)
        else:
            borrower.route.send(borrower.redactor.redact(message), buffers)

    # --- disk --------------------------------------------------------------------------------------------------------

    async def _fetch_inputs(self, blobs: Sequence[BlobRef], holders: Sequence[PeerId]) -> str:
        if not self._steps_of(peer := holders[-1]):
            return "the step has ended"
        if reason := self._reserve(peer, blobs):
            return reason
        borrower = self._borrowers[peer]
        task = self._spawn(borrower.blobs.fetch_inputs(blobs))
        borrower.fetching[task] = blobs
        await asyncio.wait([task])
        del borrower.fetching[task]
        return "the step has ended" if task.cancelled() else str(task.exception() or "")

    def _result_stored(self, peer: PeerId, name: str, size: int) -> None:
        """Reserve outside the pool's callback, since that may end steps."""
        self._loop.call_soon(self._keep_result, peer, name, size)

    def _keep_result(self, peer: PeerId, name: str, size: int) -> None:
        if peer in self._borrowers and (reason := self._reserve(peer, [(name, size)])):
            self._borrowers[peer].blobs.delete(name)
            self._evict(peer, reason)

    def _reserve(self, peer: PeerId, blobs: Sequence[BlobRef]) -> str:
        """Make room for blobs; returns why that is impossible. Unused ones go first, then borrowers that rank lower."""
        now, quota, kept = self._loop.time(), self._terms.disk_bytes // 2, self._borrowers[peer].blobs.kept
        wanted = {name: max(size, _FILE_BYTES_MIN, kept.get(name, (0,))[0]) for name, size in sorted(blobs)}
        refusal = f"lends {rough_size(quota)} of disk for inputs and results"
        if sum(wanted.values()) > quota:
            return refusal
        excess = sum(size - kept.get(name, (0,))[0] for name, size in wanted.items()) - quota
        excess += sum(each.blobs.kept_bytes for each in self._borrowers.values())
        order = sorted(self._borrowers, key=self._rank) if excess > 0 else []
        for other in order:
            theirs, used = self._borrowers[other].blobs, self._blobs_in_use(other) | wanted.keys()
            before = now - FRESH_S if self._rank(other) > self._rank(peer) else now
            for name, (size, used_at) in list(theirs.kept.items()):
                if excess > 0 and used_at <= before and name not in used:
                    theirs.delete(name)
                    excess -= size
        for other in order:
            if excess > 0 and self._rank(other) < self._rank(peer) and self._borrowers[other].blobs.kept:
                excess -= self._borrowers[other].blobs.kept_bytes
                self._evict(other, "needs its disk for other borrowers")
        if excess > 0:
            return refusal
        for name, size in wanted.items():
            self._borrowers[peer].blobs.keep(name, size, now)
        return ""

    def _blobs_in_use(self, peer: PeerId) -> set[str]:
        groups = list(self._borrowers[peer].fetching.values())
        for step in self._steps_of(peer):
            groups += [step.opened.needed, *(each.batch.blobs for each in step.queue)]
            groups += [each.blobs for each in step.running.values()]
        return {name for group in groups for name, _ in group}
