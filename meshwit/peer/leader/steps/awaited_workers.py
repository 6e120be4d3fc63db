"""Steps that no peer works on now: which clusters could run them, and what they wait for. Core."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

import msgspec

from meshwit.events import FOR_CLUSTER
from meshwit.lang.offer import Activity
from meshwit.model.ids import PeerId
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.package_versions import ControllerVersion
from meshwit.plugins.packages import describe_replacement

NAMED_MAX: Final = 3


def idle_clusters(workers: Collection[WorkerPeer]) -> list[WorkerPeer]:
    """The leader's clusters that have no peer in the mesh. A peer that is there speaks for its cluster."""
    return [
        cluster
        for worker in workers
        for cluster in worker.clusters
        if not any(each.own and (each.capabilities or {}).get("cluster") == cluster.name for each in workers)
    ]


def find_awaited_activity(activities: Sequence[Activity], workers: Collection[WorkerPeer]) -> Activity | None:
    """An activity whose modules no present device has. One had them when the job was accepted, and may return."""
    members = [each for each in workers if not each.lender]
    lacking = (each for each in activities if each.missing)
    return next((each for each in lacking if not any(peer.has_controller(each.controller) for peer in members)), None)


def will_load(worker: WorkerPeer, owner: ControllerVersion) -> bool:
    """Whether a peer has this version installed, and will restart by itself to load it once it is idle."""
    is_installed = (worker.controllers or {}).get(owner.reference) == describe_replacement(owner.version)
    return is_installed and not worker.lender and (worker.capabilities or {}).get("os") != "windows"


def restarted_workers(workers: Collection[WorkerPeer], owners: Collection[ControllerVersion]) -> list[WorkerPeer]:
    """The peers that `will_load` some of these versions, as they will be then."""
    found = []
    for worker in workers:
        if loaded := {one.reference: one.version for one in owners if will_load(worker, one)}:
            found.append(
                msgspec.structs.replace(worker, controllers={**(worker.controllers or {}), **loaded}, builds={})
            )
    return found


def waiting_reason(
    step: StepRun,
    workers: Mapping[PeerId, WorkerPeer],
    names: Mapping[PeerId, str],
    clusters: Sequence[str],
    activities: Sequence[Activity],
) -> str:
    """Completes "waiting"; empty if a peer that can run the step takes work, or no item is left."""
    able = [workers[peer] for peer in step.workers if peer not in step.lenders]  # their results need a member
    if step.done >= step.total or any(each.slots and each.id not in step.leaving for each in able):
        return ""
    if clusters:
        return f"{FOR_CLUSTER} {' or '.join(clusters)}"
    if not step.away and (awaited := find_awaited_activity(activities, workers.values())):
        return f"for a device that has the modules of `{awaited.name}` ({awaited.missing})"
    causes = [f"{each.name}: {each.resting or 'leaves before a task would end'}" for each in able]
    for name, peer in sorted((names.get(peer, peer), peer) for peer in step.away if peer not in step.lenders):
        causes.append(f"{name}: {step.left_out.get(name, 'offline') if peer in workers else 'offline'}")
    more = f"; {len(causes) - NAMED_MAX} more" if len(causes) > NAMED_MAX else ""
    return f"for a device that can run it ({'; '.join(causes[:NAMED_MAX])}{more})" if causes else ""
