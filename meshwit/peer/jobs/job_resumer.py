"""Resumes stored jobs that no peer leads: interrupted, held, failed, cancelled or completed. Shell."""

import asyncio
import logging
import stat
import threading
import time
from collections.abc import Collection, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from meshwit.codec import Buffer, CodecError
from meshwit.files.blob_store import BlobStore, user_folder
from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import names_used, nodes_of
from meshwit.lang.diagnostics import Diagnostic
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.command_dependencies import Retracer
from meshwit.outcome import JobState
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.recovered_values import pack_kept_work
from meshwit.peer.leader.process.runtime import ScriptHost, ScriptRuntime
from meshwit.peer.leader.script.recovered_work import KeptWork
from meshwit.peer.leader.script.resume_plan import JobFiles, ResumePlan, outdated_inputs, plan_resume
from meshwit.peer.protocol.large_outcome import ScriptProcessError
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import span
from meshwit.peer.replication.records import DecisionRecord, JobSpec
from meshwit.peer.replication.replication_service import ReplicationService
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.peer.replication.store.replay import Replay
from meshwit.peer.replication.takeover_handler import CannotLeadError, TakenOverJob
from meshwit.plugins.context import Context
from meshwit.plugins.file_access import patterns

REPEATED_NAMED_MAX: Final = 3
LOOK_S: Final = 2.0
"""Timeout for checking an interrupted job's inputs."""
_log = logging.getLogger(__name__)


class PackedWork(msgspec.Struct, frozen=True):
    """A `KeptWork` as the peer holds it: its failed paths, and the whole from `pack_kept_work` unless it is empty."""

    failed: set[tuple[int, ...]] = set()
    data: bytes = b""


class JobResumer:
    """Plans how a stored job continues; the script is retraced in `scripts`."""

    def __init__(self, replication: ReplicationService, scripts: ScriptHost) -> None:
        self._replication = replication
        self._scripts = scripts
        self._kept: dict[str, tuple[Term | None, PackedWork]] = {}

    async def resume(
        self, job: str, again: bool | None, items: Collection[int] | None, *, may_reopen: bool, is_asked: bool
    ) -> None:
        """Resume a job. `again` reruns run-once work that may have run; False fails it. For a completed job, reruns
        these `items`, or all skipped ones. A job that has ended is refused unless `may_reopen`. For `is_asked`,
        see `ReplicationService.resume`. Raises PeerError."""
        kept = PackedWork()

        async def plan() -> ResumePlan:
            nonlocal kept
            made, kept = await self._plan(job, items)
            if made.repeated and not again:
                raise _repeat_error(job, made.repeated)
            return made

        decisions = None if again is None else partial(_decisions, again)
        try:
            if await self._replication.resume(job, decisions, plan=plan if may_reopen else None, is_asked=is_asked):
                self._kept[job] = self._replication.term(job), kept
        except CannotLeadError as reason:
            hint = f"resume it on one that can, or end it: meshwit cancel {job}"
            raise PeerError(f"this device cannot resume the job {job}: it {reason}", hint) from None
        except (StoreError, LookupError, CodecError, ScriptProcessError) as reason:
            raise PeerError(str(reason)) from None

    def take_preserved(self, job: str, term: Term) -> PackedWork:
        """The preserved work, for that term's leader."""
        planned_for, kept = self._kept.pop(job, (None, PackedWork()))
        return kept if planned_for == term else PackedWork()

    async def outdated(self, taken: TakenOverJob, compiled: ir.CompiledScript) -> list[Diagnostic]:
        """Warnings of files that have changed since an interrupted job of this device read them."""
        spec, folder = taken.spec, next(iter(taken.roots), "")
        if spec.submitter != self._replication.me or not await asyncio.to_thread(has_files, compiled, spec.name):
            return []
        try:
            return await self._scripts.run(_find_outdated, spec, taken.arguments, taken.replay, folder)
        except Exception as reason:  # the job must continue
            _log.warning("the inputs of the job %s were not compared: %r", spec.id, reason)
            return []

    async def _plan(self, job: str, items: Collection[int] | None) -> tuple[ResumePlan, PackedWork]:
        spec, buffers, replay = await self._replication.replay(job)
        if replay.end is None or replay.end.state not in (JobState.FAILED, JobState.COMPLETED, JobState.CANCELLED):
            raise LookupError("it has ended")
        folder = next(iter(await self._replication.stored_jobs.roots(job)), "")
        is_submitter = spec.submitter == self._replication.me
        return await self._scripts.run(_plan, spec, buffers, replay, folder, items, is_submitter)


