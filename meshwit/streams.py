"""Public import path of `meshwit.client.streams`."""

from meshwit.client.streams import EARLY_S, LATE_S, WAIT_SLICE_S, WINDOW_MAX, WINDOW_PER_SLOT, Entry, Stream
from meshwit.client.task_errors import StreamEndedError, TaskError

__all__ = [
    "EARLY_S",
    "LATE_S",
    "WAIT_SLICE_S",
    "WINDOW_MAX",
    "WINDOW_PER_SLOT",
    "Entry",
    "Stream",
    "StreamEndedError",
    "TaskError",
]
