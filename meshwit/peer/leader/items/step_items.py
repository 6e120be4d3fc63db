"""Describes the items of one running step: their names, inputs, places and ends. Core."""

import contextlib
import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from meshwit.model.display_text import one_line
from meshwit.model.ids import PeerId
from meshwit.model.item_labels import INPUT_CHARS_MAX, describe_call, describe_input, shown_part
from meshwit.model.lazy_values import LazyValue
from meshwit.peer.leader.steps.step_run import StepRun
from meshwit.peer.protocol.items import ItemAction, ItemView
from meshwit.peer.protocol.stream_needs import SKIPPED_BY, ItemLabel
from meshwit.peer.sched.assignments import GivenBatch, ItemState, Reason

ERROR_CHARS_MAX: Final = 300
REQUEUE_AFTER_S: Final = 1.0
"""A worker lets a dropped task run for this long, so a younger one could finish beside its successor."""
_ACTIONS: Final[tuple[ItemAction, ...]] = ("requeue", "skip")
_ENDING: Final = re.compile(r"exit code (\d{1,10})|killed by signal (\d{1,3})")


class _RunEnd(msgspec.Struct):
    """The part of a `RunReply` that is shown."""

    exit_code: int = 0
    signal: int = 0
    error: str = ""


class StepItems:
    """One step. An index is a position in it.

    Args:
        place, first: the `ItemView.step`, and the number of index 0.
        names: of the devices.
        frames: for a render, the number and file name of each item.

    Attributes:
        labels: what the caller of a stream calls its unsettled items.
        reasons: why earlier leaders gave items up.
        seen_count: the settled items that the log has taken.
    """

    def __init__(
        self, step: StepRun, place: int, first: int, names: Mapping[PeerId, str], frames: Sequence[tuple[int, str]]
    ) -> None:
        self.step, self.place, self._names = step, place, names
        self._first = 1 if step.activity == "Program.RunInput" else first
        self._frames = frames if len(frames) == step.total and not step.single else ()
        self.labels: dict[int, ItemLabel] = {}
        self.reasons: dict[int, str] = {}
        self.seen_count = 0

    def key(self, index: int) -> tuple[int, int]:
        """The step and the number by which people know an item."""
        if label := self.labels.get(index):
            return label.step, label.number
        return self.place, self._frames[index][0] if self._frames else self._first + index

    def find_unsettled(self, number: int) -> list[int]:
        """The indexes that have a number."""
        indexes = [index for index, label in self.labels.items() if label.number == number]
        if self._frames:
            indexes += [index for index, (frame, _) in enumerate(self._frames) if frame == number]
        elif self.step.is_complete:
            indexes.append(number - self._first)
        return [index for index in indexes if 0 <= index < self.step.total and not self.step.settled(index)]

    def list_unsettled(self) -> Iterator[int]:
        """The indexes in order. A stream's items without a label are its caller's own business."""
        if self.step.is_complete:
            return self.step.list_unsettled()
        return itertools.takewhile(self.step.total.__gt__, self.labels)

    def find_running(self) -> dict[int, list[GivenBatch]]:
        """The attempts of each running item, the oldest first."""
        assignments = self.step.scheduler.assignments
        running: dict[int, list[GivenBatch]] = {}
        for batch in assignments.batches.values():
            for index in assignments.unsettled_items(batch)[:1] if batch.started else ():
                if self.step.is_complete or index in self.labels:
                    running.setdefault(index, []).append(batch)
        return running

    def refuse(self, action: ItemAction, index: int, attempts: Sequence[GivenBatch], now: float) -> str:
        """Why an unsettled item cannot be steered like this now; empty if it can."""
        step, assignments = self.step, self.step.scheduler.assignments
        is_repeated = any(assignments.batch_reason[batch] == Reason.REPEATED for batch in assignments.given(index))
        if is_repeated or (step.lenders and assignments.states[index] >= ItemState.FINISHED):
            return "its borrowed result is being verified"
        if action == "skip":
            may_lack = step.settings.skip_failed and not (step.single or step.settings.grouping)
            return "" if may_lack else 'the script needs its result: only a Grid step with `OnError: "Skip"` does not'
        if not attempts:
            return "it has not started"
        if step.settings.once:
            return "it must not run twice"
        return "it has only just started" if now - attempts[0].since < REQUEUE_AFTER_S else ""

    def view_unsettled(self, index: int, attempts: Sequence[GivenBatch], now: float) -> ItemView:
        """An item that runs or waits."""
        actions = tuple(action for action in _ACTIONS if not self.refuse(action, index, attempts, now))
        if not attempts:
            reason = f"waits for the submitter: {self.step.parked[index]}" if index in self.step.parked else ""
            return replace(self.view(index), actions=actions, error=one_line(reason, ERROR_CHARS_MAX))
        devices = [self._names.get(batch.owner.peer, "") for batch in attempts]
        return replace(
            self.view(index),
            state="running",
            device=devices[0],
            duplicate="".join(devices[1:]),
            seconds=max(0.0, now - attempts[0].since),
            overdue=self.step.scheduler.is_overdue(attempts[0], now),
            stalled=now < attempts[0].stalled_until,
            actions=actions,
        )

    def view_ended(self, index: int, device: str, seconds: float | None, error: str) -> ItemView:
        """An item that is settled, while the step still has its value."""
        view = replace(self.view(index), state="done", device=device, seconds=seconds)
        if error or not self.step.settings.runs_programs:
            return with_error(view, error)
        match self.step.values[index]:
            case {"exit_code": int(code), "device": str(name), "seconds": float(took)} if abs(code) < 2**32:
                view = replace(view, exit_code=0, device=device or one_line(name, 100), seconds=took)
                return with_error(view, f"exit code {code}" if code else "")
            case (bytes(reply), list()):
                with contextlib.suppress(msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
                    end = msgspec.msgpack.decode(reply, type=_RunEnd)
                    status = f"killed by signal {end.signal}" if end.signal else f"exit code {end.exit_code}"
                    error = end.error or (status if end.signal or end.exit_code else "")
                    return with_error(replace(view, exit_code=0), error)
        return view

    def read_tails(self, index: int) -> list[str]:
        """The output in the result of a script's program, which prints nothing itself."""
        match self.step.values[index]:
            case {"stdout": str(stdout), "stderr": str(stderr)} if self.step.settings.runs_programs:
                return [text.removesuffix("\n") + "\n" for text in (stdout, stderr) if text]
        return []

    def view(self, index: int) -> ItemView:
        """An item with only its name and input."""
        place, number = self.key(index)
        return ItemView(step=place, number=number, index=index, input=self._describe(index))

    def _describe(self, index: int) -> str:
        if label := self.labels.get(index):
            return describe_input(label.text)
        if self._frames:
            return describe_input(self._frames[index][1].rpartition("/")[2])
        if self.step.single:
            shown = (
                value.preview(INPUT_CHARS_MAX) if isinstance(value, LazyValue) else value
                for value in self.step.captured
            )
            return describe_call(self.step.activity, shown)
        return describe_input(shown_part(self.step.items[index]))


def with_error(view: ItemView, error: str) -> ItemView:
    """An ended item, as failed if there is an error."""
    if not error:
        return view
    found = _ENDING.match(error)
    return replace(
        view,
        state="skipped" if error.startswith(SKIPPED_BY) else "failed",
        error=one_line(error, ERROR_CHARS_MAX),
        exit_code=(int(found[1]) if found[1] else 128 + int(found[2])) if found else None,
    )
