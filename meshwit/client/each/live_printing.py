"""Prints the output of runs while they run, for `-u` and `--linebuffer`.

What was printed cannot be taken back, but an attempt can be discarded. So each later attempt, and finally the result,
is compared with what was printed, and only what goes beyond that is added. If the result does not start with what was
printed, it is printed in full, and the job fails.
"""

import contextlib
import hashlib
import io
import os
import sys
import threading
from collections.abc import Callable, Mapping
from functools import partial
from typing import IO, Final

from meshwit.blob import BlobSource
from meshwit.client.each.printing import RunPrinter, describe, print_message
from meshwit.client.each.runner import EndedRun
from meshwit.client.executor.progress_line import hide_progress
from meshwit.files.live_output import CHUNK_BYTES, STREAM_NAMES, OutputChunk, OutputCursor
from meshwit.peer.control.api import PeerError
from meshwit.peer.protocol.items import RunningQuery
from meshwit.programs.templates import Template
from meshwit.workspace.entries import open_content

POLL_S: Final = 0.2


class PrintedStream:
    """The stdout or stderr of one run, over all its attempts. `write` gets what is to be printed."""

    def __init__(self, write: Callable[[bytes], None], *, by_line: bool) -> None:
        self._write, self._by_line = write, by_line
        self._printed, self._printed_bytes = hashlib.sha256(), 0
        self.restart()

    def restart(self) -> None:
        """Expect the output of another attempt, from its start."""
        self._repeated, self._repeated_bytes = hashlib.sha256(), 0
        self._held = bytearray()

    def feed(self, data: bytes) -> None:
        """Take further output of the attempt."""
        known = data[: self._printed_bytes - self._repeated_bytes]
        self._repeated.update(known)
        self._repeated_bytes += len(known)
        if self._agrees and (new := data[len(known) :]):
            self._held += new
            if end := max(new.rfind(b"\n"), new.rfind(b"\r")) + 1 if self._by_line else len(new):
                self._print(len(self._held) - len(new) + end)

    def finish(self, result: IO[bytes]) -> bool:
        """Print the rest of the final output. Prints nothing and returns False if it contradicts what was printed."""
        self.restart()
        for data in iter(partial(result.read, 1 << 20), b""):
            self.feed(data)
        if self._held:
            self._print(len(self._held))
        return self._agrees

    @property
    def _agrees(self) -> bool:
        return self._repeated.digest() == self._printed.digest()

    def _print(self, size: int) -> None:
        data = bytes(self._held[:size])
        del self._held[:size]
        self._write(data)
        self._printed.update(data)
        self._printed_bytes = self._repeated_bytes = self._printed_bytes + size
        self._repeated = self._printed.copy()


class _LiveRun:
    def __init__(self, order: int, tag: bytes, command: bytes, *, by_line: bool) -> None:
        self.order, self.tag, self._command = order, tag, command
        self.cursor = OutputCursor()
        self.streams = [PrintedStream(partial(self._write, name), by_line=by_line) for name in STREAM_NAMES]

    def print_command(self) -> None:
        command, self._command = self._command, b""
        if command:
            self._write("stdout", command)

    def _write(self, name: str, data: bytes) -> None:
        self.print_command()
        target = getattr(sys, name).buffer
        with hide_progress():
            target.write(b"".join(self.tag + line for line in io.BytesIO(data)) if self.tag else data)
            target.flush()


class LivePrinter(RunPrinter):
    """Prints the output of runs as it arrives, and the rest when they end.

    With `keep_order`, only the run whose turn it is prints while it runs. Thread-safe.
    """

    def __init__(
        self, store: BlobSource, *, keep_order: bool, tag: Template | None, commands: bool, by_line: bool
    ) -> None:
        super().__init__(store, keep_order=keep_order, tag=tag, commands=commands, outputs=True)
        self._by_line = by_line or tag is not None
        self._lock, self._closed = threading.Lock(), threading.Event()
        self._runs: dict[int, _LiveRun] = {}

    def watch(self, read: Callable[[RunningQuery], Mapping[int, OutputChunk]]) -> None:
        """Print what `read` returns, until `close`."""
        threading.Thread(target=self._poll, args=(read,), name="meshwit output", daemon=True).start()

    def start(self, run: EndedRun) -> None:
        """Expect output of a run that was submitted."""
        with self._lock:
            self._runs[run.inputs.number] = self._take(run)

    def retry(self, run: EndedRun) -> None:
        """Print a failed try in full, as GNU parallel does. The next one starts afresh."""
        with self._lock:
            if not self._keep_order or run.order == self._next:
                self._print_output(run)

    def add(self, run: EndedRun) -> None:
        """As for any printer."""
        with self._lock:
            super().add(run)

    def close(self) -> None:
        """As for any printer."""
        with self._lock:
            self._closed.set()
            super().close()

    def _take(self, run: EndedRun) -> _LiveRun:
        command = os.fsencode(run.command) + b"\n" if self._commands else b""
        return self._runs.pop(run.inputs.number, None) or _LiveRun(
            run.order, self._tag_of(run), command, by_line=self._by_line
        )

    def _print_output(self, run: EndedRun) -> None:
        live = self._take(run)
        live.print_command()
        for name, stream in zip(STREAM_NAMES, live.streams, strict=True):
            with open_content(content := getattr(run.reply, name), self._store) as result:
                if stream.finish(result) or (run.reply.error and not content):  # such as a run that was skipped
                    continue
            print_message(f"{describe(run)}: its {name} so far came from a discarded attempt; the valid {name} follows")
            self.misprinted += [run.inputs.number] if name == "stdout" else []
            self._copy(content, live.tag, getattr(sys, name).buffer)

    def _poll(self, read: Callable[[RunningQuery], Mapping[int, OutputChunk]]) -> None:
        has_more = False
        while not self._closed.wait(0 if has_more else POLL_S):
            has_more = False
            try:
                with contextlib.suppress(PeerError):  # the output then comes with the result
                    has_more = self._print_news(read)
            except OSError as error:
                self.error = error
                return

    def _print_news(self, read: Callable[[RunningQuery], Mapping[int, OutputChunk]]) -> bool:
        with self._lock:
            runs = {key: run for key, run in self._runs.items() if not self._keep_order or run.order == self._next}
        if not runs:
            return False
        cursors = {number: run.cursor for number, run in runs.items() if run.cursor.attempt}
        chunks = read(RunningQuery(cursors, only=min(runs) if self._keep_order else None))
        has_more = False
        with self._lock:
            for number, chunk in () if self._closed.is_set() else chunks.items():
                if chunk.is_program and (run := runs.get(number)) and run is self._runs.get(number):
                    for stream, data in zip(run.streams, (chunk.stdout, chunk.stderr), strict=True):
                        if chunk.cursor.attempt != run.cursor.attempt:
                            stream.restart()
                        stream.feed(data)
                        has_more |= len(data) > CHUNK_BYTES // 2
                    run.cursor = chunk.cursor
        return has_more
