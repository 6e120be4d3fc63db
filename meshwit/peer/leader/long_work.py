"""Does a leader's long work on threads, while other jobs and peers go on. Shell.

It runs scripts that hold long values, encodes such values for workers, and calls inline activities with them. A step
that changes files waits here for the records before it: after a crash it is made again with the same arguments.

Values of scripts never change, so the script may go on meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, TypeAlias, TypeVar

from meshwit.ids import PeerId
from meshwit.lang.wishes import Request
from meshwit.peer.leader.effects import Effect, PrepareStep, RunInline, SendToWorker
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.long_values import is_long
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.script_runner import ScriptRunner
from meshwit.peer.leader.worker_messenger import HEARD_S, WorkerMessenger
from meshwit.peer.sched.effects import Assign

T = TypeVar("T")
Waiting: TypeAlias = PrepareStep | Assign | SendToWorker


class LongWork:
    """To be made on the running loop.

    Args:
        messenger: encodes steps.
        heard: called with workers whose messages wait: they cannot send heartbeats for a step that they do not know.
        go_on: performs effects that have waited.
    """

    def __init__(
        self,
        messenger: WorkerMessenger,
        heard: Callable[[PeerId], None],
        go_on: Callable[[RunningJob, list[Effect]], object],
    ) -> None:
        self._messenger = messenger
        self._heard = heard
        self._go_on = go_on
        self._waiting: dict[int, list[Waiting]] = {}
        self._secured: set[int] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        """Forget all of it."""
        self._waiting.clear()
        for task in self._tasks:
            task.cancel()

    def forget(self, step: int) -> None:
        """Drop the messages of a step that has ended."""
        self._waiting.pop(step, None)
        self._secured.discard(step)

    def holds(self, step: int, effect: Waiting) -> bool:
        """True if a message about a step waits until the step is ready; it is sent by itself then."""
        waiting = self._waiting.get(step)
        if waiting is None:
            return False
        waiting.append(effect)
        return True

    def delays(self, job: RunningJob, effect: PrepareStep) -> bool:
        """True if a step is not ready to be sent: the message waits for that, and all later ones about it."""
        if effect.settings.changes_files and job.recorder is not None and effect.step not in self._secured:
            self._secured.add(effect.step)
            self._delay(job, effect, job.recorder.secured(job), lambda _: None)
        elif not self._messenger.knows(effect.step) and is_long(effect.captured):
            encoding = asyncio.ensure_future(asyncio.to_thread(self._messenger.encode, effect))
            self._delay(job, effect, encoding, partial(self._messenger.take, effect.step))
        return effect.step in self._waiting

    def _delay(self, job: RunningJob, effect: PrepareStep, until: asyncio.Future[T], take: Callable[[T], None]) -> None:
        async def wait() -> None:
            while not (await asyncio.wait({until}, timeout=HEARD_S))[0]:
                for peer in {each.peer for each in self._waiting.get(effect.step, ())}:
                    self._heard(peer)
            waiting = self._waiting.pop(effect.step, None)
            if waiting is not None:
                take(until.result())
                self._go_on(job, [*waiting])

        self._waiting[effect.step] = [effect]
        self._spawn(wait())

    def calls(self, effect: RunInline, call: Callable[[RunInline], T], done: Callable[[T], object]) -> bool:
        """True if an inline activity has long arguments: it is called on a thread, and `done` gets its answer."""
        if not is_long(effect.arguments):
            return False
        self._spawn(self._call(effect, call, done))
        return True

    def advance(self, job: RunningJob, done: Callable[[RunningJob, list[Request]], object]) -> None:
        """Run the script of a job on a thread; `done` gets what it wishes."""
        assert isinstance(job.leader, JobLeader)
        self._spawn(self._advance(job, job.leader.script, done))

    async def _advance(
        self, job: RunningJob, script: ScriptRunner, done: Callable[[RunningJob, list[Request]], object]
    ) -> None:
        done(job, await asyncio.to_thread(script.run_apart))

    async def _call(self, effect: RunInline, call: Callable[[RunInline], T], done: Callable[[T], object]) -> None:
        done(await asyncio.to_thread(call, effect))

    def _spawn(self, work: Any) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
