"""A stream caller's requirements for peers and tasks, in addition to the activity's."""

from typing import Final, NamedTuple

import msgspec

from meshwit.model.durations import parse_duration
from meshwit.model.job_options import JobOptions
from meshwit.requirements.expressions import parse_requirement
from meshwit.requirements.resources import NO_RESOURCES, Resources, parse_resources

SKIPPED_BY: Final = "skipped by "
"""Starts the error of an item that a person has skipped."""


class ItemLabel(NamedTuple):
    """What a caller calls an item; see `ItemView`. The leader numbers those of step 0."""

    step: int
    number: int
    text: str


class StreamNeeds(msgspec.Struct, frozen=True):
    """Requirements of a stream.

    Attributes:
        requires: a requirement for the peers.
        retries: number of retries for a failed task.
        resources: of each task; unspecified ones are the activity's.
        duplicates: a program may run on two devices at once.
    """

    requires: str = ""
    retries: int = 0
    resources: Resources = NO_RESOURCES
    duplicates: bool = False


class StreamReport(msgspec.Struct, frozen=True):
    """What only the caller knows about its stream, for the job's progress, its log and its scheduler.

    Attributes:
        total: the number of items that it expects to send.
        failed: the number of items whose result it counts as a failure.
        notes: new lines for the log.
        uncounted: the number of results that are no progress, such as attempts that are repeated, less the
            number of items that the caller has completed from its cache.
        labels: of the items that are sent with it, by their numbers in the stream.
        errors: further items that it counts as failures.
        uncounted_by: the parts of `uncounted`, by the name of their device.
        waiting: it holds back at least this many items until earlier ones have returned.
        contested: see `SharedFiles.note_conflict`.
    """

    total: int = 0
    failed: int = 0
    notes: tuple[str, ...] = ()
    uncounted: int = 0
    labels: dict[int, ItemLabel] = {}
    errors: tuple[tuple[ItemLabel, str], ...] = ()
    uncounted_by: dict[str, int] = {}
    waiting: int = 0
    contested: bytes = b""


def parse_needs(options: JobOptions, *, tasks_per_slot: int = 0) -> StreamNeeds | None:
    """What the options ask for each task; None if nothing. Raises ValueError."""
    parse_requirement(options.requires)
    resources = parse_resources(
        cores=options.cores,
        memory=options.memory or 0,
        gpus=options.gpus,
        gpu_memory=options.gpu_memory or 0,
        resources=options.resources,
    )
    resources = msgspec.structs.replace(resources, tasks_per_slot=tasks_per_slot)
    needs = StreamNeeds(options.requires, options.retries, resources)
    return None if needs == StreamNeeds() else needs


def parse_timeout(options: JobOptions) -> float | None:
    """The time limit of one task, in seconds. Raises ValueError."""
    return (parse_duration(str(options.timeout), "--timeout") or None) if options.timeout else None
