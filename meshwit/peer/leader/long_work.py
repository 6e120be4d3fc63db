"""Does a leader's long work on threads, while other jobs and peers go on. Shell.

It runs scripts that hold long values, encodes such values for workers, and calls inline activities with them.

Values of scripts never change, so the script may go on meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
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
        self._tasks: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        """Forget all of it."""
        self._waiting.clear()
        for task in self._tasks:
            task.cancel()

    def forget(self, step: int) -> None:
        """Drop the messages of a step that has ended."""
        self._waiting.pop(step, None)

    def holds(self, step: int, effect: Waiting) -> bool:
        """True if a message about a step waits until its values are encoded; it is sent by itself then."""
        waiting = self._waiting.get(step)
        if waiting is None:
            return False
        waiting.append(effect)
        return True

    def encodes(self, job: RunningJob, effect: PrepareStep) -> bool:
        """True if a step is long and not encoded yet: the message waits for that, and all later ones about it."""
        if self._messenger.knows(effect.step) or not is_long(effect.captured):
            return False
        self._waiting[effect.step] = [effect]
        self._spawn(self._encode(job, effect))
        return True

    async def _encode(self, job: RunningJob, effect: PrepareStep) -> None:
        encoding = asyncio.ensure_future(asyncio.to_thread(self._messenger.encode, effect))
        while not (await asyncio.wait({encoding}, timeout=HEARD_S))[0]:
            for peer in {each.peer for each in self._waiting.get(effect.step, ())}:
                self._heard(peer)
        waiting = self._waiting.pop(effect.step, None)
        if waiting is not None:
            self._messenger.take(effect.step, encoding.result())
            self._go_on(job, [*waiting])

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
