"""Decide which steps have the GPUs and named resources for another batch. Core.

The tasks of a batch run one after another, so a running batch holds the resources of one task. Usage is derived from
the running batches, so nothing can leak.
"""

from collections import Counter
from collections.abc import Callable, Iterable

from meshwit.peer.worker.hosted_step import TASKS_UNLIMITED, HostedStep
from meshwit.requirements.resources import NO_SUPPLY, Resources


class ResourceAllocation:
    """Counts a peer's `supply` against the batches of all its `steps`."""

    def __init__(self, steps: Callable[[], Iterable[HostedStep]]) -> None:
        self.supply = NO_SUPPLY
        self._steps = steps

    def capacity(self, wanted: Resources) -> int:
        """The number of such tasks that fit on an otherwise idle device."""
        counts = [self.supply.named.get(name, 0) // amount for name, amount in wanted.named if amount]
        if wanted.gpu_count:
            part = wanted.gpu_memory_bytes
            places = [size // part if part else 1 for size in self.supply.gpus.values() if size >= part]
            counts.append(sum(places) // wanted.gpu_count if len(places) >= wanted.gpu_count else 0)
        return min(counts, default=TASKS_UNLIMITED)

    def admitted(self, ready: list[HostedStep]) -> list[HostedStep]:
        """Those steps whose next batch may start.

        Each resource goes by rank and then to the batch that has waited longest, so small tasks cannot starve a
        large one.
        """
        competing = [step for step in ready if step.scarce]
        if not competing:
            return ready
        blocked, reserved = [], set[str]()
        for step in sorted(competing, key=lambda each: (each.rank, each.queue[0].number)):
            if step.scarce & reserved or not self._fits(step.opened.resources):
                blocked.append(step)
            reserved |= step.scarce
        return [step for step in ready if step not in blocked]

    def free_gpus(self, wanted: Resources) -> tuple[str, ...]:
        """The GPUs for one more task, the least used first; fewer than it needs if it must wait."""
        if not wanted.gpu_count:
            return ()
        sizes, part = self.supply.gpus, wanted.gpu_memory_bytes
        used: Counter[str] = Counter()
        for step in self._steps():
            for gpu in (gpu for batch in step.running.values() for gpu in batch.gpus):
                used[gpu] += step.opened.resources.gpu_memory_bytes or max(1, sizes[gpu])
        free = [gpu for gpu, size in sizes.items() if (used[gpu] + part <= size if part else not used[gpu])]
        return tuple(sorted(sorted(free, key=used.__getitem__)[: wanted.gpu_count]))

    def _fits(self, wanted: Resources) -> bool:
        left = Counter(self.supply.named)
        for step in self._steps():
            left.subtract({name: amount * len(step.running) for name, amount in step.opened.resources.named})
        has_named = all(amount <= left[name] for name, amount in wanted.named)
        return has_named and len(self.free_gpus(wanted)) == wanted.gpu_count
