"""Fit a job's calls to the devices that are present when it starts. Core.

The choice changes the job's commands and records. So it is made once, and every later leader reads it from the job's
specification instead of looking at its own devices.
"""

from collections.abc import Collection, Mapping, Sequence

from meshwit.lang import compiled_script as ir
from meshwit.lang.check.job_analysis import names_used
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.job_tasks import grid_tasks
from meshwit.lang.runtime.missing_modules import find_missing_modules, list_lacking
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.peer.leader.steps.awaited_workers import idle_clusters
from meshwit.peer.leader.steps.eligibility import eligible_workers, with_programs
from meshwit.peer.leader.steps.step_settings import StepSettings, join_requirements
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.requirements.expressions import all_of


def list_controllers_elsewhere(workers: Collection[WorkerPeer]) -> set[str]:
    """The references of the controllers that the other devices of the mesh, or its clusters, can run."""
    others = (each for each in (*workers, *idle_clusters(workers)) if not (each.home or each.lender))
    return {reference for each in others for reference in each.controllers or ()}


def choose_layout(
    script: ir.CompiledScript,
    job: str,
    workers: Collection[WorkerPeer],
    owners: Mapping[str, ControllerVersion],
    defaults: StepSettings,
) -> ir.CallLayout:
    """The layout for this leader and these workers. It keeps the script's `sent_activities`, for its submitter.

    A Grid step is split only if that helps: no device can run its whole task, and each of its calls has a device.
    """
    devices = [*workers, *idle_clusters(workers)]

    def has_device(activities: Sequence[Activity], *, sends_files: bool = False) -> bool:
        requires = all_of([join_requirements(activities), defaults.requires])
        settings = with_programs(StepSettings(requires=requires, sends_files=sends_files), activities, workers)
        return bool(eligible_workers(devices, activities, settings, owners)[0])

    sent = tuple(sorted({*script.layout.sent_activities, *_list_lacking_quick(script, job)}))
    script, split = script.with_layout(ir.CallLayout(sent)), set()
    used = [found for name in names_used(script, job) if (found := script.offer.activities.get(name))]
    for task, span, sends_files in () if has_device(used) else grid_tasks(script, job):
        called = [call.activity for call in activities_in(task)]
        alone = (has_device([each], sends_files=each.only_reads_file) for each in called)
        if not has_device(called, sends_files=sends_files) and all(alone):
            split.add(span[0])
    return ir.CallLayout(sent, tuple(sorted(split)))


def explain_unleadable(script: ir.CompiledScript, job: str) -> str:
    """Say which modules this device lacks that a job's leader needs itself; empty if there are none."""
    elsewhere = {each.controller for each in list_lacking(script, job)}
    for error in find_missing_modules(script, elsewhere, job):
        return f"{error.message} ({error.help})"
    for name in _list_lacking_quick(script, job):
        if name not in script.layout.sent_activities:
            return f"the leader of this job runs `{name}` itself ({script.offer.activities[name].missing})"
    return ""


def _list_lacking_quick(script: ir.CompiledScript, job: str) -> list[str]:
    """The activities that a leader would run in its own process, if this device had their modules."""
    return [each.name for each in list_lacking(script, job) if each.inline or each.light]
