"""Resolve step settings from the script, then its activities, then the leading peer. Pure."""

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.commands import Grouping
from meshwit.peer.protocol.stream_needs import StreamNeeds
from meshwit.pycall.caller_context import CallerContext
from meshwit.requirements.expressions import NOTHING, Requirement, all_of, parse_requirement
from meshwit.requirements.resources import NO_RESOURCES, Resources
from meshwit.workspace.file_view.availability import RECALL_VARIABLE

_LENT_RUN_ARGUMENTS: Final = 6
"""The further arguments of `Program.Run` ask for local paths, the cache or live files, which a lender cannot give."""


class StepSettings(msgspec.Struct, frozen=True):
    """How a step runs.

    Attributes:
        retries: further attempts for an item that failed.
        skip_failed: go on without items that failed; else the first one ends the step.
        priority: steps of higher priority get slots first.
        one_at_a_time: each peer runs one task at a time.
        exclusive: activities of which a device runs no two at a time.
        once: no task is tried again, whatever became of it.
        peers_max: use no more peers than that; 0 for all.
        resources: that each task takes.
        changes_files: of the leader's device; so all that the script has read before must be on record first.
    """

    strategy: str = "Adaptive"
    retries: int = 0
    skip_failed: bool = False
    priority: int = 0
    one_at_a_time: bool = False
    exclusive: frozenset[str] = frozenset()
    once: bool = False
    timeout_s: float | None = None
    memory_max_bytes: int | None = None
    requires: Requirement = NOTHING
    peers_max: int = 0
    resources: Resources = NO_RESOURCES
    changes_files: bool = False
    sends_files: bool = False
    """Its `local` activities can run on any device; see `TaskFolder`."""
    runs_programs: bool = False
    """Its tasks have side effects: only a lost device repeats one, unless `duplicates` are allowed."""
    duplicates: bool = False
    grouping: Grouping | None = None
    takes_columns: bool = False
    """See `Context.takes_columns`."""
    weighs_costs: bool = True
    """See `SchedulerConfig`."""
    program: str = ""
    """Distinguishes the caller's program from others that use the same activity."""
    needs_member: bool = False
    """It does not run on lenders."""


def join_requirements(
    activities: Sequence[Activity], expression: str = "", asked: Resources = NO_RESOURCES
) -> Requirement:
    """Join the requirements of activities with the script's own `expression`. Raises ValueError if that is invalid."""
    texts = expression, *(one.requires for one in activities), _resources(activities, asked).requirement
    return all_of(map(parse_requirement, texts))


def with_job_needs(defaults: StepSettings, needs: StreamNeeds | None) -> StepSettings:
    """The defaults for the Grid steps of a job whose submitter has asked for these."""
    if needs is None:
        return defaults
    requires = parse_requirement(needs.requires)
    return msgspec.structs.replace(defaults, requires=requires, retries=needs.retries, resources=needs.resources)


def grid_settings(calls: Sequence[ir.Invoke], options: Any, defaults: StepSettings) -> StepSettings:
    """Settings of a Grid step whose task makes these calls, with the script's `ProcessingOptions`."""
    activities = [call.activity for call in calls]
    pairs = zip(*map(msgspec.structs.astuple, (options.taken(), defaults.resources)), strict=True)
    resources = Resources(*(of_step or of_job for of_step, of_job in pairs))
    return StepSettings(
        strategy=options.strategy,
        retries=max(options.retries, defaults.retries),
        skip_failed=options.on_error == "Skip",
        priority=options.priority,
        one_at_a_time=not options.can_run_in_parallel_on_client or any(one.exclusive for one in activities),
        exclusive=frozenset(one.name for one in activities if one.exclusive),
        once=any(one.once for one in activities),
        runs_programs=any(one.runs_program for one in activities),
        timeout_s=options.time_limit or _shortest(activities) or defaults.timeout_s,
        memory_max_bytes=options.memory_limit or _smallest(activities) or defaults.memory_max_bytes,
        requires=all_of([join_requirements(activities, options.requires, resources), defaults.requires]),
        peers_max=options.max_clients,
        resources=_resources(activities, resources),
        changes_files=any(one.local and one.effect for one in activities),
        needs_member=any(call.activity.runs_program and len(call.arguments) > _LENT_RUN_ARGUMENTS for call in calls),
    )


