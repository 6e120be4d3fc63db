"""Run one call over a stream of items until the sender closes it. Core.

The shell treats it like a job leader, but there is no script: the step exists from the start, items are appended,
and each outcome is delivered immediately and dropped. A failed item is an ordinary outcome and does not end the
stream. Any number of items may be appended; the scheduler holds at most `IN_FLIGHT_MAX` to keep planning cheap, and
the rest wait in order.
"""

import itertools
import re
from array import array
from collections import Counter, deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec

from meshwit import events
from meshwit.environments.descriptions import BUILDS_ENVIRONMENTS, CallerPython
from meshwit.lang import compiled_script as ir
from meshwit.lang.control import Failure
from meshwit.lang.offer import Offer
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.outcome import JobState, TaskFault
from meshwit.peer.leader.common_leader import Leader
from meshwit.peer.leader.effects import DeliverOutcomes, Effect, JobEnded
from meshwit.peer.leader.progress.step_progress import StepProgress
from meshwit.peer.leader.progress.time_ledger import ALL_STREAMS, ReportOrigin, TimeLedger
from meshwit.peer.leader.progress.timeline import Timeline
from meshwit.peer.leader.script.journal import Answer
from meshwit.peer.leader.steps.eligibility import UNTRUSTED
from meshwit.peer.leader.steps.ineligibility_messages import explain_no_worker
from meshwit.peer.leader.steps.item_estimates import ItemEstimates
from meshwit.peer.leader.steps.step_run import SCHEDULING, StepOutcomes, StepRun
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.policy.permissions import Permission, permissions_of
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.peer.protocol.stream_needs import ItemLabel, StreamReport
from meshwit.peer.sched.assignments import ItemState
from meshwit.requirements.allowed_functions import PICKLE, PLAIN, SANDBOX, with_any_function
from meshwit.workspace.file_view.availability import CallerView
from meshwit.workspace.file_view.view_or_copy import explain_copying

IN_FLIGHT_MAX: Final = 8192
STREAM_SCHEDULING: Final = msgspec.structs.replace(SCHEDULING, batch_items_max=1024)
"""Batches are shorter because the size of items is known from samples only."""
AHEAD_BATCHES: Final = 4
"""A slot has two batches, and each is half of its share of the waiting items."""
REPORT_INTERVAL_S: Final = 0.1
NEXT_ITEMS_S: Final = 0.5
"""Time for the caller to send more items, before an idle stream releases the results of lenders."""
EXCLUDED_SHOWN_MAX: Final = 3
_NOWHERE: Final = (0, 0)
_REFUSALS_WAIT_S: Final = 1.0
"""If lower, a cause that all devices share is named several times. If higher, its warning comes late."""
_NAMES_PEER: Final = re.compile(r"\bpeer *[!=]=")


