"""Marks the moment at which a worker process has loaded what a call needs, and can no longer give the call back."""

from collections.abc import Callable


class CallWithdrawn(BaseException):
    """The call was returned to its leader while it was being loaded, so its function must not run here."""


class CallLoading:
    """The settings of this process, which only a worker process changes."""

    end: Callable[[], None] = lambda: None
    """Is called just before the function of a call. Raises `CallWithdrawn` if the call has been recalled."""
    may_withdraw = False
    """Holds for the step that was loaded last. It is false on the caller's device, where an argument such as a pipe
    can be unpickled only once."""
    group_runner = object()
    """The function that makes a group of calls. It loads their function first, so it calls `end` itself."""
