"""Runs the steps of one build: in file views on the mesh, or by their own launchers."""

import contextlib
import os
import time
from collections import Counter

from meshwit.bench.cores import usable_cores
from meshwit.client.builds.recipes import SLOT_VARIABLE, BuildStep, ProcessSetting, StepKind, write_command
from meshwit.client.builds.step_slots import StepClaim, StepSlots
from meshwit.client.each.inputs import COMMAND_BYTES_MAX
from meshwit.client.each.run_streams import FileMeans, RunStreams
from meshwit.client.launching.attached_job import AttachedJob, LocalFallbackError
from meshwit.client.launching.command_input import CommandInput
from meshwit.client.launching.invocation import LaunchedInvocation
from meshwit.client.launching.stream_relay import StreamRelay
from meshwit.model.display_text import count_text
from meshwit.programs.run_preparation import CommandOptions
from meshwit.reporting.closing_line import JobTime, format_closing
from meshwit.system import SYSTEM
from meshwit.workspace.attempt_log import AttemptLog


class ViewBuild:
    """One job. Thread-safe. Raises PeerError and ValueError.

    Attributes:
        slots: of all devices together, at the start.
    """

    def __init__(self, streams: RunStreams, options: CommandOptions) -> None:
        self._began = time.monotonic()
        self._fallbacks: list[str] = []
        """For each step that came back from the mesh, the cause; it completes "it ..."."""
        self._streams, self._job = streams, AttachedJob(streams, options, is_build=True)
        self._prefers_launchers = streams.has_home and not options.cache
        self._setting = ProcessSetting(str(streams.folder.folder), SYSTEM.umask(), streams.variables)
        members = streams.peer.peers() if streams.peer else []
        here = max(1, next((member.slots for member in members if member.me), usable_cores()))
        self._slots = StepSlots(here, self._count_away)
        self.slots = max(self._job.main.slots, here + self._count_away() if self._prefers_launchers else 1)
        self._holders: dict[str, StepClaim] = {}
        self._local: list[StepKind] = []

    def run(self, step: BuildStep, invocation: LaunchedInvocation, stdin: int) -> None:
        """Run a step, and answer its launcher. Raises as `AttachedJob.run`."""
        if self._job.main.has_ended:
            self._job.main.submit(None).result()  # raises why it has ended
        if parent := self._holders.get(invocation.variables.get(SLOT_VARIABLE, "")):
            self._slots.release(parent)
        if step.kind is StepKind.IMMEDIATE:
            self._local.append(step.kind)
            invocation.become(step.arguments, invocation.variables)
            return
        with contextlib.closing(CommandInput(stdin, invocation.pid)) as source:
            has_input = source.whole != b""  # make gives its stdin to one recipe at a time, which may ask a question
            relay = StreamRelay(invocation, source, is_live=has_input)
            may_leave = step.kind is StepKind.PORTABLE and not (has_input and self._prefers_launchers)
            try:
                if may_leave and not self._prefers_launchers:
                    invocation.exit(self._job.run(self._write(step, invocation), relay, title=step.title))
                else:
                    self._run_in_slot(step, invocation, relay, may_leave=may_leave)
            except LocalFallbackError as cause:
                self._fallbacks.append(str(cause))
                self._run_in_slot(step, invocation, relay, may_leave=False)

    def summarize(self, noun: str) -> str:
        """Return the closing line; empty if all steps were trivial."""
        trivial = self._local.count(StepKind.IMMEDIATE)
        devices = self._job.devices + Counter({self._streams.home or "this device": len(self._local) - trivial})
        spent = JobTime(time.monotonic() - self._began)
        return format_closing(count_text(devices.total(), noun), spent, devices=devices) if devices else ""

    def list_warnings(self, noun: str) -> list[str]:
        """Return the lines that go before the closing line."""
        return self._job.settlement.waste.list_warnings(noun)

    def fail(self, error: str) -> None:
        """Record that the build tool has failed. Steps that ran in their launchers report no status."""
        self._job.fail(error)

    def end(self, noun: str) -> None:
        """End the job, with all details in its log and for `meshwit explain`."""
        settlement, count = self._job.settlement, len(self._fallbacks)
        details = [f"{count:,} came back to this device; the first {self._fallbacks[0]}"] if count else []
        AttemptLog(settlement.destination.job).add_notes(details)
        for line in filter(None, (self.summarize(noun), *details, *settlement.waste.summarize(noun))):
            self._job.main.report(note=line)
        self._job.close()

    def _run_in_slot(
        self, step: BuildStep, invocation: LaunchedInvocation, relay: StreamRelay, *, may_leave: bool
    ) -> None:
        claim, name = StepClaim(step.programs, may_leave), str(invocation.pid)
        try:
            self._slots.acquire(claim, lambda: bool(invocation.signals))
            if invocation.signals:
                invocation.exit(invocation.signal_status)
            elif claim.is_away:
                status = self._job.run(
                    self._write(step, invocation),
                    relay,
                    title=step.title,
                    is_idle_here=lambda: self._slots.is_idle_here,
                    on_reply=lambda reply: self._slots.release(claim, reply.seconds),
                )
                invocation.exit(status)
            else:
                self._holders[name] = claim
                self._local.append(step.kind)
                invocation.become(step.arguments, invocation.variables | {SLOT_VARIABLE: name}, waits=True)
        finally:
            self._holders.pop(name, None)
            self._slots.release(claim)

    def _write(self, step: BuildStep, invocation: LaunchedInvocation) -> str:
        setting = ProcessSetting(invocation.folder, invocation.umask, step.variables)
        command = write_command(step.arguments, setting, self._setting)
        if len(os.fsencode(command)) > COMMAND_BYTES_MAX or "=" in step.arguments[0]:
            raise LocalFallbackError("does not fit into one command")
        return command

    def _count_away(self) -> int:
        if not self._prefers_launchers or self._streams.is_alone or self._job.main.has_ended:
            return 0
        stream = self._streams.stream(away=True, means=FileMeans.VIEW)
        return 0 if stream.has_ended else stream.slots
