"""The items of a job as people see them, and the requests that list, watch and steer them. Core."""

from collections.abc import Sequence
from typing import Annotated, Final, Literal

import msgspec

from meshwit.files.live_output import OutputChunk, OutputCursor
from meshwit.model.display_text import one_line
from meshwit.model.durations import format_duration

type ItemStatus = Literal["running", "failed", "skipped", "stopped", "done", "waiting"]
type ItemAction = Literal["requeue", "skip"]
STATUS_ORDER: Final[tuple[ItemStatus, ...]] = ("running", "failed", "skipped", "stopped", "done", "waiting")
PAGE_ITEMS_MAX: Final = 10_000
WATCHED_MAX: Final = 256
"""Running items whose output one request returns."""

_Number = Annotated[int, msgspec.Meta(ge=-(2**62), le=2**62)]
"""Requests are passed on to the leader, in a format that has no larger numbers."""


class ItemView(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One item.

    Attributes:
        step: counts a job's Grid steps or maps from 1; 0 for single calls.
        number: that of a frame, of a run from 1, or else the position in the step from 0.
        index: the position in the step, as `resume` takes it.
        state: `stopped` if it was running when its step ended.
        device: where it runs or ended; `duplicate` runs it too.
        seconds: of its latest attempt; None if unknown.
        exit_code: of a program, as a shell reports it.
        overdue: it takes much longer than all finished items.
        stalled: its device reports that it mostly waits for files.
        actions: those that are possible now.
    """

    step: int
    number: int
    index: int
    input: str = ""
    state: ItemStatus = "waiting"
    device: str = ""
    duplicate: str = ""
    seconds: float | None = None
    exit_code: int | None = None
    error: str = ""
    overdue: bool = False
    stalled: bool = False
    actions: tuple[ItemAction, ...] = ()


class ItemQuery(msgspec.Struct, frozen=True):
    """Asks for a part of the list, which is ordered by state, step and number."""

    state: ItemStatus | None = None
    step: _Number | None = None
    offset: Annotated[int, msgspec.Meta(ge=0, le=1_000_000)] = 0
    limit: Annotated[int, msgspec.Meta(ge=0, le=PAGE_ITEMS_MAX)] = 100


class ItemPage(msgspec.Struct, frozen=True):
    """The answer to an `ItemQuery`.

    Attributes:
        counts: the items that can be listed, by state.
        unlisted: further ended items, of which no details are kept.
        steps: the number of Grid steps or maps so far.
    """

    items: list[ItemView] = []
    counts: dict[str, int] = {}
    unlisted: int = 0
    steps: int = 0


class ItemChange(msgspec.Struct, frozen=True):
    """Requeues or skips an item. `step` is needed only if the number is ambiguous."""

    action: ItemAction
    number: _Number
    step: _Number | None = None


class OutputQuery(msgspec.Struct, frozen=True):
    """Asks for the output of an item; without a cursor, for its end."""

    number: _Number
    step: _Number | None = None
    cursor: OutputCursor | None = None


class ItemOutput(msgspec.Struct, frozen=True):
    """An item with further output if it runs, and otherwise with the `tail` that its leader has kept."""

    item: ItemView
    chunk: OutputChunk | None = None
    tail: str = ""


class RunningQuery(msgspec.Struct, frozen=True):
    """Asks for the output of all running items, or of `only` one. The cursors are by number."""

    cursors: dict[int, OutputCursor] = {}
    only: int | None = None


class ItemRecord(msgspec.Struct, frozen=True, array_like=True):
    """The items of an ended job, each with the tail of its output."""

    rows: list[tuple[ItemView, str]] = []
    unlisted: int = 0
    steps: int = 0


def item_noun(kind: str) -> str:
    """What the items of a kind of job are called."""
    return {"render": "frame", "each": "run", "map": "call"}.get(kind, "item")


def describe_overdue(overdue: Sequence[ItemView], kind: str) -> str:
    """Name the first of a job's overdue items, and count the others; empty without any."""
    if not overdue:
        return ""
    first = overdue[0]
    name = f"{item_noun(kind)} {first.number}" + (f" ({one_line(first.input, 60)})" if first.input else "")
    others = f"; {len(overdue) - 1:,} more overdue" if len(overdue) > 1 else ""
    return f"{name} is overdue after {format_duration(first.seconds or 0.0)} on {first.device}{others}"


def first_number(kind: str, *, is_attached: bool) -> int:
    """What people call the item 0 of a job's events. Those of an attached `each` already have the runs' numbers."""
    return int(kind == "each" and not is_attached)
