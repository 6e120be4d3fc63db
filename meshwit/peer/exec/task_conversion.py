"""Converts the results of third-party code within a task to script values."""

from collections.abc import Callable, Iterator
from typing import Any

from meshwit.lang.runtime.task_unpacking import load_task
from meshwit.lang.value_conversion import DeepConversion
from meshwit.plugins.context import Context
from meshwit.plugins.registry import Registry


def load_converting(
    packed: list[Any],
    captured: list[Any],
    registry: Registry,
    function_of: Callable[[str, int], Callable[..., Any]],
    context: Context,
) -> Callable[[Any], Any]:
    """As `load_task`, but converts the parts of results that have no declared type.

    One activity may pass a DataFrame or the like to the next, so those are converted only at the end of the task.
    """
    offer = registry.offer
    has_kept, passed_on = False, set(_list_passed_on(packed, registry, is_passed=False))

    def converting_function(name: str, form: int) -> Callable[..., Any]:
        function, activity = function_of(name, form), offer.activities[name]
        returns = activity.forms[form].returns
        is_raw = (
            context.for_program and registry.implementations[activity.name, form].calls_function
        )  # its caller takes any value
        if is_raw or not registry.is_third_party(activity) or returns is None or not offer.types[returns].holds_any:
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


def _list_passed_on(packed: list[Any], registry: Registry, *, is_passed: bool) -> Iterator[str]:
    """The activities of a packed call whose results may reach a third-party one, as a value of no declared type."""

    def takes_any(name: str) -> bool:
        if (activity := registry.offer.activities.get(name)) is None or not registry.is_third_party(activity):
            return False
        kinds = (registry.offer.types.get(each.type) for form in activity.forms for each in form.parameters)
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
        yield from _list_passed_on(part, registry, is_passed=is_passed)
