"""The worker's side of a run.

An exception means that the program never started, so another device may try. Once it has started, every failure is
part of the reply, and the mesh does not repeat the run.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import time
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.programs.messages import Packed, RunReply, RunRequest, pack, unpack
from meshwit.programs.process import run_process, shell_arguments
from meshwit.programs.run_host import RunHost, check_device, run_environment
from meshwit.workspace.copies import KeptWorkspace, Workspace
from meshwit.workspace.entries import ContentPacker

LOGGED_BYTES: Final = 2000
"""The end of each output stream that goes into the job's log."""
FULL_BYTES: Final = 64 * 1024
"""With less free space after a run, its files may be cut short."""
SHUTDOWN_S: Final = 3.0
"""Delay after SIGTERM. If the whole device is stopping, the run then counts as lost instead of failed."""
_workspace: Final = KeptWorkspace()


def execute(packed: Any, host: RunHost, *, log: bool = True) -> tuple[RunReply, Packed]:
    """Run a request, and return the reply, also packed. Raises OSError or ValueError if it cannot start here."""
    request = unpack(packed, RunRequest)
    environment = run_environment(request, host)
    check_device(request, host, environment.get("PATH"))
    with _workspace.use(host.scratch, host.store) as workspace:
        if not request.in_place:
            workspace.lay_out(request.layers, request.files, request.folder)
        reply = _run(request, workspace, environment, host)
        reply = _with_outputs(reply, request, workspace, ContentPacker(host.store), log=log)
    contents = [reply.stdout, reply.stderr, *(each.content for each in reply.changes.values())]
    return reply, pack(reply, contents, host.store)


def _run(request: RunRequest, workspace: Workspace, environment: dict[str, str], host: RunHost) -> RunReply:
    arguments = shell_arguments(os.fsdecode(request.command), environment.get("PATH"))
    folder = Path(os.fsdecode(request.folder)) if request.in_place else workspace.folder
    stdin = Path(os.devnull)
    if not isinstance(request.stdin, bytes):
        stdin = request.stdin.bind(host.store).path
    elif request.stdin:
        (stdin := workspace.private / "stdin").write_bytes(request.stdin)
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(stdin.open("rb", buffering=0))]
        streams += [stack.enter_context(open(workspace.private / name, "ab", 0)) for name in ("stdout", "stderr")]
        stack.callback(os.umask, os.umask(request.umask & 0o077))
        started, began = time.time(), time.monotonic()
        ended = run_process(arguments, folder, environment, streams, request.timeout_s)
    if ended.code in (-15, 143) and not (ended.timed_out or host.is_home):
        time.sleep(SHUTDOWN_S)
    reply = RunReply(
        max(0, ended.code), max(0, -ended.code), started, time.monotonic() - began, host.name,
        left_processes=ended.left_processes,
    )  # fmt: skip
    return reply.failed(f"timed out after {request.timeout_s:g} s") if ended.timed_out else reply


def _with_outputs(
    reply: RunReply, request: RunRequest, workspace: Workspace, packer: ContentPacker, *, log: bool
) -> RunReply:
    try:
        if shutil.disk_usage(workspace.private).free < FULL_BYTES:
            reply = reply.failed("the disk is full")
        for name in ("stdout", "stderr"):
            if size := (file := workspace.private / name).stat().st_size:
                reply = msgspec.structs.replace(reply, **{name: packer.file(file, size)})
                if log:
                    _log_end(file, size)
                file.unlink()
        if reply.error or reply.signal or (reply.exit_code and not request.keep_failed):
            _workspace.discard()
        elif not request.in_place:
            changes, missed = workspace.collect(packer, request.append_only, request.rewritten)
            reply = msgspec.structs.replace(reply, changes=changes, missed=missed)
    except (OSError, ValueError) as reason:
        _workspace.discard()
        message = f"its results were discarded: {getattr(reason, 'strerror', None) or reason}"
        reply = reply.failed(reply.error or message.encode(errors="backslashreplace").decode())
    return reply


def _log_end(file: Path, size: int) -> None:
    with file.open("rb") as output:
        output.seek(max(0, size - LOGGED_BYTES))
        if b"\0" not in (end := output.read(LOGGED_BYTES)):
            print(end.decode(errors="replace").removesuffix("\n"))
