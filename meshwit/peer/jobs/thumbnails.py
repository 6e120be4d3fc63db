"""Result thumbnails, made on the device holding the file and kept after the results are gone. Shell."""

import asyncio
import contextlib
import re
import weakref
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from meshwit.codec import Codec
from meshwit.lazy import lazy_object
from meshwit.outcome import Outcome
from meshwit.peer.control.job_results import result_views
from meshwit.peer.control.job_views import FileView, ResultView
from meshwit.peer.jobs.previews import Previews
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.protocol.large_outcome import ScriptProcessError, convert_outcome

if TYPE_CHECKING:
    from meshwit.peer.replication.replication_service import ReplicationService
    from meshwit.peer.replication.store.history_store import HistoryStore

KEPT_MAX: Final = 100
"""Thumbnails kept per job, spread evenly over its results."""
type Ask = Callable[[str, int], Awaitable[bytes]]
_HASH: Final = re.compile("[0-9a-f]{64}")
_views: Final = lazy_object(lambda: msgspec.msgpack.Decoder(list[ResultView]))


class JobThumbnails:
    """Creates and stores thumbnails. Create it on the running loop.

    Args:
        find: a blob's local file by hash and size, if present.
        replication: holds the record of past jobs; None keeps none.
    """

    def __init__(self, find: Callable[[str, int], Path | None], replication: ReplicationService | None) -> None:
        self._find = find
        self._replication = replication if replication is not None and replication.remembered.past is not None else None
        self._previews = Previews()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._kept: weakref.WeakSet[RunningJob] = weakref.WeakSet()

    def close(self) -> None:
        """Stop storing thumbnails."""
        for task in self._tasks:
            task.cancel()

    async def of(self, hash: str, size: int) -> bytes:
        """The thumbnail of a current or former local file; empty if there is none or the hash is invalid."""
        if _HASH.fullmatch(hash) is None or size < 0:
            return b""
        file = self._find(hash, size)
        if file is not None:
            return await self._previews.of(file)
        return bytes(await self._past(lambda past: past.thumbnail(hash), b""))

    async def results(self, job: str) -> list[ResultView]:
        """A job's stored thumbnails, as results."""
        return _views.decode(await self._past(lambda past: past.results(job), b"\x90"))

    def keep(self, job: RunningJob, outcome_of: Callable[[RunningJob], Outcome], ask: Ask) -> None:
        """Store a finished job's thumbnails, once; `ask` requests those of other peers' files."""
        if self._replication is not None and job not in self._kept:
            self._kept.add(job)
            task = asyncio.create_task(self._store(job.id, outcome_of(job), ask))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _store(self, job: str, outcome: Outcome, ask: Ask) -> None:
        try:
            views = await convert_outcome(outcome, Codec(), _file_views)
        except ScriptProcessError:
            return
        del outcome  # its process may end now
        shown = [(view, file) for view in views for file in view.files if _is_image(file)]
        chosen = [shown[at * len(shown) // KEPT_MAX] for at in range(KEPT_MAX)] if len(shown) > KEPT_MAX else shown
        thumbnails: dict[str, bytes] = {}
        kept: dict[str, ResultView] = {}
        for view, file in chosen:
            thumbnail = (
                thumbnails.get(file.hash) or await self.of(file.hash, file.size) or await ask(file.hash, file.size)
            )
            if thumbnail:
                thumbnails[file.hash] = thumbnail
                before = kept.get(view.name) or msgspec.structs.replace(view, files=[])
                kept[view.name] = msgspec.structs.replace(before, files=[*before.files, file])
        if thumbnails:
            data = msgspec.msgpack.encode(list(kept.values()))
            await self._past(lambda past: past.add_thumbnails(job, data, thumbnails), None)

    async def _past(self, question: Callable[[HistoryStore], Any], otherwise: Any) -> Any:
        if self._replication is not None:
            with contextlib.suppress(LookupError):
                return await self._replication.remembered.ask(question)
        return otherwise


def _is_image(file: FileView) -> bool:
    return file.media_type.startswith("image/")


def _file_views(outcome: Outcome, _: Codec) -> list[ResultView]:
    return result_views(outcome, only_files=True)
