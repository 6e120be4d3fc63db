"""Create steps from a script's commands: one item for a call, many for a Grid step. Core."""

from typing import Any

import msgspec

from meshwit.lang import compiled_script as ir
from meshwit.lang.offer import Activity, Offer
from meshwit.lang.runtime.commands import CallCommand, StepCommand
from meshwit.lang.runtime.task_files import ItemPaths
from meshwit.lang.runtime.task_packing import activities_in
from meshwit.peer.leader.steps.item_estimates import ItemEstimates, expected_works
from meshwit.peer.leader.steps.step_run import SCHEDULING, StepRun
from meshwit.peer.leader.steps.step_settings import StepSettings, call_settings, grid_settings, split_call_settings


def activities_of(command: CallCommand | StepCommand) -> list[Activity]:
    """Activities that a command calls, outermost first."""
    if isinstance(command, CallCommand):
        return [command.call.activity]
    return [call.activity for call in activities_in(command.task)]


def settings_of(command: CallCommand | StepCommand, defaults: StepSettings) -> StepSettings:
    """Settings of a command's step."""
    if isinstance(command, CallCommand):
        if command.options is None or command.call.activity.local:
            settings = call_settings(command.call.activity, defaults)
        else:
            settings = split_call_settings(command.call, command.options, defaults)
        return msgspec.structs.replace(settings, takes_columns=command.takes_columns)
    settings = grid_settings(activities_in(command.task), command.options, defaults)
    timeout_s = settings.timeout_s
    if timeout_s and command.grouping:
        timeout_s *= len(command.items[0])
    return msgspec.structs.replace(
        settings, timeout_s=timeout_s, sends_files=command.paths is not None, grouping=command.grouping
    )


def call_step(command: CallCommand, number: int, defaults: StepSettings) -> StepRun:
    """Make the step of a call."""
    loads = tuple(
        ir.Load(0, 0, slot, argument.type, "", False, command.span)
        for slot, argument in enumerate(command.call.arguments, start=1)
    )
    return StepRun(
        number,
        command.path,
        msgspec.structs.replace(command.call, arguments=loads),
        list(command.arguments),
        [None],
        settings_of(command, defaults),
        activity=command.call.activity.name,
        span=command.span,
        single=True,
    )


def attach_file(step: StepRun, command: CallCommand, offer: Offer) -> None:
    """Let the step of a call that `only_reads_file` take that file to other devices."""
    activity = command.call.activity
    parameters = activity.forms[command.call.form].parameters
    values = {each.name: each.default for each in parameters} | {
        each.name: value for each, value in zip(parameters, command.arguments, strict=False)
    }
    step.paths = ItemPaths(ir.TaskFiles((ir.Constant(values.get(activity.reads), "String"),)), (), offer)
    step.settings = msgspec.structs.replace(step.settings, sends_files=True)


def grid_step(
    command: StepCommand, number: int, defaults: StepSettings, estimates: ItemEstimates, results: dict[int, Any]
) -> StepRun:
    """Make a Grid step; `results` holds those that exist already, by item."""
    activities = activities_of(command)
    name = activities[0].name if activities else ""
    works = None if command.grouping else expected_works(estimates, name, command)
    item_bytes = estimates.item_bytes(command.items) + estimates.file_bytes(command)
    settings, config = settings_of(command, defaults), SCHEDULING.for_items_of(item_bytes)
    step = StepRun(
        number,
        command.path,
        command.task,
        command.captured,
        command.items,
        settings,
        activity=name,
        span=command.span,
        single=False,
        works=works,
        results=results,
        config=config.for_own_files() if settings.runs_programs else config,
        near=estimates.near(command.items),
    )
    step.paths = command.paths
    step.encoded_items_max = command.encoded_items_max
    return step
