"""The two calls that `meshwit train` makes on each device: `survey`, then `run_ranks`."""

import contextlib
import io
import os
import select
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import zipfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path, PureWindowsPath
from typing import Final, NamedTuple

import psutil

from meshwit.lazy import is_installed
from meshwit.pycall.served_folder import Describe
from meshwit.pycall.training import barrier_hook
from meshwit.pycall.training.folder_sync import FolderSync
from meshwit.pycall.worker.file_guard import ForeignFiles
from meshwit.pycall.worker.folder_mirror import FolderMirror
from meshwit.pycall.worker.viewed_calls import ViewedCalls
from meshwit.system import SYSTEM
from meshwit.workspace.copies.folder_copy import Workspace
from meshwit.workspace.entries import EntryKind, PathEntry
from meshwit.workspace.paths import remove_tree

POLL_S: Final = 0.1
SYNC_S: Final = 1.0
REQUEST_S_MAX: Final = 30.0
"""The time within which a process that has connected must say what it needs."""
SYNC_SHARE_MAX: Final = 0.1
"""Share of the time for finding and sending files."""


class Endpoint(NamedTuple):
    """How the other devices reach one device; `port` was free."""

    address: str
    interface: str
    port: int
    has_view: bool = False


class RankSet(NamedTuple):
    """The processes of one device.

    Attributes:
        variables: for all of them; each also gets its ranks.
        files: what they see besides the folder's small files.
        log: a file in the caller's folder for their output.
        search_path, archive: see `TrainingScript`.
        since_ns: files that change in the caller's folder from this time on reach them too.
    """

    arguments: Sequence[str]
    first_rank: int
    processes: int
    variables: dict[str, str]
    files: Sequence[str]
    log: str
    search_path: Sequence[str] = ()
    archive: bytes = b""
    since_ns: int = 0


def survey(towards: str, modules: Sequence[str]) -> Endpoint:
    """Find this device's address on the way to another one. Raises OSError, and ImportError for a missing module."""
    if missing := [each for each in modules if not is_installed(each)]:
        raise ImportError(f"{', '.join(missing)} is not installed")
    family = socket.AF_INET6 if ":" in towards else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as route, socket.socket(family) as free:
        route.connect((towards, 9))  # this sends nothing
        free.bind(("", 0))
        address, port = route.getsockname()[0], free.getsockname()[1]
    names = (name for name, some in psutil.net_if_addrs().items() if any(each.address == address for each in some))
    return Endpoint(address, next(names, ""), port, ViewedCalls.current is not None)


def run_ranks(ranks: RankSet) -> tuple[int, int]:
    """Run the processes until all have succeeded or one fails. Returns its rank and exit code."""
    if ViewedCalls.current is not None:
        return _run_in_view(ranks, ViewedCalls.current)
    if (guard := ForeignFiles.current) is None:
        with open(ranks.log, "ab", buffering=0) as log:
            return _supervise(ranks, Path.cwd(), log.write, None)
    with guard.suspended() as (access, store, scratch), contextlib.ExitStack() as stack:
        workspace = Workspace(scratch, store)
        stack.callback(remove_tree, workspace.private)
        wanted = Describe(patterns=list(map(os.fsencode, ranks.files)), command=b"true", is_bulk=True)
        FolderMirror(workspace, store, access).fetch(wanted)
        omitted = [path for path, each in workspace.entries().items() if each.kind is EntryKind.OMITTED]
        workspace.update(dict.fromkeys(omitted, PathEntry(EntryKind.ABSENT)))
        sync = FolderSync(workspace, store, access, f"rank{ranks.first_rank}")
        write = partial(sync.append, os.fsencode(ranks.log))
        rank, code = _supervise(ranks, workspace.folder, write, partial(_exchange, sync, ranks))
        for conflict in () if code else sync.send(set, is_last=True):
            write(f"meshwit: rank {ranks.first_rank}: {conflict}\n".encode(errors="replace"))
        return rank, code


def _run_in_view(ranks: RankSet, view: ViewedCalls) -> tuple[int, int]:
    """Temporary files stay on this device, like those of a cluster's node."""

    def write(data: bytes) -> None:
        with open(ranks.log, "ab", buffering=0) as log:
            log.write(data)

    with tempfile.TemporaryDirectory(dir=view.scratch, ignore_cleanup_errors=True) as temporary, view.write_through():
        return _supervise(ranks._replace(variables=ranks.variables | {"TMPDIR": temporary}), Path.cwd(), write, None)


