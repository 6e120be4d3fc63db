"""Finds the code that writes the results of each kind of job."""

from pathlib import Path
from typing import Final, Protocol

from meshwit.client.delivery.recorded_job import RecordedJob
from meshwit.client.errors import CommandError, ExitCode
from meshwit.lazy import lazy_module
from meshwit.model.delivery import JobKind

_MODULES: Final[dict[str, str]] = {
    JobKind.SCRIPT: "meshwit.client.delivery.script_delivery",
    JobKind.EACH: "meshwit.client.each.run_delivery",
    JobKind.RENDER: "meshwit.client.render.frame_delivery",
    JobKind.MAP: "meshwit.client.executor.map_delivery",
    JobKind.TRAIN: "meshwit.client.training.training_delivery",
}


class KindDelivery(Protocol):
    """The functions of such a module. They raise CommandError, OSError and PeerError."""

    def deliver(self, job: RecordedJob, out: Path | None) -> None:
        """Write the results as they come, until the job has ended: to `out`, or else to the job's destination.

        It may be killed at any moment, and is then called again. At the destination, it writes each result only once.
        """

    def report(self, job: RecordedJob, *, as_json: bool) -> ExitCode | int:
        """Print what the attached command would have printed of a job that has ended, and return its exit code."""


def find_delivery(kind: str) -> KindDelivery:
    """Raises CommandError for a stored job of an unknown kind."""
    if kind not in _MODULES:
        raise CommandError("the job comes from a newer meshwit", "update this one: meshwit update")
    module: KindDelivery = lazy_module(_MODULES[kind])
    return module


def deliver_home(job: RecordedJob) -> None:
    """Bring the results of a job of this device to their destination. Raises as `KindDelivery.deliver`."""
    with job.lock_delivery():
        find_delivery(job.terms.kind).deliver(job, None)
