"""The worker's side of a run in a file view. Each worker process keeps one view while runs follow each other."""

import contextlib
import dataclasses
import errno
import os
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.bench.capabilities import find_arch
from meshwit.bench.cores import usable_cores
from meshwit.blob import Blob
from meshwit.files.blob_store import BlobStore
from meshwit.files.received_files import PREPARED_RUN
from meshwit.programs.messages import RunReply, RunRequest, unpack
from meshwit.programs.missing_programs import find_reported
from meshwit.programs.run_host import RunHost
from meshwit.programs.run_variables import adopt_all_variables
from meshwit.programs.running_program import RunningProgram, read_errors
from meshwit.system import SYSTEM
from meshwit.system.mounting.device_paths import DevicePaths, list_device_paths, list_instruction_sets
from meshwit.system.mounting.launcher_client import LauncherLink, describe_obstacle
from meshwit.system.mounting.program_meter import ProgramMeter, ProgramUse
from meshwit.workspace.credentials import find_missing_path, map_local_paths
from meshwit.workspace.entries import Content, ContentPacker, content_size
from meshwit.workspace.file_view.availability import SWITCH_VARIABLE, NoViewError, ViewAccess
from meshwit.workspace.file_view.batches.slot_batch import SlotBatch
from meshwit.workspace.file_view.batches.task_words import Words, list_words
from meshwit.workspace.file_view.caller_files import CallerFiles
from meshwit.workspace.file_view.connections.route import CallerRoute, LocalRoute
from meshwit.workspace.file_view.live.commits import LiveCommits
from meshwit.workspace.file_view.live.publisher import LiveRoute
from meshwit.workspace.file_view.mounted_view import MountedView, ViewShape, find_exempt, find_libraries
from meshwit.workspace.file_view.queries import CallerProfile, DescribeCaller, NeedBlobs, ReportReads, ViewFaultError
from meshwit.workspace.file_view.remote_files import PeerLink, RemoteFiles, send_quietly
from meshwit.workspace.file_view.software.link import NoSharingError, SoftwareLink, find_shareable
from meshwit.workspace.file_view.software.messages import BeginTask
from meshwit.workspace.file_view.traced_files import TracedFiles
from meshwit.workspace.observations import TaskObservations, ViewFault, ViewFaultKind
from meshwit.workspace.path_kinds import NO_ROOTS, find_roots
from meshwit.workspace.transient_contents import TransientPacker, list_parts

IDLE_S: Final = 60.0
RETRY_S: Final = 60.0
"""After a mount has failed, runs use copies for this long."""
REPORTED_RUNS: Final = 3
"""A process reports the reads of this many runs of a job. Later ones would teach little about what to prefetch."""
STALLED_SHARE_MAX: Final = 0.05
"""A run that times out after waiting for files longer than this share of its time is repeated."""
_HOME: Final = "home"


@dataclasses.dataclass
class _Job:
    key: object
    caller: CallerProfile
    shape: ViewShape
    cores: int = dataclasses.field(default_factory=usable_cores)
    runs: int = 0
    live_commits: LiveCommits | None = None

    @property
    def is_traced(self) -> bool:
        return not self.caller.instruction_sets <= list_instruction_sets()