def call_settings(activity: Activity, defaults: StepSettings) -> StepSettings:
    """Settings of a single call; it goes before the tasks of Grid steps, since the script waits for it."""
    return StepSettings(
        priority=1,
        exclusive=frozenset([activity.name] if activity.exclusive else ()),
        once=activity.once,
        runs_programs=activity.runs_program,
        timeout_s=activity.timeout_s or defaults.timeout_s,
        memory_max_bytes=activity.memory_max_bytes or defaults.memory_max_bytes,
        requires=all_of([join_requirements([activity]), NOTHING if activity.local else defaults.requires]),
        retries=0 if activity.effect else defaults.retries,
        resources=_resources([activity], NO_RESOURCES, cores_min=0),
        changes_files=activity.local and activity.effect,
    )


def split_call_settings(call: ir.Invoke, options: Any, defaults: StepSettings) -> StepSettings:
    """Settings of a call in a split Grid step: it has the requirements, resources and limits of a whole item."""
    of_item = grid_settings([call], options, defaults)
    return msgspec.structs.replace(
        call_settings(call.activity, defaults),
        priority=of_item.priority,
        requires=of_item.requires,
        needs_member=of_item.needs_member,
        resources=of_item.resources,
        timeout_s=of_item.timeout_s,
        memory_max_bytes=of_item.memory_max_bytes,
    )


def stream_settings(
    calls: Sequence[ir.Invoke], needs: StreamNeeds, defaults: StepSettings, calling: CallerContext | None = None
) -> StepSettings:
    """Settings of a stream whose task makes these calls. Raises ValueError for an invalid requirement."""
    activities = [call.activity for call in calls]
    return StepSettings(
        retries=max(0, needs.retries),
        skip_failed=True,
        duplicates=needs.duplicates,
        weighs_costs=calling is None or calling.environment.get(RECALL_VARIABLE) != "off",
        program=_identify_program(activities, calling) if calling else "",
        one_at_a_time=any(one.exclusive for one in activities),
        exclusive=frozenset(one.name for one in activities if one.exclusive),
        once=any(one.once for one in activities),
        runs_programs=any(one.runs_program for one in activities),
        timeout_s=min((one.timeout_s for one in activities if one.timeout_s is not None), default=defaults.timeout_s),
        memory_max_bytes=min(
            (one.memory_max_bytes for one in activities if one.memory_max_bytes is not None),
            default=defaults.memory_max_bytes,
        ),
        requires=join_requirements(activities, needs.requires, needs.resources),
        resources=_resources(activities, needs.resources),
    )


def _identify_program(activities: Sequence[Activity], calling: CallerContext) -> str:
    """A Python program may call other functions in its next run, so only its own further maps are alike."""
    return calling.name if any(one.runs_program for one in activities) else calling.tenant.partition("-")[0]


def _resources(activities: Sequence[Activity], asked: Resources, cores_min: int = 1) -> Resources:
    """What the user has asked for, and otherwise the most that any of the activities takes."""
    gpus, gpu_memory_bytes = asked.gpus, asked.gpu_memory_bytes
    if not asked.gpu_count and (users := [one for one in activities if one.gpus or one.gpu_memory_bytes]):
        gpus = max(one.gpus for one in users)
        parts = [one.gpu_memory_bytes for one in users]
        gpu_memory_bytes = max(parts) if all(parts) else 0
    named = dict(sorted(each for one in activities for each in one.resources)) | dict(asked.named)
    return Resources(
        asked.cores or max([cores_min, *(one.cores for one in activities)]),
        asked.memory_bytes or max([0, *(one.memory_bytes for one in activities)]),
        gpus,
        gpu_memory_bytes,
        tuple(sorted(named.items())),
        asked.tasks_per_slot,
        asked.threads,
    )


def _shortest(activities: Sequence[Activity]) -> float | None:
    return min((one.timeout_s for one in activities if one.timeout_s is not None), default=None)


def _smallest(activities: Sequence[Activity]) -> int | None:
    return min((one.memory_max_bytes for one in activities if one.memory_max_bytes is not None), default=None)