class StreamLeader(Leader):
    """Leads one stream.

    Args:
        task: the call; slot 0 is the item.
        offer: the local activities.
        settings: step settings; `skip_failed` is always set.
        workers: available peers; more may join.
        numbers: yields step numbers, unique within the peer.
        peer: name of this peer, for messages.
        owners: the local controller of each activity.
        estimates: estimates item sizes.
        for_program: a local Python caller runs its own functions. This device and its owner's other devices run
            any function if they meet the caller's requirements. Results are pickles, which can run arbitrary code
            in the caller, so other users' devices get such calls only if this one accepts pickles from all members,
            or if they have a sandbox: those return plain values.
        python: the caller's, which its owner's devices can provide.
        view: if the caller offers one.
    """

    def __init__(
        self,
        task: ir.Expression,
        offer: Offer,
        settings: StepSettings,
        *,
        workers: Iterable[WorkerPeer],
        numbers: itertools.count[int],
        peer: str = "",
        owners: Mapping[str, ControllerVersion] | None = None,
        estimates: ItemEstimates | None = None,
        for_program: bool = False,
        python: CallerPython | None = None,
        view: CallerView | None = None,
    ) -> None:
        self._python, self._view = python, view
        self._estimates = estimates or ItemEstimates()
        self._activities = [call.activity for call in activities_in(task)]
        self._requires = str(settings.requires)
        self._for_program = for_program
        workers = list(workers)
        self._gets_pickles = for_program and PICKLE in self._requires
        self._takes_all = any(worker.home and PICKLE in (worker.capabilities or ()) for worker in workers)
        self._home_name = peer  # direct calls select this device by name, which a stranger could claim
        self._untrusted: set[PeerId] = set()
        """Peers whose pickles must not reach the caller, even after they have left."""
        super().__init__(workers=[self._admit(worker) for worker in workers], peer=peer, owners=owners)
        name = self._activities[0].name if self._activities else ""
        self.script = ir.CompiledScript({}, [], "", name, offer)
        self.returned: list[Any] = []
        self._has_files = settings.runs_programs
        config = msgspec.structs.replace(STREAM_SCHEDULING, weighs_costs=settings.weighs_costs)
        self._config = config.for_own_files() if self._has_files else config
        self._step = StepRun(
            next(numbers),
            (),
            task,
            [],
            [],
            msgspec.structs.replace(settings, skip_failed=True),
            activity=name,
            span=_NOWHERE,
            single=False,
            config=self._config,
            complete=False,
        )
        if for_program:
            self._step.is_for_caller = True
            self._step.judge = next((worker.id for worker in workers if worker.home), self._step.judge)
        self.verifier.grace_s = NEXT_ITEMS_S
        self.explanations = {1: self._step}
        self._queue: deque[Any] = deque()
        self.direct = 0
        """Number of calls that tasks served directly, bypassing this leader."""
        self.prepares_workers = False
        """Workers get the step as soon as it starts, and not with their first items."""
        self._closed = False
        self._shown_numbers = array("q")
        self._expected = self._failed = self._uncounted = self._waiting_at_caller = 0
        self._uncounted_by: dict[str, int] = {}
        self.contested = b""
        """See `StreamReport`."""
        self._progress = StepProgress(1, 0.0, 0)
        self._report_due: float | None = None
        self._refusals_due: float | None = None

    # --- items ---------------------------------------------------------------------------------------------------

    def start(self, now: float) -> list[Effect]:
        """Open the step; the stream fails if no worker can run it."""
        self._progress = StepProgress(1, now, 0)
        self._report_started(self._step.activity, now)
        eligible = self._dispatcher.eligible(self._step, self._activities)
        if eligible or self._dispatcher.may_get_workers(self._step, self._activities):
            self._dispatcher.open(self._step, self._activities, eligible, now)
            if self.prepares_workers:
                self._dispatcher.prepare_ahead(self._step)
            self._report_excluded(now)
        else:
            workers, requires = self._dispatcher.workers.values(), self._step.settings.requires
            self._fail(explain_no_worker(workers, self._activities, requires, self._step.left_out), now)
        return self._take_effects()

    def append(self, items: Iterable[Any], now: float) -> list[Effect]:
        """Add items, numbered on from those before. Raises RuntimeError after `close`."""
        if self._closed:
            raise RuntimeError("the stream is closed")
        if self.state is not JobState.RUNNING:
            return []
        self._queue += items
        return self._advance(now)

    def close(self, now: float) -> list[Effect]:
        """Accept no more items; the stream ends when all have their outcome."""
        self._closed = True
        return self._advance(now)

    @property
    def lacks_permission(self) -> bool:
        """Whether it has failed with no device that may run its functions, although one meets all other needs."""
        requires = self._step.settings.requires
        offers = [each.offered for each in self._dispatcher.workers.values() if each.offered is not None]
        is_unmet = self.failure is not None and not any(map(requires.met_by, offers))
        return is_unmet and any(requires.met_by(with_any_function(each, self._requires)) for each in offers)

    def forbid_duplicates(self) -> None:
        """Start no second copies from now on: the calls have turned out to use files."""
        self._step.scheduler.forbid_duplicates()

    def note_commit(self, item: int) -> None:
        """Note that the changes of a call are being applied, ahead of its result. It is not repeated from now on."""
        if self._step.scheduler.assignments.states[item] == ItemState.HELD:
            self._step.scheduler.assignments.committed.add(item)

    def withdraw_commit(self, item: int, now: float) -> list[Effect]:
        """Note that the changes of a call were not applied after all."""
        scheduler = self._step.scheduler
        scheduler.assignments.committed.discard(item)
        if self.leads and scheduler.assignments.states[item] == ItemState.ASIDE and not self._step.settled(item):
            self._dispatcher.apply_effects(self._step, scheduler.bring_back([item], now), now)
        return self._advance(now)

    def note_own_files(self) -> None:
        """Make longer batches from now on: each call has turned out to use files of its own."""
        self._has_files, self._config = True, self._config.for_own_files()
        self._step.scheduler.configure(self._step.scheduler.config.for_own_files())

    @property
    def wanted(self) -> int:
        """How many items the caller must keep here to fill the batches of tasks with files; 0 for other tasks."""
        if not self._has_files:
            return 0
        return max(1, int(min(IN_FLIGHT_MAX, AHEAD_BATCHES * self._config.batch_s * self._step.scheduler.speed)))

    def runs_only_at(self, peer: PeerId, item: int) -> bool:
        """True if a peer's result for an item will count, and no second copy has started."""
        return self.state is JobState.RUNNING and self._step.scheduler.assignments.is_only_at(item, peer)

    def conclude(self, peer: PeerId, item: int) -> bool:
        """Let a peer's coming failure of an item count without a second opinion, unless this device can give one."""
        if self._step.checks_exceptions or not self.runs_only_at(peer, item):
            return False
        self._step.concluded.add(item)
        return True

    def reported(self, report: StreamReport, now: float) -> list[Effect]:
        """Add the caller's counts to the progress, and its notes to the log."""
        if self.state is JobState.RUNNING:
            self._expected, self._failed, self._uncounted = report.total, report.failed, report.uncounted
            self._uncounted_by, self.contested = report.uncounted_by, report.contested
            if report.waiting != self._waiting_at_caller:
                self._waiting_at_caller = report.waiting
                self._expect_items()
            self._label(report.labels)
            for label, error in report.errors:
                self.items.overrule(label, error)
            for note in report.notes:
                self._notify(events.Traced(at=now - self._started, text=note, line=0))
            self._report_soon(now)
        return self._take_effects()

    def _label(self, labels: Mapping[int, ItemLabel]) -> None:
        numbers = self._shown_numbers
        self.items.label(self._step, labels)
        numbers.extend(range(len(numbers), self._step.total + len(self._queue)) if labels else ())
        for index, label in labels.items():
            if label.step and 0 <= index < len(numbers) and 0 <= label.number < 2**63:
                numbers[index] = label.number

    def shown_number(self, index: int) -> int:
        """The number by which the caller knows an item: that of a run, or the position in a map."""
        return self._shown_numbers[index] if 0 <= index < len(self._shown_numbers) else index

    def share_times(self, ledger: TimeLedger, timeline: Timeline | None, offset_s: float) -> None:
        """Record the attempts of a stream that has started together with those of its caller's other streams."""
        self.ledger, self.timeline, self.timeline_offset_s = ledger, timeline, offset_s
        ledger.home = self._peer
        ledger.start(self._started)

    def _renumber(self, items: Sequence[int]) -> Sequence[int]:
        return list(map(self.shown_number, items))

    def _find_origin(self, step: StepRun, peer: PeerId, worker: int, item: int) -> ReportOrigin | None:
        # An item without a label is no run, but a query to a device's cache or the like.
        origin = super()._find_origin(step, peer, worker, item) if self.items.find_label(step, item) else None
        return origin and origin._replace(step=ALL_STREAMS)

    def noted(self, peer: PeerId, note: str, now: float) -> list[Effect]:
        """Show the caller how a worker's environment progresses."""
        if self.state is JobState.RUNNING and peer in self._step.workers:
            self._show(peer, note, now)
        return self._take_effects()

    def _show(self, peer: PeerId, note: str, now: float) -> None:
        text, name = f"{one_line(note, 300)}\n", self._name_of(peer)
        self._notify(events.Printed(self._step.activity, None, -1, text, name, stderr=True, at=now - self._started))

    @property
    def in_flight(self) -> int:
        """Count of items that the scheduler knows and that have no outcome."""
        return self._step.total - self._step.done

    @property
    def slots(self) -> int:
        """Slots of all workers of the stream."""
        return self._step.slots

    # --- what the shell calls ------------------------------------------------------------------------------------

    wants_turn = False

    def turn(self, now: float) -> list[Effect]:
        """Do only the usual work after a report: there is no script to resume."""
        return self._advance(now)

    def on_inline_result(self, path: object, answer: Answer, now: float) -> list[Effect]:
        """Never called: a stream makes no inline calls."""
        raise AssertionError("a stream makes no inline calls")

    def worker_joined(self, worker: WorkerPeer, now: float) -> list[Effect]:
        """Add a worker, or update what it can do."""
        if worker.id in self._step.workers and not self._trusts(worker) and worker.id not in self._untrusted:
            self._dispatcher.left(worker.id, now)  # it had the same owner until now
        return super().worker_joined(self._admit(worker), now)

    def refused(self, step: int, peer: PeerId, reason: str, now: float) -> list[Effect]:
        """Handle a worker that refuses the step; the stream fails if no other can run it."""
        if self._dispatcher.refused(step, peer, reason, now):
            # If the others refuse too, the failure names the cause, so the warning waits a little.
            self._refusals_due = self._refusals_due or now + _REFUSALS_WAIT_S
            self._report_soon(now)
        return self._advance(now)

    def tick(self, now: float) -> list[Effect]:
        """Run the scheduler and the report if they are due."""
        self._dispatcher.tick(now)
        if self._report_due is not None and self._report_due <= now:
            self._report(now)
        return self._advance(now)

    def next_deadline(self) -> float | None:
        """Time at which `tick` is due."""
        due = [
            deadline
            for deadline in (self._report_due, self._dispatcher.next_deadline(), self.verifier.due)
            if deadline is not None
        ]
        return min(due, default=None)

    def variables(self) -> dict[str, Any]:
        """Empty: there is no script."""
        return {}

    def partial(self) -> dict[str, dict[int, Any]]:
        """Empty: outcomes are delivered as they come."""
        return {}

    def check(self) -> None:
        """Assert the invariants; simulations do so after every event."""
        self._step.check()
        assert self.in_flight <= IN_FLIGHT_MAX
        assert bool(self._dispatcher.steps) == (self.state is JobState.RUNNING)

    # --- inside --------------------------------------------------------------------------------------------------

    def _trusts(self, worker: WorkerPeer) -> bool:
        """True if the caller may load the worker's results."""
        return not self._gets_pickles or Permission.SEND_PICKLES in self._permissions(worker)

    def _permissions(self, worker: WorkerPeer) -> frozenset[Permission]:
        return permissions_of(is_self=worker.home, same_owner=worker.own, pickles_allowed=self._takes_all)

    def _screen(
        self, peer: PeerId, numbers: Sequence[int], values: Sequence[Any], faults: dict[int, TaskFault]
    ) -> dict[int, TaskFault]:
        if peer not in self._untrusted:
            return faults
        screened = {number: msgspec.structs.replace(fault, pickled=b"") for number, fault in faults.items()}
        for number, value in zip(numbers, values, strict=False):
            if not (type(value) is tuple and len(value) == 2 and type(value[0]) is str and value[0] == PLAIN):
                screened.setdefault(number, TaskFault("unencodable", "sent a result that is not a plain value"))
        return screened

    def _assigned_step(self, step: int, peer: PeerId) -> StepRun | None:
        worker = self._dispatcher.workers.get(peer)
        return (
            super()._assigned_step(step, peer)
            if worker is None or worker.plain_results or self._trusts(worker)
            else None
        )

    def _admit(self, worker: WorkerPeer) -> WorkerPeer:
        """The worker, with the capabilities it offers a caller of the same owner."""
        if worker.clusters:
            worker = msgspec.structs.replace(worker, clusters=tuple(map(self._admit, worker.clusters)))
        is_trusted = self._trusts(worker)
        (self._untrusted.discard if is_trusted else self._untrusted.add)(worker.id)
        if not self._for_program or worker.capabilities is None or worker.lender:
            return worker
        capabilities = dict(worker.capabilities)
        if Permission.RUN_ANY_CODE in self._permissions(worker):
            capabilities = with_any_function(worker.capabilities, self._requires)
            has_view = self._view is not None and not explain_copying(capabilities, self._view.terms.arch)
            if self._python and self._python.sends_bytecode and (has_view or BUILDS_ENVIRONMENTS in capabilities):
                version = self._python.version.removesuffix("t")
                if not str(capabilities.get("python")).startswith(f"{version}."):
                    capabilities["python"] = version
        elif SANDBOX in capabilities and capabilities.get("peer") != self._home_name:
            return msgspec.structs.replace(
                worker, capabilities=capabilities | {PICKLE: True}, plain_results=not is_trusted
            )
        elif not is_trusted:
            capabilities = {name: value for name, value in worker.capabilities.items() if name != PICKLE}
        return msgspec.structs.replace(worker, capabilities=capabilities)

    def _report_excluded(self, now: float) -> None:
        """Report which of the owner's other devices are excluded and why; if the owner has none, report other users'
        devices."""
        if _NAMES_PEER.search(self._requires):
            return  # the caller excluded them
        others = [worker for worker in self._dispatcher.workers.values() if not worker.home]
        own = {worker.name for worker in others if worker.own or SANDBOX in (worker.capabilities or ())}
        peers = {name: reason for name, reason in self._step.left_out.items() if name in own}
        if self._gets_pickles and not own:
            untrusted = [worker.name for worker in others if not (self._trusts(worker) or worker.plain_results)]
            peers = dict.fromkeys(untrusted[:EXCLUDED_SHOWN_MAX], UNTRUSTED)
        if self._step.settings.runs_programs:
            peers = dict(self._step.left_out)
        unwanted = {name for name, reason in self._step.left_out.items() if reason.startswith(events.EXCLUDED_BY)}
        peers = {name: reason for name, reason in peers.items() if name not in unwanted}
        if peers and self._for_program:
            self._notify(
                events.PeersLeftOut(
                    at=now - self._started,
                    activity=self._step.activity,
                    peers=peers,
                    needs=self._step.name_needs(self.names),
                )
            )

    def _expect_items(self) -> None:
        """Tell the scheduler how many items are yet to come.

        Only a few items per slot are in flight. A much slower device would never be worth one of so few.
        """
        announced = self._expected + self._uncounted - self._step.total
        coming = max(announced, len(self._queue) + self._waiting_at_caller)
        self._step.scheduler.expect_items(len(self._queue) if self._closed else coming)

    def _advance(self, now: float) -> list[Effect]:
        if self._dispatcher.steps and (reason := self._dispatcher.why_unrunnable(self._step)):
            self._fail(reason, now)
        if self.state is JobState.RUNNING:
            room = IN_FLIGHT_MAX - self.in_flight
            if self._queue and room > 0:
                self._expect_items()
                items = [self._queue.popleft() for _ in range(min(room, len(self._queue)))]
                self._allow_for_size(items)
                self._dispatcher.apply_effects(self._step, self._step.append(items, now), now)
                self._report_soon(now)
            self._verify(now)
            if self.leads and self._closed and not self._queue and not self.in_flight:
                self._report(now)
                self._end(JobState.COMPLETED, events.Completed(at=now - self._started))
        return self._take_effects()

    def _allow_for_size(self, items: list[Any]) -> None:
        """Schedule by the size of these items, unless larger ones may still wait."""
        scheduler = self._step.scheduler
        if len(items) + self.in_flight > 1:
            config = self._config.for_items_of(self._estimates.item_bytes(items))
            if config.send_s > scheduler.config.send_s or not scheduler.pending_count:
                scheduler.configure(config)

    def _on_recorded(
        self, step: StepRun, recorded: StepOutcomes, faults: dict[int, TaskFault], peer: PeerId, now: float
    ) -> None:
        self._deliver([(item, step.values[item]) for item in recorded.fresh])
        self._deliver([(item, faults[item]) for item in recorded.final])
        for item in recorded.final if self._for_program else ():
            fault = faults[item]
            failure = Failure(fault.message, item=item, peer=fault.peer, traceback=fault.traceback)
            self._notify(events.ItemFailed(at=now - self._started, failure=failure, retried=False))
        self._dispatcher.apply_effects(step, recorded.effects, now)
        if self._dispatcher.bar(step, recorded.barred, now):
            self._report_excluded(now)
        self._report_soon(now)

    def _report_soon(self, now: float) -> None:
        if self._report_due is None:
            self._report_due = now + REPORT_INTERVAL_S

    def _give_up(self, step: StepRun, faults: dict[int, TaskFault]) -> None:
        self._deliver(list(faults.items()))

    def _deliver(self, outcomes: list[tuple[int, Any | TaskFault]]) -> None:
        if outcomes:
            self._effects.append(DeliverOutcomes(outcomes))
            self._step.forget(number for number, _ in outcomes)

    def _fail(self, message: str, now: float) -> None:
        self._end_with(Failure(message, _NOWHERE, self._step.activity, peer=self._peer), now)

    def _end(self, state: JobState, event: events.JobEvent) -> None:
        self.state = state
        self._queue.clear()
        self._report_due = None
        if self._step.number in self._dispatcher.steps:
            self._dispatcher.close(self._step, cancel=state is not JobState.COMPLETED)
        self._notify(event)
        self._effects.append(JobEnded())

    def _report(self, now: float) -> None:
        self._report_due = None
        if self._refusals_due is not None and now < self._refusals_due and not self._step.done_by:
            self._report_soon(now)
        elif self._refusals_due is not None:
            self._refusals_due = None
            self._report_excluded(now)
        done_by = {self._name_of(peer): count for peer, count in self._step.done_by.items()}
        event = self._progress.event(self._step, done_by, now - self._started, now)
        done, total = max(0, event.done - self._uncounted), max(0, event.total - self._uncounted)
        total = total if self._closed else max(total, self._expected)
        event = msgspec.structs.replace(event, done=done, total=total, failed=max(event.failed, self._failed))
        if self._uncounted or self._uncounted_by:
            counted = Counter(done_by) - Counter(self._uncounted_by) if done else Counter()
            event = msgspec.structs.replace(event, peers=dict(counted))
        if self.direct:
            tasks = max(1, sum(done_by.values()))  # with several workers, their shares are estimates
            peers = {name: count + round(self.direct * count / tasks) for name, count in done_by.items()}
            event = msgspec.structs.replace(
                event, done=event.done + self.direct, total=event.total + self.direct, peers=peers
            )
        self._notify(event)
