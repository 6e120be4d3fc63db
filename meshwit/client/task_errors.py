"""Exceptions of futures whose tasks ended without a value."""

import contextlib
import linecache
import re
import sys
from concurrent.futures import Future
from functools import lru_cache
from typing import Any, Final

from meshwit.lazy import lazy_module
from meshwit.outcome import TaskFault

process_died = lazy_module("meshwit.client.process_died")
TRACEBACK_NOTE: Final = "where it ran:\n"
_UNDEFINED: Final = re.compile(r"name '(\w+)' is not defined")
_NO_ATTRIBUTE: Final = re.compile(r"'(\w+)' object has no attribute '(\w+)'")
_FRAME: Final = re.compile(r'  File "(.+)", line (\d+)')


class TaskError(Exception):
    """A task ended without a value.

    Attributes:
        message: the reason.
        traceback: its last lines on the peer that ran the task; may be empty.
        kind: `raised` by the activity, `killed`, beyond its `timeout` or `memory` limit, `unencodable` and so on.
        peer: name of the peer that ran the task.
        has_connected: the task had connected to another program, so running it again may repeat a request.
    """

    has_connected = False

    def __init__(self, message: str, traceback: str = "", kind: str = "raised", peer: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.traceback = traceback
        self.kind = kind
        self.peer = peer

    def __str__(self) -> str:
        return f"{self.message}\n{self.traceback}".rstrip()


class TaskExitError(TaskError, SystemExit):
    """A task called `sys.exit`; `code` is its argument."""


def task_error(fault: TaskFault) -> TaskError:
    """The exception for a task that failed without one of its own."""
    kind: type[TaskError] = process_died.ProcessDiedError if fault.kind == "killed" else TaskError
    error = kind(fault.message, fault.traceback, fault.kind, fault.peer)
    error.has_connected = fault.has_connected
    return error


def find_final_error(task: Future[Any]) -> TaskError | None:
    """Return the error of an ended task that made calls for others, if those must not be made again."""
    error = None if task.cancelled() else task.exception()
    return error if isinstance(error, TaskError) and error.has_connected else None


class StreamEndedError(Exception):
    """The stream ended before the task did: it was cancelled, or no peer leads it any more."""


class NotPermittedError(StreamEndedError):
    """No device allows the stream's functions or pickles."""


def exception_of(reason: BaseException | None, lines: str) -> BaseException:
    """The exception of a function, with the end of its traceback; a `TaskError` if it could not be pickled."""
    if reason is None:
        return TaskError(lines.rpartition("\n")[2], lines)
    if type(reason) is TaskError and isinstance(cause := reason.__cause__, SystemExit):
        error = TaskExitError(f"the task called sys.exit({cause})", lines)
        error.code = cause.code
        return error
    if type(reason) is TaskError and reason.__cause__ and not isinstance(reason.__cause__, Exception):
        reason = _derive_from_cause(reason, reason.__cause__)
    if name := _missing_global(reason, lines):
        reason.add_note(
            f"the program has a global `{name}`: to send it with a function, name it in the function's code"
        )
    if name := _added_attribute(reason):
        reason.add_note(f"the program has added `{name}`, which tasks do not repeat: do that in an `initializer`")
    reason.add_note(TRACEBACK_NOTE + _add_source_lines(lines))
    return reason


def _derive_from_cause(error: TaskError, cause: BaseException) -> TaskError:
    """Return an error that handlers of its cause catch too, such as those of `KeyboardInterrupt`."""
    with contextlib.suppress(Exception):  # some classes cannot be combined
        kind: type = type(cause)
        derived = TaskError.__new__(_combine_classes(kind))  # the constructor of the cause needs its own arguments
        vars(derived).update(vars(error) | vars(cause))
        derived.args, derived.__cause__ = cause.args, cause
        return derived
    return error


@lru_cache(64)
def _combine_classes(kind: type) -> type[TaskError]:
    return type(kind.__name__, (TaskError, kind), {"__module__": __name__})


def _missing_global(reason: BaseException, lines: str) -> str:
    """The variable of the main module that a task did not find; empty for other errors."""
    name: object = ""
    if type(reason) is NameError and (found := _UNDEFINED.match(str(reason))):
        name = found[1]
    elif type(reason) is KeyError and reason.args and "globals()[" in lines:
        name = reason.args[0]
    return name if isinstance(name, str) and name in vars(sys.modules["__main__"]) else ""


def _added_attribute(reason: BaseException) -> str:
    """The attribute that a task missed on a package's class, although it exists here, such as a pandas accessor."""
    if type(reason) is AttributeError and (found := _NO_ATTRIBUTE.match(str(reason))):
        for package, module in sys.modules.copy().items():
            kind = getattr(module, "__dict__", {}).get(found[1]) if "." not in package else None
            if isinstance(kind, type) and any(_is_of_caller(vars(base).get(found[2])) for base in kind.__mro__):
                return f"{found[1]}.{found[2]}" if kind.__module__ != "__main__" else ""
    return ""


def _is_of_caller(value: object) -> bool:
    parts = value, *getattr(value, "__dict__", {}).values()
    return any(getattr(part, "__module__", "") == "__main__" for part in parts)


def _add_source_lines(lines: str) -> str:
    """Add notebook or console source lines, known only to this process, to the traceback."""
    found: list[str] = []
    given = lines.splitlines()
    for line, following in zip(given, [*given[1:], ""], strict=True):
        found.append(line)
        frame = _FRAME.match(line)
        if frame is not None and not following.startswith("    "):
            source = linecache.getline(frame[1], int(frame[2])).strip()
            found += [f"    {source}"] if source else []
    return "\n".join(found)
