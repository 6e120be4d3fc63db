"""The runs of a step whose folder was sent ahead. Each one that counts is logged together with its changes.

A run in the log is never applied again: its worker only gets the recorded reply, from which it makes the item's result.
"""

import contextlib
import hashlib
import itertools
import os
from collections.abc import Callable, Mapping, Set
from functools import cached_property
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from meshwit.files.received_files import NOT_SENT_AHEAD, UnsentPathError
from meshwit.model.ids import PeerId
from meshwit.plugins.context import Context
from meshwit.plugins.programs.step_runs import RunEnd, RunVerdict, StepRuns
from meshwit.programs.detached_preparation import AwayFolder
from meshwit.programs.halting import Halting
from meshwit.programs.in_place.record_list import RecordList
from meshwit.programs.in_place.supervisor import RunSupervisor
from meshwit.programs.messages import RunOutcome, RunReply, RunRequest, pack, unpack
from meshwit.programs.recorded_commands import CommandPlan, unpack_input
from meshwit.programs.run_preparation import CallerFolder, CommandOptions, PreparedRun
from meshwit.programs.settlement import SettledRun, Settlement, list_run_warnings
from meshwit.workspace.ahead.change_log import ChangeLog, LoggedSet, drop_tool_state
from meshwit.workspace.ahead.change_sets import ChangeSet, RecordedRun
from meshwit.workspace.ahead.folder_setup import FolderSetup
from meshwit.workspace.ahead.run_traces import RUN_ENDED, list_trace_entries
from meshwit.workspace.commits.destination import NO_RECORD, CompletionRecord
from meshwit.workspace.commits.rerun_placement import RunCourse, RunPlace
from meshwit.workspace.entries import Entries, EntryKind, StoredContent
from meshwit.workspace.file_view.availability import ViewTerms
from meshwit.workspace.folder_listing import Audience
from meshwit.workspace.observations import Dependence

TRACED_RUNS: Final = 4
"""This many runs on the submitter's device are traced. What later ones use is mostly their own data."""


class RecordedStep(NamedTuple):
    """What the runs need to know of their step. `arguments_of` takes the number of an item."""

    path: tuple[int, ...]
    total: int
    arguments_of: Callable[[int], list[Any]]


