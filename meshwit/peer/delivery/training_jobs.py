"""Runs the group of each stored training that this peer leads. Shell.

A group chooses its own devices and needs all their slots, so it cannot be a task. The job's script only waits, while a
process does in the job's folder what an attached `meshwit train` does. Its end is the end of the job.
"""

import asyncio
import contextlib
import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import IO, Final

import msgspec

from meshwit import events
from meshwit.codec import Codec
from meshwit.model.delivery import JobKind
from meshwit.model.job_variables import adopt_variables
from meshwit.peer.delivery.job_folders import JobFolders
from meshwit.peer.delivery.stored_callers import TrainingCaller, TrainingOrder
from meshwit.peer.engine import JobEngine
from meshwit.peer.leader.effects import Effect
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.replication.records import JobSpec

POLL_S: Final = 0.3
STOP_S: Final = 10.0
_CHUNK_BYTES: Final = 16 * 1024


class TrainingJobs:
    """Runs the stored trainings that this peer leads. Create it on the running loop."""

    def __init__(self, engine: JobEngine, folders: JobFolders, home: Path) -> None:
        assert engine.replicated is not None
        self._engine, self._folders, self._home = engine, folders, home
        self._replication, self._leaders = engine.replicated.replication, engine.leader_service
        self._loop = asyncio.get_running_loop()
        self._terms: dict[str, asyncio.Task[None]] = {}
        engine.replicated.on_lead.append(self._begin_term)

    async def close(self) -> None:
        """Stop the processes. Other peers continue their jobs."""
        for term in self._terms.values():
            term.cancel()
        await asyncio.gather(*self._terms.values(), return_exceptions=True)

    def _begin_term(self, running: RunningJob, spec: JobSpec) -> None:
        if spec.ticket.kind == JobKind.TRAIN and spec.is_private and not spec.guest:
            self._terms = {job: term for job, term in self._terms.items() if not term.done()}
            self._terms[spec.id] = asyncio.create_task(self._lead(running, spec, self._terms.get(spec.id)))

    def _is_led(self, running: RunningJob) -> bool:
        term = self._replication.term(running.id)
        return term is not None and term.log == (running.epoch, self._engine.me) and not running.ended.is_set()

    def _may_run(self, running: RunningJob) -> bool:
        return running in self._leaders.jobs and not running.leader.paused

    async def _lead(self, running: RunningJob, spec: JobSpec, earlier: asyncio.Task[None] | None) -> None:
        if earlier is not None:
            await asyncio.wait([earlier])
        starts, error = running.epoch - 1, None
        while error is None and self._is_led(running):
            await asyncio.sleep(POLL_S)
            if self._may_run(running):
                try:
                    error = await self._run_group(running, spec, starts)
                except (OSError, ValueError, msgspec.MsgspecError) as reason:
                    error = f"it cannot start: {reason}"
                starts += 1
        if error is None or not self._is_led(running):
            return
        if error and spec.submitter == self._engine.me:
            self._leaders.fail(running, error)
        else:  # only the submitter knows whether a failure is the training's own
            question = error and f"the training waits for {spec.submitter_name}: {error}"
            self._leaders.perform(running, self._leaders.apply(running.leader, _end_job, question))

    async def _run_group(self, running: RunningJob, spec: JobSpec, starts: int) -> str | None:
        """Returns the error, which is empty after success; None if the job was paused or has another leader."""
        process = self._start_process(running, spec, starts)
        assert process.stdin and process.stdout and process.stderr
        messages = bytearray()
        pipes = (running, process.stdout, None), (running, process.stderr, messages)
        readers = [threading.Thread(target=self._relay, args=pipe, daemon=True) for pipe in pipes]
        for reader in readers:
            reader.start()
        try:
            while any(reader.is_alive() for reader in readers):
                if not self._may_run(running):
                    return None
                self._folders.record_changes(spec.id)
                await asyncio.sleep(POLL_S)
        finally:
            await asyncio.to_thread(_stop, process)
        last_line = messages.decode(errors="replace").strip().rpartition("\n")[2]
        if process.returncode in (0, 1):
            return (last_line or "it has failed") if process.returncode else ""
        return f"its leading process ended with exit code {process.returncode}"

    def _start_process(self, running: RunningJob, spec: JobSpec, starts: int) -> subprocess.Popen[bytes]:
        if (setup := running.folder_setup) is None or spec.delivery is None or spec.delivery.details is None:
            raise ValueError("its folder is not available here")
        details = spec.delivery.details[0]
        if spec.submitter == self._engine.me:
            python = msgspec.msgpack.decode(self._engine.blobs.view(details), type=TrainingCaller).python.executable
            variables = dict(setup.variables)
        else:
            python, variables = sys.executable, adopt_variables(os.environ, setup.shared_variables).variables
        process = subprocess.Popen(
            [python, "-P", "-X", "utf8", "-m", "meshwit.client.training"],
            cwd=setup.folder,
            env=variables | {"MESHWIT_HOME": str(self._home)},
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        order = TrainingOrder(
            job=spec.id,
            details=details,
            log=os.fsencode(setup.log),
            starts=starts,
            began_ns=int(spec.started_at * 10**9),
            umask=setup.umask,
        )
        assert process.stdin is not None
        process.stdin.write(msgspec.json.encode(order) + b"\n")
        return process

    def _relay(self, running: RunningJob, pipe: IO[bytes], messages: bytearray | None) -> None:
        """On a thread: add the output of the process to the job's log, and keep the end of its `messages`."""
        with pipe, contextlib.suppress(RuntimeError):  # the loop is closed
            while chunk := pipe.read(_CHUNK_BYTES):
                if messages is not None:
                    messages[:] = messages[-_CHUNK_BYTES:] + chunk
                self._loop.call_soon_threadsafe(
                    self._log, running, chunk.decode(errors="replace"), messages is not None
                )

    def _log(self, running: RunningJob, text: str, is_message: bool) -> None:
        if self._is_led(running):
            at = running.leader.elapsed(self._loop.time())
            running.publish(
                events.Printed("training", None, -1, text, self._engine.name, early=True, stderr=is_message, at=at)
            )


def _stop(process: subprocess.Popen[bytes]) -> None:
    assert process.stdin is not None
    process.stdin.close()
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(STOP_S)
    process.kill()
    process.wait()


def _end_job(leader: JobLeader, _codec: Codec, now: float, question: str) -> list[Effect]:
    return leader.hold(question, now) if question else leader.end_waits(now)
