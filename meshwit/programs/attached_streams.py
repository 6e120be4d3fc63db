"""The worker's side of a run whose caller supplies its stdin and signals while it runs; see `files.program_control`.

The program writes to pipes, so a slow reader holds it back, and opening `/dev/stderr` truncates nothing.
Each pipe has a thread, because Windows cannot poll them.
"""

import contextlib
import os
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import IO, Final

import msgspec

from meshwit.files.program_control import ProgramControl, ProgramProgress, locate_files, read_control
from meshwit.programs.input_pipe import InputPipe
from meshwit.programs.messages import RunAttachment
from meshwit.system import SYSTEM
from meshwit.system.standard_streams import PIPE_BYTES, send_signal

CONTROL_POLL_S_MIN, CONTROL_POLL_S_MAX = 0.02, 0.1
"""The pause grows while the caller sends nothing new, since each slot of a build waits like this."""
DRAIN_S: Final = 3.0
"""A daemon that has left the program's group may keep its pipes open."""


class AttachedStreams:
    """Stands between a program and its files, until `close`. `pipe` feeds the first of them. Raises OSError.

    Attributes:
        streams: for the program.
        pid: the program's, once it has started.
        signal_count: how many of the caller's signals it has received.
        stdin_used: the bytes that it has read.
        error: why its output is incomplete.
    """

    def __init__(
        self, terms: RunAttachment, private: Path, files: Sequence[IO[bytes]], *, pipe: InputPipe | None, in_copy: bool
    ) -> None:
        self.pid = self.signal_count = self.stdin_used = 0
        self.error: OSError | None = None
        self._terms, self._in_copy = terms, in_copy
        self._messages, self._progress = locate_files(private, terms.key)
        self._changed, self._ended = threading.Condition(), threading.Event()
        self._output_bytes, self._output_bytes_max = 0, terms.output_bytes_max
        self._pipe = pipe
        self._outputs, self._unread = files[1:], list[IO[bytes]]()
        self._received = 0
        self._threads: list[threading.Thread] = []
        self._messages.write_bytes(b"")
        self._publish(0)
        stderr = self._open_output(files[2])
        self.streams = [files[0], stderr if terms.merges_output else self._open_output(files[1]), stderr]
        self._follower = self._start(self._follow)

    def close(self) -> None:
        """Call it when the program has ended."""
        with self._changed:
            self._ended.set()
            self._changed.notify_all()
        self._follower.join()
        self.stdin_used = self._count_used()
        for stream in self.streams:
            stream.close()
        for thread in self._threads:
            thread.join(DRAIN_S)
        for file in (self._messages, self._progress):
            with contextlib.suppress(OSError):
                file.unlink()

    def _start(self, work: Callable[..., None], *arguments: object) -> threading.Thread:
        self._threads.append(threading.Thread(target=work, args=arguments, name="meshwit-attached", daemon=True))
        self._threads[-1].start()
        return self._threads[-1]

    def _open_output(self, file: IO[bytes]) -> IO[bytes]:
        source, target = os.pipe()
        self._start(self._drain, source, file)
        return open(target, "wb", buffering=0)

    def _drain(self, source: int, file: IO[bytes]) -> None:
        with contextlib.suppress(ValueError), open(source, "rb", buffering=0) as pipe:
            try:
                while (data := pipe.read(PIPE_BYTES)) and file not in self._unread:
                    with self._changed:
                        self._changed.wait_for(self._may_print)
                        self._output_bytes += len(data)
                    while data:
                        data = data[file.write(data) :]
            except OSError as error:
                self.error = error

    def _may_print(self) -> bool:
        return self._ended.is_set() or self._output_bytes_max is None or self._output_bytes < self._output_bytes_max

    def _follow(self) -> None:
        with self._messages.open("rb", buffering=0) as messages:
            pause_s, latest = CONTROL_POLL_S_MIN, None
            while not self._ended.wait(pause_s):
                pause_s = min(1.2 * pause_s, CONTROL_POLL_S_MAX)
                while self.pid and (control := read_control(messages)):
                    pause_s, latest = pause_s if control == latest else CONTROL_POLL_S_MIN, control
                    self._apply(control)
                if self._terms.streams_input and (used := self._count_used()) > self.stdin_used:
                    pause_s = CONTROL_POLL_S_MIN
                    with contextlib.suppress(OSError):  # Windows cannot replace it while the peer reads it
                        self._publish(used)

    def _apply(self, control: ProgramControl) -> None:
        if self._pipe and control.offset <= self._received:
            new = control.stdin[self._received - control.offset :]
            self._received += len(new)
            self._pipe.send(new, is_last=control.is_last)
        for name in control.signals[self.signal_count :]:
            self.signal_count += 1
            if not send_signal(self.pid, name):
                SYSTEM.end_group(self.pid, force=True)
        with self._changed:
            self._unread = [file for place, file in enumerate(self._outputs) if place in control.closed]
            self._output_bytes_max = control.output_bytes_max
            self._changed.notify_all()

    def _count_used(self) -> int:
        stdin = self.streams[0]
        if self._pipe is None:
            return stdin.tell() if stdin.seekable() else 0
        return max(self.stdin_used, self._pipe.count_used())

    def _publish(self, used: int) -> None:
        spare = self._progress.with_suffix(".new")
        spare.write_bytes(msgspec.msgpack.encode(ProgramProgress(used, self._in_copy)))
        spare.replace(self._progress)
        self.stdin_used = used
