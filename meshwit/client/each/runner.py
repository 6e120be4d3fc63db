"""Runs a command for each input, and applies each result to the caller's folder once.

`AttemptDriver` performs the steps of each attempt, and this module decides when. Three kinds of thread take part:

- The input thread (`_feed`) reads the inputs, prepares each run's files and submits its first attempt. Reading may
  block forever, as on a pipe, so this is a daemon that nobody joins. It waits while enough runs are open (`_has_room`).
- The thread that completes an attempt's future only puts it on the queue `_events`. The input thread ends by putting
  None there, or its exception.
- The caller's thread (`run`) is the queue's only reader. It settles each reply: it applies the changes and ends the
  run, or submits another attempt. So replies never race for the folder, and `on_end` and `on_retry` need no lock.
  `on_start` is called by whichever thread submits. Replies that have arrived together are first applied as a group,
  and then reported, since the folder must not stay locked while a callback waits.

A run is in `_open` from before its first attempt until its last one is settled, and has one attempt at a time. Unless
it is halted or interrupted, the job is therefore over when the input has ended and `_open` is empty.

The condition `_room` guards changes to the state that the input thread and the caller's thread share, and wakes the
input thread when runs have ended. Files are prepared and applied outside it. Attempts are submitted inside it, after a
check of `_is_stopping`, so that none is submitted once `run` has begun to close the streams.

Runs that must be alone go one at a time (`_alone`). Other runs continue meanwhile, but a reply that could change the
files of such a run waits in `_held` until that run is settled, which also shows whether the reply is still valid.

Once runs are known to coordinate through a file, further ones wait in `_waiting_to_share` until the attempts that were
submitted before are settled, since those have private versions of that file.

Runs that work in place get their turns from the `RunSupervisor`, on threads of its own. A reply that changes a file
which one of them uses waits in `_deferred` until that run has ended, and keeps further ones from starting meanwhile.
"""

import contextlib
import hashlib
import heapq
import os
import queue
import threading
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import CancelledError, Future
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.client.each.attempt_driver import AttemptDriver
from meshwit.client.each.inputs import COMMAND_BYTES_MAX
from meshwit.client.each.job_notices import JobNotices
from meshwit.client.each.run_streams import RunStreams
from meshwit.client.streams import Stream
from meshwit.client.task_errors import StreamEndedError, TaskError
from meshwit.model.activity_warnings import ActivityWarning
from meshwit.model.item_labels import describe_input
from meshwit.peer.control.api import PeerError
from meshwit.peer.protocol.stream_needs import ItemLabel
from meshwit.programs.halting import Halting
from meshwit.programs.in_place.claims import Claim
from meshwit.programs.in_place.supervisor import read_command
from meshwit.programs.messages import RunReply, unpack
from meshwit.programs.run_preparation import CommandOptions, PreparedRun
from meshwit.programs.settlement import SettledRun
from meshwit.programs.templates import Inputs, Template
from meshwit.workspace.commits.destination import NO_RECORD, CompletionRecord, Destination
from meshwit.workspace.commits.recovery import recovery_after_kill
from meshwit.workspace.commits.rerun_placement import RunCourse, RunPlace
from meshwit.workspace.entries import PathEntry

AHEAD_PER_SLOT: Final = 64
"""Runs submitted ahead. Fewer leave slots idle between short runs; more read files long before they are needed."""
AHEAD_BYTES_MAX: Final = 500_000_000
"""Once the inputs of unfinished runs exceed this size, each slot has only one run waiting."""
AHEAD_BORROWING: Final = 4096, 10 * AHEAD_BYTES_MAX
"""Both limits with lenders, whose runs stay unfinished until their batch has been verified."""
POLL_S: Final = 0.1
GROUP_S: Final = 0.1
"""No further reply joins a group after this time. Until it ends, its results wait, and so do other jobs."""
RENEW_S: Final = 600.0
"""Interval for marking the blobs of waiting runs as used, which protects them from eviction."""


