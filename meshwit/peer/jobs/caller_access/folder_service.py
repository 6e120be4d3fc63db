"""Carries queries about a Python caller's folder from worker processes to the leader, and answers them there. Shell.

Worker processes connect over loopback, with a secret for their step. Their peer caches contents, so a file reaches a
device once. Only devices of the caller's owner are served; they could run any code here anyway.
"""

import asyncio
import contextlib
import itertools
import secrets
import socket
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final
from weakref import WeakKeyDictionary

import msgspec

from meshwit.blob import BlobSource
from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.jobs.caller_access import call_locks
from meshwit.peer.leader.common_leader import Leader
from meshwit.peer.leader.leader_service import LeaderService
from meshwit.peer.leader.process.leader_proxy import LeaderProxy
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.stream_leader import StreamLeader
from meshwit.peer.leader.worker_reports import Fetch
from meshwit.peer.protocol.folders import FolderRequest, FolderResponse
from meshwit.peer.protocol.sending import MessageSender
from meshwit.peer.worker.worker_service import WorkerService
from meshwit.pycall.caller_context import name_call_journal
from meshwit.pycall.folder_queries import (
    CallQuery,
    Conclude,
    ListRecent,
    Locate,
    Lock,
    locate_for_caller,
    recent_entries,
)
from meshwit.pycall.served_folder import Commit, FolderAnswer, FolderQuery, Read, ServedFolder, stored_contents
from meshwit.system.accept_retry import retry_aborted_accepts
from meshwit.workspace.ahead.call_changes import CallChanges
from meshwit.workspace.entries import PathEntry
from meshwit.workspace.paths import join_inside

CACHED_BYTES_MAX: Final = 64 * 1024 * 1024
_ENTRY_BYTES: Final = 500
_SECRET_BYTES: Final = 32
_queries: Final = msgspec.msgpack.Decoder(FolderQuery | CallQuery)


async def is_only_at(job: RunningJob, step: int, peer: PeerId, item: int) -> bool:
    """Return whether a peer's result for an item will count, and no second copy has started."""
    if isinstance(job.leader, LeaderProxy):
        return await job.leader.is_only_at(step, peer, item)
    return job.leader.is_only_at(step, peer, item)


