"""Output for the user: printed by the command line, or captured and returned by `meshwit.control`."""

import contextlib
import io
import sys
from collections.abc import Iterator
from contextvars import ContextVar
from typing import NamedTuple, TextIO

from meshwit.lazy import lazy_module


class CapturedOutput(NamedTuple):
    """What would have gone to stdout and to stderr."""

    results: io.StringIO
    messages: io.StringIO


_captured: ContextVar[CapturedOutput | None] = ContextVar("captured", default=None)


@contextlib.contextmanager
def capture() -> Iterator[CapturedOutput]:
    """Collect the output of this thread. Unlike redirecting `sys.stdout`, this leaves other threads alone."""
    output = CapturedOutput(io.StringIO(), io.StringIO())
    token = _captured.set(output)
    try:
        yield output
    finally:
        _captured.reset(token)


def is_captured() -> bool:
    """True if a program is calling, which owns the terminal and the signal handlers."""
    return _captured.get() is not None


def is_interactive() -> bool:
    """True if a user can see and answer prompts."""
    return not is_captured() and sys.stdin.isatty() and sys.stderr.isatty()


def stdout() -> TextIO:
    """The stream for results."""
    return output.results if (output := _captured.get()) else sys.stdout


def stderr() -> TextIO:
    """The stream for messages."""
    return output.messages if (output := _captured.get()) else sys.stderr


def show(result: object) -> None:
    """Write a line of results."""
    print(result, file=stdout(), flush=True)


def say(message: str, end: str = "\n") -> None:
    """Write a progress message, a warning or a hint."""
    print(message, end=end, file=stderr(), flush=True)


def log_warning(message: str) -> None:
    """Warn a Python caller through the `meshwit` logger."""
    lazy_module("logging").getLogger("meshwit").warning("%s", message)
