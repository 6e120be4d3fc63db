"""Connects a local process to the attempts of its command: stdin and signals go there, and output comes back."""

import contextlib
import os
import queue
import secrets
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from meshwit.blob import BlobSource
from meshwit.client.errors import ExitCode
from meshwit.client.launching.command_input import CommandInput
from meshwit.client.launching.command_output import CommandOutput
from meshwit.client.launching.invocation import Invocation
from meshwit.client.launching.shell_pipelines import is_piped_to_exec
from meshwit.files.live_output import OutputChunk, OutputCursor
from meshwit.files.program_control import ProgramControl, ProgramProgress
from meshwit.programs.messages import RunAttachment, RunReply
from meshwit.workspace.entries import open_content

POLL_S_MIN, POLL_S_MAX = 0.03, 0.2
WINDOW_BYTES: Final = 4 * 10**6
"""How far stdin may be ahead of the program, and the program ahead of its reader. Less limits the throughput."""
LOST_S: Final = 15.0
"""After a signal, a program that no longer answers has this long to return its files."""
TIMED_OUT: Final = 124


class StreamRelay:
    """Relays the stdin, output and signals of one command, across all its attempts. Methods raise OSError.

    Args:
        is_live: print before the attempt is known to count.
    """

    def __init__(self, invocation: Invocation, stdin: CommandInput, *, is_live: bool) -> None:
        self.invocation, self.stdin, self._is_live = invocation, stdin, is_live
        out, err = map(os.fstat, invocation.streams[1:])
        self._is_merged = bool(out.st_ino) and os.path.samestat(out, err)
        self._outputs = [CommandOutput(descriptor, self._handle_stall) for descriptor in invocation.streams[1:]]
        self._key, self._spent_signals, self._is_misprinted = "", 0, False
        self._feeds_exec: bool | None = None
        self._future: Future[Any] | None = None
        self._ask: Callable[[OutputCursor], OutputChunk | None] = lambda _: None
        self._restart("")

    @property
    def has_effects(self) -> bool:
        """Whether the local process could no longer run the command itself."""
        return self.stdin.is_consumed or any(output.written for output in self._outputs)

    @property
    def has_influenced(self) -> bool:
        """Whether the result may depend on streamed input, a signal or a closed output."""
        is_cut_off = any(output.is_broken for output in self._outputs)
        return self.stdin.has_streamed or bool(self.invocation.signals) or is_cut_off

    @property
    def is_interrupted(self) -> bool:
        """Whether a signal has asked the command to end."""
        return any(not name.startswith("SIGUSR") for name in self.invocation.signals)

    def attach(self) -> RunAttachment:
        """The terms of the next attempt."""
        if self._key:  # a program that has only just started would not survive them
            self._spent_signals = sum(name.startswith("SIGUSR") for name in self.invocation.signals)
        self._key = secrets.token_hex(16)
        self._restart("")
        return RunAttachment(
            self._key,
            streams_input=self.stdin.whole is None,
            merges_output=self._is_merged,
            output_bytes_max=WINDOW_BYTES if self._is_live else None,
        )

    def follow(
        self, future: Future[Any], ask: Callable[[OutputCursor], OutputChunk | None], on_tick: Callable[[], None]
    ) -> bool:
        """Relay until an attempt has ended. False if it was interrupted, and is not running anywhere."""
        self._future, self._ask = future, ask
        future.add_done_callback(self.invocation.wakeups.put)
        delay_s, answered_at = 2 * POLL_S_MIN, time.monotonic()
        while True:
            with contextlib.suppress(queue.Empty):
                self.invocation.wakeups.get(timeout=delay_s)
            if future.done():
                return True
            delay_s = min(POLL_S_MAX, max(POLL_S_MIN, 1.5 * delay_s))
            on_tick()
            if not (self._is_live or self.stdin.whole is None or self.invocation.signals):
                continue
            before = self._cursor, self._sent
            if self._exchange():
                answered_at = time.monotonic()
            elif self.is_interrupted and (not self._cursor.attempt or time.monotonic() - answered_at > LOST_S):
                return future.done()
            if before != (self._cursor, self._sent):
                delay_s = 0.0

    def finish(self, reply: RunReply, store: BlobSource) -> int:
        """Print the rest of the final output. Returns the exit status, which is negative for a signal."""
        self.stdin.consume(reply.stdin_used)
        for output, content in zip(self._outputs, (reply.stdout, reply.stderr), strict=True):
            if content or not reply.error:
                with open_content(content, store) as result:
                    output.finish(result, partial(self._report_contradiction, output))
        if reply.error:
            self.invocation.warn(reply.error)
            return TIMED_OUT if reply.timed_out else ExitCode.EACH_ERROR
        if self._is_misprinted:
            self.invocation.warn("stdout has the output of two attempts, but the files are right; --group avoids that")
            return ExitCode.EACH_ERROR
        if self.is_interrupted and not reply.status and any(output.is_broken for output in self._outputs):
            return self.invocation.signal_status
        return reply.exit_code or -reply.signal

    def _restart(self, attempt: str) -> None:
        self._cursor, self._progress, self._sent = OutputCursor(attempt), ProgramProgress(), 0
        for output in self._outputs:
            output.stream.restart()

    def _send(self) -> OutputChunk | None:
        """One round trip. None if the program is not running."""
        control, used = self._describe_control(), self._progress.stdin_used
        if self._cursor.attempt and self.stdin.whole is None and self._sent < used + WINDOW_BYTES:
            data, is_last = self.stdin.read(self._sent, used)
            control = replace(control, stdin=data, is_last=is_last)
        chunk = self._ask(replace(self._cursor, control=control))
        if chunk is None or chunk.progress is None:
            return None
        if chunk.cursor.attempt == self._cursor.attempt:
            self._sent, self._progress = self._sent + len(control.stdin), chunk.progress
        return chunk

    def _exchange(self) -> bool:
        """Also print the answer. False if there is none."""
        if (chunk := self._send()) is None or chunk.progress is None:
            return False
        if chunk.cursor.attempt != self._cursor.attempt:
            self._restart(chunk.cursor.attempt)
        self._progress, offsets = chunk.progress, list(self._cursor.offsets)
        for place, (output, data) in enumerate(zip(self._outputs, (chunk.stdout, chunk.stderr), strict=True)):
            if self._prints_early(output):
                output.stream.feed(data)
                offsets[place] = chunk.cursor.offsets[place]
        self._cursor = replace(self._cursor, offsets=tuple(offsets))
        return True

    def _describe_control(self) -> ProgramControl:
        is_paced = not self._feeds_exec and all(map(self._prints_early, self._outputs))
        return ProgramControl(
            self._key,
            self._sent,
            signals=tuple(self.invocation.signals[self._spent_signals :]),
            output_bytes_max=sum(self._cursor.offsets) + WINDOW_BYTES if is_paced else None,
            closed=tuple(place for place, output in enumerate(self._outputs) if output.is_broken),
        )

    def _is_data(self, output: CommandOutput) -> bool:
        return not output.is_terminal and (self._is_merged or output is self._outputs[0])

    def _prints_early(self, output: CommandOutput) -> bool:
        """Only at its end does an attempt in a copy show whether it has missed a file."""
        is_unreliable = self._progress.in_partial_copy and not self.stdin.is_dialogue
        return self._is_live and not (is_unreliable and self._is_data(output))

    def _handle_stall(self) -> bool:
        """Keep stdin and signals flowing while the output is blocked. True if the rest of it is not wanted."""
        if self._future is None or self._future.done():
            return self.is_interrupted
        if self._feeds_exec is None:
            self._feeds_exec = is_piped_to_exec(self.invocation.pid, upstream=False)
        sent = -1
        while sent < self._sent:
            sent = self._sent
            self._send()
        return False

    def _report_contradiction(self, output: CommandOutput) -> None:
        self._is_misprinted |= self._is_data(output)
        self.invocation.warn("the output so far came from a discarded attempt; the valid output follows")
