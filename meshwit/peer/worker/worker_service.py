"""Worker service: runs the batches that its `TaskHost` chooses, with worker processes and blobs. Shell."""

import array
import asyncio
import contextlib
import math
import os
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, assert_never

import msgspec

from meshwit.codec import Buffer, Codec, CodecError
from meshwit.environments.descriptions import BUILT_PYTHON_VARIABLE, BuiltPython
from meshwit.events import Lane
from meshwit.lazy import lazy_module
from meshwit.model.ids import PeerId
from meshwit.model.job_options import JobTicket
from meshwit.model.sizes import rough_size
from meshwit.peer.exec.batches import BatchResults, EncodedItems, TaskBatch
from meshwit.peer.exec.dedicated.pool_set import PoolSet, TaskPool
from meshwit.peer.exec.dedicated.sandbox import Sandbox
from meshwit.peer.exec.dedicated.sandbox_pool import SandboxPool
from meshwit.peer.exec.pool import WorkerPool, count_processes_max
from meshwit.peer.forking.availability import ForkSources
from meshwit.peer.policy.job_policy import JobPolicy
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.protocol.tasks import (
    NO_ITEMS,
    AssignBatch,
    BlobRef,
    CancelItems,
    CloseStep,
    JobMessage,
    OpenStep,
    PrintedLines,
    ResultsDurable,
    ReturnItems,
    SlotsGranted,
    StepUnguarded,
    TaskProgress,
    TaskResults,
    ToPeer,
    WorkerHeartbeat,
    WorkerProcessDied,
    span,
)
from meshwit.peer.worker import effects as do
from meshwit.peer.worker.connection_claims import ConnectionClaims
from meshwit.peer.worker.file_view_fallback import StepViews
from meshwit.peer.worker.hosted_step import HostedStep
from meshwit.peer.worker.output_streaming import EarlyOutputs
from meshwit.peer.worker.persistent_steps import PersistentSteps
from meshwit.peer.worker.step_admission import LeaderStanding, StepAdmission, StepRefusedError, TaskSetup
from meshwit.peer.worker.step_environments import StepEnvironments
from meshwit.peer.worker.step_templates import StepTemplates
from meshwit.peer.worker.task_host import TaskHost
from meshwit.peer.worker.usage_meter import UsageMeter
from meshwit.plugins.programs.versions import RunCommand, run_unconfined, unmet_programs
from meshwit.plugins.registry import Registry
from meshwit.requirements.resources import NO_SUPPLY, ResourceSupply
from meshwit.system.sandbox.policy import search_path
from meshwit.workspace.credentials import find_missing_path
from meshwit.workspace.file_view.availability import FILE_VIEW, UNGUARDED, UNGUARDED_NOTE, ViewAccess
from meshwit.workspace.file_view.call_protocol import ViewedPython
from meshwit.workspace.file_view.view_or_copy import explain_copying
from meshwit.workspace.file_view.view_variables import select_own

Fetch = Callable[[Sequence[BlobRef], Sequence[PeerId]], Awaitable[str]]
"""Fetches blobs from the peers that have them; returns why that failed, or an empty string."""
DISOWNED = "runs arbitrary code only for its owner, and is no longer yours: `meshwit mine` links the devices again"
BEGUN_AFTER_S = 0.002
"""Delay before reporting that a batch started. A short batch's results arrive first and make the report unnecessary."""
SANDBOX_MEMORY_SHARE = 0.75
"""The part of the memory for tasks that is divided among sandboxes, by their cores; the rest stays with the owner."""
WARM_AFTER_S = 0.1
"""Delay before killed worker processes are replaced; they are gone by then."""
_PARTS_SEARCHED = 4

_device_paths = lazy_module("meshwit.system.mounting.device_paths")


