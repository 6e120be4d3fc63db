"""Answers the file views of the jobs that this peer leads for a caller on its own device. Shell.

Only devices of the same owner are served, and only while a step of the job runs. After that, they may still read for
as long as its Python caller runs; see `leader.persistent_callers`.
"""

import asyncio
import errno
import math
import os
import sys
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

import msgspec

from meshwit.attempts.causes import OVERTAKEN
from meshwit.pycall.caller_context import name_call_journal
from meshwit.workspace.observations import ViewFault

assert sys.platform == "linux" or not TYPE_CHECKING

from meshwit.attempts.claims import describe_service
from meshwit.environments.loaded_files import unpack_loaded_files
from meshwit.events import Printed
from meshwit.lazy import lazy_module
from meshwit.model.activity_warnings import PARTIAL_CODE
from meshwit.model.ids import PeerId
from meshwit.peer.jobs.caller_access.callers_ports import means_caller
from meshwit.peer.jobs.caller_access.folder_service import is_only_at
from meshwit.peer.jobs.device_interface import JobDevice
from meshwit.peer.jobs.mesh_interface import JobMesh
from meshwit.peer.leader.common_leader import Leader
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.process.leader_proxy import LeaderProxy
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.protocol.folders import ViewRequest
from meshwit.peer.sched.peer_costs import Stall
from meshwit.peer.worker.worker_service import WorkerService
from meshwit.programs.messages import HOME_VARIABLE, derive_view_proof
from meshwit.programs.view_runs import find_shell
from meshwit.pycall.served_folder import stored_contents
from meshwit.system import SYSTEM
from meshwit.system.connections import list_listeners
from meshwit.system.home import find_homes
from meshwit.system.mounting.accounts import complete_account_files
from meshwit.system.mounting.device_paths import list_instruction_sets
from meshwit.workspace.ahead.call_changes import CallChanges
from meshwit.workspace.ahead.stand_in import find_stand_in
from meshwit.workspace.commits.journal_folders import undo_folder
from meshwit.workspace.file_view.availability import RECALL_VARIABLE, is_wanted
from meshwit.workspace.file_view.batches.path_forecast import list_expected_blocks
from meshwit.workspace.file_view.blocks.block_holders import CALLER, BlockHolders
from meshwit.workspace.file_view.call_commits import CallCommits
from meshwit.workspace.file_view.connections import held_locks
from meshwit.workspace.file_view.exports import ExportedFiles
from meshwit.workspace.file_view.live.commits import LiveCommits
from meshwit.workspace.file_view.prefetch import PrefetchAdvisor
from meshwit.workspace.file_view.queries import (
    CallerProfile,
    CheckPort,
    CommitChanges,
    CommitGroup,
    CommitStage,
    DescribeCaller,
    ExaminePaths,
    FileBlocks,
    ListNames,
    LockFile,
    ReadBlocks,
    ReadInBulk,
    ReportReads,
    ReportStall,
    UnlockFiles,
    ViewAnswer,
    ViewFaultError,
    ViewQuery,
    describe_failure,
)
from meshwit.workspace.file_view.sent_software import StandInFiles
from meshwit.workspace.file_view.stalls import find_interval_s
from meshwit.workspace.file_view.view_variables import select_shared
from meshwit.workspace.observations import ViewFaultKind
from meshwit.workspace.path_kinds import PathRoots, find_roots
from meshwit.workspace.transient_contents import discard_transient

_zstd = lazy_module("compression.zstd")

_STARTED_ELSEWHERE: Final = ViewFault(ViewFaultKind.SERVING, "has also started elsewhere")


def describe_caller(
    me: PeerId, folder: bytes, variables: Mapping[str, str], roots: PathRoots | None = None
) -> CallerProfile:
    """Return the profile of a caller on this device. Without `roots`, they follow from its variables."""
    secret = variables.get(HOME_VARIABLE, "").partition(":")[0]
    return CallerProfile(
        device=me,
        user=SYSTEM.owner_ids()[0],
        group=SYSTEM.owner_ids()[1],
        folder=folder,
        shell=find_shell(variables.get("PATH")),
        variables={os.fsencode(name): os.fsencode(text) for name, text in select_shared(variables).items()},
        proof=secret and derive_view_proof(secret),
        instruction_sets=list_instruction_sets(),
        account_files=complete_account_files(),
        ports=frozenset(list_listeners()),
        roots=roots or find_roots(variables),
    )


