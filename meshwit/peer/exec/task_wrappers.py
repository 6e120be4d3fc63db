"""Wraps a task's function in a worker process: converts its result, gives it its files, defers its write, or sums it
over a group."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TypeAlias

import msgspec

from meshwit.blob import Blob
from meshwit.codec import Codec
from meshwit.files.access_log import TASK_ENTRIES
from meshwit.files.received_files import DEFERRED_WRITE, PREPARED_RUN
from meshwit.lang.control import Failed, Failure
from meshwit.lang.exception_messages import exception_message, type_name
from meshwit.lang.offer import Activity, Offer
from meshwit.lang.runtime.commands import Grouping
from meshwit.lang.runtime.partial_sums import Total
from meshwit.lang.runtime.task_unpacking import load_task
from meshwit.lang.value_conversion import DeepConversion
from meshwit.lang.value_text import short_text
from meshwit.model.activity_warnings import warn
from meshwit.plugins.context import Context
from meshwit.plugins.packages import ControllerPackage
from meshwit.plugins.registry import OWN, Registry

Task: TypeAlias = Callable[[Any], Any]
TOTAL_BYTES_MAX: Final = 4096
"""A larger total is returned as a blob, so that the leader's memory does not grow with the number of groups."""
_LOOK_EVERY_S: Final = 0.2
_PAUSE_PER_LOOK: Final = 100
"""Looking for changed files takes at most a hundredth of a step's time."""
_TOTAL: Final = "application/x-meshwit-total"


def load_wrapped(
    packed: list[Any],
    captured: list[Any],
    registry: Registry,
    function_of: Callable[[str, int], Callable[..., Any]],
    context: Context,
    codec: Codec,
) -> Task:
    """As `load_task`, also for the form that `value_effects.encode_task` gives a task with files, groups or columns."""
    offer = registry.offer
    if packed[0] != "wrapped":
        return _load_converting(packed, captured, offer, function_of, context)
    _, inner, has_files, grouping = packed
    is_lone_call = inner[0] == "invoke" and all(each[0] in ("load", "constant") for each in inner[3])
    context.takes_columns = is_lone_call and grouping is None and not context.plain_results
    writes: list[list[Any]] = []

    def function_or_deferred(name: str, form: int) -> Callable[..., Any]:
        activity = offer.activities[name]
        if not activity.deferrable:
            return function_of(name, form)
        at = [each.name for each in activity.forms[form].parameters].index(activity.writes)
        code = registry.implementations[activity.name, form]

        def defer(*arguments: Any) -> Any:
            writes.append(list(code.prepare(context, *arguments) if code.prepare else arguments))
            return arguments[at] if code.returns else None

        return defer

    compute = _load_converting(inner, captured, offer, function_or_deferred, context)
    if grouping is not None:
        compute = _wrap_with_sum(compute, Grouping(*grouping), context, codec)

    def run(item: Any) -> Any:
        writes.clear()
        if type(item) is tuple and len(item) == 3 and type(item[0]) is str and item[0] == PREPARED_RUN:
            _, item, context.run_request = item
        if has_files and context.is_remote:
            item, context.sent_files = item
        value = compute(item)
        if context.run_request is not None:
            writes.append([context.run_reply])
        return (DEFERRED_WRITE, value, writes.pop()) if writes else value

    return run


