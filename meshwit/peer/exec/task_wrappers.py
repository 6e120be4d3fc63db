"""Wraps a task's function in a worker process: gives it its files, defers its write, or sums it over a group."""

from collections.abc import Callable
from typing import Any, Final

import msgspec

from meshwit.blob import Blob
from meshwit.codec import Codec
from meshwit.files.access_log import TASK_ENTRIES
from meshwit.files.received_files import DEFERRED_WRITE, PREPARED_RUN
from meshwit.lang.control import Failed, Failure
from meshwit.lang.exception_messages import exception_message, type_name
from meshwit.lang.runtime.commands import Grouping
from meshwit.lang.runtime.partial_sums import Total
from meshwit.lang.value_text import short_text
from meshwit.peer.exec.task_conversion import load_converting
from meshwit.plugins.context import Context
from meshwit.plugins.registry import Registry

type Task = Callable[[Any], Any]
TOTAL_BYTES_MAX: Final = 4096
"""A larger total is returned as a blob, so that the leader's memory does not grow with the number of groups."""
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
        return load_converting(packed, captured, registry, function_of, context)
    _, inner, has_files, grouping = packed
    is_lone_call = inner[0] == "invoke" and all(each[0] in ("load", "constant") for each in inner[3])
    context.takes_columns = is_lone_call and grouping is None and not context.plain_results
    writes: list[list[Any]] = []

    def function_or_deferred(name: str, form: int) -> Callable[..., Any]:
        activity = offer.activities[name]
        if not activity.deferrable:
            return function_of(name, form)
        at = activity.forms[form].find_parameter(activity.writes)
        assert at is not None
        code = registry.implementations[activity.name, form]

        def defer(*arguments: Any) -> Any:
            writes.append(list(code.prepare(context, *arguments) if code.prepare else arguments))
            return arguments[at] if code.returns else None

        return defer

    compute = load_converting(inner, captured, registry, function_or_deferred, context)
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
