"""Decide which peers can run a step. Core.

A peer must meet the requirements of the activities and the script, and have matching controller versions; `local`
activities run only on the leader's device. `steps.ineligibility_messages` explains why no peer qualifies.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from meshwit.bench.unmet_requirements import unmet_conditions
from meshwit.lang.offer import Activity
from meshwit.peer.leader.steps.step_settings import StepSettings
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.software import ControllerVersion, unlike


def eligible_workers(
    workers: Iterable[WorkerPeer],
    activities: Sequence[Activity],
    settings: StepSettings,
    owners: Mapping[str, ControllerVersion],
) -> tuple[list[WorkerPeer], dict[str, str]]:
    """Return the peers that can run a step, and by name why each of the others cannot.

    The fastest come first, and no more than the step may use.

    Args:
        activities: those that the task calls.
        owners: the controller of each activity here; peers need the same version of it.
    """
    eligible: list[WorkerPeer] = []
    left_out: dict[str, str] = {}
    for worker in workers:
        reason = _ineligibility_reason(worker, activities, settings, owners)
        if reason:
            left_out[worker.name] = reason
        else:
            eligible.append(worker)
    name = activities[0].name if activities else ""
    eligible.sort(key=lambda each: (-each.speed_at(name).per_s * each.slots, not each.home))
    if settings.peers_max and len(eligible) > settings.peers_max:
        for worker in eligible[settings.peers_max :]:
            left_out[worker.name] = f"the step uses at most {settings.peers_max} peers"
        eligible = eligible[: settings.peers_max]
    return eligible, left_out


def _ineligibility_reason(
    worker: WorkerPeer, activities: Sequence[Activity], settings: StepSettings, owners: Mapping[str, ControllerVersion]
) -> str:
    """Why a peer cannot run a step; empty if it can."""
    if not (worker.home or settings.sends_files) and any(each.local for each in activities):
        return "the step works on files on the device that leads it"
    if worker.controllers is not None:
        for activity in activities:
            owner = owners.get(activity.name)
            if owner is None:
                continue
            there = worker.controllers.get(owner.reference)
            if there is None:
                return f"has no controller {activity.controller}, or lacks its dependencies"
            if reason := unlike({owner.package: there}, {owner.package: owner.version}):
                return reason
    if (offered := worker.offered) is not None:
        return " and ".join(unmet_conditions(settings.requires, offered))
    return ""
