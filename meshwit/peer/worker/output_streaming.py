"""Stream the output of long-running tasks to their leaders. Core.

A task's result still contains all its output, for failure reports, and records how much was sent early.
"""

from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from meshwit.events import Lane
from meshwit.files.output_capture import OUTPUT_BYTES_MAX
from meshwit.model.joined_output import decode_output, join_streams, split_streams

PRINTED_CHARS_MAX: Final = 8000
"""Limit for each stream of a task in one message."""
EARLY_AFTER_S: Final = 1.0
"""A shorter task sends all its output with its result."""
_IN_CHARACTER: Final = bytes(range(0x80, 0xC0))
"""UTF-8 continuation bytes."""
_FORGOTTEN_AFTER_S: Final = 10.0
"""A task not seen for this long was cancelled."""


class _SeenTask(msgspec.Struct):
    first_at: float
    last_at: float
    stdout: bytes = b""
    stderr: bytes = b""
    """Both hold what was sent early."""


class EarlyOutputs:
    """Tracks the output sent for running tasks.

    Args:
        lanes: the worker processes' current tasks, with step numbers as activities.
        printed_by: takes a slot, a start, a size and True for stderr; returns those bytes of the task's output.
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
        # otherwise the lines may belong to the next task
        same = [key for key in self._running() if key in found] if found else []
        for key in same:
            self._tasks[key].stdout += found[key][0]
            self._tasks[key].stderr += found[key][1]
        return [(*key, join_streams(*map(decode_output, found[key]))) for key in same]

    def ended(self, step: int, slot: int, outputs: dict[int, str]) -> tuple[dict[int, str], dict[int, int]]:
        """Return the tail of each finished item's output, and how many of its characters were already sent."""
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
        """Forget a dead process's task: its next attempt prints from the start."""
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
    end, rest = _tail(printed), printed.removeprefix(decode_output(sent))
    return (end[: len(end) - len(rest)], rest) if len(rest) <= PRINTED_CHARS_MAX else ("", end)


def _tail(printed: str) -> str:
    """What a task printed, without the beginning if it is long."""
    cut = len(printed) - PRINTED_CHARS_MAX
    return printed if cut <= 0 else f"[{cut:,} characters before this]\n{printed[cut:]}"