class _KeptView:
    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._view: MountedView | None = None
        self._source: CallerFiles | RemoteFiles = CallerFiles()
        self._link: PeerLink | None = None
        self.spare_launcher: LauncherLink | None = None
        self._job: _Job | None = None
        self._failure = "", -RETRY_S
        self._used_at = 0.0
        self._can_share = True
        self._batch: SlotBatch | None = None
        self._meter = ProgramMeter()

    def connect(self, access: ViewAccess) -> PeerLink:
        if self._link is None or self._link.access != access:
            if self._link is not None:
                self._link.close()
            self._link = PeerLink(access)
        return self._link

    def run(self, program: RunningProgram, home: Path | None) -> RunReply:
        request, host = program.request, program.host
        with self._lock:
            try:
                link = self.connect(host.view_access) if host.view_access else None
                job = self._open_job(program, home, link)
                process = 0 if request.is_final or request.live else os.getpid()
                task = BeginTask(request.job, request.snapshot, None if home else host.view_access, process)
                view = self._prepare_view(job, link, host.scratch, task, trace=request.trace if home else b"")
                if isinstance(self._source, RemoteFiles) and link:
                    self._source.link, self._source.waits.process = link, process
                self._join_batch(view, SlotBatch.current if request.may_wait and not request.attachment else None)
                view.begin(job.caller.folder, (request.job, request.snapshot), job.caller.roots)
                job.runs += 1
                with contextlib.closing(_route_connections(program, job, link)) as route:
                    if view.guard is not None:
                        view.guard.route = route
                    return self._run(_adapt(program, job), view, job, link)
            except BaseException:
                self._discard()
                raise
            finally:
                self._used_at = time.monotonic()

    def _join_batch(self, view: MountedView, batch: SlotBatch | None) -> None:
        if batch is not self._batch and isinstance(self._source, RemoteFiles):
            with view.pause_requests():
                self._source.begin_batch(list_words(batch, _find_words) if batch else {})
        self._batch = batch

    def _open_job(self, program: RunningProgram, home: Path | None, link: PeerLink | None) -> _Job:
        request = program.request
        # The files of a caller that is away are those of a stand-in, and differ from job to job.
        may_share = bool(request.view and request.view.shares_software) and not (request.trace or request.is_away)
        key = request.job, request.local_paths, request.traces_inputs, bool(request.live), home, may_share
        if self._job is None or self._job.key != key:
            if home is not None:
                folder, shell = os.path.realpath(os.fsencode(home)), find_shell(program.variables.get("PATH"))
                roots = find_roots(program.variables)
                caller = CallerProfile(_HOME, os.geteuid(), os.getegid(), folder, shell, {}, roots=roots)
            else:
                assert link is not None
                described = link.ask(DescribeCaller()).caller
                assert described is not None
                caller = described
            paths = _list_paths(caller, program.request.local_paths)
            shape = ViewShape(caller.device, caller.user, caller.group, paths, find_exempt(caller.folder))
            if program.request.traces_inputs:  # a trace needs every request
                shape = shape._replace(traces_inputs=True)
            else:
                shape = shape._replace(libraries=find_libraries(caller.folder, caller.roots), buffers_writes=True)
            if request.live:
                shape = shape._replace(has_live_paths=True, buffers_writes=False)
            if may_share and self._can_share:
                shape = shape._replace(shared_software=find_shareable(caller.folder, caller.roots))
            self._job = _Job(key, caller, shape)
            if isinstance(self._source, RemoteFiles):
                self._source.begin_job()
        return self._job

    def _prepare_view(
        self, job: _Job, link: PeerLink | None, scratch: Path, task: BeginTask, *, trace: bytes
    ) -> MountedView:
        is_fit = not trace
        if isinstance(self._source, TracedFiles):
            self._source.is_tracing = self._source.trace == trace
            is_fit |= self._source.is_tracing
        kept = self._view
        is_alike = kept and kept.shape == job.shape and kept.is_served and is_fit
        if kept and is_alike and (kept.software is None or kept.software.begin(task) is None):
            return kept
        try:
            return self._mount(job, link, scratch, task, trace=trace)
        except NoSharingError:  # the kernel lacks something, so further jobs should keep this view
            self._can_share = False
            job.shape = job.shape._replace(shared_software=frozenset())
            return self._mount(job, link, scratch, task, trace=trace)

    def _mount(self, job: _Job, link: PeerLink | None, scratch: Path, task: BeginTask, *, trace: bytes) -> MountedView:
        self._discard()
        if time.monotonic() - self._failure[1] < RETRY_S:
            raise NoViewError(self._failure[0])
        if link and job.shape.device != _HOME:
            self._source, self._batch = RemoteFiles(job.shape.device, link), None
        else:
            self._source = TracedFiles(trace) if trace else CallerFiles()
        try:
            launcher, self.spare_launcher = self.spare_launcher or LauncherLink.start(), None
            software = SoftwareLink(task, launcher.pid) if job.shape.shared_software else None
            self._view = MountedView(launcher, job.shape, self._source, scratch, job.caller.folder, software=software)
        except OSError as reason:
            self._failure = describe_obstacle(reason), time.monotonic()
            raise NoViewError(self._failure[0]) from None
        self._view.launcher.watch_instructions(is_needed=job.is_traced)
        self._view.intercept_calls(launcher.pid)
        if isinstance(self._source, RemoteFiles):
            self._view.guard_shared_memory()
        threading.Thread(target=self._expire, args=(self._view,), daemon=True).start()
        return self._view

    def _run(self, program: RunningProgram, view: MountedView, job: _Job, link: PeerLink | None) -> RunReply:
        faulted = threading.Event()

        def end_at_fault(kill: Callable[[], None]) -> None:
            def end() -> None:
                if not faulted.is_set():
                    faulted.set()
                    threading.Thread(target=kill).start()  # dying processes make requests too

            view.on_fault = end

        reply = RunReply(device=program.host.name, proof=program.proof)
        if view.live:
            view.live.route = _route_live_files(program, job, link, view.private)
        answered_s, use = view.measure_answering(), ProgramUse()
        with view.keep_leftovers(program.request.job):
            with _fail_on_error(view):
                folder = Path(os.fsdecode(job.caller.folder))
                start = partial(program.run, view.private, folder, end_at_fault, view.launcher)
                with self._meter.watch(view.launcher, view.list_servers()) as use:
                    reply = start() if view.guard else program.run_unguarded(start)
                if program.claims.has_connected:
                    view.note_connection()
                if fault := self._find_fault(program, reply, view, job):
                    view.fail(fault)
                program.check_room(view.private)
            view.on_fault = lambda: None
            if view.live:
                view.live.finish(has_succeeded=not reply.failure, has_processes=False)
            with _fail_on_error(view):  # only now, since the live files may add a warning
                reply = program.add_output(reply, view.private)
            remote = self._source if isinstance(self._source, RemoteFiles) else None
            # `finish` resets both.
            stalled_s, fetched_bytes = (remote.waits.stalled_s, remote.fetched_bytes) if remote else (0.0, 0)
            inputs, answering_s, ended = view.take_trace(), view.measure_answering() - answered_s, time.thread_time()
            changes, observed, read_blocks, *_ = view.finish(_choose_packer(program), has_processes=False)
        if view.software is not None:
            stalled_s += view.software.use.stalled_s
        elif job.runs == 1:  # they include its software, which later runs find here
            fetched_bytes = 0
        # The caller of an attached run waits no longer.
        may_repeat = not (program.request.is_final or program.request.attachment or observed.has_connected)
        if reply.timed_out and may_repeat and not observed.fault and stalled_s > STALLED_SHARE_MAX * reply.seconds:
            changes, observed.fault = {}, ViewFault(ViewFaultKind.SERVING, "timed out, after waiting for files")
        if job.runs <= REPORTED_RUNS:
            send_quietly(link, ReportReads(read_blocks))
        if observed.fault and observed.fault.kind not in (
            ViewFaultKind.CHANGED,
            ViewFaultKind.PRIVATE,
            ViewFaultKind.SERVICE,
            ViewFaultKind.SHARED,
        ):
            self._discard()
        contents = program.request.stdin, reply.stdout, *(change.content for change in changes.values())
        if self._batch is not None and not observed.fault:
            if remote:
                remote.learn(self._batch.position, observed, read_blocks)
            # The caller should learn of a failure at once, and a blob travels while the next run works.
            is_small = all(isinstance(content, bytes | None) for content in contents)
            if is_small and not (reply.failure or observed.has_connected):
                self._batch.held = self._batch.position
        asleep_s = max(0.0, use.asleep_share * reply.seconds - stalled_s)  # in a stall, the server sleeps too
        # The CPU time of several threads can exceed the time that has passed.
        own_s = min(use.cpu_s + asleep_s, reply.seconds - stalled_s - answering_s)
        return msgspec.structs.replace(
            reply,
            changes=changes,
            parts=list_parts(changes),
            observations=observed,
            inputs=inputs,
            stalled_s=stalled_s,
            answering_s=max(0.0, answering_s),
            handling_s=time.thread_time() - ended,
            own_s=max(own_s, use.cpu_s / job.cores) if use.cpu_s else 0.0,
            core_s=use.cpu_s / job.cores,
            moved_bytes=fetched_bytes + sum(map(content_size, filter(None, contents))) if remote else 0,
            signal=0 if faulted.is_set() else reply.signal,
            is_unguarded=job.caller.device != _HOME and view.guard is None,
        )

    def _find_fault(self, program: RunningProgram, reply: RunReply, view: MountedView, job: _Job) -> ViewFault | None:
        if not view.is_served:
            return ViewFault(ViewFaultKind.SERVING, "lost its view")
        if not isinstance(self._source, RemoteFiles):
            return None
        if view.launcher.has_sigill or reply.status == 128 + signal.SIGILL:
            detail = f"used an instruction that the processor of {program.host.name} lacks"
            return ViewFault(ViewFaultKind.PROCESSOR, detail)
        errors = read_errors(view.private)
        if job.is_traced and view.guard is None and b"ptrace" in errors:  # nothing could make way for it
            return ViewFault(ViewFaultKind.PROCESSOR, f"needed ptrace, which is taken on {program.host.name}")
        for name in find_reported(errors, os.environ.get("PATH")):
            return ViewFault(ViewFaultKind.UNSUPPORTED, f"needed {name}, which only {program.host.name} has")
        return None

    def _discard(self) -> None:
        if self._view is not None:
            self._view.close()
            self._view = None

    def _expire(self, view: MountedView) -> None:
        while self._view is view:
            time.sleep(IDLE_S / 4)
            with self._lock:
                if self._view is view and time.monotonic() - self._used_at > IDLE_S:
                    self._discard()