class RunInput(NamedTuple):
    """The input of one run; numbers start at 1."""

    number: int
    values: Sequence[str]
    stdin: bytes = b""

    @property
    def label(self) -> ItemLabel:
        """Its name in the job's list of items."""
        text = " ".join(self.values) or (f"{len(self.stdin):,} bytes of stdin" if self.stdin else "")
        return ItemLabel(1, self.number, describe_input(text))

    @property
    def key(self) -> bytes:
        """Identifies it in a job that resumes this one. Its number may differ there."""
        return hashlib.sha256(os.fsencode("\0".join(self.values)) + b"\0" + self.stdin).digest()[:16]


class EndedRun(NamedTuple):
    """A run after its last try. `order` counts the runs of this job from 0, without those that it skips."""

    order: int
    inputs: Inputs
    command: str
    reply: RunReply
    warnings: Sequence[ActivityWarning] = ()


class EachPlan(NamedTuple):
    """What to run.

    Attributes:
        total: the number of runs, if known.
        jobs: runs at a time on all devices together; 0 for all slots.
        tries: per run.
        record: how to note that a run has ended, so that a resumed job skips it.
        submits_ahead: runs may wait on the devices for a slot.
    """

    template: Template
    runs: Iterable[RunInput]
    total: int | None = None
    options: CommandOptions = CommandOptions()
    jobs: int = 0
    tries: int = 1
    record: Callable[[EndedRun], CompletionRecord] = lambda _: NO_RECORD
    submits_ahead: bool = True


class _Try(NamedTuple):
    """`discarded` is the previous attempt and its reply, in case this device turns out not to run the job."""

    order: int
    run: RunInput
    slot: int
    course: RunCourse
    number: int = 1
    command: str = ""
    prepared: PreparedRun | None = None
    stream: Stream | None = None
    discarded: tuple[_Try, Future[Any]] | None = None
    is_duplicable: bool = False
    is_skipped: bool = False

    def ended(self, reply: RunReply, warnings: Sequence[ActivityWarning] = ()) -> EndedRun:
        return EndedRun(self.order, Inputs(self.run.values, self.run.number, self.slot), self.command, reply, warnings)


