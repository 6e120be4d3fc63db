"""Lines that long tasks print, for their leaders while the tasks still run. Core.

The results of a task still hold all that it printed, for its failure and for leaders of earlier releases. They say how
much of it was told early.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from meshwit.events import Lane
from meshwit.joined_output import decode_output, join_streams, split_streams
from meshwit.peer.exec.output_capture import OUTPUT_BYTES_MAX

PRINTED_CHARS_MAX: Final = 8000
"""Limit for each stream of a task in one message."""
EARLY_AFTER_S: Final = 1.0
"""A shorter task has all of its lines in one piece, with its result."""
_IN_CHARACTER: Final = bytes(range(0x80, 0xC0))
"""Bytes that follow the first of a character in UTF-8."""
_FORGOTTEN_AFTER_S: Final = 10.0
"""Since a task was last seen: it was cancelled."""


class _SeenTask(msgspec.Struct):
    first_at: float
    last_at: float
    stdout: bytes = b""
    stderr: bytes = b""
    """Both hold what was sent early."""


class EarlyOutputs:
    """See the module.

    Args:
        lanes: what the worker processes do now, with the numbers of steps as activities.
        printed_by: takes a slot, a start, a size and True for stderr; returns these bytes of the task's output.
    """

    def __init__(self, lanes: Callable[[], Sequence[Lane]], printed_by: Callable[[int, int, int, bool], bytes]) -> None:
        self._lanes = lanes
        self._printed_by = printed_by
        self._tasks: dict[tuple[int, int, int], _SeenTask] = {}

    def news(self, now: float) -> list[tuple[int, int, int, str]]:
        """Step, item, slot and the whole lines of each task that has printed since the last call."""
        self._tasks = {key: task for key, task in self._tasks.items() if now - task.last_at < _FORGOTTEN_AFTER_S}
        found = {}
        for key in self._running():
            task = self._tasks.setdefault(key, _SeenTask(now, now))
            task.last_at = now
            if now - task.first_at >= EARLY_AFTER_S:
                lines = self._lines(key[2], len(task.stdout), False), self._lines(key[2], len(task.stderr), True)
                if any(lines):
                    found[key] = lines
        same = [key for key in self._running() if key in found] if found else []  # else the lines may be of the next
        for key in same:
            self._tasks[key].stdout += found[key][0]
            self._tasks[key].stderr += found[key][1]
        return [(*key, join_streams(*map(decode_output, found[key]))) for key in same]

    def ended(self, step: int, slot: int, outputs: dict[int, str]) -> tuple[dict[int, str], dict[int, int]]:
        """For the results of items: the end of the output of each, and how many of those characters were sent."""
        texts, sent = {}, {}
        for item, output in outputs.items():
            task = self._tasks.pop((step, item, slot), None) or _SeenTask(0.0, 0.0)
            stdout, stderr = split_streams(output)
            old, new = map(join_streams, _divide(stdout, task.stdout), _divide(stderr, task.stderr))
            texts[item] = old + new
            if old:
                sent[item] = len(old)
        return texts, sent

    def died(self, slot: int) -> None:
        """Forget the task of a process that has died: its next attempt prints anew."""
        self._tasks = {key: task for key, task in self._tasks.items() if key[2] != slot}

    def _lines(self, slot: int, start: int, stderr: bool) -> bytes:
        data = self._printed_by(slot, start, min(PRINTED_CHARS_MAX, OUTPUT_BYTES_MAX - start), stderr)
        lines = data[: data.rfind(b"\n") + 1]
        if not lines and len(data) == PRINTED_CHARS_MAX:  # a longer line is cut between two characters
            return data.rstrip(_IN_CHARACTER)[:-1]
        return lines

    def _running(self) -> list[tuple[int, int, int]]:
        return [(int(lane.activity), lane.item, lane.worker) for lane in self._lanes() if lane.item is not None]


def _divide(printed: str, sent: bytes) -> tuple[str, str]:
    """The end of one stream, divided into the part that was sent early and the rest."""
    end, rest = _end_of(printed), printed.removeprefix(decode_output(sent))
    return (end[: len(end) - len(rest)], rest) if len(rest) <= PRINTED_CHARS_MAX else ("", end)


def _end_of(printed: str) -> str:
    """What a task printed, without the beginning if it is long."""
    cut = len(printed) - PRINTED_CHARS_MAX
    return printed if cut <= 0 else f"[{cut:,} characters before this]\n{printed[cut:]}"