_kept: Final = _KeptView()


def start_launcher() -> None:
    """Start the launcher of the first view ahead of its run. Raises OSError."""
    _kept.spare_launcher = LauncherLink.start()


def run_in_view(program: RunningProgram, home: Path | None) -> RunReply:
    """Run a request that offers a view. `home` is the caller's folder if this is its device. Raises NoViewError."""
    request, host = program.request, program.host
    if home is None and not (host.view_access and request.view and request.view.arch == find_arch()):
        raise NoViewError("")  # the capabilities of this device say why
    try:
        if home is None:
            fetch_skipped(host, [request.stdin])
        return _kept.run(program, home)
    except ViewFaultError as error:
        return RunReply(device=host.name, proof=program.proof, observations=TaskObservations(fault=error.fault))


def fetch_skipped(host: RunHost, contents: Iterable[Blob | Content]) -> None:
    """Fetch blobs of a request on another device than the caller's; see `CallerView.has_copies`. Raises OSError."""
    assert host.view_access is not None
    if blobs := [(content.hash, content.size) for content in contents if not isinstance(content, bytes)]:
        try:
            _kept.connect(host.view_access).ask(NeedBlobs(blobs))
        except ViewFaultError as error:
            raise OSError(errno.EIO, f"it {error}") from None


def find_shell(search_path: str | None) -> bytes:
    """The shell for a caller's commands. Call it on its device."""
    found = (shutil.which(name, path=path) for path in (search_path, None) for name in SYSTEM.posix_shells)
    return os.fsencode(os.path.abspath(next(filter(None, found), "/bin/sh")))


