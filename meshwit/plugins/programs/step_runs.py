"""The calls of `Program.Run` in one Grid step, at the leader: prepares their attempts, and settles the replies."""

import contextlib
import enum
import os
import threading
import uuid
from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager
from functools import cached_property
from typing import Any, NamedTuple

import msgspec

from meshwit.bench.capabilities import find_arch
from meshwit.model.ids import PeerId
from meshwit.model.outsiders import is_outsider
from meshwit.plugins.context import Context
from meshwit.plugins.programs.script_runs import ScriptRun, report_run
from meshwit.programs.in_place.claims import Claim
from meshwit.programs.in_place.supervisor import RunSupervisor, read_command
from meshwit.programs.messages import Packed, RunOutcome, RunReply, RunRequest, pack, unpack
from meshwit.programs.portability.differing_tools import SystemsUsed
from meshwit.programs.run_preparation import CallerFolder, CommandOptions, PreparedRun
from meshwit.programs.settlement import SettledRun, Settlement
from meshwit.workspace.commits.rerun_placement import RunCourse, RunPlace
from meshwit.workspace.file_view.availability import ViewTerms, is_wanted
from meshwit.workspace.folder_listing import Audience
from meshwit.workspace.path_kinds import find_roots


class RunEnd(enum.Enum):
    """What becomes of an item after a reply."""

    DONE = enum.auto()
    FAILED = enum.auto()
    REPEAT = enum.auto()
    RETURNED = enum.auto()
    """It has not started, and is prepared again for any device."""
    ALONE = enum.auto()
    """It is repeated while no other item runs."""
    WAIT = enum.auto()
    """It waits for the submitter's device."""


class RunVerdict(NamedTuple):
    """What becomes of a run after an attempt. `cause` completes "it ...", or is the error of a run that has failed."""

    end: RunEnd
    cause: str = ""

    @classmethod
    def of_repeat(cls, course: RunCourse, reply: RunReply) -> RunVerdict:
        """Return the verdict on an attempt that does not count."""
        is_returned = reply.is_outdated and course.place is RunPlace.ANYWHERE
        return cls(RunEnd.RETURNED if is_returned else RunEnd.REPEAT, course.cause)


