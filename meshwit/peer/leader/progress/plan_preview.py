"""Each peer's planned share of a Grid step, based on known speeds. Pure."""

from collections.abc import Iterable, Mapping, Sequence

from meshwit.lang.offer import Activity
from meshwit.model.display_text import DEVICES_NAMED_MAX, group_reasons, list_some
from meshwit.peer.leader.steps.eligibility import eligible_workers
from meshwit.peer.leader.steps.step_settings import StepSettings, join_requirements
from meshwit.peer.leader.worker_peer import WorkerPeer
from meshwit.peer.protocol.package_versions import ControllerVersion


def intended_shares(
    workers: Iterable[WorkerPeer],
    activities: Sequence[Activity],
    owners: Mapping[str, ControllerVersion],
    *,
    sends_files: bool,
) -> tuple[list[tuple[str, float]], dict[str, str]]:
    """Return the share (0 to 1) of each peer that can run such a step, largest first, and why the others cannot.

    Limits that a script sets at run time (`Requires`, `MaxClients`) are not known yet.
    """
    eligible, left_out = eligible_workers(
        workers, activities, StepSettings(requires=join_requirements(activities), sends_files=sends_files), owners
    )
    return planned_shares(eligible, activities[0].name if activities else ""), left_out


def planned_shares(workers: Iterable[WorkerPeer], activity: str) -> list[tuple[str, float]]:
    """Return the share (0 to 1) of each of these workers, by name, largest first."""
    speeds = [(each.name, each.slots * each.speed_at(activity).per_s) for each in workers]
    total = sum(speed for _, speed in speeds)
    shares = [(peer, speed / total if total else 1 / len(speeds)) for peer, speed in speeds]
    return sorted(shares, key=lambda each: -each[1])


def plan_lines(
    line: int, activities: Sequence[Activity], shares: Sequence[tuple[str, float]], left_out: Mapping[str, str]
) -> list[str]:
    """Format a plan: `line 4, Renderer.RenderFrame: den 42 %, attic 31 %`."""
    step = activities[0].name if activities else "Grid.ForEach"
    named = [f"{name} {100 * share:.{int(0 < share < 0.01)}f} %" for name, share in shares]
    parts = list_some(named, DEVICES_NAMED_MAX) or "no peer can run it"
    return [
        f"line {line}, {step}: {parts}",
        *(f"  without {name}: {reason}" for name, reason in group_reasons(left_out)),
    ]