def _load_converting(
    packed: list[Any],
    captured: list[Any],
    offer: Offer,
    function_of: Callable[[str, int], Callable[..., Any]],
    context: Context,
) -> Task:
    """As `load_task`, but converts the parts of results that have no declared type.

    One activity may pass a DataFrame or the like to the next, so those are converted only at the end of the task.
    """
    has_kept, passed_on = False, set(_list_passed_on(packed, offer, is_passed=False))

    def converting_function(name: str, form: int) -> Callable[..., Any]:
        function, activity = function_of(name, form), offer.activities[name]
        returns = activity.forms[form].returns
        is_raw = context.for_program and name == "Python.Call"  # its caller takes any value
        if is_raw or not _is_foreign(activity) or returns is None or not offer.types[returns].holds_any:
            return function

        def call(*values: Any) -> Any:
            nonlocal has_kept
            conversion = DeepConversion(context.blobs, keeps_containers=name in passed_on)
            result = conversion.convert(function(*values))
            has_kept |= conversion.has_kept
            return result

        return call

    compute = load_task(packed, captured, offer, converting_function)

    def run(item: Any) -> Any:
        nonlocal has_kept
        has_kept = False
        result = compute(item)
        return DeepConversion(context.blobs).convert(result) if has_kept else result

    return run


def _is_foreign(activity: Activity) -> bool:
    """Whether it runs code that meshwit does not ship."""
    return not activity.controller.startswith(OWN) or activity.name == "Python.Call"


def _list_passed_on(packed: list[Any], offer: Offer, *, is_passed: bool) -> Iterator[str]:
    """The activities of a packed call whose results may reach a foreign one, as a value of no declared type."""

    def takes_any(name: str) -> bool:
        if (activity := offer.activities.get(name)) is None or not _is_foreign(activity):
            return False
        kinds = (offer.types.get(each.type) for form in activity.forms for each in form.parameters)
        return any(kind is not None and kind.holds_any for kind in kinds)

    match packed:
        case ["constant", *_]:
            return
        case ["invoke", str(name), _, list(parts), _]:
            yield from [name] if is_passed else ()
            is_passed = is_passed or takes_any(name)
        case ["job", _, _, list(parts), _, list(names), _]:
            is_passed = is_passed or any(map(takes_any, names))
            yield from names if is_passed else ()
        case _:
            parts = [each for each in packed if isinstance(each, list)]
    for part in parts:
        yield from _list_passed_on(part, offer, is_passed=is_passed)


def with_change_warning(compute: Task, packages: Sequence[ControllerPackage]) -> Task:
    """Warn once if a file of these packages changes while the step runs. It may be a mere log, so the step goes on."""
    if not packages:
        return compute
    clock = time.monotonic
    due = clock() + _LOOK_EVERY_S

    def run(item: Any) -> Any:
        nonlocal due
        value = compute(item)
        if (began := clock()) >= due:
            changed = next((each.name for package in packages for each in package.contents if each.has_changed()), "")
            due = math.inf if changed else clock() + max(_LOOK_EVERY_S, _PAUSE_PER_LOOK * (clock() - began))
            if changed:
                warn("file-edited", "it changed while the job ran, so results may come from either version", changed)
        return value

    return run


def _wrap_with_sum(compute: Task, grouping: Grouping, context: Context, codec: Codec) -> Task:
    def run(group: list[Any]) -> tuple[Any, list[int]]:
        total, failed = Total(), []
        for place, item in enumerate(group):
            context.progress(place / len(group))
            recorded = len(TASK_ENTRIES)
            try:
                value = compute(item)
            except Exception as reason:
                if not grouping.skips:
                    raise _name_failure(item, reason) from reason
                failed.append(place)
                del TASK_ENTRIES[recorded:]  # no result depends on what it read
                continue
            if isinstance(value, Blob) and value.media_type == _TOTAL:
                value = codec.decode(*msgspec.msgpack.decode(value.path.read_bytes()))
            total.add(value)
        value = total.value(ranked=grouping.is_last)
        if not grouping.is_last and len(data := msgspec.msgpack.encode(codec.encode(value))) > TOTAL_BYTES_MAX:
            value = context.blobs.put(data, _TOTAL)
        return value, failed

    return run


def _name_failure(item: Any, reason: Exception) -> Failed:
    failure = (
        reason.failure if isinstance(reason, Failed) else Failure(exception_message(type_name(reason), str(reason)))
    )
    return Failed(msgspec.structs.replace(failure, message=f"item {short_text(item)}: {failure.message}"))
