"""Lets other threads of a worker process abandon its running task, or withdraw a call that is still being loaded."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext


class CallWithdrawn(BaseException):
    """The call was returned to its leader while it was being loaded, so its function must not run here."""


class RunningTask:
    """The task on the main thread of this worker process, for other threads."""

    abandon: Callable[[BaseException], None]
    """Reports it as failed and ends the process. The caller must keep the task from returning meanwhile."""
    loading: Callable[[], AbstractContextManager[None]] = nullcontext
    """Surrounds imports and unpickling before a call. If it is recalled meanwhile, the block raises `CallWithdrawn`."""
    may_withdraw = False
    """True away from the caller's device. There, an argument such as a pipe can be unpickled only once."""
