"""Does a leader's long work on threads, while other jobs and peers go on. Shell.

It runs scripts that hold long values, and calls inline activities with them. It also frees long results.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, TypeVar

from meshwit.lang.runtime.wishes import Request
from meshwit.long_lists import free_in_parts
from meshwit.peer.leader import gradual_release
from meshwit.peer.leader.effects import RunInline
from meshwit.peer.leader.job_leader import JobLeader
from meshwit.peer.leader.long_values import is_long
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.script.script_runner import ScriptRunner

T = TypeVar("T")


class LongWork:
    """To be used on the running loop."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        """Forget all of it."""
        for task in self._tasks:
            task.cancel()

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

    def free(self, values: list[object]) -> None:
        """Let go of values; long ones on a thread, in parts."""
        if values and is_long(values):
            self._spawn(asyncio.to_thread(free_in_parts, values))

    def release(self, values: list[object]) -> None:
        """Free values in parts, once nothing else refers to them."""
        if values:
            self._spawn(gradual_release.release(values))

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
