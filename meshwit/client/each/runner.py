"""Runs a command for each input.

A thread reads inputs and their files, and submits runs. The caller's thread applies each reply once, and retries.
"""

from __future__ import annotations

import contextlib
import heapq
import os
import queue
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import CancelledError, Future
from pathlib import Path
from typing import Any, Final, NamedTuple

from meshwit.client.each.halting import Halting
from meshwit.client.each.inputs import COMMAND_BYTES_MAX
from meshwit.client.each.run_streams import RunStreams
from meshwit.client.task_errors import StreamEndedError
from meshwit.model.activity_warnings import ActivityWarning
from meshwit.model.display_text import count_text
from meshwit.peer.control.api import PeerError
from meshwit.programs.caller_folder import NOT_APPLIED, CallerFolder, CommandOptions, PreparedRun
from meshwit.programs.messages import RunReply
from meshwit.programs.templates import Inputs, Template

AHEAD_PER_SLOT: Final = 64
"""Runs submitted ahead. Fewer leave slots idle between short runs; more read files long before they are needed."""
AHEAD_BYTES_MAX: Final = 500_000_000
"""With more unfinished input, each slot has only one run waiting."""
AHEAD_BORROWING: Final = 4096, 10 * AHEAD_BYTES_MAX
"""Both limits with lenders, whose runs stay unfinished until all submitted runs have been verified."""
POLL_S: Final = 0.1
RENEW_S: Final = 600.0
"""Interval for marking the blobs of waiting runs as used, which protects them from eviction."""