class StepRuns:
    """The runs of one step. Close it after use.

    Args:
        arguments_of: the arguments of an item's call, by its number.

    Attributes:
        has_home: the leader's device is among the step's workers.
        lacks_local_path: that device lacks a path that a run has declared local, so its failures prove nothing.
        variables: those that the programs get; None if they are unknown, so that nothing is cached.
        requirements: see `CallerFolder`.
        systems: the `os` of each device that has joined the step; `workers` are those that are still there.
        used: the systems on which the job's commands have run.
    """

    def __init__(self, context: Context, arguments_of: Callable[[int], list[Any]]) -> None:
        self.has_home, self.lacks_local_path = True, False
        self.variables: Mapping[str, str] | None = None
        self.requirements: list[str] = []
        self.systems: Mapping[PeerId, str] = {}
        self.workers: Collection[PeerId] = ()
        self.used = SystemsUsed()
        self._ran_on = ""
        """The system of the attempt that is being settled."""
        self._unlike: dict[PeerId, str] = {}
        """The devices whose system has suited none of their runs, with the reason; empty once it has suited one."""
        self._context, self._arguments_of = context, arguments_of
        self._attempts: dict[tuple[int, PeerId], PreparedRun] = {}
        self._courses: dict[int, RunCourse] = {}
        self._others: dict[PeerId, str] = {}
        """The devices that still get runs, with the name in their replies."""
        self._supervisor: RunSupervisor | None = None
        """None until the leader's own device gets a run."""
        self._commits: dict[tuple[int, PeerId], Claim] = {}
        self._reported_delays = {""}

    @cached_property
    def _folder(self) -> CallerFolder:
        variables = {name: value for name, value in os.environ.items() if name in ("HOME", "LANG", "LC_ALL", "PATH")}
        folder = CallerFolder(self._context.resolve("."), self._context.blobs, variables, Audience.OWNER)
        folder.roots = find_roots(self.variables or os.environ)
        return folder

    @cached_property
    def _settlement(self) -> Settlement:
        settlement = Settlement(self._folder, self._context.job or self._folder.token, self._context.title)
        settlement.destination.syncs_at_once = True
        return settlement

    def prepare(self, number: int, peer: PeerId, *, is_home: bool, is_own: bool, has_view: bool) -> object:
        """The request for an item's program, or the message with which the item fails on that peer."""
        try:
            course = self._courses.get(number, self._settlement.policy.start)
            if is_home:
                self._supervisor = self._supervisor or self._start_supervisor()
            else:
                self._others.setdefault(peer, "")
                if self.has_home and course.place > RunPlace.ANYWHERE:
                    return "the run needs the caller's device"
            self._folder.is_unrestricted, self._folder.requirements = self.has_home, self.requirements
            audience = Audience.HOME if is_home else Audience.OWNER if is_own else Audience.OTHERS
            self._folder.view = self._choose_view() if has_view else None
            self._folder.system.offered = self._list_offered()
            prepared = self._prepare_run(number, course, audience)
            if not prepared.like.admits(system := self.systems.get(peer, "")):
                refusal = prepared.like.describe_refusal(system)
                if any(map(prepared.like.admits, self._list_present())):
                    self._unlike.setdefault(peer, refusal)
                return refusal
            self._unlike[peer] = ""
            if (variables := self._find_cache_variables()) is not None and audience is not Audience.OTHERS:
                prepared = self._settlement.look_up(prepared, variables)
            self._attempts[number, peer] = prepared
            if prepared.restored:
                return self._request_result(unpack(prepared.restored, RunReply))
            return "the run needs the caller's device" if is_outsider(peer) and prepared.in_place else prepared.packed
        except Exception as reason:
            return str(reason)

    def _start_supervisor(self) -> RunSupervisor:
        supervisor = RunSupervisor(self._folder)
        supervisor.find_run = self._find_run
        supervisor.listen(sends_secret=True)
        return supervisor

    def _find_run(self, command: bytes) -> PreparedRun:
        for prepared in self._attempts.copy().values():  # this is the supervisor's thread
            if prepared.audience is Audience.HOME and read_command(prepared) == command:
                return prepared
        raise OSError("the run has ended elsewhere")

    def close(self) -> threading.Thread | None:
        """End the step. If runs still work in place, returns a thread that records them once they are stopped."""
        supervisor, self._supervisor = self._supervisor, None
        if supervisor is None:
            return None
        supervisor.refuse_runs()
        if supervisor.folder and supervisor.folder.has_runs:
            (thread := threading.Thread(target=supervisor.close, name="meshwit last turns")).start()
            return thread
        supervisor.close()
        return None

    def _list_present(self) -> set[str]:
        return {self.systems.get(peer, "") for peer in self.workers}

    def _list_offered(self) -> set[str] | None:
        """Without requirements, the caller's device counts even while it is away, and its runs wait for it."""
        return self._list_present() if self.requirements else None

    def _find_cache_variables(self) -> Mapping[str, str] | None:
        return self.variables

    def _request_result(self, restored: RunReply) -> Packed:
        """The worker only makes the item's result from the output."""
        outcome = RunOutcome(msgspec.structs.replace(restored, changes={}, observations=None, proof=""))
        request = RunRequest(b"", job=self._folder.token, reply=msgspec.msgpack.encode(outcome))
        return pack(request, [restored.stdout, restored.stderr], self._folder.store)

    def _choose_view(self) -> ViewTerms | None:
        return ViewTerms(find_arch()) if is_wanted(os.environ) else None

    def _expand(self, number: int) -> tuple[str, list[str], CommandOptions, bytes]:
        call = ScriptRun(*self._arguments_of(number))
        return *call.expand(self._folder), call.input.encode()

    def _prepare_run(self, number: int, course: RunCourse, audience: Audience) -> PreparedRun:
        command, values, options, stdin = self._expand(number)
        self.lacks_local_path |= not all(map(os.path.exists, options.local_paths))
        return self._folder.prepare(
            command, values, options, stdin, course=course, audience=audience, may_be_copied=False
        )

    def grouped(self) -> AbstractContextManager[object]:
        """Surrounds the `finish` of runs that were reported together; see `Destination.grouped`."""
        return self._settlement.destination.grouped()

    def reserve(self, number: int, peer: PeerId, reply: object) -> bool:
        """Keep further runs in place from the files of a reply until its `release`. Returns whether it may `finish`."""
        shared = self._supervisor.folder if self._supervisor else None
        if shared is None or (prepared := self._attempts.get((number, peer))) is None:
            return True
        if (number, peer) not in self._commits:
            with contextlib.suppress(ValueError):  # `finish` reports it
                if changes := unpack(prepared.restored or reply, RunReply).changes:
                    self._commits[number, peer] = shared.reserve(changes, prepared.named, prepared.values)
        return (claim := self._commits.get((number, peer))) is None or shared.may_commit(claim)

    def release(self, number: int, peer: PeerId) -> None:
        """See `reserve`."""
        if (claim := self._commits.pop((number, peer), None)) and self._supervisor and self._supervisor.folder:
            self._supervisor.folder.release(claim)

    def finish(self, number: int, peer: PeerId, reply: object) -> RunVerdict:
        """Apply the changes of an item's program if its attempt counts. Raises ValueError."""
        prepared = self._attempts.pop((number, peer))
        if peer in self._others and not (self._others[peer] or prepared.restored):
            self._others[peer] = unpack(reply, RunReply).device
        self._settlement.policy.has_home = self.has_home
        self._ran_on = self._folder.system.name if prepared.restored else self.systems.get(peer, "")
        return self._settle(number, prepared, prepared.restored or reply)

    def _settle(self, number: int, prepared: PreparedRun, packed: Any) -> RunVerdict:
        outcome = self._settlement.settle(prepared, packed, uuid.uuid4().hex[:6], item=number)
        if isinstance(outcome, RunCourse):
            self._courses[number] = outcome
            return RunVerdict.of_repeat(outcome, unpack(packed, RunReply))
        self._courses.pop(number, None)
        self._report(number, prepared, outcome)
        return RunVerdict(RunEnd.DONE)

    def _report(self, number: int, prepared: PreparedRun, settled: SettledRun) -> None:
        report_run(ScriptRun(*self._arguments_of(number)), prepared, settled, self._context)
        if delay := self._take_delay():
            self._context.warn("ran-in-turns", delay, "Program.Run")
        self.used.add(self._ran_on)
        if notice := self.used.take_notice():
            self._context.warn("mixed-systems", notice, "Program.Run")

    def _take_delay(self) -> str:
        """Return `RunSupervisor.explain_delay` if it is new."""
        delay = self._supervisor.explain_delay() if self._supervisor else ""
        is_new = delay not in self._reported_delays
        self._reported_delays.add(delay)
        return delay if is_new else ""

    def find_unlike(self, peer: PeerId) -> str:
        """Why a device's system suits none of the runs that were prepared for it, if another device's does."""
        return (reason := self._unlike.get(peer, "")) and f"cannot run these programs: {reason}"

    def take_unfit(self) -> list[tuple[PeerId, str]]:
        """The devices that should get no further runs of the step, each with the reason."""
        if not self._others:
            return []
        start, left_out = self._settlement.policy.start, self._settlement.policy.left_out
        for_all = f"a run {start.cause}" if self.has_home and start.place > RunPlace.ANYWHERE else ""
        unfit = [(peer, reason) for peer, name in self._others.items() if (reason := left_out.get(name, for_all))]
        for peer, _ in unfit:
            del self._others[peer]
        return [(peer, f"cannot run these programs: {reason}") for peer, reason in unfit]
