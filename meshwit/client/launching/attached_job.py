"""A job whose runs each stand in for a local process.

The thread that waits for a run takes its attempts through the steps of `AttemptDriver`. This module adds the relay of
stdin, output and signals, and decides when a step of a build falls back to its local process.
"""

import contextlib
import itertools
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError
from functools import partial
from typing import Any, Final

import msgspec

from meshwit.client.each.attempt_driver import AttemptDriver
from meshwit.client.each.run_streams import FileMeans, RunStreams
from meshwit.client.launching.stream_relay import StreamRelay
from meshwit.client.streams import Stream
from meshwit.client.task_errors import StreamEndedError, TaskError
from meshwit.files.live_output import OutputChunk, OutputCursor
from meshwit.model.item_labels import describe_input
from meshwit.peer.control.api import PeerError
from meshwit.peer.protocol.items import ItemOutput, RunningQuery
from meshwit.peer.protocol.stream_needs import ItemLabel
from meshwit.programs.messages import RunReply, RunRequest, unpack
from meshwit.programs.run_preparation import CommandOptions, PreparedRun
from meshwit.programs.settlement import SettledRun
from meshwit.workspace.commits.recovery import recovery_after_kill
from meshwit.workspace.commits.rerun_placement import FIRST_COURSE, RunCourse

QUEUED_S: Final = 1.0
"""Other devices may be resting, or busy with other jobs. If lower, runs are withdrawn on their way there."""


class LocalFallbackError(Exception):
    """A command has had no effect, and its local process should run it. The message completes "it ..."."""


