"""Decide which peers can run a step. Core.

A peer must meet the requirements of the activities and the script, and have matching controller builds; `local`
activities run only on the leader's device. `steps.ineligibility_messages` explains why no peer qualifies.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from meshwit.events import EXCLUDED_BY
from meshwit.lang.offer import Activity
from meshwit.peer.leader.steps.awaited_workers import will_load
from meshwit.peer.leader.steps.step_settings import StepSettings, join_requirements
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.policy.work_kinds import task_kinds, work_kind
from meshwit.peer.protocol.package_versions import ControllerVersion, describe_mismatch
from meshwit.requirements.allowed_functions import RUNS_CODE
from meshwit.requirements.expressions import NOTHING, Every, Has, Requirement, parse_requirement
from meshwit.requirements.installed_programs import (
    FINDS_PROGRAMS,
    conditions,
    expand_program_names,
    undecided_conditions,
)
from meshwit.requirements.unmet_conditions import unmet_conditions

UNTRUSTED: Final = (
    "has a different owner, or none. If it is yours, run `meshwit mine NAME`; if not, `meshwit up "
    "--sandbox` there, or `meshwit up --allow-pickle` on both devices, lets it run your code"
)
"""Explains why another user's device gets no programs or pickled calls, and what the owners can do."""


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
        owners: the controller of each activity here; peers need the same version and build of it.
    """
    eligible: list[WorkerPeer] = []
    left_out: dict[str, str] = {}
    for worker in workers:
        reason = _ineligibility_reason(worker, activities, settings, owners)
        if reason:
            left_out[worker.name] = reason
        else:
            eligible.append(worker)
    if all(each.lender for each in eligible):
        left_out |= {each.name: "cannot be verified: no device of this mesh can run the step" for each in eligible}
        eligible = []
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
    if (choice := _find_excluding_choice(worker, settings.requires)) is not None:
        return f"{EXCLUDED_BY} `{choice}`"
    if worker.lender and (reason := why_not_borrowed(activities, settings, worker.lender.kinds)):
        return reason
    if reason := _compare_controllers(worker, activities, owners):
        return reason
    if (offered := worker.offered) is not None and left_to_worker(worker, activities, settings) is None:
        unmet = unmet_conditions(settings.requires, offered)
        is_untrusted = f"lacks {RUNS_CODE}" in unmet and not (worker.own or worker.lender)
        return UNTRUSTED if is_untrusted else " and ".join(unmet)
    return ""


def _compare_controllers(
    worker: WorkerPeer, activities: Sequence[Activity], owners: Mapping[str, ControllerVersion]
) -> str:
    """Why a peer's controllers cannot run these activities. Another build is named first: it is rarely intended."""
    lacking = ""
    for activity in activities:
        if worker.controllers is None or (owner := owners.get(activity.name)) is None:
            continue
        there, builds = worker.controllers.get(owner.reference), (worker.builds, {owner.package: owner.build})
        if there is None:
            lacking = lacking or f"has no controller {activity.controller}, or lacks its dependencies"
        elif will_load(worker, owner):
            return f"restarts to load {owner.package} {owner.version} once it is idle"
        elif reason := describe_mismatch({owner.package: there}, {owner.package: owner.version}, builds):
            return reason
    return lacking


def _find_excluding_choice(worker: WorkerPeer, requires: Requirement) -> Requirement | None:
    """Return the part of a requirement that rules a peer out for which device it is, whatever it can do."""
    for part in requires.parts if isinstance(requires, Every) else (requires,):
        is_choice = all(condition.name in ("home", "peer") for condition in conditions(part))
        if is_choice and (offered := worker.offered) is not None and not part.met_by(offered):
            return part
    return None


def why_not_borrowed(activities: Sequence[Activity], settings: StepSettings, kinds: Collection[str]) -> str:
    """Why a lender that offers these kinds of work cannot run a step; empty if it can."""
    if settings.peers_max:
        return "the step limits its number of peers"
    if settings.needs_member:
        return "the step uses local paths, the cache or live files"
    for activity in activities:
        if activity.once or (activity.local and not settings.sends_files) or not work_kind(activity):
            return f"the step calls {activity.name}, which does not run on lenders"
    missing = sorted(map(str, task_kinds(activities).difference(kinds)))
    return f"does not lend for {' and '.join(missing)}" if missing else ""


def with_programs(
    settings: StepSettings, activities: Sequence[Activity], workers: Collection[WorkerPeer]
) -> StepSettings:
    """Take the names in a step's requirement for programs if no activity declares them and no peer advertises them."""

    def is_capability(name: str) -> bool:
        known = [
            candidate.capabilities or {}
            for worker in workers
            if not worker.lender
            for candidate in (worker, *worker.clusters)
        ]
        if not any(FINDS_PROGRAMS in each for each in known) or any(name in each for each in known):
            return True
        return any(each.name == name for each in conditions(join_requirements(activities)))

    may_be_either = any(worker.finds_workers for worker in workers)
    requires = expand_program_names(settings.requires, is_capability, may_be_either=may_be_either)
    return msgspec.structs.replace(settings, requires=requires)


def left_to_worker(worker: WorkerPeer, activities: Sequence[Activity], settings: StepSettings) -> Requirement | None:
    """The conditions on programs that a peer must check itself; None if it fails the requirement in any case."""
    if settings.requires == NOTHING or (offered := worker.offered) is None:
        return NOTHING
    declared = (each for one in activities for each in conditions(parse_requirement(one.requires)))
    return undecided_conditions(settings.requires, offered, {each for each in declared if isinstance(each, Has)})
