"""Classify activities by the kind of work that a lender must offer to run them. Core."""

from collections.abc import Iterable
from typing import Final

from meshwit.lang.offer import Activity
from meshwit.model.outsiders import WorkKind
from meshwit.requirements.allowed_functions import PICKLE, RUNS_CODE

_BLENDER_PACKAGE: Final = "meshwit.plugins.blender."


def work_kind(activity: Activity) -> WorkKind | None:
    """An activity's kind. None if it is never lent: it calls Python functions, or needs its leader's device."""
    if PICKLE in activity.requires or "python.functions" in activity.requires:
        return None
    if activity.local and not activity.takes_sent_files:
        return None
    if RUNS_CODE in activity.requires:
        return "programs"
    return "blender" if activity.controller.startswith(_BLENDER_PACKAGE) else "activities"


def task_kinds(activities: Iterable[Activity]) -> set[WorkKind | None]:
    """The kinds that a task of these activities needs. Inline ones only prepare arguments, so any kind covers them."""
    kinds = {kind for each in activities if (kind := work_kind(each)) is None or not each.inline}
    return kinds or {"activities"}
