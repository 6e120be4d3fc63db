"""What the user learns about where runs work: at once, at the end of the job, or from `meshwit explain`."""

import contextlib
from collections.abc import Iterator
from typing import Final

from meshwit.client.each.run_streams import RunStreams
from meshwit.model.display_text import count_text, list_some
from meshwit.programs.in_place.supervisor import RunSupervisor
from meshwit.programs.messages import RunReply
from meshwit.programs.portability.differing_tools import SystemsUsed
from meshwit.programs.run_preparation import PreparedRun
from meshwit.programs.settlement import Settlement
from meshwit.workspace.attempt_log import AttemptLog, LoggedAttempt
from meshwit.workspace.commits.rerun_placement import RunCourse, RunPlace
from meshwit.workspace.commits.undo import KEPT_DAYS

_SIDE_BY_SIDE: Final = "; --in-place runs them side by side, if they share no files"


class JobNotices:
    """The messages of one job.

    Attributes:
        leftovers: the files that were kept from interrupted runs.
    """

    def __init__(self, streams: RunStreams, settlement: Settlement, supervisor: RunSupervisor) -> None:
        self.leftovers: list[str] = []
        self._streams, self._settlement, self._supervisor = streams, settlement, supervisor
        self._has_others = streams.borrows or not streams.is_alone
        self._announced: set[object] = set()
        self._viewing: set[str] = set()
        self._copying: dict[str, str] = {}
        self._systems = SystemsUsed()
        self._in_place, self._why_in_place, self._has_unrecorded = 0, "", False
        self._kept_by_paths = 0

    def announce_withheld(self) -> None:
        """Say what other devices will not see."""
        if not (self._has_others and self._streams.may_be_copied):
            return
        others = "devices that use copies" if self._streams.folder.view else "other devices"
        with contextlib.suppress(OSError):  # each run reports it
            names, unlisted = self._streams.folder.list_withheld()
            if names:
                self._streams.warn(f"{others} do not get {list_some(names)}; --with PATH adds one")
            if unlisted:
                self._streams.warn(
                    f"the folder is large: {others} see {unlisted:,} of its files only if the command or --with "
                    "names them"
                )

    def announce_in_place(self, number: int, prepared: PreparedRun) -> None:
        """Say when the first run stays on this device because of the paths that it names."""
        if not (prepared.why_in_place and prepared.course.place is not RunPlace.IN_PLACE and self._has_others):
            return
        if prepared.has_view and (copying := sorted(self._streams.copying)):
            message = f"run {number} {prepared.why_in_place}, so it needs a file view"
            self._announce("named", f"{message}, which {list_some(copying)} cannot give it")
        elif not prepared.has_view:
            self._announce("named", f"run {number} works in place on this device: it {prepared.why_in_place}")

    def announce_systems(self, prepared: PreparedRun) -> None:
        """Say when the first run is kept from some devices because of its tools."""
        like, offered = prepared.like, self._streams.folder.system.offered or ()
        if unlike := sorted(system for system in offered if not like.admits(system)):
            self._announce("like", f"{like.describe_refusal(unlike[0])}, so runs that use it do not go there")

    def announce_start(self, start: RunCourse) -> None:
        """Say when further runs no longer go to all devices."""
        if not start.may_view:
            self._announce("view", f"further runs use copies of the folder, because a run {start.cause}")
        if start.place is RunPlace.IN_PLACE and start.shares_files:
            where = f"in place on this device, side by side, because a run {start.cause}"
        elif start.place is RunPlace.IN_PLACE:
            where = f"in place on this device, one at a time, because a run {start.cause}{_SIDE_BY_SIDE}"
        elif start.place is RunPlace.ALONE:
            where = f"one at a time, because a run {start.cause}"
        elif start.place is RunPlace.HOME and self._has_others:
            where = f"on this device, because a run {start.cause}"
        else:
            return
        self._announce((start.place, start.shares_files), f"further runs work {where}")

    def announce_turns(self) -> None:
        """Say when runs in place cannot work side by side."""
        if delay := self._supervisor.explain_delay():
            self._announce(delay, f"{delay}, or pass --in-place if runs may overlap")

    def count_run(self, number: int, prepared: PreparedRun, reply: RunReply) -> None:
        """Note where a run has ended."""
        if prepared.restored:
            self._systems.add(self._streams.folder.system.name)
            return
        self._systems.add(reply.system or self._streams.systems.get(reply.device, ""))
        if reply.why_in_place and not reply.is_journalled:
            message = f"runs on this device work in place, one at a time: run {number} {reply.why_in_place}"
            self._announce("copy", message + _SIDE_BY_SIDE)
        if reply.observations is not None:
            self._viewing.add(reply.device)
        elif prepared.has_view:
            self._copying[reply.device] = self._streams.copying.get(reply.device) or reply.why_no_view
        if why := reply.observations is None and (prepared.why_in_place or reply.why_in_place):
            self._in_place += 1
            self._has_unrecorded |= not reply.is_journalled
            self._why_in_place = self._why_in_place or f"run {number} {why}"
        if prepared.needs_relative_paths and self._has_others and self._streams.may_be_copied:
            self._kept_by_paths += 1

    def conclude(self) -> list[str]:
        """Keep the details for `meshwit explain`, and return the warnings and the hint for undo."""
        destination, start = self._settlement.destination, self._settlement.policy.start
        log = AttemptLog(destination.job)
        for name, reason in dict(self._streams.unusable).items():
            log.write(LoggedAttempt(0, name, has_view=False, left_out=reason))
        log.add_notes(self._list_details())
        is_confined = self._has_others and (start.place is not RunPlace.ANYWHERE or not start.may_respell)
        lines = [*self._streams.borrowed.lines(), *self._settlement.waste.list_warnings(is_confined=is_confined)]
        if self._streams.has_home:  # otherwise no run may work in place
            lines += self._settlement.handling.advise()
        if notice := self._systems.take_notice():
            lines.append(notice)
        if self._kept_by_paths:
            runs = count_text(self._kept_by_paths, "run")
            lines.append(f"absolute paths kept {runs} from devices without a view; relative paths would spread the job")
        if self.leftovers:
            lines.append(f"kept from unfinished runs, and possibly incomplete: {list_some(self.leftovers)}")
        shared = self._supervisor.folder
        if kept_files := destination.kept_files + (shared.kept_files if shared else 0):
            reversible = "the job"
            if self._in_place:
                reversible = "the runs that did not work in place" if self._has_unrecorded else "these changes"
            lines.append(
                f"{count_text(kept_files, 'file')} replaced or deleted; "
                f"for {KEPT_DAYS} days, this reverses {reversible}: meshwit undo {destination.job}"
            )
        return lines

    def _list_details(self) -> Iterator[str]:
        if self._viewing:
            yield f"used a file view: {list_some(sorted(self._viewing))}"
        for obstacle in dict.fromkeys(self._copying.values()):
            names = sorted(name for name, other in self._copying.items() if other == obstacle)
            yield f"used copies: {list_some(names)}" + (f" ({obstacle})" if obstacle else "")
        if self._in_place:
            yield f"{count_text(self._in_place, 'run')} ran in place on this device: {self._why_in_place}"

    def _announce(self, kind: object, message: str) -> None:
        if kind not in self._announced:
            self._announced.add(kind)
            self._streams.warn(message)
