"""Marks the time in which a worker process loads what a call needs, and can still give the call back."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext


class CallWithdrawn(BaseException):
    """The call was returned to its leader while it was being loaded, so its function must not run here."""


class CallLoading:
    """The settings of this process, which only a worker process changes."""

    section: Callable[[], AbstractContextManager[None]] = nullcontext
    """Surrounds the loading of a call. If the call is recalled meanwhile, the block raises `CallWithdrawn`."""
    may_withdraw = False
    """This is false on the caller's device, where an argument such as a pipe can be unpickled only once."""
