"""Holds a leader's messages about a step back until the step is ready to be sent. Shell.

A step that changes files waits until the records before it are durable, so that after a crash it is repeated with
the same arguments. Any step waits for a disk that is far behind.
"""

import asyncio
from collections.abc import Callable

from meshwit.model.ids import PeerId
from meshwit.peer.leader.effects import Effect, PrepareStep, SendToWorker
from meshwit.peer.leader.running_job import RunningJob
from meshwit.peer.leader.worker_messenger import HEARD_S, WorkerMessenger
from meshwit.peer.sched.effects import Assign

type Waiting = PrepareStep | Assign | SendToWorker


class HeldMessages:
    """Queues messages for steps that are not ready. Create it on the running loop.

    Args:
        messenger: encodes steps.
        heard: called for workers with held messages, which cannot send heartbeats for an unknown step.
        go_on: performs deferred effects.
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
        """Drop all held messages."""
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
        recording = None
        if job.recorder is not None and effect.step not in self._secured and not self._messenger.knows(effect.step):
            recording = job.recorder.secured(job) if effect.settings.changes_files else job.recorder.backlog(job)
        if recording is not None:
            self._secured.add(effect.step)
            self._delay(job, effect, recording)
        return effect.step in self._waiting

    def _delay(self, job: RunningJob, effect: PrepareStep, until: asyncio.Future[None]) -> None:
        async def wait() -> None:
            while not (await asyncio.wait({until}, timeout=HEARD_S))[0]:
                for peer in {each.peer for each in self._waiting.get(effect.step, ())}:
                    self._heard(peer)
            waiting = self._waiting.pop(effect.step, None)
            if waiting is not None:
                self._go_on(job, [*waiting])

        self._waiting[effect.step] = [effect]
        task = asyncio.get_running_loop().create_task(wait())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
