"""Messages explaining why no peer can run a step, as decided by `steps.eligibility`. Pure."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from meshwit.events import OTHER_BUILD, OTHER_VERSION
from meshwit.lang.offer import Activity
from meshwit.model.ids import PeerId
from meshwit.peer.leader.steps.capable_peers import split_by_capability
from meshwit.peer.leader.steps.step_settings import join_requirements
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.requirements.expressions import Every, Requirement, all_of

PEERS_NAMED_MAX: Final = 8
_NAME_CHARS_MAX: Final = 40
_LACKS_CHARS_MAX: Final = 400


def explain_no_worker(
    workers: Collection[WorkerPeer],
    activities: Sequence[Activity],
    requirement: Requirement,
    left_out: Mapping[str, str],
) -> str:
    """Say why none of a job's workers can run a step.

    Args:
        activities: those that its task calls, the outermost first.
        requirement: of the activities and the script.
        left_out: the reason for each peer, by name, as `eligible_workers` gave it.
    """
    devices = [{each.id for each in workers if _can_run(each, activity)} for activity in activities]
    outdated = {name: why for name, why in left_out.items() if OTHER_BUILD in why or OTHER_VERSION in why}
    if workers and len(activities) > 1 and not set.intersection(*devices):
        if all(devices):
            cause = _list_reasons(outdated) or "A job that starts now schedules them separately"
            return f"{_explain_conflict(workers, activities, devices)}. {cause}"
        culprit = activities[devices.index(set())]
        of_others = [
            each for each in _split(join_requirements(activities)) if each not in _split(join_requirements([culprit]))
        ]
        activities, requirement = [culprit], all_of(each for each in _split(requirement) if each not in of_others)
    local = any(each.local and not each.only_reads_file for each in activities)
    peers = {each.name: offered for each in workers if (each.home or not local) and (offered := each.offered)}
    message = explain_unmet_requirements(activities, requirement, peers)
    if message:
        return message
    return f"no peer can run {_name_work(activities)}: {_list_reasons(left_out) or 'there is no peer'}"


def _list_reasons(left_out: Mapping[str, str]) -> str:
    reasons = "; ".join(f"{name} {reason}" for name, reason in list(left_out.items())[:PEERS_NAMED_MAX])
    is_outdated = OTHER_BUILD in reasons or OTHER_VERSION in reasons
    return f"{reasons}. To put one build on your devices: meshwit install PACKAGE" if is_outdated else reasons


def _split(requirement: Requirement) -> Sequence[Requirement]:
    return requirement.parts if isinstance(requirement, Every) else (requirement,)


def _can_run(worker: WorkerPeer, activity: Activity) -> bool:
    """Whether a peer has an activity's controller and meets its own requirements."""
    offered = worker.offered
    has_code = not activity.forms or worker.has_controller(activity.controller)  # a called job has no forms
    return has_code and (offered is None or join_requirements([activity]).met_by(offered))


def _explain_conflict(
    workers: Collection[WorkerPeer], activities: Sequence[Activity], devices: Sequence[set[PeerId]]
) -> str:
    """Say where each of the calls can run that no peer can run together; `devices` has the peers for each."""
    places: dict[str, str] = {}
    for activity, able in zip(activities, devices, strict=True):
        if len(able) < len(workers):
            names = [_sanitize_text(each.name, _NAME_CHARS_MAX) for each in workers if each.id in able]
            places[activity.name] = ", ".join(names[:PEERS_NAMED_MAX])
    listed = "; ".join(f"`{name}` runs on {names}" for name, names in places.items())
    return f"no single peer can run all calls of this step: {listed}"


def explain_refusals(activities: Sequence[Activity], refusals: Mapping[str, str]) -> str:
    """Say that all workers of a step have refused it, with their reasons by name; the last ones are named."""
    last = list(refusals.items())[-PEERS_NAMED_MAX:]
    each = (f"{_sanitize_text(name or 'this device', _NAME_CHARS_MAX)} refuses it: {reason}" for name, reason in last)
    return f"no peer can run {_name_work(activities)}; {'; '.join(each)}"


def explain_unmet_requirements(
    activities: Sequence[Activity], requirement: Requirement, peers: Mapping[str, Mapping[str, object]]
) -> str:
    """Say which requirements the peers lack for a step; empty if one of them meets all.

    At most `PEERS_NAMED_MAX` peers are named, those that lack least first.

    Args:
        activities: those that its task calls, the outermost first.
        requirement: of the activities and the script.
        peers: their capabilities, by name.
    """
    able, lacks_by_peer = split_by_capability(requirement, peers)
    if able:
        return ""
    lacking = sorted(lacks_by_peer.items(), key=lambda each: len(each[1]))
    named = [
        f"{_sanitize_text(name or 'this peer', _NAME_CHARS_MAX)} {_join(lacks)}"
        for name, lacks in lacking[:PEERS_NAMED_MAX]
    ]
    if len(lacking) > PEERS_NAMED_MAX:
        named.append(f"and {len(lacking) - PEERS_NAMED_MAX} more")
    return f"no peer can run {_culprit(activities, peers)}: {'; '.join(named) or 'there is no peer'}"


def _culprit(activities: Sequence[Activity], peers: Mapping[str, Mapping[str, object]]) -> str:
    """The first activity no peer can run; the outermost if the cause is their combination or the script's
    requirement."""
    for one in activities:
        own = join_requirements([one])
        if not any(own.met_by(capabilities) for capabilities in peers.values()):
            return _name_work([one])
    return _name_work(activities)


def _join(lacks: Sequence[str]) -> str:
    return _sanitize_text(" and ".join(lacks), _LACKS_CHARS_MAX)


def _sanitize_text(text: str, chars_max: int) -> str:
    """Strip control characters from a remote peer's string and truncate it."""
    shown = "".join(one if one.isprintable() else "?" for one in text[:chars_max])
    return shown if len(text) <= chars_max else f"{shown}…"


def _name_work(activities: Sequence[Activity]) -> str:
    if not activities:
        return "this step"
    return "the command" if activities[0].runs_program else f"`{activities[0].name}`"