class _ServedJob:
    """Holds what is needed to answer the views of one job. Methods block, and raise OSError and ValueError."""

    def __init__(
        self, me: PeerId, folder: bytes, variables: Mapping[str, str], own: Sequence[Path], python: str
    ) -> None:
        self.roots = find_roots(variables, python)
        self.folder, self._me, self._variables = os.path.realpath(folder), me, variables
        self.stand_in = find_stand_in(Path(os.fsdecode(self.folder)))
        private = [*own, *find_homes(), undo_folder()]
        self._files = StandInFiles(self.stand_in) if self.stand_in else ExportedFiles(self.folder, variables, private)
        self._advisor = PrefetchAdvisor(self._files, os.fsencode(variables.get("LD_LIBRARY_PATH", "")))
        self.holders = BlockHolders()
        self.commits: CallCommits | None = None
        self.live_commits: LiveCommits | None = None
        self.may_recall = variables.get(RECALL_VARIABLE) != "off" and self.stand_in is None

    @cached_property
    def _caller(self) -> CallerProfile:
        caller = describe_caller(self._me, self.folder, self._variables, self.roots)
        if self.stand_in is None:
            return caller
        # Tasks keep the submitter's account and paths. Blocks are cached by device, and now come from this one.
        sent = msgspec.msgpack.decode(self.stand_in.profile, type=CallerProfile)
        return msgspec.structs.replace(sent, device=self._me, variables=caller.variables)

    def locate(self, path: bytes) -> bytes:
        """Return where this device has a path of the caller's."""
        return self.stand_in.root + os.path.normpath(path) if self.stand_in else path

    def note_caller(self, packed: bytes) -> None:
        self._advisor.note_caller(unpack_loaded_files(packed))

    def read_in_bulk(
        self, peer: PeerId, query: ReadInBulk, referrals: dict[str, list[FileBlocks]], *, is_remote: bool
    ) -> ViewAnswer:
        """Answer with the runs that `BlockHolders.assign` has left to the caller, and with the other referrals."""
        runs = referrals.pop(CALLER, ())
        answer = self._add_contents(ViewAnswer(referrals=referrals), runs, is_remote=is_remote)
        return self._add_suggestions(peer, query, answer)

    def _add_contents(self, answer: ViewAnswer, runs: Iterable[FileBlocks], *, is_remote: bool) -> ViewAnswer:
        contents = list(self._files.read_runs(runs))
        if is_remote:  # on a local link, compressing takes longer than sending
            contents = [(run, _zstd.compress(data, level=1)) for run, data in contents]
        return msgspec.structs.replace(answer, contents=contents, is_compressed=is_remote)

    def answer(self, peer: PeerId, query: ViewQuery, *, is_remote: bool) -> ViewAnswer:
        if isinstance(query, ReportReads):
            self._advisor.note_task(query.files)
            return ViewAnswer()
        if isinstance(query, DescribeCaller):
            answer = ViewAnswer(caller=self._caller)
        elif isinstance(query, ExaminePaths | ListNames | ReadBlocks):
            answer = self._files.answer(query)
        else:
            raise ValueError(f"{type(query).__name__} is not for the leader")
        if isinstance(query, ExaminePaths) and query.wants_contents:
            small = (file for file in list_expected_blocks(query, answer) if len(file.blocks) == 1)
            answer = self._add_contents(answer, small, is_remote=is_remote)
        return self._add_suggestions(peer, query, answer)

    def _add_suggestions(self, peer: PeerId, query: ViewQuery, answer: ViewAnswer) -> ViewAnswer:
        """Extend an answer by what its device will probably ask for next."""
        if self.stand_in is not None:  # the advisor would look at the files of this device
            return answer
        suggested = []
        if isinstance(query, ReadBlocks):
            suggested = self._advisor.suggest_after(peer, query.file)
        elif isinstance(query, ReadInBulk) and len(query.runs) == 1:
            # A single run is one that a task waits for. What was only guessed must not lead to further guesses.
            suggested = self._advisor.suggest_after(peer, query.runs[0])
        elif isinstance(query, ExaminePaths) and query.entries_max:
            folders, suggested = self._advisor.suggest_package(peer, query.folder)
            answer = self._files.add_folders(answer, folders)
        return msgspec.structs.replace(answer, suggested=suggested + self._advisor.suggest_shared(peer))