class AttachedJob:
    """Runs the commands of `exec`, or of a build, as one job. Thread-safe. Raises PeerError and ValueError.

    Args:
        is_build: its runs are steps of a build. They use only file views, fall back to their local process, and leave
            no files when they are interrupted, since make would take those for finished targets.

    Attributes:
        main: the stream under which the job is listed.
        devices: the number of ended runs on each.
        settlement: ends their attempts.
    """

    def __init__(self, streams: RunStreams, options: CommandOptions, *, is_build: bool = False) -> None:
        self.devices: Counter[str] = Counter()
        self._streams, self._options, self._is_build = streams, options, is_build
        self._folder = streams.folder
        self.main = streams.stream(means=FileMeans.VIEW if is_build else None)
        self._driver = AttemptDriver(streams, allows_repeats=options.allows_repeats, allows_copies=not is_build)
        self.settlement, self._policy = self._driver.settlement, self._driver.policy
        self.settlement.trusts_view_failures = True
        if not is_build:  # its local processes change the folder meanwhile
            self._driver.supervise(is_only_run=True)
        self._lock, self._numbers = threading.Lock(), itertools.count(1)
        self._unfinished: set[int] = set()
        self._failed, self._has_started = 0, False
        self._recovery: contextlib.ExitStack | None = None

    def run(
        self,
        command: str,
        relay: StreamRelay,
        *,
        title: str,
        is_idle_here: Callable[[], bool] | None = None,
        on_reply: Callable[[RunReply], object] = lambda _: None,
    ) -> int:
        """Run a shell command until an attempt counts, and apply its changes. Returns the status of `relay.finish`.

        Args:
            is_idle_here: if given, it is for another device, and falls back if it waits there while this is true.
            on_reply: is called as soon as an attempt has ended.

        Raises:
            LocalFallbackError: only in a build.
            PeerError, StreamEndedError: the peer is gone, the job was cancelled, or no device can run it.
            OSError, ValueError: its files or streams cannot be used.
        """
        label = ItemLabel(1, next(self._numbers), describe_input(title))
        outcome: RunCourse | SettledRun = FIRST_COURSE
        while isinstance(outcome, RunCourse):
            if relay.is_interrupted:
                return relay.invocation.signal_status
            prepared = self._prepare(command, relay, outcome)._replace(title=label.text)
            self._driver.supervisor.expect(prepared)
            stream = self._driver.choose_stream(prepared, away=is_idle_here is not None)
            with self._explaining_errors(relay, outcome):
                packed = prepared.restored or self._await_attempt(prepared, stream, label, relay, is_idle_here)
            if packed is None or (self._is_build and relay.is_interrupted):
                return relay.invocation.signal_status
            on_reply(reply := unpack(packed, RunReply))
            if prepared.restored:
                stream.report(uncounted=-1, device=reply.device)
            elif relay.has_influenced:
                prepared = prepared._replace(wants_cache=False)
            try:
                self._check_reply(reply, relay)
                outcome = self._settle(prepared, packed, reply, label.number)
                if not reply.has_connected:
                    self._check_outcome(outcome, relay)
            except LocalFallbackError as cause:
                stream.report(
                    uncounted=1, device=reply.device, note=f"run {label.number} {cause}; it is repeated in place"
                )
                raise
            if isinstance(outcome, RunCourse) and relay.is_interrupted and not self._is_build:
                self.settlement.keep_leftovers(packed)  # such as a checkpoint
            elif isinstance(outcome, RunCourse):
                stream.report(
                    uncounted=1, device=reply.device, note=f"run {label.number} {outcome.cause}; it is repeated"
                )
        self._count(label, outcome.reply)
        status = relay.finish(outcome.reply, self._streams.store)
        for warning in outcome.warnings:
            relay.invocation.warn(str(warning))
        return status

    def fail(self, error: str) -> None:
        """Count a failure outside the job's runs, unless one of them has failed."""
        with self._lock:
            if not self._failed:
                self.main.report(uncounted=-1)
                self._count_failure(ItemLabel(1, next(self._numbers), describe_input(self._streams.name)), error)

    def close(self) -> None:
        """End the job, and kill what still runs."""
        self._driver.supervisor.refuse_runs()
        self._streams.end(cancel=bool(self._unfinished))
        self._driver.supervisor.close()
        if self._unfinished and not self._is_build and self._has_started:
            self._driver.collect_leftovers()
        with self._lock:  # a run may be applying its changes
            if self._recovery is not None:
                self._recovery.close()

    def _prepare(self, command: str, relay: StreamRelay, course: RunCourse) -> PreparedRun:
        self._folder.refresh()  # local processes may have changed any file
        options = self._options._replace(pipes_stdin=not relay.stdin.is_file)
        prepared = self._driver.prepare(command, (), options, relay.stdin.whole or b"", course)
        if not prepared.has_view:
            self._fall_back(relay, "names a snap or a path of this device")
        request = msgspec.structs.replace(unpack(prepared.packed, RunRequest), attachment=relay.attach())
        prepared = prepared._replace(packed=(msgspec.msgpack.encode(request), prepared.packed[1]))
        if not prepared.wants_cache or relay.stdin.has_streamed or relay.stdin.has_pending:
            return prepared._replace(wants_cache=False)
        return self._driver.look_up(prepared)

    def _await_attempt(
        self,
        prepared: PreparedRun,
        stream: Stream,
        label: ItemLabel,
        relay: StreamRelay,
        is_idle_here: Callable[[], bool] | None,
    ) -> Any:
        """The packed reply; None if a signal has ended the wait."""
        self._unfinished.add(label.number)
        future = stream.submit_many([prepared.packed], labels=[label])[0]
        due, is_withdrawn = time.monotonic() + QUEUED_S, False

        def check_queue() -> None:
            nonlocal due, is_withdrawn
            if is_idle_here and time.monotonic() > due and is_idle_here():
                is_withdrawn |= self._withdraw(label.number, if_stalled=not relay.has_effects)
                due = time.monotonic() + QUEUED_S

        if not relay.follow(future, partial(self._read_running, label.number), check_queue):
            self._withdraw(label.number)
            return None
        if not self.main.has_ended:
            self._unfinished.discard(label.number)
            if is_withdrawn and future.exception():
                self._fall_back(relay, "waited for another device while this one was idle")
        return future.result()

    def _withdraw(self, number: int, *, if_stalled: bool = False) -> bool:
        """Fail a run that has not started, or with `if_stalled` one that waits for files. Returns whether it did."""
        peer, route = self._streams.peer, f"jobs/{self._streams.job}"
        with contextlib.suppress(PeerError):
            item = peer.call(f"{route}/item-output", ItemOutput, {"number": number}).item if peer else None
            if peer and item and (item.state == "waiting" or (if_stalled and item.stalled)):
                peer.call(f"{route}/steer-item", object, {"action": "skip", "number": number})
                return True
        return False

    def _read_running(self, number: int, cursor: OutputCursor) -> OutputChunk | None:
        self._has_started |= bool(cursor.attempt)
        with contextlib.suppress(PeerError):
            return self._streams.read_running(RunningQuery({number: cursor}, only=number)).get(number)
        return None

    @contextlib.contextmanager
    def _explaining_errors(self, relay: StreamRelay, course: RunCourse) -> Iterator[None]:
        try:
            yield
        except PeerError, OSError, LocalFallbackError:
            raise
        except (Exception, CancelledError) as error:
            reason = str(error).partition("\n")[0] or "the job was cancelled"
            if not (self.main.has_ended or (isinstance(error, TaskError) and error.has_connected)):
                self._fall_back(relay, f"could not start ({reason})")
            raise StreamEndedError(f"it {course.cause}, but {reason}" if course.cause else reason) from None

    def _settle(self, prepared: PreparedRun, packed: Any, reply: RunReply, number: int) -> SettledRun | RunCourse:
        with self._lock:
            if reply.changes and self._recovery is None:
                self._recovery = contextlib.ExitStack()
                self._recovery.enter_context(recovery_after_kill(self._folder.folder))
            self.settlement.destination.begin_next_round()
            return self._driver.settle(prepared, packed, number)

    def _check_reply(self, reply: RunReply, relay: StreamRelay) -> None:
        if reply.has_connected or reply.observations is None or reply.observations.fault:  # it counts, or is discarded
            return
        if reply.left_processes:
            self._fall_back(relay, "left processes running")
        if reply.failure and self._policy.has_home:
            self._fall_back(relay, f"failed on {reply.device}")

    def _check_outcome(self, outcome: SettledRun | RunCourse, relay: StreamRelay) -> None:
        if isinstance(outcome, RunCourse) and self._policy.has_home:
            self._fall_back(relay, outcome.cause)
        elif isinstance(outcome, SettledRun) and not outcome.is_applied:
            self._fall_back(relay, f"had no valid attempt ({outcome.reply.error})")

    def _fall_back(self, relay: StreamRelay, cause: str) -> None:
        if self._is_build and not relay.has_effects:
            raise LocalFallbackError(cause)

    def _count(self, label: ItemLabel, reply: RunReply) -> None:
        with self._lock:
            self.devices[reply.device] += 1
            if reply.failure:
                self._count_failure(label, reply.failure)

    def _count_failure(self, label: ItemLabel, error: str) -> None:
        self._failed += 1
        self.main.report_error(label, error)
        self.main.report(failed=self._failed)