class Runner:
    """One job of runs in the current directory.

    Attributes:
        devices: the number of ended runs on each.
        notices: what the user should know about the job.
        on_start, on_retry: called with each attempt before it is submitted, and with each failed try but the last.
        on_submit: called afterwards with the run's number and the attempt's future.
        on_unfinished: called with what runs have created without finishing, and with the run if it counts as failed.
        make_way: called before each attempt. It returns whether it has changed the folder.
    """

    def __init__(self, plan: EachPlan, streams: RunStreams, halting: Halting) -> None:
        self.devices: Counter[str] = Counter()
        self.on_start: Callable[[EndedRun], None] = lambda _: None
        self.on_retry: Callable[[EndedRun], None] = lambda _: None
        self.on_submit: Callable[[int, Future[Any]], None] = lambda *_: None
        self.on_unfinished: Callable[[Sequence[tuple[bytes, PathEntry]], RunInput | None], None] = lambda *_: None
        self.make_way: Callable[[RunInput], bool] = lambda _: False
        self._plan, self._streams, self._halting = plan, streams, halting
        self._live = list(map(plan.template.with_text, plan.options.live))
        self._folder, self._main = streams.folder, streams.stream(at_home=plan.options.in_place)
        self._driver = AttemptDriver(streams, allows_repeats=plan.options.allows_repeats)
        self._settlement, self._policy = self._driver.settlement, self._driver.policy
        self._supervisor = self._driver.supervisor
        self._supervisor.find_run = self._find_run
        self._settlement.has_runs_in_place = streams.has_home and bool(streams.home_obstacle)
        self.notices = JobNotices(streams, self._settlement, self._supervisor)
        self._events: queue.SimpleQueue[tuple[_Try, Future[Any]] | BaseException | None] = queue.SimpleQueue()
        self._room = threading.Condition()
        self._open: dict[int, _Try] = {}
        self._sizes: dict[int, int] = {}
        self._open_bytes = 0
        self._free_slots: list[int] = []
        self._alone: _Try | None = None
        self._waiting_to_be_alone: deque[_Try] = deque()
        self._waiting_to_share: list[_Try] = []
        self._turned_away: set[int] = set()
        """The runs that could not work in place, because they were submitted while duplicates were allowed."""
        self._held: list[tuple[_Try, Future[Any]]] = []
        self._deferred: list[tuple[_Try, Future[Any], Claim]] = []
        self._is_stopping = False
        self._created: defaultdict[int, list[tuple[bytes, PathEntry]]] = defaultdict(list)
        """What the unfinished tries of each open run have created."""

    @property
    def destination(self) -> Destination:
        """Applies the job's changes to its folder."""
        return self._settlement.destination

    def run(self, on_end: Callable[[EndedRun], None], is_interrupted: Callable[[], bool] = lambda: False) -> None:
        """Run until all have ended, the halt rule applies or the job is interrupted.

        Raises:
            PeerError, StreamEndedError: the peer is gone, the job was cancelled, or no device can run it.
            OSError, ValueError: the input cannot be read. Runs that have started end first.
        """
        self._main.report(total=self._plan.total or 0, note=f"runs in {Path.cwd()}")
        with recovery_after_kill(self._folder.folder):
            try:
                if not self._plan.options.in_place:
                    self.notices.announce_withheld()
                    self._driver.supervise()
                threading.Thread(target=self._feed, name="meshwit inputs", daemon=True).start()
                input_error = self._handle_events(on_end, is_interrupted)
            finally:
                with self._room:
                    self._is_stopping = True
                    self._room.notify()
                self._supervisor.refuse_runs()
                self._streams.end(cancel=bool(self._open))
                self._supervisor.close()
                if any(one.prepared and one.prepared.is_private for one in self._open.values()):
                    self.notices.leftovers += self._driver.collect_leftovers()
                left = *self._take_created(), *self._supervisor.take_unfinished()
                self.on_unfinished([*chain(*self._created.values()), *left], None)
        if input_error:
            raise input_error

    def _handle_events(
        self, on_end: Callable[[EndedRun], None], is_interrupted: Callable[[], bool]
    ) -> BaseException | None:
        is_fed, input_error, renewed = False, None, time.monotonic()
        arrived: deque[tuple[_Try, Future[Any]]] = deque()
        while not self._is_over(is_fed) and not is_interrupted():
            with contextlib.suppress(queue.Empty):
                while not arrived or not self._events.empty():
                    if isinstance(event := self._events.get(timeout=POLL_S), tuple):
                        arrived.append(event)
                    else:
                        is_fed, input_error = True, event
                        break
            if len(arrived) > 1 and self._may_group(arrived[0][1]):
                self._settle_group(arrived, on_end)
            elif arrived:
                self._receive(*arrived.popleft(), on_end)
            self._settle_deferred(on_end)
            self._start_sharing()
            self.notices.announce_turns()
            with self._room:  # once for a group, so that the runs which replace it are submitted together
                self._room.notify()
            if self._main.has_ended and self._open and not arrived and self._events.empty():
                self._main.submit(None).result()  # the open runs are on other streams, and this raises why it has ended
            if time.monotonic() - renewed > RENEW_S:
                renewed = time.monotonic()
                self._renew_blobs()
        return input_error

    def _is_over(self, is_fed: bool) -> bool:
        if self._halting.is_reached:
            return self._halting.when == "now" or not self._open
        return is_fed and not self._open

    def _feed(self) -> None:
        try:
            for order, run in enumerate(self._plan.runs):
                with self._room:
                    self._room.wait_for(lambda: self._is_stopping or self._has_room())
                    if self._is_stopping or self._halting.is_reached:
                        break
                    slot = heapq.heappop(self._free_slots) if self._free_slots else len(self._open) + 1
                    first = self._open[order] = _Try(order, run, slot, self._policy.start)
                self._start(first)
            self._events.put(None)
        except BaseException as reason:
            self._events.put(reason)

    def _has_room(self) -> bool:
        slots, count = self._streams.slots, len(self._open)
        if count >= (self._plan.jobs or count + 1):
            return False
        if self._halting.when != "never" or self._plan.template.uses_slot or not self._plan.submits_ahead:
            return count < slots  # a submitted run cannot be withdrawn
        # The queue grows with each result, so that what the first runs reveal applies to most of the others.
        ahead = min(AHEAD_PER_SLOT * slots, self._halting.done), AHEAD_BYTES_MAX
        runs_max, bytes_max = AHEAD_BORROWING if self._streams.borrows else ahead
        return count < 2 * slots or (count < runs_max and self._open_bytes < bytes_max)

    def _start(self, one: _Try) -> None:
        with self._room:
            self._open[one.order] = one
            if one.course.shares_files and self._has_private_attempts():
                self._waiting_to_share.append(one)
                return
        if one.course.takes_turns:
            with self._room:
                if self._alone is not None:
                    self._waiting_to_be_alone.append(one)
                    return
                self._alone = one
            self._folder.refresh()
        self._submit(one)

    def _has_private_attempts(self) -> bool:
        return not all(one.course.shares_files for one in self._open.values())

    def _start_sharing(self) -> None:
        with self._room:
            if not self._waiting_to_share or self._has_private_attempts():
                return
            waiting, self._waiting_to_share = self._waiting_to_share, []
        for one in sorted(waiting, key=lambda one: one.order):
            self._start(one)

    def _submit(self, one: _Try) -> None:
        plan, run = self._plan, one.run
        future: Future[Any]
        try:
            if self.make_way(run):
                self._folder.refresh()
            inputs = Inputs(run.values, run.number, one.slot)
            one = one._replace(command=plan.template.command(inputs, os.path.lexists))
            options = plan.options._replace(live=[path.text(inputs) for path in self._live])
            if len(os.fsencode(one.command)) > COMMAND_BYTES_MAX:
                raise ValueError(f"the command is longer than {COMMAND_BYTES_MAX:,} bytes")
            prepared = self._driver.prepare(one.command, run.values, options, run.stdin, one.course)
            prepared = self._driver.look_up(prepared)
            if prepared.restored:
                future = Future()
                future.set_result(prepared.restored)
                self._events.put((one._replace(prepared=prepared, stream=None), future))
                return
            self.notices.announce_in_place(run.number, prepared)
            self.notices.announce_systems(prepared)
            self.on_start(one.ended(RunReply()))
            with self._room:
                if self._is_stopping:
                    return
                size = len(prepared.packed[0]) + sum(blob.size for blob in prepared.packed[1])
                self._open_bytes += size - self._sizes.get(one.order, 0)
                self._sizes[one.order] = size
                one = one._replace(is_duplicable=self._streams.duplicates and not prepared.in_place)
                stream = self._driver.choose_stream(prepared)
                one = self._open[one.order] = one._replace(prepared=prepared, stream=stream)
                future = stream.submit_many([prepared.packed], labels=[run.label])[0]
        except Exception as reason:
            future = Future()
            future.set_exception(reason)
        self.on_submit(run.number, future)
        future.add_done_callback(lambda done: self._events.put((one, done)))

    def _receive(self, one: _Try, future: Future[Any], on_end: Callable[[EndedRun], None]) -> None:
        if (alone := self._alone) is None or alone.order != one.order:
            if alone is not None and _may_disturb(future, alone):
                self._held.append((one, future))
            else:
                self._settle(one, future, on_end)
            return
        self._settle(one, future, on_end)
        held, self._held = self._held, []
        for reply in held:
            self._settle(*reply, on_end)
        with self._room:
            following = self._alone = self._waiting_to_be_alone.popleft() if self._waiting_to_be_alone else None
        if following is not None:
            self._folder.refresh()
            self._submit(following)

    def _may_group(self, future: Future[Any]) -> bool:
        """Whether a reply can be applied before those that precede it have been reported."""
        has_reply = not (future.cancelled() or future.exception())
        return has_reply and self._alone is None and self._halting.when == "never" and self._supervisor.folder is None

    def _settle_group(self, arrived: deque[tuple[_Try, Future[Any]]], on_end: Callable[[EndedRun], None]) -> None:
        applied, until = [], time.monotonic() + GROUP_S
        try:
            with self.destination.grouped():
                while arrived and self._may_group(arrived[0][1]) and time.monotonic() < until:
                    one, future = arrived.popleft()
                    applied.append((one, future, self._apply(one, future)))
        finally:
            for one, future, outcome in applied:
                self._follow(one, future, outcome, on_end)

    def _is_retried(self, one: _Try, reply: RunReply) -> bool:
        has_tries = one.prepared and one.number < self._plan.tries and not one.is_skipped
        return bool(reply.failure and has_tries and not self._halting.is_reached)

    def _record(self, one: _Try, reply: RunReply) -> CompletionRecord:
        record = NO_RECORD if self._is_retried(one, reply) else self._plan.record(one.ended(reply))
        self._supervisor.ignore(record.files)
        return record

    def _find_run(self, command: bytes) -> PreparedRun:
        with self._room:
            found = [one for one in self._open.values() if one.prepared and read_command(one.prepared) == command]
            self._turned_away.update(duplicable := [one.order for one in found if one.is_duplicable])
        if duplicable:  # the loser of two attempts is discarded, which is impossible there
            raise OSError("a run that may be duplicated cannot work in place")
        if not (found and found[0].prepared):
            raise OSError("the run has ended elsewhere")
        return found[0].prepared

    def _apply(self, one: _Try, future: Future[Any]) -> SettledRun | RunCourse:
        assert one.prepared is not None
        outcome = self._driver.settle(one.prepared, future.result(), one.run.number, partial(self._record, one))
        self._created[one.order] += self._take_created() + self._supervisor.take_unfinished(one.prepared)
        return outcome

    def _settle(self, one: _Try, future: Future[Any], on_end: Callable[[EndedRun], None]) -> None:
        outcome: SettledRun | RunCourse
        if isinstance(error := self._find_error(future), StreamEndedError) and one.discarded:
            self._policy.has_home = self._folder.is_unrestricted = False
            self._settle(one.discarded[0]._replace(stream=None), one.discarded[1], on_end)
            return
        if error is not None and one.order in self._turned_away and one.stream:
            self._turned_away.remove(one.order)
            one.stream.report(uncounted=1)
            self._submit(one)
            return
        if error is not None:
            one = one._replace(is_skipped=isinstance(error, TaskError) and error.kind == "skipped")
            why_in_place = one.prepared and not one.prepared.has_view and one.prepared.why_in_place
            why = f"it {why_in_place}, but " if why_in_place and not one.is_skipped else ""
            outcome = SettledRun(RunReply(started=time.time()).failed(why + str(error).partition("\n")[0]))
            self._record(one, outcome.reply).write()
        elif (shared := self._supervisor.folder) and one.prepared and (changes := _read_reply(future).changes):
            self._deferred.append((one, future, shared.reserve(changes, one.prepared.named, one.run.values)))
            self._settle_deferred(on_end)
            return
        else:
            outcome = self._apply(one, future)
        self._follow(one, future, outcome, on_end)

    def _settle_deferred(self, on_end: Callable[[EndedRun], None]) -> None:
        for one, future, claim in list(self._deferred):
            if (shared := self._supervisor.folder) and shared.may_commit(claim):
                self._deferred.remove((one, future, claim))
                try:
                    outcome = self._apply(one, future)
                finally:
                    shared.release(claim)
                self._follow(one, future, outcome, on_end)

    def _follow(
        self, one: _Try, future: Future[Any], outcome: SettledRun | RunCourse, on_end: Callable[[EndedRun], None]
    ) -> None:
        """End a run whose attempt has been applied or discarded, or start its next one."""
        self.notices.announce_start(self._policy.start)
        if one.stream and (isinstance(outcome, RunCourse) or self._is_retried(one, outcome.reply)):
            one.stream.report(uncounted=1, device=_read_reply(future).device)
        if isinstance(outcome, RunCourse):
            if not _read_reply(future).is_outdated:
                self._main.report(note=f"run {one.run.number} {outcome.cause}; it is repeated")
            discarded = (one._replace(discarded=None), future) if self._policy.has_home else None
            self._start(one._replace(course=outcome, discarded=discarded))
        elif self._is_retried(one, outcome.reply):
            self._main.report(note=f"run {one.run.number}: {outcome.reply.failure}; it is retried")
            self.on_retry(one.ended(outcome.reply))
            self._folder.refresh()
            left = one.course.replaceable | outcome.written
            course = self._policy.start._replace(replaceable=left)
            self._start(one._replace(course=course, number=one.number + 1, discarded=None))
        else:
            self._end(one, outcome)
            on_end(one.ended(outcome.reply, outcome.warnings))

    def _find_error(self, future: Future[Any]) -> Exception | None:
        """Why a run has no reply. Raises what ends the whole job."""
        try:
            future.result()
        except PeerError, CancelledError:
            raise
        except Exception as reason:
            if isinstance(reason, StreamEndedError) and self._main.has_ended:
                raise
            return reason
        return None

    def _take_created(self) -> list[tuple[bytes, PathEntry]]:
        created, self.destination.unfinished = self.destination.unfinished, []
        return created

    def _end(self, one: _Try, settled: SettledRun) -> None:
        reply, created = settled.reply, self._created.pop(one.order, [])
        if reply.timed_out or reply.signal:
            self.on_unfinished(created, one.run)
        if self._plan.jobs == 1 and (reply.changes or reply.why_in_place or (one.prepared and one.prepared.in_place)):
            self._folder.refresh()
            self._settlement.destination.begin_next_round()
        if reply.device and one.prepared:
            self.devices[reply.device] += 1
            self.notices.count_run(one.run.number, one.prepared, reply)
            if one.prepared.restored:
                self._main.report(uncounted=-1, device=reply.device)
        for problem in filter(None, (reply.failure, *settled.warnings)):
            self._main.report(note=f"run {one.run.number}: {problem}")
        with self._room:
            self._halting.count(reply.status, self._plan.total or 1)
            del self._open[one.order]
            self._open_bytes -= self._sizes.pop(one.order, 0)
            heapq.heappush(self._free_slots, one.slot)
        if reply.failure:
            self._main.report_error(one.run.label, reply.failure)
            self._main.report(failed=self._halting.failed)

    def _renew_blobs(self) -> None:
        with self._room:
            waiting = [one.prepared for one in self._open.values() if one.prepared]
        for blob in {blob for prepared in waiting for blob in prepared.packed[1]}:
            self._streams.store.find(blob.hash)


def _read_reply(future: Future[Any]) -> RunReply:
    """Return the reply of an attempt that has ended, or an empty one if it has none."""
    try:
        return unpack(future.result(), RunReply)
    except Exception, CancelledError:
        return RunReply()


def _may_disturb(future: Future[Any], alone: _Try) -> bool:
    """Whether a reply changes files that a run which must be alone may be using."""
    changes = _read_reply(future).changes
    course = alone.course
    is_known = course.place is RunPlace.ALONE and course.contested and not course.was_in_view
    return any(path in changes for path in course.contested) if is_known else bool(changes)