class FolderService:
    """Forwards the queries of this device's worker processes, and answers those for the jobs that it leads."""

    def __init__(
        self,
        say: MessageSender[FolderRequest | FolderResponse],
        worker: WorkerService,
        leader: LeaderService,
        store: BlobSource,
        fetch: Fetch,
        is_own: Callable[[PeerId], bool],
    ) -> None:
        self._say, self._worker, self._leader = say, worker, leader
        self._store, self._fetch, self._is_own = store, fetch, is_own
        self._tasks: set[asyncio.Task[Any]] = set()
        self._listener: socket.socket | None = None
        self._steps: dict[bytes, int] = {}
        self._serials = itertools.count()
        self._pending: dict[tuple[PeerId, int], asyncio.Future[FolderAnswer]] = {}
        self._reading: dict[tuple[str, bytes], asyncio.Event] = {}
        self._cache: dict[tuple[str, bytes], PathEntry] = {}
        self._cached_bytes = self._connections = 0
        self._folders: WeakKeyDictionary[RunningJob, ServedFolder] = WeakKeyDictionary()

    def close(self) -> None:
        """Stop serving."""
        for task in self._tasks:
            task.cancel()

    def access_for(self, step: int) -> tuple[int, bytes]:
        """The port and secret for the processes of a hosted step. Raises OSError."""
        if self._listener is None:
            self._listener = socket.create_server(("127.0.0.1", 0))
            self._spawn(self._listen())
        self._steps = {
            key: each for key, each in self._steps.items() if self._worker.persistent_steps.find_address(each)
        }
        self._steps[secret := secrets.token_bytes(_SECRET_BYTES)] = step
        return self._listener.getsockname()[1], secret

    def received(self, peer: PeerId, message: FolderRequest | FolderResponse, buffers: Sequence[Buffer]) -> None:
        """Handle a message from another peer."""
        if isinstance(message, FolderRequest):
            self._spawn(self._respond(peer, message, b"".join(buffers)))
        elif (waiting := self._pending.get((peer, message.serial))) and not waiting.done():
            try:
                waiting.set_result(msgspec.msgpack.decode(b"".join(buffers), type=FolderAnswer))
            except msgspec.MsgspecError as reason:
                waiting.set_result(FolderAnswer(refusal=str(reason)))

    def unlinked(self, peer: PeerId) -> None:
        """Fail the queries that wait for a peer."""
        for (leader, _), waiting in self._pending.items():
            if leader == peer and not waiting.done():
                waiting.set_result(FolderAnswer(refusal="the caller's device is not reachable"))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self._tasks.discard)

    # --- at the leader -----------------------------------------------------------------------------------------

    async def _respond(self, peer: PeerId, request: FolderRequest, body: bytes) -> None:
        try:
            answer = await self._handle_request(peer, request, body)
        except Exception as reason:  # without an answer, the call would wait for ever
            answer = FolderAnswer(refusal=ascii(reason))
        self._say(peer, FolderResponse(request.serial), [msgspec.msgpack.encode(answer)])

    async def _handle_request(self, peer: PeerId, request: FolderRequest, body: bytes) -> FolderAnswer:
        job = self._leader.job_for_reading(request.step, peer) if self._is_own(peer) else None
        if not (job and job.calling and job.calling.folder):
            return FolderAnswer(refusal="the caller's folder is not available")
        folder = job.folder_setup.folder if job.folder_setup else Path(job.calling.folder)
        if isinstance(query := _queries.decode(body), Locate):
            if job.calling.is_away:
                return FolderAnswer(refusal="the caller's device is away")
            return FolderAnswer(locations=await asyncio.to_thread(locate_for_caller, query, job.calling.environment))
        if isinstance(query, Commit | Conclude) and job.ended.is_set():
            return FolderAnswer(refusal="the job has ended")
        if stream := job.leader if isinstance(job.leader, StreamLeader) else None:
            stream.forbid_duplicates()
        if isinstance(query, ListRecent):
            return FolderAnswer(await asyncio.to_thread(recent_entries, folder, query.since_ns))
        if isinstance(query, Lock):
            is_running = partial(self._has_claim, job, request.step, peer, request.item)
            lock = await call_locks.take_lock(join_inside(folder, query.path), is_running)
            self._spawn(call_locks.keep_lock(lock, is_running))
            return FolderAnswer()
        if isinstance(query, Conclude):
            is_final = request.item is not None and stream and stream.conclude(peer, request.item)
            return FolderAnswer(refusal="" if is_final or job.calling.is_away else "the call can be repeated")
        if isinstance(query, Commit):
            if (blobs := stored_contents(query.entries)) and (failure := await self._fetch(blobs, [peer])):
                return FolderAnswer(refusal=failure)
            if request.item is None or not await is_only_at(job, request.step, peer, request.item):
                return FolderAnswer(refusal="the call has also started elsewhere")
        if job not in self._folders:
            recorded = CallChanges(job.folder_setup, self._store) if job.folder_setup else None
            journal = name_call_journal(job.id, job.ticket)
            self._folders[job] = ServedFolder(
                folder,
                self._store,
                job.calling.environment,
                journal or job.id,
                job.calling.name,
                recorded,
                has_unrecorded=not journal,
            )
        if not isinstance(query, Commit) or request.item is None or query.label is not None:
            return await asyncio.to_thread(self._folders[job].answer, query, request.item)
        if await self._leader.reports.commits.is_applied(request.step, request.item):
            return FolderAnswer(refusal="an earlier attempt has applied its changes")  # its recorded result counts
        end_commit, is_applied = self._leader.begin_commit(request.step, peer, request.item, query.result), False
        try:
            answer = await asyncio.to_thread(self._folders[job].answer, query, request.item)
            is_applied = not answer.refusal
        finally:
            end_commit(is_applied)
        return answer

    async def _has_claim(self, job: RunningJob, step: int, peer: PeerId, item: int | None) -> bool:
        if item is None or job.ended.is_set():
            return False
        return await self._leader.evaluate(job, Leader.has_claim, step, peer, None, item)

    # --- at the worker -----------------------------------------------------------------------------------------

    async def _listen(self) -> None:
        retry_aborted_accepts()
        server = await asyncio.start_server(lambda *ends: self._spawn(self._serve(*ends)), sock=self._listener)
        with contextlib.closing(server):
            await asyncio.Event().wait()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, KeyError, msgspec.MsgspecError):
            step = self._steps[await asyncio.wait_for(reader.readexactly(_SECRET_BYTES), 10)]
            while True:
                query = _queries.decode(await reader.readexactly(int.from_bytes(await reader.readexactly(4), "little")))
                answer = await (self._read(step, query) if isinstance(query, Read) else self._request(step, query))
                data = msgspec.msgpack.encode(answer)
                writer.write(len(data).to_bytes(4, "little") + data)
        self._connections -= 1
        if not self._connections:
            self._cache, self._cached_bytes = {}, 0

    async def _request(self, step: int, query: FolderQuery | CallQuery) -> FolderAnswer:
        if (address := self._worker.persistent_steps.find_address(step)) is None:
            return FolderAnswer(refusal="the job has ended")
        item = self._worker.pools.item_of(query.process) if isinstance(query, Commit | Conclude | Lock) else None
        key = address.leader, next(self._serials)
        self._pending[key] = asyncio.get_running_loop().create_future()
        try:
            self._say(address.leader, FolderRequest(address.step, key[1], item), [msgspec.msgpack.encode(query)])
            answer = await self._pending[key]
        finally:
            del self._pending[key]
        failure = (blobs := stored_contents(answer.entries)) and await self._fetch(blobs, [address.leader])
        return FolderAnswer(refusal=failure) if failure else answer

    async def _read(self, step: int, query: Read) -> FolderAnswer:
        hosted = self._worker.host.hosted(step)
        job = hosted.opened.job if hosted else ""
        # If another process is fetching one of these files, waiting for the cache saves a second transfer.
        while other := next(filter(None, (self._reading.get((job, path)) for path in query.entries)), None):
            await other.wait()
        known = {
            path: cached
            for path, described in query.entries.items()
            if (cached := self._cache.get((job, path))) and cached.version == described.version
        }
        if not (missing := {path: each for path, each in query.entries.items() if path not in known}):
            return FolderAnswer(known)
        done = asyncio.Event()
        self._reading |= {(job, path): done for path in missing}
        try:
            answer = await self._request(step, Read(missing))
        finally:
            done.set()
            for path in missing:
                del self._reading[job, path]
        for path, entry in answer.entries.items():
            self._remember((job, path), entry)
        return msgspec.structs.replace(answer, entries=known | answer.entries)

    def _remember(self, key: tuple[str, bytes], entry: PathEntry) -> None:
        if isinstance(entry.content, bytes):  # the blob store has the others
            earlier, self._cache[key] = self._cache.pop(key, None), entry
            self._cached_bytes += entry.size + (-earlier.size if earlier else _ENTRY_BYTES)
        while self._cached_bytes > CACHED_BYTES_MAX:
            self._cached_bytes -= self._cache.pop(next(iter(self._cache))).size + _ENTRY_BYTES
