"""Outcomes of jobs that have ended, from the records that are stored here. Shell.

Records hold what tasks and waits gave, not the values of variables: the script runs again with those answers. A long
loop of the script runs again too, so all of it runs in a `ScriptHost`, and a slow outcome is read once for all who ask.
"""

import asyncio
import itertools
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from meshwit.bench.memory import job_memory_bytes
from meshwit.cancel_shield import wait_shielded
from meshwit.codec import Buffer, CodecError
from meshwit.lang.argument_formatting import format_arguments
from meshwit.lang.check.job_analysis import names_used
from meshwit.lang.diagnostics import ScriptError
from meshwit.lang.limits import JobLimits
from meshwit.outcome import JobState, Outcome
from meshwit.peer.control.api import PeerError
from meshwit.peer.jobs.remote.local_jobs import OutcomeTooLargeError
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.process.runtime import ScriptHost, ScriptRuntime
from meshwit.peer.leader.progress.explanations import outcome_of
from meshwit.peer.protocol.job_script import JobScript
from meshwit.peer.protocol.large_outcome import ScriptProcessError
from meshwit.peer.protocol.package_versions import describe_mismatch
from meshwit.peer.protocol.replication import Term
from meshwit.peer.replication.records import JobSpec
from meshwit.peer.replication.replication_service import ReplicationService
from meshwit.peer.replication.store.job_store import StoreError
from meshwit.peer.replication.store.replay import RecordsTooLargeError, Replay
from meshwit.plugins.registry import OWN

SLOW_S: Final = 1.0
KEPT_S: Final = 60.0
"""How long to cache an outcome that took over `SLOW_S` to read."""
type _Read = tuple[JobScript, Outcome]


class StoredOutcomes:
    """Replays finished jobs. Create it on the running loop.

    Args:
        software, builds: versions and builds of the packages here.
    """

    def __init__(
        self,
        replication: ReplicationService,
        scripts: ScriptHost,
        software: Mapping[str, str],
        builds: Mapping[str, str],
    ) -> None:
        self._replication = replication
        self._scripts = scripts
        self._software = software
        self._builds = builds
        self._loop = asyncio.get_running_loop()
        self._reading: dict[tuple[str, Term | None], asyncio.Task[_Read]] = {}

    def close(self) -> None:
        """Read no more."""
        for task in self._reading.values():
            task.cancel()

    async def of(self, job: str) -> _Read:
        """Script and outcome of a job. Raises PeerError."""
        key = job, self._replication.term(job)
        if key not in self._reading:
            began = self._loop.time()
            task = self._reading[key] = self._loop.create_task(self._read(job))

            def keep(_: asyncio.Task[Any]) -> None:
                if self._loop.time() - began < SLOW_S:
                    self._reading.pop(key, None)
                else:
                    self._loop.call_later(KEPT_S, self._reading.pop, key, None)

            task.add_done_callback(keep)
        return await wait_shielded(self._reading[key])

    async def _read(self, job: str) -> _Read:
        try:
            if not self._replication.is_over(job):
                raise LookupError("it has not ended, as far as this device knows")
            spec, buffers, replay = await self._replication.replay(job)
            roots = await self._replication.stored_jobs.roots(job)
            if replay.end is None:
                raise LookupError("it has not ended, as far as this device knows")
            if not replay.whole:
                raise LookupError("some of its records are missing here")
            folder = roots[0] if roots else ""
            builds = self._builds, spec.builds or {}
            mismatch = describe_mismatch(self._software, spec.software or {}, builds, or_newer=True)
            return await self._scripts.outcome(_replay_outcome, spec, buffers, replay, folder, mismatch)
        except RecordsTooLargeError as reason:
            raise OutcomeTooLargeError(str(reason)) from None
        except (StoreError, LookupError, CodecError, ScriptProcessError) as reason:
            raise PeerError(f"the outcome of the job {job} is not available on this device: {reason}") from None


def _replay_outcome(
    runtime: ScriptRuntime,
    spec: JobSpec,
    buffers: Sequence[Buffer],
    replay: Replay,
    folder: str,
    mismatch: str,
) -> _Read:
    assert replay.end is not None
    try:
        job = spec.id
        compiled = spec.configure(runtime.compile(spec.text, spec.filename))
    except ScriptError as reason:
        raise LookupError(str(reason)) from None
    arguments = runtime.codec.decode(spec.arguments.header, buffers)
    texts = format_arguments(compiled.jobs[spec.name].parameters, arguments)
    script = JobScript(spec.text, spec.filename, spec.name, texts, folder)
    leader = JobLeader(
        compiled,
        spec.name,
        arguments,
        workers=(),
        numbers=itertools.count(1),
        replicated=True,
        id=job,
        limits=JobLimits(array_bytes=job_memory_bytes()),
        journal=replay.decode(runtime.codec).journal,
    )
    leader.replay(0.0)
    outcome = outcome_of(leader)
    end = replay.end
    if end.state is JobState.COMPLETED and leader.state is not JobState.COMPLETED:
        raise PeerError(
            f"the outcome of the job {job} is not available on this device: its script ends differently with the "
            f"software here; this device {mismatch or 'differs'}"
        )
    if end.state is not leader.state:  # cancelled, or failed for a reason that a replay does not repeat
        outcome = outcome_of(leader, end.state, end.failure)
    if mismatch and (repeated := _list_replayed(runtime, names_used(compiled, spec.name))):
        note = (
            f"This device {mismatch}. The results of {', '.join(repeated)} were computed again with it, and may differ."
        )
        outcome = msgspec.structs.replace(outcome, trace=[*outcome.trace, note])
    return script, outcome


def _list_replayed(runtime: ScriptRuntime, names: set[str]) -> list[str]:
    """The activities of other packages among these names that a replay calls, since their results are not recorded."""
    offer = runtime.registry.offer
    used = (offer.activities.get(name) for name in sorted(names - offer.types.keys()))
    return [each.name for each in used if each and each.inline and not each.controller.startswith(OWN)]