class WorkerService:
    """Runs tasks for all leaders. Create it on the running loop.

    Args:
        me: this peer.
        pool: runs the tasks; its owner enters and exits it.
        codec: knows all types of the registry.
        software, builds: package versions and builds of the registry's controllers.
        fetch: fetches blobs.
        send: sends a message to a leader.
        functions: packages whose functions tasks may call by name.
        pickles: tasks may carry pickles, which can run arbitrary code.
        bytes_of: reads a local blob. Raises OSError.
        package_change: see `plugins.packages.ChangeCheck`.
        supply: GPUs and named resources.
        pool_options: the arguments of `WorkerPool`, for steps that cannot share `pool`.
        sources: for templates and views; None on a system that does not fork.
        sandbox: for other people's code; None to refuse it, or with `pickles` to run it unconfined.
        is_own: true for same-owner devices, whose steps may run any function and pickle.
    """

    def __init__(
        self,
        me: PeerId,
        pool: TaskPool,
        codec: Codec,
        registry: Registry,
        software: Mapping[str, str],
        fetch: Fetch,
        send: MessageSender[JobMessage],
        *,
        functions: Sequence[str] = (),
        pickles: bool = False,
        bytes_of: Callable[[str], Buffer],
        builds: Mapping[str, str] | None = None,
        package_change: Callable[[Sequence[str], str], str] = lambda *_: "",
        is_own: Callable[[PeerId], bool] = lambda _: False,
        policy: JobPolicy | None = None,
        supply: ResourceSupply = NO_SUPPLY,
        pool_options: Mapping[str, Any] | None = None,
        sources: ForkSources | None = None,
        sandbox: Sandbox | None = None,
    ) -> None:
        self.host = TaskHost(me, pool.size, pool.memory_max_bytes)
        self._policy = self.host.slot_grants.policy = policy or JobPolicy()
        self.meter: UsageMeter | None = None
        """Set by a peer that accounts for usage."""
        self.on_demand: Callable[[], None] = lambda: None
        """Called when a batch arrives, or the device rests."""
        self._memory_limit = 0
        self._me = me
        self._is_own = is_own
        self.host.slot_grants.resources.supply = supply
        self.pools = PoolSet(pool)
        self.persistent_steps = PersistentSteps(self.host, self.pools)
        self.environments = StepEnvironments(self._spawn, self._announce, lambda *unfit: self.claims.withdraw(*unfit))
        self._views = StepViews(lambda *unfit: self._loop.call_soon(self.claims.withdraw, *unfit), self._notify_caller)
        self._pool_options = pool_options or {}
        scratch = self._pool_options.get("codec_setup", {}).get("scratch", "")
        self._templates = StepTemplates(sources, scratch)
        self._bytes_of = bytes_of
        self._sandbox = sandbox
        self._sandboxed: set[int] = set()
        self.admission = StepAdmission(
            codec,
            registry,
            software,
            functions,
            pickles,
            bytes_of,
            package_change,
            builds=builds,
            has_sandbox=sandbox is not None,
        )
        self._early = EarlyOutputs(partial(self.pools.lanes, str), self.pools.printed_by)
        self._fetch = fetch
        self.folder_access: Callable[[int], object] = lambda _: None
        """See `FolderService.access_for`."""
        self.view_access: Callable[..., ViewAccess | None] = lambda *_: None
        """See `ViewService.access_for`."""
        self.capabilities: Mapping[str, object] = {}
        self._send = send
        self.claims = ConnectionClaims(self.host, send, self._refuse)
        self._loop = asyncio.get_running_loop()
        self._left: dict[int, int] = {}
        self._step_of: dict[int, int] = {}
        self._activities: dict[int, str] = {}
        self._unprepared: dict[int, do.PreparePoolStep] = {}
        self._begun_lately: dict[int, None] = {}
        self._begun_timer: asyncio.TimerHandle | None = None
        self._recalls: dict[int, asyncio.Task[None]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._warming: asyncio.TimerHandle | None = None

    def close(self) -> None:
        """Stop fetching and recalling."""
        for timer in (self._warming, self._begun_timer):
            if timer is not None:
                timer.cancel()
        for task in self._tasks:
            task.cancel()
        self.environments.close()
        self._templates.close()

    # --- leaders -----------------------------------------------------------------------------------------------

    def received(self, leader: PeerId, message: ToPeer, buffers: Sequence[Buffer]) -> None:
        """Handle a leader's message."""
        now = self._loop.time()
        match message:
            case OpenStep():
                self._perform(self.host.open(leader, message, buffers, now))
            case AssignBatch():
                self.on_demand()
                if self._skips_blobs(leader, message.step):
                    message = msgspec.structs.replace(message, blobs=[])
                self._perform(self.host.assign(leader, message, buffers, now))
            case ReturnItems():
                self._perform(self.host.return_items(leader, message))
            case CancelItems() if message.items == NO_ITEMS:
                self._perform(self.host.decline(leader, message.step, now))
            case CancelItems():
                self._perform(self.host.cancel_items(leader, message))
            case CloseStep() if message.ended_tenant:
                self.persistent_steps.end(leader, message.ended_tenant)
            case CloseStep():
                self._perform(self.host.close(leader, message, now))
            case ResultsDurable():
                self._perform(self.host.results_durable(leader, message))
            case _:
                assert_never(message)
        self.feed()

    def leader_left(self, leader: PeerId) -> None:
        """Handle a lost leader."""
        self._perform(self.host.leader_left(leader, self._loop.time()))
        self.persistent_steps.end(leader)
        self.feed()

    def disown(self, leader: PeerId) -> None:
        """Stop running code from a leader that no longer has the same owner."""
        self._perform(self.host.disown(leader, DISOWNED, self._loop.time()))
        self.persistent_steps.end(leader)
        self.feed()

    def apply_policy(self) -> None:
        """End the steps whose owners may no longer submit jobs."""
        for step in self.host.slot_grants.hosted():
            if reason := self._refusal(step.leader, step.opened):
                self._refuse(step.number, reason)
        self.feed()

    def _find_standing(self, leader: PeerId, opened: OpenStep) -> LeaderStanding:
        """A link's job, or one that the leader took over from someone else, does not gain the leader's rights."""
        ticket, led_here = opened.ticket or JobTicket(leader), leader == self._me
        for_owner = not ticket.guest and (ticket.device == self._me or self._is_own(PeerId(ticket.device)))
        return LeaderStanding(
            own=for_owner and led_here,
            same_person=for_owner and self._is_own(leader),
            led_here=led_here,
            own_link=led_here and ticket.full_access and ticket.device == self._me,
        )

    def _uses_view(self, leader: PeerId, opened: OpenStep) -> bool:
        """Whether the tasks of a caller see its files in a view. On the leader's device, only a named map needs one."""
        view = opened.calling and opened.calling.view
        standing = self._find_standing(leader, opened)
        is_served = bool(opened.calling and opened.calling.traces_inputs) if standing.own else standing.same_person
        return bool(view and is_served and not explain_copying(self.capabilities, view.terms.arch))

    def _skips_blobs(self, leader: PeerId, step: int) -> bool:
        hosted = self.host.find(leader, step)
        view = hosted and hosted.opened.calling and hosted.opened.calling.view
        return bool(hosted and view and view.has_copies and self._uses_view(leader, hosted.opened))

    def _refusal(self, leader: PeerId, opened: OpenStep) -> str:
        reason = self._policy.run_refusal(self._policy.ticket_from(leader, opened.job, opened.ticket))
        return reason and f"refuses the job, because {reason}"

    def on_takeover(self, job: str, term: Term) -> None:
        """Hand a job over to the leader of a new term."""
        self._perform(self.host.on_takeover(job, term, self._loop.time()))
        self.feed()

    def resend(self, job: str, leader: PeerId, epoch: int) -> None:
        """Hand a job over again to its leader, which is linked again."""
        self._perform(self.host.resend(job, leader, epoch, self._loop.time()))
        self.feed()

    def on_job_end(self, job: str) -> None:
        """Drop everything of a job that has its outcome."""
        self._perform(self.host.on_job_end(job, self._loop.time()))
        self.feed()

    # --- this device -------------------------------------------------------------------------------------------

    def rest(self, resting: bool, *, finishes: bool = False) -> None:
        """Stop working for other peers, or start again. Sandboxed tasks have no side effects, so they end at once,
        unless the device `finishes` them."""
        self._perform(self.host.rest(resting, self._loop.time()))
        if resting:
            self.on_demand()
        for step in filter(None, map(self.host.hosted, list(self._sandboxed))):
            if self.host.slot_grants.rests_for(step) and not finishes:
                self._interrupt(step)
        self.feed()

    def hold_back(self, holds_back: bool) -> None:
        """Start no more tasks of any job, or start them again."""
        self.host.slot_grants.holds_back = holds_back
        self._perform(self.host.slot_grants.share(self._loop.time()))
        self.feed()

    def _interrupt(self, step: HostedStep) -> None:
        """End a step's sandboxes, and return its unfinished items."""
        if step.orphaned_at is not None:
            self._refuse(step.number, "rests")
            return
        unfinished = [item for batch in step.running.values() for item in batch.unsettled()]
        for number in (*step.before, step.number):
            self.pools.interrupt(number)
        for number in list(step.running):
            self._count_ended(number, 0, over=True)
        self._perform(self.host.interrupt(step, unfinished, self._loop.time()))

    def limit(self, slots: int) -> int:
        """Limit the number of concurrent tasks; return the effective limit."""
        self._perform(self.host.limit(slots, self._loop.time()))
        self.feed()
        return self.host.slot_grants.slots

    def limit_memory(self, memory_bytes: int) -> None:
        """Limit the memory of the tasks of later steps; 0 lifts the limit."""
        self._memory_limit = memory_bytes
        whole = self.pools.shared.memory_max_bytes
        self.host.slot_grants.memory_bytes = min(memory_bytes or whole, whole)

    def _memory_max(self, leader: PeerId, opened: OpenStep) -> int | None:
        """The memory at which a task is killed: under a limit, what it declares or its cores' part of the limit."""
        if not self._memory_limit or leader == self._me:
            return opened.memory_max_bytes
        part = max(opened.memory_bytes, self._memory_limit * max(1, opened.cores) // self.host.slot_grants.slots)
        return min(part, opened.memory_max_bytes or self.pools.shared.memory_max_bytes)

    def give_way(self) -> None:
        """While resting, stop the tasks of other devices now, and return their items."""
        self._perform(self.host.give_way(self._loop.time()))
        self.feed()

    def beat(self) -> bool:
        """Send heartbeats to leaders and redistribute the slots. True if tasks had progress or output to report."""
        leaders = self.host.leaders()
        reported = self._progress_by_leader() if leaders != [self._me] else {}
        printed: dict[PeerId, list[PrintedLines]] = {}
        for number, item, slot, text in self._early.news(self._loop.time()):
            if (step := self.host.hosted(number)) is not None:
                printed.setdefault(step.leader, []).append(PrintedLines(step.opened.step, item, slot, text))
        for leader in leaders:
            self._send(leader, WorkerHeartbeat(reported.get(leader, []), printed.get(leader, [])))
        self._perform(self.host.tick(self._loop.time()))
        self.feed()
        return bool(reported or printed)

    def _progress_by_leader(self) -> dict[PeerId, list[TaskProgress]]:
        """Progress reported by running tasks, by leader."""
        found: dict[PeerId, list[TaskProgress]] = {}
        for lane in self.pools.lanes(str):
            step = self.host.hosted(int(lane.activity)) if lane.fraction is not None else None
            if step is not None and lane.item is not None and lane.fraction is not None:
                activity = self._activities.get(step.number, "")
                reported = TaskProgress(step.opened.step, lane.item, activity, lane.fraction)
                found.setdefault(step.leader, []).append(reported)
        return found

    def feed(self) -> None:
        """Give the pool as many batches as it has room for."""
        room = self.pools.shared.wants_more()
        if room > 0:
            self._perform(self.host.next_batches(room))

    @property
    def is_preparing(self) -> bool:
        """True while it fetches or checks something for a step, or has tasks, whose process may still be starting."""
        steps = filter(None, map(self.host.hosted, self._activities))
        return bool(self._tasks) or any(step.running for step in steps)

    def lanes(self) -> list[Lane]:
        """Current task of each worker process."""
        return self.pools.lanes(lambda step: self._activities.get(step, ""))

    # --- effects -----------------------------------------------------------------------------------------------

    def _perform(self, effects: Sequence[do.Effect]) -> None:
        for effect in effects:
            match effect:
                case do.SendToLeader(leader=leader, message=message, buffers=buffers):
                    self._send(leader, message, buffers)
                case do.PreparePoolStep(number=number, opened=opened):
                    if (step := self.host.hosted(number)) is not None:
                        step.is_privileged = self._is_own(effect.leader)
                    if opened.shared:
                        self._unprepared[number] = effect
                        if self._sandbox is not None and not self._runs_code(effect.leader, opened):
                            self._count_exactly(number)  # it may turn out to need the sandbox
                    else:
                        self._prepare(effect)
                case do.SubmitBatch():
                    self._submit(effect)
                case do.FetchBlobs():
                    self._spawn(self._fetch_blobs(effect))
                case do.RecallFromPool():
                    self._recall(effect)
                case do.ForgetItems(number=number, items=items, at_once=True):
                    self.pools.pool_of(number).abort(number, items)
                case do.ForgetItems(number=number, items=items):
                    self.pools.pool_of(number).drop(number, items)
                case do.EndPoolStep(number=number, cancel=cancel, replace=replace):
                    self._end_step(number, cancel=cancel, is_complete=replace)
                    if replace:
                        self._warm_soon()
                case _:
                    assert_never(effect)

    def _spawn(self, work: Any) -> asyncio.Task[None]:
        task: asyncio.Task[None] = self._loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _fetch_blobs(self, effect: do.FetchBlobs) -> None:
        step = self.host.hosted(effect.programs_of)
        if step is not None and (reason := await self._unmet_programs(step)):
            self._refuse(step.number, reason)
        else:
            reason = await self._fetch(effect.blobs, effect.holders)
        self._perform(self.host.fetched(effect.key, reason, self._loop.time()))
        self.feed()

    async def _unmet_programs(self, step: HostedStep) -> str:
        if reason := self._refusal(step.leader, step.opened):
            return reason
        own = self._find_standing(step.leader, step.opened).own
        path = self.admission.search_path(step.opened) if own else None
        run: RunCommand | None = None
        if self._runs_code(step.leader, step.opened):
            run = run_unconfined
        elif self._sandbox is not None and self._sandbox.tier:
            path, run = search_path(self._sandbox.readable), self._sandbox.run
        return await asyncio.to_thread(unmet_programs, step.opened.programs, path, run)

    def _runs_code(self, leader: PeerId, opened: OpenStep) -> bool:
        return self.admission.runs_code(self._find_standing(leader, opened))

    def _oversubscribe(self, step: HostedStep) -> bool:
        """Let a step's tasks share slots, if it asks for that and may. They then need dedicated processes."""
        if step.opened.resources.tasks_per_slot <= 1 or (self._memory_limit and step.leader != self._me):
            return False
        if not self.host.slot_grants.oversubscribe(step, count_processes_max()):
            return False
        step.is_counted = True
        self._loop.call_soon(self._regrant)
        return True

    def _regrant(self) -> None:
        self._perform(self.host.slot_grants.share(self._loop.time()))
        self.feed()

    def _count_exactly(self, number: int) -> None:
        if (step := self.host.hosted(number)) is not None:
            step.is_counted = True

    # --- steps in the pool -------------------------------------------------------------------------------------

    def _prepare(self, effect: do.PreparePoolStep) -> None:
        opened = effect.opened
        try:
            standing = self._find_standing(effect.leader, opened)
            if reason := self._refusal(effect.leader, opened) or self.host.slot_grants.why_unrunnable(opened):
                raise StepRefusedError(reason)
            setup = self.admission.make(opened, effect.buffers, standing)
            is_remote = not standing.own or bool(opened.calling and opened.calling.is_away)
            if standing.same_person and is_remote and setup.tenant and opened.calling and opened.calling.serves_folder:
                setup.fields["folder_access"] = self.folder_access(effect.number)
            may_view = setup.runs_program and standing.is_owners and self.capabilities.get(FILE_VIEW) is True
            if may_view and (access := self.view_access(effect.number, effect.leader)):
                setup.fields["view_access"] = msgspec.structs.astuple(access)
            self._activities[effect.number] = setup.activity
            if (step := self.host.hosted(effect.number)) is not None:
                step.runs_code = setup.runs_code
            timeout_s, tenant = opened.timeout_s, setup.tenant
            shares_slots = step and (setup.runs_program or tenant) and standing.is_owners and self._oversubscribe(step)
            if step and tenant and step.tasks_per_slot < opened.resources.tasks_per_slot:
                most = step.tasks_per_slot * self.host.slot_grants.slots
                self._loop.call_soon(
                    self._announce, step, f"runs only {most} calls at a time, so some may have to wait"
                )
            is_dedicated = shares_slots or opened.resources.gpu_count
            is_plain = not (opened.resources.gpu_count or setup.is_sandboxed)  # so its processes can be reused
            make_pool: Callable[[], WorkerPool] | None
            make_pool = partial(WorkerPool, 1, **self._pool_options) if is_dedicated else None
            if setup.is_sandboxed:
                sandbox = self._sandbox_for(opened)
                make_pool = partial(SandboxPool, sandbox, opened.needed, **self._pool_options)
                timeout_s, tenant = sandbox.limits.time_s, "sandbox"  # a tenant's idle process is killed, not asked
                self._sandboxed.add(effect.number)
                self._count_exactly(effect.number)
            prepare = partial(
                self.pools.prepare,
                effect.number,
                timeout_s=timeout_s,
                memory_max_bytes=self._memory_max(effect.leader, opened),
                once=opened.once,
                tenant=tenant,
                tasks_max=setup.tasks_max,
                warms_up=self.persistent_steps.open(effect.number, is_own=standing.same_person),
                on_death=partial(self._process_died, effect.number),
            )

            def move(venv: Path) -> None:
                self._count_exactly(effect.number)
                self._templates.close(effect.number)
                kept_for = None if opened.resources.gpu_count else (venv, tenant)
                prepare(setup.fields, partial(WorkerPool, 1, venv=venv, **self._pool_options), kept_for=kept_for)

            def use_python(built: BuiltPython) -> None:
                self._count_exactly(effect.number)
                variables = setup.fields["variables"] | {BUILT_PYTHON_VARIABLE: msgspec.json.encode(built).decode()}
                kept_for = None if is_dedicated else BUILT_PYTHON_VARIABLE
                make_own = partial(WorkerPool, 1, **self._pool_options)  # the shared pool cannot change a step's setup
                prepare(setup.fields | {"variables": variables}, make_own, kept_for=kept_for)

            def prepare_without_view(reason: str = "") -> None:
                if step and step.number != effect.number:  # a new leader has prepared it anew, and gets the repeats
                    return
                prepare(setup.fields, make_pool, kept_for=tenant if is_plain else None)
                if step and setup.fields["watches_connections"] and isinstance(self.pools.shared, WorkerPool):
                    self._report_unguarded(step)
                self._templates.close(effect.number)
                if tenant and is_plain and not is_remote:
                    self._templates.open_at_home(effect.number, opened)
                if step and standing.is_owners and opened.calling and opened.calling.python:
                    self.environments.open(step, opened.calling.python, move, is_local=standing.own)
                if step and reason:
                    self._announce(step, f"uses no file view: {reason}")

            _check_local_paths(opened)
            if step and setup.runs_program and (python := opened.calling and opened.calling.python):
                is_copied = standing.same_person and not (standing.own or self._uses_view(effect.leader, opened))
                builds = is_copied and self.environments.source is not None and python.command is not None
                unbuilt = {"variables": setup.fields["variables"] | {BUILT_PYTHON_VARIABLE: ""}} if builds else {}
                prepare(setup.fields | unbuilt, make_pool)
                if builds:
                    self.environments.open_command(step, python, use_python)
            elif (
                step and tenant and opened.calling and opened.calling.folder and self._uses_view(effect.leader, opened)
            ):
                self._prepare_in_view(step, setup, prepare, prepare_without_view)
            else:
                prepare_without_view()
        except (StepRefusedError, CodecError, OSError) as reason:
            self._loop.call_soon(self._refuse, effect.number, str(reason))

    def _prepare_in_view(
        self, step: HostedStep, setup: TaskSetup, prepare: Callable[..., None], leave: Callable[[str], None]
    ) -> None:
        opened, calling, codec_setup = step.opened, step.opened.calling, self._pool_options["codec_setup"]
        access = self.view_access(step.number, step.leader, setup.tenant)
        assert calling and calling.view and access
        is_home = step.leader == self._me and not calling.is_away
        paths = _device_paths.list_device_paths(calling.view.user, is_home=is_home)
        variables = calling.environment if is_home else calling.in_view().environment | select_own(os.environ)
        viewed = ViewedPython(
            device=step.leader,
            caller=calling.view,
            variables=variables,
            local_paths=calling.local_paths,
            live_paths=calling.live_paths,
            access=access,
            is_training=calling.python is not None and calling.python.declared.is_subprocess,
            blobs=codec_setup["blobs"],
            scratch=codec_setup["scratch"],
            is_home=is_home,
            traces_inputs=calling.traces_inputs,
            trace=calling.trace if is_home else b"",
            report=calling.report if is_home else b"",
        )
        self._count_exactly(step.number)
        if UNGUARDED in self.capabilities and not (viewed.is_training or is_home):
            self._loop.call_soon(self._announce, step, UNGUARDED_NOTE)
        if UNGUARDED in self.capabilities or viewed.is_training:
            self._report_unguarded(step)
        variables = paths.add_drivers(variables)
        fields = self.admission.move_into_view(setup, opened, variables)

        def prepare_views(python: ViewedPython, template: ViewedPython | None) -> None:
            fork = self._templates.open_in_view(step.number, opened, python, variables, template)
            shape = python.access, python.local_paths, python.live_paths, python.is_training, python.shares_software
            kept_for = None if opened.resources.gpu_count else shape
            prepare(fields, partial(WorkerPool, 1, viewed=fork, **self._pool_options), kept_for=kept_for)

        # A named map must observe all that its calls read, and the others cannot be repeated.
        may_share = not (calling.traces_inputs or calling.is_away or viewed.is_training or opened.once)
        self._views.open(
            step.number,
            leave if is_home or not calling.view.terms.is_required else None,
            partial(prepare_views, viewed, None) if may_share else None,
            is_last_resort=is_home or calling.is_away,
        )
        if not may_share:
            prepare_views(viewed, None)
            return
        shared = msgspec.structs.replace(viewed, shares_software=UNGUARDED not in self.capabilities, job=opened.job)
        # A template outlasts its first program, so it asks through whichever step of that leader is running.
        access = self.view_access(step.number, step.leader, "templates")
        template = msgspec.structs.replace(shared, access=access, live_paths=())
        prepare_views(shared, None if opened.resources.gpu_count else template)  # CUDA reads its variable only once

    def _report_unguarded(self, step: HostedStep) -> None:
        step.is_unguarded = True
        self._send(step.leader, StepUnguarded(step.opened.step))

    def _announce(self, step: HostedStep, note: str) -> None:
        if self.host.hosted(step.number) is step:
            self._perform(self.host.slot_grants.share(self._loop.time()))
            self._notify_caller(step.number, note)
            self.feed()

    def _notify_caller(self, number: int, note: str) -> None:
        if note and (step := self.host.hosted(number)) is not None:
            self._send(step.leader, SlotsGranted(step.opened.step, step.granted, note))

    def _sandbox_for(self, opened: OpenStep) -> Sandbox:
        """The sandbox with the limits for one task of a step. Raises StepRefusedError."""
        sandbox, shared = self._sandbox, self.pools.shared
        assert sandbox is not None
        if not sandbox.tier:
            raise StepRefusedError("has no working sandbox: `meshwit doctor` there says why")
        if opened.resources.gpu_count:
            raise StepRefusedError("runs other people's code in a sandbox, which has no GPU")
        share = int(SANDBOX_MEMORY_SHARE * shared.memory_max_bytes) * max(1, opened.cores) // shared.size
        memory_bytes = sandbox.limits.memory_bytes or max(share, opened.memory_bytes)
        if opened.memory_bytes > memory_bytes:
            allowed, needed = rough_size(memory_bytes), rough_size(opened.memory_bytes)
            raise StepRefusedError(f"allows {allowed} of memory in a sandbox, a task needs {needed}")
        time_s = min(sandbox.limits.time_s, opened.timeout_s or math.inf)  # in this order, NaN loses
        limits = msgspec.structs.replace(sandbox.limits, memory_bytes=memory_bytes, time_s=time_s)
        return msgspec.structs.replace(sandbox, limits=limits)

    def _refuse(self, number: int, reason: str) -> None:
        self._perform(self.host.refuse(number, reason, self._loop.time()))

    def _end_step(self, number: int, *, cancel: bool, is_complete: bool) -> None:
        self.persistent_steps.close(number)
        self._activities.pop(number, None)
        self._sandboxed.discard(number)
        self.environments.close(number)
        self._views.close(number)
        self._templates.close(number)
        for batch in [batch for batch, step in self._step_of.items() if step == number]:
            self._forget(batch)  # the pool reports nothing more of it
        if self._unprepared.pop(number, None) is not None:
            return
        if cancel:
            self.pools.cancel(number, is_complete=is_complete)
        else:
            # The pool closes the last batch only after it has delivered it.
            self._loop.call_soon(self.pools.release, number)

    def _warm_soon(self) -> None:
        if self._warming is None:
            self._warming = self._loop.call_later(WARM_AFTER_S, self._warm)

    def _warm(self) -> None:
        self._warming = None
        self.pools.shared.warm()

    def _process_died(self, step: int, worker: int, cause: str) -> None:
        self._early.died(worker)
        owner = self.host.step_of(step)
        if owner is not None:
            leader, number = owner
            self._send(leader, WorkerProcessDied(number, worker, cause))

    # --- batches in the pool -----------------------------------------------------------------------------------

    def _submit(self, effect: do.SubmitBatch) -> None:
        unprepared = self._unprepared.pop(effect.step, None)
        if unprepared is not None:
            self._prepare(unprepared)
        numbers = effect.batch.items.numbers
        self._left[effect.number] = len(numbers)
        self._step_of[effect.number] = effect.step
        self._views.note_batch(effect.step, effect.number)
        items = EncodedItems(effect.batch.header, effect.buffers, len(numbers))
        on_claim = partial(self.claims.ask, effect.number)
        batch = TaskBatch(effect.step, effect.number, items, numbers, effect.gpus, effect.batch.blobs, on_claim)
        try:
            if template := self._templates.note_batch(effect.step, partial(self._read_pickles, effect)):
                self.pools.use_template(effect.step, template)
            self.pools.submit(batch, self._on_results, self._on_begun)
        except (ValueError, CodecError, OSError) as reason:  # no pool has the step, or none can be made
            self._forget(effect.number)
            self._loop.call_soon(self.claims.withdraw, effect.step, str(reason))

    def _read_pickles(self, effect: do.SubmitBatch) -> Iterator[Buffer]:
        """Yield the first parts of a batch. A large function travels in a buffer or a blob of its own."""
        yield from (effect.batch.header, *effect.buffers[:_PARTS_SEARCHED])
        for name, _ in effect.batch.blobs[:_PARTS_SEARCHED]:
            with contextlib.suppress(OSError):
                yield self._bytes_of(name)

    def _on_begun(self, number: int) -> None:
        if self.meter is not None and (step := self.host.hosted(self._step_of.get(number, 0))) is not None:
            ticket = self._policy.ticket_from(step.leader, step.opened.job, step.opened.ticket)
            slots = step.cores / step.tasks_per_slot
            self.meter.start(number, ticket.part_of or step.opened.job, ticket, slots, self._loop.time())
        self._begun_lately[number] = None
        if self._begun_timer is None:
            self._begun_timer = self._loop.call_later(BEGUN_AFTER_S, self._report_begun)

    def _report_begun(self) -> None:
        self._begun_timer = None
        for number in self._begun_lately:
            self._perform(self.host.batches.begun(number))
        self._begun_lately.clear()

    def _on_results(self, results: BatchResults) -> None:
        # The device learns from these failures too, but they stand.
        final = {item: failure for item, failure in results.failures.items() if failure.has_connected}
        if results.failures:
            number = self._step_of.get(results.batch_id, 0)
            results.failures = self._views.screened(number, results.batch_id, results.failures)
        unstartable = [each for each in results.failures.values() if each.kind == "unstartable"]
        if unstartable:
            # A device error, not an item error; other devices may not have it.
            cause = unstartable[0].traceback.strip().rpartition("\n")[2]
            step = self.host.batches.step_number(results.batch_id)
            self.claims.withdraw(step, ": ".join(filter(None, [unstartable[0].message, cause])))
        elif results.numbers:
            header, buffers = results.encoded or (b"", [])
            outputs, reported = self._early.ended(
                self._step_of.get(results.batch_id, 0), results.worker, results.outputs
            )
            message = TaskResults(
                step=0,
                items=span(results.numbers),
                header=header,
                seconds=array.array("f", results.seconds).tobytes(),
                worker=results.worker,
                failures=self.environments.screened(
                    self._step_of.get(results.batch_id, 0), results.batch_id, results.failures
                )
                | final,
                outputs=outputs,
                blobs=list(results.blobs),
                told=reported,
                warnings=results.warnings,
                files=results.files,
            )
            self._perform(self.host.batches.done(results.batch_id, message, buffers))
        self._count_ended(results.batch_id, len(results.numbers), over=results.finished)
        self.feed()

    def _count_ended(self, number: int, count: int, *, over: bool = False) -> None:
        """Count a batch's finished items; the last one completes the batch."""
        left = self._left.get(number, 0) - count
        if over or left <= 0:
            self._forget(number)
            self._perform(self.host.batch_ended(number, self._loop.time()))
        else:
            self._left[number] = left

    def _forget(self, batch: int) -> None:
        if self.meter is not None:
            self.meter.stop(batch, self._loop.time())
        self._begun_lately.pop(batch, None)
        if self._begun_timer is not None and not self._begun_lately:  # or the next batch would be reported too early
            self._begun_timer.cancel()
            self._begun_timer = None
        self._left.pop(batch, None)
        self._views.forget_batch(self._step_of.pop(batch, 0), batch)

    def _recall(self, effect: do.RecallFromPool) -> None:
        """Take items back from the pool, after an earlier recall of the same step."""
        task = self._spawn(self._take_back(effect, self._recalls.get(effect.step)))
        self._recalls[effect.step] = task
        task.add_done_callback(partial(self._recall_ended, effect.step))

    def _recall_ended(self, step: int, task: asyncio.Task[None]) -> None:
        if self._recalls.get(step) is task:
            del self._recalls[step]

    async def _take_back(self, effect: do.RecallFromPool, before: asyncio.Task[None] | None) -> None:
        if before is not None:
            await asyncio.wait([before])
        back = list(effect.queued)
        wanted = set(effect.items)
        for number in effect.batches if wanted else ():
            if number in self._left:
                taken = await self.pools.pool_of(number).take_back(number, wanted)
                self.host.batches.on_taken_back(number, taken)
                self._count_ended(number, len(taken))
                back += taken
        self._perform(self.host.recalled(effect.step, back, self._loop.time()))
        self.feed()


def _check_local_paths(opened: OpenStep) -> None:
    if (calling := opened.calling) is None:
        return
    user = calling.view.user if calling.view else None
    if path := find_missing_path(calling.local_paths, calling.environment, user):
        raise StepRefusedError(f"has no {os.fsdecode(path)}")
