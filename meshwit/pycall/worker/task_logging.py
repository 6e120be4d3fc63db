"""Apply the caller's logging and warning settings to tasks; see `caller_state.process_settings`."""

import logging
import re
import sys
import traceback
import warnings
from collections.abc import Sequence
from typing import Any, Final

type WarningFilter = tuple[str, re.Pattern[str] | None, tuple[str, str], re.Pattern[str] | str | None, int]
"""An entry of `warnings.filters` that gives its category by module and name, since tasks may never need its package."""
HANDLED: Final = "!"
"""Logger name suffix: its own handlers have already seen the record."""
_given: list[Any] = []


class _CallerFormatter(logging.Formatter):
    """The basic format, which the caller reads: see `executor.task_output`."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        logger, is_handled = logging.getLogger(record.name), False
        while logger.parent is not None:
            is_handled |= any(not isinstance(each, logging.NullHandler) for each in logger.handlers)
            logger = logger.parent
        return f"{record.levelname}:{record.name}{HANDLED if is_handled else ''}:{record.message}"


def log_like(root: tuple[int, str | None, str | None] | int) -> None:
    """Configure logging with a level, format and date format; with only a level, format for the caller's log."""
    level, form, dates = (root, None, None) if isinstance(root, int) else root
    handler = logging.StreamHandler()
    handler.setFormatter(_CallerFormatter() if isinstance(root, int) else logging.Formatter(form, dates))
    logging.basicConfig(level=level, handlers=[handler], force=True)


def set_level(logger: str, level: int) -> None:
    """Set the level of a named logger."""
    logging.getLogger(logger).setLevel(level)


class _NamedCategory(type):
    """Matches a warning category by name. Import-time warnings are not errors: the caller may have imported before
    setting the filter."""

    named: tuple[str, str]
    action: str

    def __subclasscheck__(cls, kind: type) -> bool:
        frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
        return any((each.__module__, each.__qualname__) == cls.named for each in kind.__mro__) and not (
            cls.action == "error" and any(frame.f_code.co_name == "_find_and_load" for frame in frames)
        )


def filter_warnings(filters: Sequence[WarningFilter]) -> None:
    """Put these filters before those of this process, in place of the ones that were given last."""
    present: Any = warnings.filters
    own = [each for each in present if each not in _given]
    _given[:] = [
        (action, text, _NamedCategory(named[1], (Warning,), {"named": named, "action": action}), module, line)
        for action, text, named, module, line in filters
    ]
    warnings.resetwarnings()  # forgets which were shown
    present[:] = [*_given, *own]


def named_loggers() -> list[logging.Logger]:
    """All loggers of the caller but the root."""
    return [each for each in list(logging.root.manager.loggerDict.values()) if isinstance(each, logging.Logger)]


def logs_elsewhere() -> bool:
    """True if the caller logs anywhere besides the root logger's stderr; it then logs for its tasks too."""
    return any(getattr(each, "stream", each) is not sys.stderr for each in logging.root.handlers) or any(
        not isinstance(handler, logging.NullHandler) for logger in named_loggers() for handler in logger.handlers
    )
