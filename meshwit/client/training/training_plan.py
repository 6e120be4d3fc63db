"""What a user has asked of a training."""

import msgspec

from meshwit.model.job_options import JobOptions
from meshwit.peer.control.views import PeerView
from meshwit.peer.protocol.stream_needs import parse_needs
from meshwit.requirements.resources import NO_RESOURCES, Resources

UNSUPPORTED = ("every", "gpu_memory", "borrow", "verify_all", "keep_unchecked")
"""The job options that a training cannot honour."""


class TrainingPlan(msgspec.Struct, frozen=True):
    """See `meshwit.train`. The resources in `options` are those of one process."""

    script: str
    arguments: list[str]
    processes: int
    min_processes: int
    include: list[str]
    local: list[str]
    restarts: int
    options: JobOptions

    @property
    def resources(self) -> Resources:
        """The resources that each process takes."""
        needs = parse_needs(self.options)
        return needs.resources if needs else NO_RESOURCES

    def capacity(self, device: PeerView) -> int:
        """How many processes fit on a device."""
        taken, offered = self.resources, device.capabilities
        amounts = {"resource.gpu": taken.gpus} | {f"resource.{name}": count for name, count in taken.named}
        amounts["memory"] = taken.memory_bytes if "memory" in offered else 0
        limits = (int(offered.get(name, 0)) // amount for name, amount in amounts.items() if amount)
        return min([device.slots // max(1, taken.cores), *limits])
