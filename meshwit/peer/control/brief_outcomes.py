"""Truncate outcomes for clients that print only one line per value."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from meshwit.codec import Codec
from meshwit.lang.value_files import places
from meshwit.lang.value_text import NESTING_MAX
from meshwit.outcome import Outcome
from meshwit.peer.control.job_messages import outcome_messages, wanted

ITEMS_KEPT: Final = 1000
"""Items kept per value, across all depths; more than any line can show."""


def requested_messages(only: Sequence[str] | None, is_brief: bool, outcome: Outcome, codec: Codec) -> list[bytes]:
    """The messages with the part of an outcome that a client asked for."""
    outcome = wanted(outcome, only)
    return list(outcome_messages(brief(outcome) if is_brief else outcome, codec))


def brief(outcome: Outcome) -> Outcome:
    """The outcome with truncated values. Values with files, and partial results, stay whole."""
    returned = outcome.returned
    shown = returned[0] if len(returned) == 1 else returned
    values = {id(value): value for value in (shown, *outcome.variables.values())}  # a variable may be returned
    short = {key: _shortened(value) for key, value in values.items()}
    return msgspec.structs.replace(
        outcome,
        variables={name: short[id(value)] for name, value in outcome.variables.items()},
        returned=[short[id(shown)]] if len(returned) == 1 else short[id(shown)],
    )


def _shortened(value: Any) -> Any:
    """The outermost collection keeps its length, which is shown: NULL stands for its later items."""
    if type(value) not in (list, tuple) or next(places(value), None) is not None:
        return value
    items, _ = _first_items(value, ITEMS_KEPT, 1)
    items += [None] * (len(value) - len(items))
    return items if type(value) is list else tuple(items)


def _first_items(values: list[Any] | tuple[Any, ...], room: int, depth: int) -> tuple[list[Any], int]:
    """The first items in display order, and the remaining budget."""
    items: list[Any] = []
    for value in values:
        if not room:
            break
        room -= 1
        if type(value) in (list, tuple) and depth < NESTING_MAX:
            inner, room = _first_items(value, room, depth + 1)
            items.append(type(value)(inner))
        else:
            items.append(value)
    return items, room
