"""Retain results until they are durable elsewhere, so they can be resent to the next leader. Core.

Results of replicated steps are kept, even after the step closes, until the leader sends `ResultsDurable` or the job
finishes. Their size is limited; the oldest are evicted first, and recomputed if the leader dies. Reports with
failures are not retained: a failed item is unfinished, and the other values share its encoded list. Jobs without
retained results leave no state, so the limit covers everything here.
"""

from collections import OrderedDict, deque
from collections.abc import Sequence
from typing import Final

from meshwit.codec import Buffer
from meshwit.model.ids import PeerId
from meshwit.peer.protocol.replication import Term
from meshwit.peer.protocol.tasks import TaskResults
from meshwit.peer.worker.hosted_step import NO_ORIGIN, Origin, StepKey

_COPIED_BYTES_MAX: Final = 16 * 1024 * 1024
BYTES_MAX: Final = 256 * 1024 * 1024
_OVERHEAD_BYTES: Final = 1024
"""Estimate for the objects around a result."""
_NUMBER_BYTES: Final = 32
type Mark = tuple[int, int]
"""The opening of a step that a result was sent for, and its number there; later openings are higher."""


class RetainedResult:
    """A report of results.

    Attributes:
        serial: counts all results that were ever retained.
        origin: leader that it was computed for.
        heard_by: term of the leader that has it; None if none has it over a link that stands.
        size: bytes that it counts for.
    """

    __slots__ = ("buffers", "done", "heard_by", "key", "mark", "origin", "serial", "size")

    def __init__(
        self,
        serial: int,
        key: StepKey,
        mark: Mark,
        done: TaskResults,
        buffers: Sequence[Buffer],
        heard_by: Term | None,
        origin: Origin,
    ) -> None:
        self.serial = serial
        self.key = key
        self.origin = origin
        self.mark = mark
        self.done = done
        self.heard_by = heard_by
        self.buffers = [detach_buffer(buffer) for buffer in buffers]
        self.size = _size(key, done) + sum(memoryview(buffer).nbytes for buffer in self.buffers)


class RetainedResults:
    """Retained results of all jobs.

    Attributes:
        bytes: size of all of them.
        serial: of the newest.
    """

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self.bytes = 0
        self.serial = 0
        self._bytes_max = bytes_max
        self._all: OrderedDict[int, RetainedResult] = OrderedDict()
        self._jobs: dict[str, dict[tuple[int, ...], deque[RetainedResult]]] = {}

    def add(
        self,
        key: StepKey,
        mark: Mark,
        done: TaskResults,
        buffers: Sequence[Buffer],
        heard_by: Term | None = None,
        origin: Origin = NO_ORIGIN,
    ) -> None:
        """Retain a report, unless it has failures or exceeds the limit alone."""
        if done.failures or _size(key, done) + sum(memoryview(each).nbytes for each in buffers) > self._bytes_max:
            return
        self.serial += 1
        result = RetainedResult(self.serial, key, mark, done, buffers, heard_by, origin)
        self._all[result.serial] = result
        self._jobs.setdefault(key[0], {}).setdefault(key[1], deque()).append(result)
        self.bytes += result.size
        while self.bytes > self._bytes_max:
            self._drop(next(iter(self._all.values())))

    def durable(self, key: StepKey, upto: Mark) -> None:
        """Drop the results of a step up to a mark, those of earlier openings included: the leader got them before it
        opened the step, so they come before the mark in its log."""
        results = self._jobs.get(key[0], {}).get(key[1])
        while results and results[0].mark <= upto:
            self._drop(results[0])

    def of(self, job: str) -> list[RetainedResult]:
        """All results of a job, those of a step in their order."""
        return [result for results in self._jobs.get(job, {}).values() for result in results]

    def take_undelivered(self, job: str, term: Term) -> list[RetainedResult]:
        """Results of a job that the leader of this term has not got; they count as sent to it from now on."""
        unheard = [result for result in self.of(job) if result.heard_by != term]
        for result in unheard:
            result.heard_by = term
        return unheard

    def leader_left(self, leader: PeerId) -> None:
        """Count everything sent to a lost leader as not received."""
        for result in self._all.values():
            if result.heard_by is not None and result.heard_by.leader == leader:
                result.heard_by = None

    def since(self, key: StepKey, serial: int) -> list[RetainedResult]:
        """Results of a step that are newer than a serial."""
        return [result for result in self._jobs.get(key[0], {}).get(key[1], ()) if result.serial > serial]

    def forget(self, job: str) -> None:
        """Drop the results of a job that is over."""
        for result in self.of(job):
            self._drop(result)

    def forget_step(self, key: StepKey) -> None:
        """Drop the results of a step, which are of no use any more."""
        for result in self.since(key, -1):
            self._drop(result)

    def check(self) -> None:
        """Assert the invariants."""
        assert self.bytes == sum(result.size for result in self._all.values()) <= self._bytes_max
        assert sum(len(results) for steps in self._jobs.values() for results in steps.values()) == len(self._all)
        assert all(steps and all(steps.values()) for steps in self._jobs.values())

    def _drop(self, result: RetainedResult) -> None:
        """Drop a result, which is the oldest of its step."""
        del self._all[result.serial]
        self.bytes -= result.size
        job, path = result.key
        steps = self._jobs[job]
        steps[path].popleft()
        if not steps[path]:
            del steps[path]
            if not steps:
                del self._jobs[job]


def detach_buffer(buffer: Buffer) -> Buffer:
    """Copy a buffer out of shared memory, which is scarce, unless copying would block the loop."""
    view = memoryview(buffer)
    return buffer if isinstance(view.obj, bytes) or view.nbytes > _COPIED_BYTES_MAX else view.tobytes()


def _size(key: StepKey, done: TaskResults) -> int:
    names = len(key[0]) + _NUMBER_BYTES * (len(key[1]) + len(done.items.listed) + 2 * len(done.blobs))
    texts = 4 * sum(map(len, done.outputs.values())) + _NUMBER_BYTES * len(done.outputs)
    return _OVERHEAD_BYTES + names + texts + len(done.header) + len(done.seconds) + len(done.files)