class RecordedRuns(StepRuns):
    """The calls of `Program.Run`. It is also the `StepPace` of its step."""

    _tries_max, is_ordered = 1, False

    def __init__(self, context: Context, step: RecordedStep, setup: FolderSetup, log: ChangeLog) -> None:
        super().__init__(context, step.arguments_of)
        self._step, self._setup, self._log = step, setup, log
        self._traced = 0
        self._traced_elsewhere: int | None = None
        self._has_trace = False
        self._isolated: set[int] = set()

    @cached_property
    def _folder(self) -> CallerFolder:
        stand_in, store, variables = self._context.stand_in, self._context.blobs, self._setup.variables
        if stand_in is None:
            return CallerFolder(self._setup.folder, store, variables)
        return AwayFolder(stand_in, store, variables)

    @cached_property
    def _settlement(self) -> Settlement:
        return Settlement(self._folder, self._context.job, self._setup.title)

    def take_over(self, earlier: StepRuns) -> None:
        """Continue a step that began before its folder was sent ahead, with its open attempts and its history."""
        vars(self).update(vars(earlier))

    def limit(self, slots: int) -> int | None:
        """See `StepPace`."""
        return 1 if self._settlement.policy.start.takes_turns else None

    def find_halt(self, under_way: int) -> tuple[int, str] | None:
        """See `StepPace`."""
        return None

    def take_unfit(self) -> list[tuple[PeerId, str]]:
        """See `StepRuns`. While the submitter is away, a run that no device can make waits for it."""
        return [] if self._context.stand_in else super().take_unfit()

    # --- preparing ---------------------------------------------------------------------------------------------------

    def prepare(self, number: int, peer: PeerId, *, is_home: bool, is_own: bool, has_view: bool) -> object:
        """See `StepRuns`."""
        if (ended := self._find_ended(number)) is not None:
            return pack(RunRequest(b"", job=self._folder.token, reply=ended.outcome), ended.outputs, self._folder.store)
        if self._context.stand_in is not None:
            if not self._log.has_room():
                return f"needs more disk space than this device has for a file {NOT_SENT_AHEAD}"
            is_home = self.has_home = False
        return super().prepare(number, peer, is_home=is_home, is_own=is_own, has_view=has_view)

    def _find_cache_variables(self) -> Mapping[str, str] | None:
        return self._setup.variables or None

    def _choose_view(self) -> ViewTerms | None:
        stand_in, terms = self._context.stand_in, super()._choose_view()
        return terms if terms is None or stand_in is None or stand_in.arch == terms.arch else None

    def _prepare_run(self, number: int, course: RunCourse, audience: Audience) -> PreparedRun:
        setup, is_alone = self._setup, number in self._isolated or self.limit(2) == 1
        self._folder.is_unrestricted |= self._context.stand_in is not None
        self._folder.view = self._folder.view if course.may_view else None
        if is_alone:
            self._folder.refresh()
        prepared = super()._prepare_run(number, course._replace(has_company=not is_alone), audience)
        request = unpack(prepared.packed, RunRequest)
        given = {Audience.HOME: setup.variables, Audience.OWNER: setup.shared_variables}.get(audience, {})
        if audience is Audience.HOME:
            self._traced += 1
        is_traced = audience is Audience.HOME and self._traced <= TRACED_RUNS
        if request.view and audience is Audience.OWNER and self._lacks_trace():
            self._traced_elsewhere = number
            if not prepared.wants_cache:  # the cache asks for a trace itself wherever it can use one
                request = replace(request, view=replace(request.view, shares_software=False), traces_inputs=True)
        request = replace(
            request,
            umask=request.umask if setup.umask is None else setup.umask,
            caller_variables=dict(given),
            is_away=self._context.stand_in is not None,
            is_logged=True,
            trace=os.fsencode(setup.trace) if setup.trace and is_traced else b"",
        )
        return prepared._replace(packed=(msgspec.msgpack.encode(request), prepared.packed[1]))

    def _lacks_trace(self) -> bool:
        """Whether no run is being traced. One that this device was given may wait for a slot until the job ends."""
        if self._setup.trace is None or self._has_trace or self._setup.trace.exists():
            return False
        return all(number != self._traced_elsewhere for number, _ in self._attempts)

    def _extend_trace(self, prepared: PreparedRun, reply: RunReply) -> None:
        """Note that a traced run has ended. One on another device brings its entries along."""
        is_at_home = bool(unpack(prepared.packed, RunRequest).trace)
        inputs = reply.inputs if prepared.audience is Audience.OWNER and not self._has_trace else None
        if self._setup.trace and reply.observations is not None and (is_at_home or (inputs and inputs.paths)):
            self._has_trace = True
            with self._setup.trace.open("ab", 0) as file:
                file.write((list_trace_entries(inputs) if inputs else b"") + RUN_ENDED)

    def _identify(self, number: int) -> tuple[bytes, int]:
        """The key and the generation of a `RecordedRun`."""
        described = ascii((self._step.path, number, self._arguments_of(number)))
        return hashlib.blake2b(described.encode(), digest_size=16).digest(), self._setup.reopened_in

    def _find_ended(self, number: int) -> RecordedRun | None:
        return self._log.find_ended(*self._identify(number))

    # --- settling ----------------------------------------------------------------------------------------------------

    def grouped(self) -> contextlib.AbstractContextManager[object]:
        """Each run takes the lock of the change log, which must come before that of the folder."""
        return contextlib.nullcontext()

    def finish(self, number: int, peer: PeerId, reply: object) -> RunVerdict:
        """See `StepRuns`. Also raises OSError."""
        self.has_home &= self._context.stand_in is None
        with self._log.locked():
            if (ended := self._find_ended(number)) is not None:
                self._attempts.pop((number, peer), None)
                return self._conclude(number, unpack([ended.outcome], RunOutcome).reply)
            try:
                return super().finish(number, peer, reply)
            except UnsentPathError as reason:
                return RunVerdict(RunEnd.WAIT, str(reason))

    def _settle(self, number: int, prepared: PreparedRun, packed: Any) -> RunVerdict:
        reply, is_away = unpack(packed, RunReply), isinstance(self._folder, AwayFolder)
        key, generation = self._identify(number)
        earlier = self._log.runs.get(key)
        tries = earlier.tries + 1 if earlier and earlier.generation == generation else 1
        run = RecordedRun(key, number, generation, self._setup.epoch, tries)
        if isinstance(self._folder, AwayFolder):
            reply = self._folder.relocate(reply)
            packed = [msgspec.msgpack.encode(reply)]
            self._settlement.policy.distrusts_failures = reply.observations is None

        def record(summary: RunReply) -> CompletionRecord:
            if is_away and summary.error != reply.error and not reply.has_connected:  # it will wait
                return NO_RECORD
            is_retried = bool(summary.failure) and tries < self._tries_max
            return self._plan_record(replace(run, is_retried=is_retried), prepared, reply, summary)

        shown = self._number_of(number)
        outcome = self._settlement.settle(prepared, packed, str(shown), record, item=shown)
        self._isolated.discard(number)
        if isinstance(outcome, RunCourse):
            self._courses[number] = outcome
            if outcome.takes_turns and (outcome.stays or outcome.shares_files or outcome.place is RunPlace.IN_PLACE):
                self._isolated.add(number)
                return RunVerdict(RunEnd.ALONE, outcome.cause)
            return RunVerdict.of_repeat(outcome, reply)
        if is_away and not (outcome.is_applied or reply.has_connected):
            return RunVerdict(RunEnd.WAIT, outcome.cause or f"failed: {outcome.reply.error}")
        if outcome.reply.failure and tries < self._tries_max:
            self._folder.refresh()
            left = prepared.course.replaceable | outcome.written
            self._courses[number] = self._settlement.policy.start._replace(replaceable=left)
            return RunVerdict(RunEnd.REPEAT, f"failed: {outcome.reply.failure}")
        self._courses.pop(number, None)
        self._extend_trace(prepared, reply)
        self._report(number, prepared, outcome)
        return self._conclude(number, outcome.reply)

    def _plan_record(
        self, run: RecordedRun, prepared: PreparedRun, reply: RunReply, summary: RunReply
    ) -> CompletionRecord:
        log, changes, of_others = self._log, Entries(), set[bytes]()
        warnings = [(warning.code, warning.message) for warning in list_run_warnings(reply)]
        warnings += self._list_job_warnings() if reply.is_journalled else ()

        def note(made: Entries, conflicts: list[str], tool_state: Set[bytes]) -> None:
            made = drop_tool_state(made, tool_state)
            made = self._folder.restore(made) if isinstance(self._folder, AwayFolder) else made
            changes.update(log.keep_changes(made))
            of_others.update(log.list_foreign_appends(made))
            warnings.extend(("file-conflict", conflict) for conflict in conflicts)

        def write() -> None:
            stdout, stderr = log.keep_content(summary.stdout), log.keep_content(summary.stderr)
            kept = replace(summary, stdout=stdout, stderr=stderr, changes={}, proof="", system=self._ran_on)
            command = unpack(prepared.packed, RunRequest).command
            outcome = msgspec.msgpack.encode(RunOutcome(kept, command, self._slot_of(run.item), warnings))
            outputs = [content for content in (stdout, stderr) if isinstance(content, StoredContent)]
            was_in_place = reply.why_in_place or (prepared.in_place and reply.observations is None)
            change_set = ChangeSet(
                changes=changes,
                updated=[path for path in changes if self._was_read(path, changes[path].kind, reply)],
                run=replace(run, outcome=outcome, outputs=outputs),
                is_incomplete=bool(was_in_place or (reply.observations and reply.observations.live)),
            )
            log.append(LoggedSet(change_set), changes.keys() - of_others)

        return CompletionRecord([log.file], write, note)

    def _was_read(self, path: bytes, kind: EntryKind, reply: RunReply) -> bool:
        if kind is EntryKind.FOLDER or (stand_in := self._context.stand_in) is None:
            return False
        if (observed := reply.observations) is None:
            return kind is not EntryKind.APPENDED or path in (reply.findings.read or ())
        seen = observed.paths.get(stand_in.root + observed.lengthen(path))
        return seen is not None and seen.dependence >= Dependence.STATUS

    def _list_job_warnings(self) -> list[tuple[str, str]]:
        """Those that are recorded with a run, since `_report` does not give them."""
        return []

    def _number_of(self, number: int) -> int:
        return number

    def _slot_of(self, number: int) -> int:
        return 1

    def _conclude(self, number: int, reply: RunReply) -> RunVerdict:
        return RunVerdict(RunEnd.DONE)


