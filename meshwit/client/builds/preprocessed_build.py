"""The job of `meshwit-cc` for devices without a file view, which get preprocessed source."""

import os
from collections import Counter
from pathlib import Path
from typing import Final

from meshwit.client.builds.compiler_arguments import UnusualCommandError, parse_compilation
from meshwit.client.builds.remote_compilation import OBJECT, compile_request, reproduce_warnings
from meshwit.client.each.run_streams import FileMeans, RunStreams
from meshwit.client.launching.invocation import LaunchedInvocation
from meshwit.model.display_text import count_text, list_shares
from meshwit.programs.messages import RunReply, unpack
from meshwit.workspace.entries import open_content

COMPILE_WITHIN_S: Final = 1800.0


class PreprocessedBuild:
    """A build that sends preprocessed source to other devices. Thread-safe. Raises PeerError and ValueError."""

    def __init__(self, streams: RunStreams) -> None:
        self._streams = streams
        self._stream = None if streams.is_alone else streams.stream(means=FileMeans.COPY)
        self._devices: list[str] = []
        self._fallbacks: list[str] = []

    def compile(self, command: list[str], invocation: LaunchedInvocation) -> None:
        """Answer the launcher if the mesh can compile its file."""
        if self._stream is None:
            return
        try:
            job, store = parse_compilation(command), self._streams.store
            request, warnings = compile_request(command[0], job, invocation.folder, invocation.variables, store)
            future = self._stream.submit(request)
            future.add_done_callback(invocation.wakeups.put)
            invocation.wakeups.get(timeout=COMPILE_WITHIN_S)
            if invocation.signals:
                return
            reply = unpack(future.result(), RunReply)
            if reply.failure or reply.stdout or list(reply.changes) != [OBJECT]:
                raise UnusualCommandError(f"failed on {reply.device}")
            with open_content(reply.stderr, store) as stderr:
                if warnings := warnings + stderr.read():
                    warnings = reproduce_warnings(command[0], job, invocation.folder, invocation.variables, warnings)
            with open_content(reply.changes[OBJECT].content or b"", store) as made:
                _replace(Path(invocation.folder, job.output), made.read(), invocation)
        except Exception as reason:
            self._fallbacks.append(str(reason).partition("\n")[0] or type(reason).__name__)
            return
        self._devices.append(reply.device)
        with open(invocation.streams[2], "wb", closefd=False) as target:
            target.write(warnings)
        invocation.exit(0)

    def end(self, noun: str) -> None:
        """End the job, with the summary in its log."""
        if self._stream is not None:
            shares = f", {list_shares(Counter(self._devices))}" if self._devices else ""
            causes = "".join(f"; {count:,}: {cause}" for cause, count in Counter(self._fallbacks).most_common())
            self._stream.report(note=f"{count_text(len(self._devices), noun)} compiled by the mesh{shares}")
            self._stream.report(note=f"{len(self._fallbacks):,} fell back to a local compilation{causes}")
        self._streams.end(cancel=False)


def _replace(file: Path, content: bytes, invocation: LaunchedInvocation) -> None:
    part = file.with_name(f"{file.name}.{invocation.pid}.part")
    try:
        part.write_bytes(content)
        part.chmod(0o666 & ~invocation.umask)
        os.replace(part, file)
    finally:
        part.unlink(missing_ok=True)
