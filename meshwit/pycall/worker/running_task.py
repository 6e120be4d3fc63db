"""What a worker process offers to the code around its running task."""

from collections.abc import Callable


class RunningTask:
    """The task on the main thread of this worker process."""

    process_number = 1
    """The number of this process among those of its caller on this device."""

    abandon: Callable[[BaseException], None]
    """Reports it as failed and ends the process. The calling thread must keep the task from returning meanwhile."""
