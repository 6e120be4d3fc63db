"""Create steps from a script's commands: one item for a call, many for a Grid step. Core."""

from __future__ import annotations

from typing import Any

import msgspec

from meshwit.lang import program as ir
from meshwit.lang.offer import Activity
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.lang.runtime.wishes import CallWish, StepWish
from meshwit.peer.leader.steps.item_estimates import ItemEstimates, expected_works
from meshwit.peer.leader.steps.step_run import SCHEDULING, StepRun
from meshwit.peer.leader.steps.step_settings import StepSettings, call_settings, grid_settings


def activities_of(wish: CallWish | StepWish) -> list[Activity]:
    """Activities that a command calls, outermost first."""
    if isinstance(wish, CallWish):
        return [wish.call.activity]
    return [call.activity for call in activities_in(wish.task)]


def settings_of(wish: CallWish | StepWish, defaults: StepSettings) -> StepSettings:
    """Settings of a command's step."""
    if isinstance(wish, CallWish):
        return call_settings(wish.call.activity, defaults)
    return grid_settings(activities_in(wish.task), wish.options, defaults)


def call_step(wish: CallWish, number: int, defaults: StepSettings) -> StepRun:
    """Make the step of a call."""
    loads = tuple(
        ir.Load(0, 0, slot, argument.type, "", False, wish.span)
        for slot, argument in enumerate(wish.call.arguments, start=1)
    )
    return StepRun(
        number, wish.path, msgspec.structs.replace(wish.call, arguments=loads), list(wish.arguments), [None],
        settings_of(wish, defaults), activity=wish.call.activity.name, span=wish.span, single=True,
    )  # fmt: skip


def grid_step(
    wish: StepWish, number: int, defaults: StepSettings, estimates: ItemEstimates, results: dict[int, Any]
) -> StepRun:
    """Make a Grid step; `results` holds those that exist already, by item."""
    activities = activities_of(wish)
    name = activities[0].name if activities else ""
    return StepRun(
        number, wish.path, wish.task, wish.captured, wish.items, settings_of(wish, defaults),
        activity=name, span=wish.span, single=False, works=expected_works(estimates, name, wish), results=results,
        config=SCHEDULING.for_items_of(estimates.item_bytes(wish.items)), near=estimates.near(wish.items),
    )  # fmt: skip
