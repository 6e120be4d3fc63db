"""Task failures as a worker reports them: type, message, location, and only the activity's frames."""

import os
import traceback
from types import TracebackType
from typing import TYPE_CHECKING, Final

import msgspec

from meshwit.attempts.causes import DiscardError
from meshwit.attempts.verdicts import describe_final_failure
from meshwit.environments.descriptions import LackingPackagesError
from meshwit.lang import control
from meshwit.lang.control import Failure
from meshwit.lang.exception_messages import NullValueError, type_name
from meshwit.lazy import lazy_module
from meshwit.outcome import PickledError
from meshwit.peer.exec.messages import FailureKind, TaskFailure
from meshwit.pycall import worker

if TYPE_CHECKING:
    from meshwit.pycall.worker import package_watch
else:
    package_watch = lazy_module("meshwit.pycall.worker.package_watch")

_MESSAGE_CHARS_MAX: Final = 4096
_TRACEBACK_FRAMES_MAX: Final = 12


def failure_of(kind: FailureKind, error: BaseException) -> TaskFailure:
    """Build a task failure from an exception."""
    pickled = error.pickled if isinstance(error, PickledError) else b""
    error = error.reason if isinstance(error, PickledError) else error
    try:
        message = str(error)
    except BaseException as worse:
        message = f"(its message cannot be shown: {type(worse).__name__})"
    if isinstance(error, SystemExit):
        message = f"the activity called sys.exit({message})"
    failure = getattr(error, "failure", None)  # of a job of the script
    span, called_in = (failure.span, failure.called_in) if isinstance(failure, Failure) else ((0, 0), ())
    shown = message[:_MESSAGE_CHARS_MAX]
    modules = error.modules if isinstance(error, LackingPackagesError) else package_watch.PACKAGE_WATCH.culprits(error)
    return TaskFailure(
        kind=kind,
        type=type_name(error),
        message=shown,
        traceback=_traceback(error.__traceback__),
        pickled=pickled,
        span=span,
        called_in=called_in,
        is_about_null=failure.is_about_null if isinstance(failure, Failure) else isinstance(error, NullValueError),
        modules=modules,
        discard=error.discard if isinstance(error, DiscardError) else None,
    )


def mark_connected(failure: TaskFailure) -> TaskFailure:
    """Return the failure of a task that had connected."""
    message = describe_final_failure(failure.discard) if failure.discard else failure.message
    return msgspec.structs.replace(failure, message=message, has_connected=True)


_OWN_FOLDERS: Final = tuple(
    os.path.dirname(os.path.abspath(path)) + os.sep for path in (__file__, worker.__file__, control.__file__)
)
"""Source folders of the worker and the language runtime, which runs whole jobs there."""


def _traceback(trace: TracebackType | None) -> str:
    frames = traceback.extract_tb(trace, limit=-200)
    mine = [each for each in frames if not each.filename.startswith(_OWN_FOLDERS)]
    return "".join(traceback.format_list(mine[-_TRACEBACK_FRAMES_MAX:]))
