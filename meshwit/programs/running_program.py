"""Starts the program of a request, and collects its output, wherever its files come from."""

import contextlib
import os
import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from meshwit.attempts.claims import ConnectionClaim
from meshwit.files.live_output import announce_output
from meshwit.named_paths.network_tools import starts_network_tool
from meshwit.programs.attached_streams import AttachedStreams
from meshwit.programs.connections.run_claims import RunClaims
from meshwit.programs.connections.socket_watch import watching_sockets
from meshwit.programs.input_pipe import InputPipe
from meshwit.programs.messages import RunReply, RunRequest
from meshwit.programs.portability.program_words import replace_programs
from meshwit.programs.process import Spawner, run_process, shell_arguments
from meshwit.programs.run_host import RunHost
from meshwit.system import SYSTEM
from meshwit.system.file_replacement import await_release
from meshwit.workspace.copies.copy_changes import replace_root
from meshwit.workspace.entries import ContentPacker, open_content

LOGGED_BYTES: Final = 2000
"""The end of each output stream that goes into the job's log."""
EXAMINED_BYTES: Final = 16 * 1024
"""The end of stderr in which the cause of a failure is looked for."""
FULL_BYTES: Final = 64 * 1024
"""A run's files may have been cut short if less space than this is free afterwards."""
SHUTDOWN_S: Final = 3.0
"""Delay after SIGTERM. If the whole device is stopping, the run then counts as lost instead of failed."""


@dataclass
class RunningProgram:
    """One attempt on this device.

    Attributes:
        proof, missing_locales: see `RunReply`.
        claims: for its connections.
        logs: the end of its output goes into the job's log.
        shell: runs its command; by default, that of this device.
        shows_copy_path: its output has the path of its copy in a form that could not be replaced.
    """

    request: RunRequest
    host: RunHost
    variables: dict[str, str]
    proof: str
    missing_locales: list[str]
    claims: RunClaims
    logs: bool
    shell: str = ""
    packer: ContentPacker = field(init=False)
    shows_copy_path: bool = field(init=False, default=False)
    _attached: AttachedStreams | None = field(init=False, default=None)

    def __post_init__(self) -> None:
        self.packer = ContentPacker(self.host.store)

    def count_signals(self) -> int:
        """Return how many signals its caller has sent so far."""
        return self._attached.signal_count if self._attached else 0

    def run(
        self,
        private: Path,
        folder: Path,
        on_start: Callable[[Callable[[], None]], None] | None = None,
        launcher: Spawner | None = None,
        roots: tuple[bytes, ...] | None = None,
        confine: Callable[[], None] | None = None,
    ) -> RunReply:
        """Run it in a folder, with its streams in `private`; see `run_process`. Raises OSError if it cannot start."""
        request, host = self.request, self.host
        command = replace_programs(os.fsdecode(request.command), host.replacements)
        arguments = [self.shell, "-c", command] if self.shell else shell_arguments(command, self.variables.get("PATH"))
        with contextlib.ExitStack() as stack:
            pipe = None
            if request.pipes_stdin or (request.attachment and request.attachment.streams_input):
                pipe = stack.enter_context(contextlib.closing(InputPipe()))
                with open_content(request.stdin, host.store) as stdin:
                    pipe.send(stdin.read(), is_last=request.pipes_stdin)
            streams = [pipe.stream if pipe else stack.enter_context(self._store_stdin(private).open("rb", buffering=0))]
            streams += [stack.enter_context(open(private / name, "ab", 0)) for name in ("stdout", "stderr")]
            attached = None
            if request.attachment:
                in_copy = launcher is None and not host.is_home
                attached = AttachedStreams(request.attachment, private, streams, pipe=pipe, in_copy=in_copy)
                stack.callback(attached.close)
                self._attached = attached
            stack.enter_context(announce_output(private, roots))
            stack.callback(os.umask, os.umask(request.umask & 0o077))
            started, began = time.time(), time.monotonic()
            ended = run_process(
                arguments,
                folder,
                self.variables,
                attached.streams if attached else streams,
                timeout_s=request.timeout_s,
                on_start=on_start,
                launcher=launcher,
                signaller=attached,
                confine=confine,
            )
        if ended.code in (-15, 143) and not (ended.timed_out or host.is_home or (attached and attached.signal_count)):
            time.sleep(SHUTDOWN_S)
        reply = RunReply(
            exit_code=max(0, ended.code),
            signal=max(0, -ended.code),
            started=started,
            seconds=time.monotonic() - began,
            device=host.name,
            system=SYSTEM.name,
            left_processes=ended.left_processes,
            was_group_killed=ended.was_group_killed,
            timed_out=ended.timed_out,
            proof=self.proof,
            missing_locales=self.missing_locales,
            was_signalled=bool(self.count_signals()),
            stdin_used=attached.stdin_used if attached else 0,
        )
        if attached and attached.error:
            return reply.failed(f"its output could not be stored: {attached.error.strerror}")
        if ended.timed_out:
            return reply.failed(f"timed out after {request.timeout_s:g} s")
        if ended.unfinished and not reply.status:
            cause = f"it left {ended.unfinished} running, which had to be killed"
            return reply.failed(f"{cause}; end the command with `wait`, or stop that process")
        return reply

    def run_unguarded(self, start: Callable[[], RunReply], *, may_hide: bool = False) -> RunReply:
        """Call a function that runs it in a view or a copy where its connections are not intercepted.

        Args:
            may_hide: its sockets may not be visible, since it gains privileges.
        """
        request = self.request
        if may_hide or starts_network_tool(os.fsdecode(request.command)):
            claim = ConnectionClaim(may_be_stale=not request.takes_turn)
            return RunReply(device=self.host.name, proof=self.proof) if self.claims.connect(claim).refusal else start()
        with watching_sockets(self.claims):
            return start()

    def _store_stdin(self, private: Path) -> Path:
        content = self.request.stdin
        if not isinstance(content, bytes):
            return content.bind(self.host.store).path
        if not content:
            return Path(os.devnull)
        (file := private / "stdin").write_bytes(content)
        return file

    def check_room(self, private: Path) -> None:
        """Raise OSError if its files may have been cut short."""
        if shutil.disk_usage(private).free < FULL_BYTES:
            raise OSError(f"the disk of {self.host.scratch} is full")

    def add_output(self, reply: RunReply, private: Path, roots: tuple[bytes, ...] | None = None) -> RunReply:
        """Move its output into the reply, with the paths of the copy replaced; see `CopyPaths`. Raises OSError."""
        self.check_room(private)
        for name in ("stdout", "stderr"):
            if (file := private / name).exists() and file.stat().st_size:
                if roots and not replace_root(file, *roots):
                    self.shows_copy_path = True
                reply = msgspec.structs.replace(reply, **{name: self.packer.file(file, file.stat().st_size)})
                if self.logs and b"\0" not in (end := _read_end(file, LOGGED_BYTES)):
                    print(end.decode(errors="replace").removesuffix("\n"))
                await_release(file.unlink, file)
        return reply


def read_errors(private: Path) -> bytes:
    """The end of what a run has written to stderr, if it has started. Raises OSError."""
    return _read_end(file, EXAMINED_BYTES) if (file := private / "stderr").exists() else b""


def _read_end(file: Path, size: int) -> bytes:
    with file.open("rb") as output:
        output.seek(max(0, file.stat().st_size - size))
        return output.read(size)