def _find_words(item: Any) -> Words:
    """Return the paths that the command of an item names. That of a script has its request at the end."""
    is_of_script = isinstance(item, tuple) and item[:1] == (PREPARED_RUN,)
    try:
        request = unpack(item[-1] if is_of_script else item, RunRequest)
    except ValueError:  # it is the message with which the item fails
        return []
    return [*request.named, *request.append_only]


def _list_paths(caller: CallerProfile, local_paths: Sequence[bytes]) -> DevicePaths:
    """Return the paths that a view takes from this device. Raises FileNotFoundError if it lacks a local path."""
    variables = {os.fsdecode(name): os.fsdecode(value) for name, value in caller.variables.items()}
    if missing := find_missing_path(local_paths, variables, caller.user):
        raise FileNotFoundError(f"{os.fsdecode(missing)} does not exist")
    paths = list_device_paths(caller.user, is_home=caller.device == _HOME)._replace(generated=caller.account_files)
    return paths.replacing(map_local_paths(local_paths, variables, caller.user))


def _choose_packer(program: RunningProgram) -> ContentPacker:
    if program.request.takes_transient and isinstance(store := program.host.store, BlobStore):
        return TransientPacker(store)
    return program.packer


@contextlib.contextmanager
def _fail_on_error(view: MountedView) -> Iterator[None]:
    try:
        yield
    except OSError as reason:
        view.fail(ViewFault(ViewFaultKind.SERVING, f"could not run in its view: {reason.strerror or reason}"))


def _route_connections(program: RunningProgram, job: _Job, link: PeerLink | None) -> CallerRoute:
    request, store = program.request, program.host.store
    if link is None or (job.caller.device == _HOME and not request.is_logged):
        route: CallerRoute = LocalRoute(store, job.caller.folder, job.caller.roots or NO_ROOTS)
    else:
        route = CallerRoute(link, store, os.getpid(), is_remote=job.caller.device != _HOME)
    route.journal, route.title, route.is_final = request.journal or request.job, request.title, request.is_final
    route.claim_directly = program.claims.send
    return route


def _route_live_files(program: RunningProgram, job: _Job, link: PeerLink | None, private: Path) -> LiveRoute:
    live, store = program.request.live, program.host.store
    assert live is not None
    if link is not None:
        send, report = partial(link.send_live, live, os.getpid()), partial(link.report_partial, live, os.getpid())
        return LiveRoute(live, store, send, program.count_signals, report)
    commits = job.live_commits = job.live_commits or LiveCommits(job.caller.folder, store, live.job, live.title)

    def report_in_output(path: bytes) -> None:
        """Without a peer, only the program's own streams reach the user while it runs."""
        if warning := commits.describe_partial(path):
            with (private / "stderr").open("ab") as stderr:
                stderr.write(f"meshwit: {warning}\n".encode(errors="backslashreplace"))

    return LiveRoute(live, store, commits.commit, program.count_signals, report_in_output)


def _adapt(program: RunningProgram, job: _Job) -> RunningProgram:
    """The run with the caller's shell and variables. A job that it starts uses copies."""
    caller = job.caller
    if caller.device == _HOME:
        variables = program.variables | {name: text for name, text in program.host.variables.items() if name == "PWD"}
    else:
        variables = job.shape.paths.add_drivers(adopt_all_variables(caller.variables))
    return dataclasses.replace(
        program,
        variables=variables | {SWITCH_VARIABLE: "off"},
        proof=program.proof or caller.proof,
        missing_locales=[],
        shell=os.fsdecode(caller.shell),
    )
