"""Format activity exceptions consistently, wherever the activity runs."""

from typing import Final

SELF_EXPLAINING: Final = {
    "",
    "ValueError",
    "OSError",
    "PermissionError",
    "FileNotFoundError",
    "FileExistsError",
    "meshwit.lang.control.Failed",
    "meshwit.lang.exception_messages.NullValueError",
    "meshwit.lang.exception_messages.NumberOverflowError",
    "meshwit.attempts.causes.DiscardError",
    # These are in stored job records.
    "meshwit.peer.exec.foreign_files.ForeignFileError",
    "meshwit.pycall.worker.file_guard.ForeignFileError",
}
"""Exceptions with self-explanatory messages; others are prefixed with their class name."""


class NullValueError(ValueError):
    """A value is NULL where that cannot be used. It may stand for a skipped item, which `resume` then repeats."""


class NumberOverflowError(ValueError):
    """A result does not fit its type."""


def type_name(error: BaseException) -> str:
    """The name of an exception's class, with its module unless that is Python's own."""
    kind = type(error)
    builtin = kind.__module__ in ("builtins", "meshwit.codec")
    return kind.__qualname__ if builtin else f"{kind.__module__}.{kind.__qualname__}"


def exception_message(type: str, message: str) -> str:
    """The message of an exception with this class."""
    return message if type in SELF_EXPLAINING else f"{type}: {message}"