def _plan(
    runtime: ScriptRuntime,
    spec: JobSpec,
    buffers: Sequence[Buffer],
    replay: Replay,
    folder: str,
    items: Collection[int] | None,
    is_submitter: bool,
) -> tuple[ResumePlan, PackedWork]:
    assert replay.end is not None
    compiled, codec, job = (
        spec.configure(runtime.compile(spec.text, spec.filename)),
        runtime.codec,
        spec.id,
    )
    if not (is_submitter or spec.has_folder) and has_files(compiled, spec.name):
        raise PeerError(f"the job works on files on {spec.submitter_name}", f"there: meshwit resume {job}")
    plan = plan_resume(
        lambda: Retracer(compiled, spec.name, codec.decode(spec.arguments.header, buffers)),
        replay.decode(codec).journal,
        _files(folder, spec, replay.end.ended_at),
        has_failed=replay.end.state is not JobState.COMPLETED,
        items=items,
    )
    kept = plan.kept
    data = pack_kept_work(codec, kept) if kept.failed or kept.answers or kept.results else b""
    return msgspec.structs.replace(plan, kept=KeptWork()), PackedWork(kept.failed, data)


def _find_outdated(
    runtime: ScriptRuntime, spec: JobSpec, buffers: Sequence[Buffer], replay: Replay, folder: str
) -> list[Diagnostic]:
    codec = runtime.codec
    compiled = spec.configure(runtime.compile(spec.text, spec.filename))
    script = Retracer(compiled, spec.name, codec.decode(spec.arguments.header, buffers))
    timeout = threading.Timer(LOOK_S, setattr, (script, "is_stopped", True))
    timeout.start()
    try:
        warnings = outdated_inputs(script, replay.decode(codec).journal, _files(folder, spec, time.time()))
    finally:
        timeout.cancel()
    return [] if script.is_stopped else warnings


def has_files(compiled: ir.CompiledScript, job: str) -> bool:
    """True if a job may use files of the device where it was submitted."""
    used = names_used(compiled, job)
    if not any(each.local and each.name in used for each in compiled.offer.activities.values()):
        return False
    # Those names include types, and `Blob` is also the name of a local activity.
    return any(isinstance(node, Activity) and node.local for node in nodes_of(compiled, job))


def _files(folder: str, spec: JobSpec, ended_at: float) -> JobFiles:
    return JobFiles(folder, partial(_changed_at, folder), spec.started_at, ended_at, partial(_match_files, folder))


def _changed_at(folder: str, name: str) -> float:
    """When a file was written, or put there with its older date; 0 if there is none."""
    try:
        found = Path(folder, name).stat()
    except OSError, ValueError:
        return 0.0
    # Ignore future dates, as left by cameras with a wrong clock.
    written = found.st_mtime if found.st_mtime <= time.time() else 0.0
    return max(written, found.st_ctime) if folder and stat.S_ISREG(found.st_mode) else 0.0


def _match_files(folder: str, pattern: str) -> list[str]:
    try:
        return patterns.matching_files(Context(BlobStore(user_folder()), [Path(folder)], Path(folder)), pattern)
    except OSError, ValueError:  # its folder is gone
        return []


def _repeat_error(job: str, repeated: list[str]) -> PeerError:
    more = len(repeated) - REPEATED_NAMED_MAX
    named = ", ".join(repeated[:REPEATED_NAMED_MAX]) + (f" and {more} more" if more > 0 else "")
    return PeerError(
        f"the job may repeat changes that it already made: {named}",
        f"to do so anyway: meshwit resume {job} --again",
    )


def _decisions(again: bool, replay: Replay) -> list[DecisionRecord]:
    """Records of a person's decision about all intended items that the job stopped with."""
    return [DecisionRecord(path, span(items), again) for path, items, _ in replay.undecided()]
