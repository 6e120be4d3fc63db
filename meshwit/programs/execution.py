"""The worker's side of a run.

An exception means that the program never started, so another device may try. Once it has started, every failure is
part of the reply, and the mesh does not repeat the run.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import time
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from meshwit.blob import BlobSource
from meshwit.model.job_environment import IN_RUN_VARIABLE
from meshwit.programs.messages import ContentPacker, Packed, RunReply, RunRequest, pack, unpack
from meshwit.programs.process import run_process, shell_arguments
from meshwit.programs.workspace import KeptWorkspace, Workspace

LOGGED_BYTES: Final = 2000
"""The end of each output stream that goes into the job's log."""
FULL_BYTES: Final = 64 * 1024
"""With less free space after a run, its files may be cut short."""
SHUTDOWN_S: Final = 3.0
"""Delay after SIGTERM. If the whole device is stopping, the run then counts as lost instead of failed."""
PROBE_VALID_S: Final = 30
_ASSIGNED: Final = re.compile(r"CUDA_VISIBLE_DEVICES|CUDA_DEVICE_ORDER")
_THREAD_LIMIT: Final = re.compile(r"\w+_(NUM|MAX|MAXIMUM)_THREADS")
_LOCALE: Final = re.compile(r"LANG|LC_\w+")
_workspace: Final = KeptWorkspace()


class RunHost(NamedTuple):
    """The device of a run.

    Attributes:
        scratch: a folder for temporary files.
        is_home: it is the caller's device.
        variables: those of the caller that this device may know.
    """

    name: str
    store: BlobSource
    scratch: Path
    is_home: bool
    variables: Mapping[str, str]


def execute(packed: Any, host: RunHost, *, log: bool = True) -> tuple[RunReply, Packed]:
    """Run a request, and return the reply, also packed. Raises OSError or ValueError if it cannot start here."""
    request = unpack(packed, RunRequest)
    environment = _environment(request, host)
    _check_device(request, host, environment.get("PATH"))
    with _workspace.use(host.scratch, host.store) as workspace:
        if not request.in_place:
            workspace.lay_out(request.layers, request.files, request.folder)
        reply = _run(request, workspace, environment, host)
        reply = _with_outputs(reply, request, workspace, ContentPacker(host.store), log=log)
    contents = [reply.stdout, reply.stderr, *(each.content for each in reply.changes.values())]
    return reply, pack(reply, contents, host.store)


def _environment(request: RunRequest, host: RunHost) -> dict[str, str]:
    own = dict(os.environ)
    if not host.is_home:
        variables = {name: value for name, value in own.items() if not _LOCALE.fullmatch(name)}
        variables |= {
            name: value for name, value in host.variables.items() if not (name in own and os.path.isabs(value))
        }
    elif host.variables:
        variables = {name: value for name, value in own.items() if _THREAD_LIMIT.fullmatch(name)} | dict(host.variables)
    else:
        variables = dict(own)
    variables |= {os.fsdecode(name): os.fsdecode(value) for name, value in request.variables.items()}
    variables.pop("PWD", None)
    variables[IN_RUN_VARIABLE] = "1"
    return variables | {name: value for name, value in own.items() if _ASSIGNED.fullmatch(name)}


def _check_device(request: RunRequest, host: RunHost, search_path: str | None) -> None:
    if not host.is_home:
        if request.folder or request.in_place:
            raise PermissionError("the run needs the caller's device")
        for name in request.programs:
            if not shutil.which(name, path=search_path):
                raise FileNotFoundError(f"{name} is not installed")
    if request.probe and probe_output(request.probe[0], search_path) != request.probe[1]:
        raise ValueError(f"`{request.probe[0]}` prints something else than for the caller")


def probe_output(command: str, search_path: str | None) -> bytes:
    """The output of a command that identifies a program, cached for a short time. Raises OSError."""
    return _probed(command, search_path, int(time.monotonic() // PROBE_VALID_S))


@lru_cache(64)
def _probed(command: str, search_path: str | None, _period: int) -> bytes:
    environment = {**os.environ, "LC_ALL": "C", "PATH": search_path or os.defpath}
    arguments = shell_arguments(command, search_path)
    return subprocess.run(arguments, env=environment, input=b"", capture_output=True).stdout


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