class InputRuns(RecordedRuns):
    """The runs of `meshwit each`, with its retries, `--jobs` and `--halt`."""

    def __init__(self, context: Context, step: RecordedStep, setup: FolderSetup, log: ChangeLog) -> None:
        super().__init__(context, step, setup, log)
        self._plan = unpack(step.arguments_of(0), CommandPlan)
        self._settlement.policy.requires_view = bool(self._plan.view and self._plan.view.is_required)
        self._tries_max, self._halting = self._plan.tries, Halting(self._plan.halt)
        self.is_ordered = self._plan.jobs == 1 or self._halting.when != "never"
        self._halt: tuple[int, str] | None = None
        self._slots: dict[int, int] = {}
        self._counted: set[int] = set()
        for run in log.runs.values() if self._halting.when != "never" else ():
            if run.epoch >= setup.reopened_in and not run.is_retried:
                self._count(run.item, unpack([run.outcome], RunOutcome).reply)

    def limit(self, slots: int) -> int | None:
        """See `StepPace`. A run that is under way cannot be withdrawn, so `--halt` queues none."""
        if self._halting.is_reached:
            return 0
        has_no_queue = self._halting.when != "never" or self._plan.template.uses_slot
        return min(filter(None, (super().limit(slots), self._plan.jobs, has_no_queue * slots)), default=None)

    def find_halt(self, under_way: int) -> tuple[int, str] | None:
        """See `StepPace`."""
        return self._halt if self._halting.when == "now" or not under_way else None

    def _start_supervisor(self) -> RunSupervisor:
        supervisor = super()._start_supervisor()
        supervisor.record_list = RecordList(self._setup.log.parent)  # the delivery writes the job's log meanwhile
        return supervisor

    def _choose_view(self) -> ViewTerms | None:
        return super()._choose_view() and self._plan.view

    def _expand(self, number: int) -> tuple[str, list[str], CommandOptions, bytes]:
        if self._plan.template.uses_slot and number not in self._slots:
            taken = set(self._slots.values())
            self._slots[number] = next(slot for slot in itertools.count(1) if slot not in taken)
        self._folder.is_unrestricted &= self._plan.is_unrestricted
        inputs = unpack_input(self._arguments_of(number)[1][1], self._slot_of(number))
        command = self._plan.template.command(inputs, lambda path: os.path.lexists(self._folder.folder / path))
        return command, list(inputs.values), self._plan.options, b""

    def _identify(self, number: int) -> tuple[bytes, int]:
        return b"%d" % number, self._setup.redone.get(number, 0)

    def _list_job_warnings(self) -> list[tuple[str, str]]:
        return [("ran-in-turns", delay)] if (delay := self._take_delay()) else []

    def _number_of(self, number: int) -> int:
        return unpack_input(self._arguments_of(number)[1][1], 1).number

    def _slot_of(self, number: int) -> int:
        return self._slots.get(number, 1)

    def _report(self, number: int, prepared: PreparedRun, settled: SettledRun) -> None:
        if self._plan.jobs == 1:
            self._settlement.destination.begin_next_round()

    def _conclude(self, number: int, reply: RunReply) -> RunVerdict:
        self._slots.pop(number, None)
        self._count(number, reply)
        return RunVerdict(RunEnd.FAILED if reply.failure else RunEnd.DONE, reply.failure)

    def _count(self, number: int, reply: RunReply) -> None:
        if number not in self._counted and self._halt is None:
            self._counted.add(number)
            self._halting.count(reply.status, self._step.total)
            if self._halting.is_reached:
                self._halt = number, "stopped by --halt" if self._halting.exit_code else ""