class RunInput(NamedTuple):
    """The input of one run; numbers start at 1."""

    number: int
    values: Sequence[str]
    stdin: bytes = b""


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
    """

    template: Template
    runs: Iterable[RunInput]
    total: int | None = None
    options: CommandOptions = CommandOptions()
    jobs: int = 0
    tries: int = 1


class _Try(NamedTuple):
    order: int
    run: RunInput
    slot: int
    attempt: int = 1
    command: str = ""
    prepared: PreparedRun | None = None
    at_home: bool = False


class Runner:
    """One job of runs in the current directory.

    Attributes:
        devices: the number of ended runs on each.
    """

    def __init__(self, plan: EachPlan, streams: RunStreams, halting: Halting) -> None:
        self._folder = CallerFolder(Path.cwd(), streams.store, dict(os.environ), local=streams.peer is None)
        self.devices: Counter[str] = Counter()
        self._in_place, self._why_in_place = 0, ""
        self._plan, self._streams, self._halting = plan, streams, halting
        self._main = streams.stream(at_home=plan.options.in_place)
        self._events: queue.SimpleQueue[tuple[_Try, Future[Any]] | BaseException | None] = queue.SimpleQueue()
        self._room = threading.Condition()
        self._open: dict[int, _Try] = {}
        self._sizes: dict[int, int] = {}
        self._free_slots: list[int] = []
        self._is_stopping = False

    def run(self, on_end: Callable[[EndedRun], None], is_interrupted: Callable[[], bool] = lambda: False) -> None:
        """Run until all have ended, the halt rule applies or the job is interrupted.

        Raises:
            PeerError, StreamEndedError: the peer is gone, the job was cancelled, or no device can run it.
            OSError, ValueError: the input cannot be read. Runs that have started end first.
        """
        self._main.report(total=self._plan.total or 0, note=f"runs in {Path.cwd()}")
        threading.Thread(target=self._feed, name="meshwit inputs", daemon=True).start()
        is_fed, input_error, renewed = False, None, time.monotonic()
        try:
            while not self._is_over(is_fed) and not is_interrupted():
                with contextlib.suppress(queue.Empty):
                    if isinstance(event := self._events.get(timeout=POLL_S), tuple):
                        self._settle(*event, on_end)
                    else:
                        is_fed, input_error = True, event
                if time.monotonic() - renewed > RENEW_S:
                    renewed = time.monotonic()
                    self._renew_blobs()
        finally:
            with self._room:
                self._is_stopping = True
                self._room.notify()
            self._streams.end(cancel=bool(self._open))
        if input_error:
            raise input_error

    def notes(self) -> list[str]:
        """What the user should know about how the runs saw the folder."""
        lines = list(self._streams.borrowed.lines())
        if self._in_place and (self._streams.borrows or not self._streams.is_alone):
            lines.append(f"{count_text(self._in_place, 'run')} ran in place on this device: {self._why_in_place}")
        if self._folder.unlisted:
            lines.append(
                f"the folder is large: runs saw {self._folder.unlisted:,} of its files only if they named them"
            )
        return lines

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
                    first = self._open[order] = _Try(order, run, slot)
                self._submit(first)
            self._events.put(None)
        except BaseException as reason:
            self._events.put(reason)

    def _has_room(self) -> bool:
        slots, count = self._main.slots, len(self._open)
        if count >= (self._plan.jobs or count + 1):
            return False
        if self._halting.when != "never" or self._plan.template.uses_slot:
            return count < slots  # a submitted run cannot be withdrawn
        runs_max, bytes_max = AHEAD_BORROWING if self._streams.borrows else (AHEAD_PER_SLOT * slots, AHEAD_BYTES_MAX)
        return count < 2 * slots or (count < runs_max and sum(self._sizes.values()) < bytes_max)

    def _submit(self, one: _Try) -> None:
        plan, run = self._plan, one.run
        future: Future[Any]
        try:
            one = one._replace(command=plan.template.command(Inputs(run.values, run.number, one.slot), os.path.lexists))
            if len(os.fsencode(one.command)) > COMMAND_BYTES_MAX:
                raise ValueError(f"the command is longer than {COMMAND_BYTES_MAX:,} bytes")
            if plan.jobs == 1:
                self._folder.refresh()
            is_last = one.attempt >= plan.tries
            prepared = self._folder.prepare(one.command, run.values, plan.options, run.stdin, is_last_try=is_last)
            with self._room:
                if self._is_stopping:
                    return
                one = self._open[one.order] = one._replace(prepared=prepared)
                self._sizes[one.order] = len(prepared.packed[0]) + sum(each.size for each in prepared.packed[1])
                future = self._streams.stream(at_home=prepared.in_place or one.at_home).submit(prepared.packed)
        except Exception as reason:
            future = Future()
            future.set_exception(reason)
        future.add_done_callback(lambda done: self._events.put((one, done)))

    def _settle(self, one: _Try, future: Future[Any], on_end: Callable[[EndedRun], None]) -> None:
        reply, warnings = self._reply(one, future)
        if self._streams.borrows and reply.error.startswith(NOT_APPLIED) and not one.at_home:
            self._submit(one._replace(at_home=True))  # the changes may be a lender's
            return
        if reply.failure and one.prepared and one.attempt < self._plan.tries and not self._halting.is_reached:
            self._main.report(note=f"run {one.run.number}: {reply.failure}; it is retried")
            self._submit(one._replace(attempt=one.attempt + 1))
            return
        if reply.device:
            self.devices[reply.device] += 1
            if one.prepared and one.prepared.why_in_place:
                self._in_place += 1
                self._why_in_place = self._why_in_place or f"run {one.run.number} {one.prepared.why_in_place}"
        for problem in filter(None, (reply.failure, *warnings)):
            self._main.report(note=f"run {one.run.number}: {problem}")
        with self._room:
            self._halting.count(reply.status, self._plan.total or 1)
            del self._open[one.order]
            self._sizes.pop(one.order, None)
            heapq.heappush(self._free_slots, one.slot)
            self._room.notify()
        if reply.failure:
            self._main.report(failed=self._halting.failed)
        on_end(EndedRun(one.order, Inputs(one.run.values, one.run.number, one.slot), one.command, reply, warnings))

    def _reply(self, one: _Try, future: Future[Any]) -> tuple[RunReply, list[ActivityWarning]]:
        try:
            packed = future.result()
        except (PeerError, CancelledError):
            raise
        except Exception as reason:
            if isinstance(reason, StreamEndedError) and self._main.has_ended:
                raise
            why = f"it {one.prepared.why_in_place}, but " if one.prepared and one.prepared.why_in_place else ""
            return RunReply(started=time.time()).failed(why + str(reason).partition("\n")[0]), []
        assert one.prepared is not None
        return self._folder.finish(one.prepared, packed, str(one.run.number))

    def _renew_blobs(self) -> None:
        with self._room:
            waiting = [each.prepared for each in self._open.values() if each.prepared]
        for blob in {blob for each in waiting for blob in each.packed[1]}:
            self._streams.store.find(blob.hash)
