"""Takes each attempt of a run through its steps, for `each`, `exec` and builds alike.

An attempt is prepared (`prepare`), looked up in the run cache (`look_up`), sent on the stream that suits it
(`choose_stream`) unless the cache has its reply, and settled (`settle`). That either ends the run, or returns the
course of its next attempt.

The driver has no threads, and never waits for an attempt, because its users wait in different ways. `runner.Runner`
follows thousands of open runs with one queue. `launching.attached_job.AttachedJob` gives each run a thread, which
relays its stdin and signals. Any thread may take the first three steps, but only one at a time may settle.
"""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from meshwit.client.each.run_streams import FileMeans, RunStreams
from meshwit.client.streams import Stream
from meshwit.programs.in_place.supervisor import RunSupervisor
from meshwit.programs.messages import RunReply
from meshwit.programs.run_preparation import CommandOptions, PreparedRun
from meshwit.programs.settlement import SettledRun, Settlement
from meshwit.workspace.commits.destination import NO_RECORD, CompletionRecord
from meshwit.workspace.commits.rerun_placement import RunCourse, RunPlace


class AttemptDriver:
    """Drives the attempts of one job. The job's first stream must be open, because that gives it its id.

    Args:
        allows_repeats: a run whose attempt is discarded may have another.
        allows_copies: runs may go to other devices that have no file view.

    Attributes:
        settlement: validates and applies the replies.
        policy: what the attempts so far have shown about where runs can work.
        supervisor: of the runs that work in place. It must be closed if `supervise` was called.
    """

    def __init__(self, streams: RunStreams, *, allows_repeats: bool, allows_copies: bool = True) -> None:
        self._streams, self._allows_copies = streams, allows_copies
        folder = streams.folder
        self.settlement = Settlement(folder, streams.job or folder.token, streams.title, allows_repeats=allows_repeats)
        self.settlement.waste.is_attached = streams.is_attached
        self.policy = self.settlement.policy
        self.policy.has_home = streams.has_home
        self.policy.requires_view = bool(folder.view and folder.view.is_required)
        self.supervisor = RunSupervisor(folder)
        self.supervisor.on_first_run = streams.forbid_duplicates

    def supervise(self, *, is_only_run: bool = False) -> None:
        """Before the first attempt: let runs in place work side by side, and record their changes."""
        if self._streams.has_home:
            self.supervisor.listen(is_only_run=is_only_run)

    def prepare(
        self, command: str, values: Sequence[str], options: CommandOptions, stdin: bytes, course: RunCourse
    ) -> PreparedRun:
        """Build the request for an attempt, with its files if it may need a copy. Raises OSError and ValueError."""
        may_leave = course.place is RunPlace.ANYWHERE or not self.policy.has_home
        may_be_copied = self._allows_copies and may_leave and self._streams.may_be_copied
        prepare = partial(self._streams.folder.prepare, command, values, options, stdin, may_be_copied=may_be_copied)
        prepared = prepare(course=course)
        if not self._streams.is_alone and self.settlement.add_script_trees(prepared):
            return prepare(course=self.policy.update(course))
        return prepared

    def look_up(self, prepared: PreparedRun) -> PreparedRun:
        """Add the reply from the run cache as `restored`, if the run wants that and one of the devices has it."""
        return self.settlement.look_up(prepared, self._streams.variables, self._streams)

    def choose_stream(self, prepared: PreparedRun, *, away: bool = False) -> Stream:
        """Return the stream whose devices can run an attempt. `away` excludes this device, unless the run needs it."""
        is_sent_home = prepared.course.place > RunPlace.ANYWHERE and self.policy.has_home
        if is_sent_home or (prepared.is_pinned and not prepared.has_view):
            return self._streams.stream(at_home=True)
        means = FileMeans.VIEW if prepared.is_pinned else FileMeans.EITHER
        means = means if prepared.has_view else FileMeans.COPY
        is_private = prepared.audience > self._streams.folder.audience
        return self._streams.stream(away=away, means=means, like=prepared.like, is_private=is_private)

    def settle(
        self,
        prepared: PreparedRun,
        packed: Any,
        number: int,
        record: Callable[[RunReply], CompletionRecord] = lambda _: NO_RECORD,
    ) -> SettledRun | RunCourse:
        """Apply the packed reply of a run, or return the course of its next attempt. Raises OSError.

        A device that the reply shows to be unsuitable gets no further runs.
        """
        outcome = self.settlement.settle(prepared, packed, str(number), record, item=number)
        self._streams.exclude_devices(self.policy.left_out)
        if self.policy.contested and not prepared.course.shares_files:
            self._streams.report_contested(self.policy.contested)
        return outcome

    def collect_leftovers(self) -> list[str]:
        """Fetch the files that interrupted runs have left, and return their names. The streams must have ended."""
        names: list[str] = []
        for packed in self._streams.ask_each_device(self._streams.folder.request_leftovers()):
            with contextlib.suppress(OSError, ValueError):
                names += self.settlement.keep_leftovers(packed)
        return names