class ServedViews:
    """Serves the callers' files for all jobs of one peer."""

    def __init__(self, device: JobDevice, leader: LeaderService, worker: WorkerService, mesh: JobMesh) -> None:
        assert device.store is not None
        self._me, self._store, self._fetch, self._own = device.me, device.store, device.blobs.fetch, device.private
        self._leader, self._worker, self._mesh = leader, worker, mesh
        self._jobs: WeakKeyDictionary[RunningJob, _ServedJob] = WeakKeyDictionary()
        self._opening: WeakKeyDictionary[RunningJob, asyncio.Lock] = WeakKeyDictionary()
        self._locks = held_locks.HeldLocks()

    async def answer(self, peer: PeerId, request: ViewRequest, query: ViewQuery) -> ViewAnswer:
        """Answer the query of a view on a peer, if that may have the files. Raises OSError and ValueError."""
        is_own, is_commit = peer == self._me or self._mesh.is_own(peer), isinstance(query, CommitChanges | CommitGroup)
        job = self._leader.job_of_step(request.step) if is_commit else self._leader.job_for_reading(request.step, peer)
        if isinstance(query, UnlockFiles):  # also after the end of the job
            paths = list(map(self._jobs[job].locate, query.paths)) if job is not None and job in self._jobs else []
            self._locks.unlock((peer, query.owner).__eq__, paths)
            return ViewAnswer()
        if not is_own or job is None or (served := await self._open(job)) is None:
            return describe_failure("was refused the caller's files")
        try:
            if isinstance(query, CommitChanges) and query.is_interim and query.observations.live:
                return await self._commit_live(peer, request, job, served, query)
            if isinstance(query, CommitChanges):
                return await self._commit(peer, request, job, served, query)
            if isinstance(query, CommitGroup):
                return await self._commit_group(peer, request, job, served, query)
            if isinstance(query, ExaminePaths) and query.expected and isinstance(job.leader, StreamLeader):
                job.leader.note_own_files()
            if isinstance(query, CheckPort):
                return await self._check_port(job, request.step, query)
            if isinstance(query, LockFile):
                return await self._lock_file(peer, served, query)
            if isinstance(query, ReportStall):
                await self._judge_stall(peer, request, job, query)
                answer = ViewAnswer()
            elif isinstance(query, ReadInBulk):
                answer = await self._read_in_bulk(peer, served, query)
            else:
                answer = await asyncio.to_thread(served.answer, peer, query, is_remote=self._mesh.is_remote(peer))
        except ViewFaultError as error:
            return ViewAnswer(fault=error.fault)
        return msgspec.structs.replace(answer, wants_stalls=served.may_recall)

    async def _read_in_bulk(self, peer: PeerId, served: _ServedJob, query: ReadInBulk) -> ViewAnswer:
        is_remote, workers = self._mesh.is_remote(peer), self._leader.workers

        def is_neighbour(other: str) -> bool:
            is_usable = other in workers and other not in query.avoided
            return is_usable and self._mesh.is_remote(PeerId(other)) == is_remote

        # The state of the mesh belongs to the event loop, so only the reading moves to a thread.
        referrals = served.holders.assign(peer, query.runs, is_neighbour)
        return await asyncio.to_thread(served.read_in_bulk, peer, query, referrals, is_remote=is_remote)

    async def _judge_stall(self, peer: PeerId, request: ViewRequest, job: RunningJob, query: ReportStall) -> None:
        """Pass a report to the leader. Raises ViewFaultError if that has given the task to another device."""
        if request.item is not None and 0 < query.waited_s < math.inf:
            stall = Stall(query.waited_s, query.is_startup, find_interval_s(query.waited_s))
            now = asyncio.get_running_loop().time()
            self._leader.perform(job, job.leader.stalled(request.step, peer, request.item, stall, now))
            leader, attempt = job.leader, (request.step, peer, request.item)
            if await leader.is_recalled(*attempt) if isinstance(leader, LeaderProxy) else leader.is_recalled(*attempt):
                raise ViewFaultError(ViewFaultKind.RECALLED, "waited for files for too long")

    async def _check_port(self, job: RunningJob, step: int, query: CheckPort) -> ViewAnswer:
        """Raise ViewFaultError if a connection to a port of `localhost` is meant for a service of this device."""
        has_home = await self._leader.evaluate(job, Leader.has_home, step)
        if await means_caller(job, query.port, query.listener, has_home=has_home):
            raise ViewFaultError.of(describe_service(query.port))
        return ViewAnswer()

    async def _lock_file(self, peer: PeerId, served: _ServedJob, query: LockFile) -> ViewAnswer:
        """Waiting in a thread would use up those that the holder of the lock needs for its commit."""
        path, loop = served.locate(query.path), asyncio.get_running_loop()
        until = loop.time() + held_locks.WAIT_S
        try:
            while not await asyncio.to_thread(self._locks.try_lock, (peer, query.owner), path):
                if loop.time() > until:
                    return ViewAnswer(error=errno.EAGAIN)
                await asyncio.sleep(held_locks.RETRY_S)
        except OSError as reason:
            return ViewAnswer(error=reason.errno or errno.EIO)
        if peer not in self._leader.workers:  # it was lost meanwhile
            self.release_locks(peer)
        return ViewAnswer()

    def release_locks(self, peer: PeerId) -> None:
        """Release the real locks of all views on a peer."""
        self._locks.unlock(lambda owner: isinstance(owner, tuple) and owner[0] == peer)

    async def _open(self, job: RunningJob) -> _ServedJob | None:
        """Return the state for serving a job, or None if this device does not offer its files."""
        if job in self._jobs:
            return self._jobs[job]
        async with self._opening.setdefault(job, asyncio.Lock()):  # all workers send their first query at once
            return await self._open_once(job)

    async def _open_once(self, job: RunningJob) -> _ServedJob | None:
        if job not in self._jobs:
            is_local = job.ticket is None or (job.ticket.device == self._me and not job.ticket.guest)
            if job.calling is not None and job.calling.view is not None:
                folder, variables = job.calling.view.folder, job.calling.environment
                folder = os.fsencode(job.folder_setup.folder) if job.folder_setup else folder
            elif job.folder_setup is not None:
                folder, variables = os.fsencode(job.folder_setup.folder), dict(job.folder_setup.variables)
            elif job.calling is None and job.roots and is_local:
                folder, variables = os.fsencode(job.roots[0]), self._worker.admission.variables_of(job.id)
            else:
                return None
            if not is_wanted(os.environ):
                return None
            python = job.calling.view.python if job.calling and job.calling.view else ""
            served = await asyncio.to_thread(_ServedJob, self._me, folder, variables, self._own, python)
            if job.calling and job.calling.loaded_files:
                await asyncio.to_thread(served.note_caller, job.calling.loaded_files)
            self._jobs.setdefault(job, served)
        return self._jobs[job]

    async def _receive_changes(self, peer: PeerId, request: ViewRequest, job: RunningJob, query: CommitChanges) -> int:
        """Fetch the contents of a task's changes, and return its item. Raises ViewFaultError if they cannot count."""
        if (blobs := stored_contents(query.changes)) and (failure := await self._fetch(blobs, [peer])):
            raise ViewFaultError(ViewFaultKind.SERVING, f"could not send its files: {failure}")
        # A device that was taken for lost, perhaps during that fetch, must not replace the files of the next attempt.
        if request.item is None or not await is_only_at(job, request.step, peer, request.item):
            raise ViewFaultError(_STARTED_ELSEWHERE.kind, _STARTED_ELSEWHERE.detail)
        return request.item

    async def _commit_live(
        self, peer: PeerId, request: ViewRequest, job: RunningJob, served: _ServedJob, query: CommitChanges
    ) -> ViewAnswer:
        live = query.observations.live
        if live is None or served.stand_in is not None:
            raise ValueError("live files need the caller's device")
        title = live.title or (job.calling.name if job.calling else "")
        served.live_commits = served.live_commits or LiveCommits(served.folder, self._store, live.job or job.id, title)
        try:
            await self._receive_changes(peer, request, job, query)
            await asyncio.to_thread(served.live_commits.commit, query.changes, query.append_id)
        except ViewFaultError, OSError:
            await asyncio.to_thread(discard_transient, query.changes, self._store)
            raise
        if query.observations.partial and (warning := served.live_commits.describe_partial(query.observations.partial)):
            at = job.leader.elapsed(asyncio.get_running_loop().time())
            job.publish(Printed("live files", None, -1, f"{warning}\n", stderr=True, code=PARTIAL_CODE, at=at))
        return ViewAnswer()

    async def _commit(
        self, peer: PeerId, request: ViewRequest, job: RunningJob, served: _ServedJob, query: CommitChanges
    ) -> ViewAnswer:
        answer = await self._commit_group(peer, request, job, served, CommitGroup([query], [0], [request.item]))
        return ViewAnswer(fault=answer.faults.get(0))

    async def _commit_group(
        self, peer: PeerId, request: ViewRequest, job: RunningJob, served: _ServedJob, group: CommitGroup
    ) -> ViewAnswer:
        first, stream = group.calls[0], job.leader if isinstance(job.leader, StreamLeader) else None
        if job.calling is None and first.stage is CommitStage.END:
            raise ValueError("only Python calls commit their own changes")
        has_home = served.stand_in is None and await self._leader.evaluate(job, Leader.has_home, request.step)
        journal = first.journal or name_call_journal(job.id, job.ticket)
        served.commits = served.commits or CallCommits(
            served.folder,
            served.roots,
            self._store,
            journal or job.id,
            first.title or (job.calling.name if job.calling else ""),
            job.folder_setup and CallChanges(job.folder_setup, self._store),
            has_unrecorded=not journal,
        )
        device = worker.name if (worker := self._leader.workers.get(peer)) else ""
        calls, faults = {}, {}
        for place, (query, item) in enumerate(zip(group.calls, group.items, strict=True)):
            try:
                if query.changes and query.stage is not CommitStage.CHECK:
                    await self._admit_changes(peer, ViewRequest(request.step, 0, item), job, query, has_home=has_home)
                calls[place] = query, item or 0
            except ViewFaultError as error:
                faults[place] = error.fault
                await asyncio.to_thread(discard_transient, query.changes, self._store)
        endings, applied = {}, set[int]()
        for place, (query, item) in list(calls.items()):
            if not (stream and query.changes and query.stage is CommitStage.END):
                continue
            if await self._leader.reports.commits.is_applied(request.step, item):
                faults[place] = ViewFault.of(OVERTAKEN)  # the leader replaces that by the recorded result
                discard_transient(calls.pop(place)[0].changes, self._store)
            elif stream.runs_only_at(peer, item):  # the files of the other calls may have taken long
                endings[place] = self._leader.begin_commit(request.step, peer, item, query.result)
            else:
                faults[place] = _STARTED_ELSEWHERE
                discard_transient(calls.pop(place)[0].changes, self._store)
        try:
            faults |= await asyncio.to_thread(served.commits.commit_all, calls, device, has_home=has_home)
            applied = calls.keys() - faults.keys()
        finally:
            for place, end_commit in endings.items():
                end_commit(place in applied)
        return ViewAnswer(faults=faults)

    async def _admit_changes(
        self, peer: PeerId, request: ViewRequest, job: RunningJob, query: CommitChanges, *, has_home: bool
    ) -> None:
        """Fetch the changes of a call. Raises ViewFaultError if they must not be applied."""
        stream = job.leader if isinstance(job.leader, StreamLeader) else None
        if stream is not None:
            # The calls of this stream write files, and two copies of one would both try to commit.
            stream.forbid_duplicates()
        item = await self._receive_changes(peer, request, job, query)
        # A failed call that the caller's device will repeat must leave no files.
        may_be_repeated = query.has_raised and not query.observations.has_connected
        if may_be_repeated and not (stream.conclude(peer, item) if stream else peer == self._me or not has_home):
            raise ViewFaultError(ViewFaultKind.SERVING, "wrote files, and then failed")
