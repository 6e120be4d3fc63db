"""Lets other threads of a worker process abandon its running task."""

from __future__ import annotations

from collections.abc import Callable


class RunningTask:
    """The task on the main thread of this worker process, for other threads."""

    abandon: Callable[[BaseException], None]
    """Reports it as failed and ends the process. The caller must keep the task from returning meanwhile."""