def _exchange(sync: FolderSync, ranks: RankSet, actions: bytes) -> None:
    if barrier_hook.SEND in actions:
        sync.send(_files_being_written)
    if barrier_hook.RECEIVE in actions and ranks.since_ns:
        sync.receive(ranks.since_ns, _files_being_written)


def _prepare_code(ranks: RankSet, folder: Path, scratch: Path, port: int | None) -> dict[str, str]:
    """The variables with which the processes find the caller's modules, and reach `port` at barriers."""
    is_remote = ForeignFiles.current is not None
    path = [str(folder / entry) for entry in ranks.search_path if not is_remote or not PureWindowsPath(entry).anchor]
    if ranks.archive:
        with zipfile.ZipFile(io.BytesIO(ranks.archive)) as archive:
            archive.extractall(scratch / "modules")
        path.append(str(scratch / "modules"))
    variables = {}
    if port is not None:
        (scratch / "hook").mkdir()
        shutil.copyfile(barrier_hook.__file__, scratch / "hook" / "sitecustomize.py")
        path.insert(0, str(scratch / "hook"))
        variables[barrier_hook.PORT_VARIABLE] = str(port)
    if path:
        variables["PYTHONPATH"] = os.pathsep.join(filter(None, [*path, os.environ.get("PYTHONPATH")]))
    return variables


def _serve_barrier(listener: socket.socket, sync: Callable[[bytes], object]) -> None:
    """Wait briefly for a process at a barrier, and exchange the files for it."""
    if select.select([listener], [], [], POLL_S)[0]:
        with listener.accept()[0] as connection:
            if select.select([connection], [], [], REQUEST_S_MAX)[0]:
                sync(connection.recv(1))


def _supervise(
    ranks: RankSet, folder: Path, write: Callable[[bytes], object], sync: Callable[[bytes], object] | None
) -> tuple[int, int]:
    scratch = ViewedCalls.current.scratch if ViewedCalls.current else None
    with contextlib.ExitStack() as stack:
        file = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=scratch, ignore_cleanup_errors=True)), "output")
        output, printed = stack.enter_context(file.open("ab")), stack.enter_context(file.open("rb"))
        has_partners = sync and ranks.variables.get("GROUP_WORLD_SIZE") != "1"
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0))) if has_partners else None
        shared = os.environ | ranks.variables
        shared |= _prepare_code(ranks, folder, file.parent, listener.getsockname()[1] if listener else None)
        processes = []
        for local in range(ranks.processes):
            rank = str(ranks.first_rank + local)
            variables = {**shared, "RANK": rank, "ROLE_RANK": rank, "LOCAL_RANK": str(local)}
            command = [sys.executable, "-u", *ranks.arguments]
            processes.append(subprocess.Popen(command, cwd=folder, env=variables, stdout=output, stderr=output))
            stack.callback(_kill, processes[-1])
        sync_at = time.monotonic() + SYNC_S
        while True:
            if listener and sync:
                _serve_barrier(listener, sync)
            else:
                time.sleep(POLL_S)
            codes = [each.poll() for each in processes]
            for chunk in iter(partial(printed.read, 1 << 20), b""):
                write(chunk)
            failed = [(ranks.first_rank + local, code) for local, code in enumerate(codes) if code]
            was_killed = any(not 0 < code < 128 for _, code in failed)  # it may have left half a file
            if sync and ((began := time.monotonic()) >= sync_at or failed) and not was_killed:
                sync(barrier_hook.SEND if failed else barrier_hook.SEND + barrier_hook.RECEIVE)
                sync_at = began + max(SYNC_S, min(60.0, (time.monotonic() - began) / SYNC_SHARE_MAX))
            if failed or None not in codes:
                return failed[0] if failed else (ranks.first_rank, 0)


def _kill(process: subprocess.Popen[bytes]) -> None:
    for child in SYSTEM.descendants(process.pid) if process.poll() is None else ():
        with contextlib.suppress(psutil.Error):
            child.kill()
    process.kill()
    process.wait()


def _files_being_written() -> set[str]:
    found: set[str] = set()
    for process in SYSTEM.descendants(os.getpid()):
        with contextlib.suppress(psutil.Error):
            found.update(each.path for each in SYSTEM.list_open_files(process) if each.mode != "r")
    return found
