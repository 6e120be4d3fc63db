"""A long-running program that serves requests one at a time.

The program runs a script of ours, which reads one JSON request per line from stdin. Responses go to stdout as JSON
text sequences (RFC 7464): one line each, prefixed with the RS control character. All other lines are the program's
own output.

It exits with the calling process: the script stops at end of input, and a worker process takes its children with it.
The task's time and memory limits cover all child processes.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from typing import Any, Final

from meshwit.files.live_output import announce_output, make_output_folder
from meshwit.system import SYSTEM

MARK: Final = b"\x1e"
_STDERR_BYTES: Final = 2_000
_END_S: Final = 5.0


class ProgramEndedError(RuntimeError):
    """A program exited before responding."""


class OpenProgram:
    """A started program.

    Args:
        command: the program with its arguments.
        name: for messages.
        environment: None for that of this process.

    Raises:
        ProgramEndedError: it cannot be started.
    """

    def __init__(self, command: Sequence[str], name: str, environment: Mapping[str, str] | None = None) -> None:
        self.name = name
        self._folder = make_output_folder()
        (self._folder / "stderr").touch()
        self._printed = (self._folder / "stdout").open("w+b", buffering=0)
        SYSTEM.set_append(self._printed.fileno())
        try:
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._printed, env=environment
            )
        except OSError as reason:
            self._remove_output()
            raise ProgramEndedError(f"{name} failed to start: {command[0]}: {reason.strerror or reason}") from None

    def ask(self, question: object, timeout_s: float | None = None) -> Any:
        """Send a request and return the response. Raises ProgramEndedError if the program exits first or is stopped
        by the timeout."""
        with contextlib.suppress(OSError):
            self._printed.truncate(0)
        alarm = None if timeout_s is None else threading.Timer(timeout_s, self._process.kill)
        if alarm is not None:
            alarm.start()
        try:
            with announce_output(self._folder, None):
                return self._exchange(question)
        finally:
            if alarm is not None:
                alarm.cancel()

    def close(self) -> None:
        """Stop the program, giving it `_END_S` seconds to exit."""
        assert self._process.stdin is not None and self._process.stdout is not None
        with contextlib.suppress(OSError):
            self._process.stdin.close()
        try:
            self._process.wait(_END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._process.stdout.close()
        self._remove_output()

    def read_output(self, bytes_max: int) -> bytes:
        """The end of what the program has written to stderr since the latest request began."""
        self._printed.seek(max(0, self._printed.seek(0, os.SEEK_END) - bytes_max))
        return self._printed.read().replace(b"\0", b"")

    def _remove_output(self) -> None:
        self._printed.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def _exchange(self, question: object) -> Any:
        assert self._process.stdin is not None and self._process.stdout is not None
        chatter = b""
        with contextlib.suppress(OSError):
            self._process.stdin.write(json.dumps(question).encode() + b"\n")
            self._process.stdin.flush()
            for line in self._process.stdout:
                if line.startswith(MARK):
                    return json.loads(line[1:])
                chatter = (chatter + line)[-_STDERR_BYTES:]
        code = self._process.wait()
        said = (chatter + self.read_output(_STDERR_BYTES)).replace(b"\0", b"").decode("utf-8", "replace").strip()
        raise ProgramEndedError(f"{self.name} ended {describe_exit_code(code)}" + (f": {said}" if said else ""))


def describe_exit_code(code: int) -> str:
    """Describe an exit code."""
    if code >= 0:
        return f"with code {code}"
    try:
        return f"by {signal.Signals(-code).name}"
    except ValueError:
        return f"by signal {-code}"
