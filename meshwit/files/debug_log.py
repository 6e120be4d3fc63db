"""The debug log, which all processes of a device share if they were started with `MESHWIT_DEBUG`.

Write `if IS_DEBUGGING: log_debug(...)`, so that the arguments cost nothing otherwise. A line may name paths, sizes and
devices, but never a file's content, a command or the value of a variable: it goes into bug reports.
"""

import os
from functools import cache
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import logging

    from meshwit.files import log_file
    from meshwit.system import home
else:
    logging, log_file, home = map(lazy_module, ("logging", "meshwit.files.log_file", "meshwit.system.home"))

DEBUG_VARIABLE: Final = "MESHWIT_DEBUG"
IS_DEBUGGING: Final = bool(os.environ.get(DEBUG_VARIABLE))
DEBUG_LOG: Final = "debug.log"
BYTES_MAX: Final = 16 << 20
"""This holds the requests of about ten runs that each import a large package."""


def log_debug(message: str, *arguments: object) -> None:
    """Add a line, as `logging.debug` does. It names the process and the calling module."""
    _open_logger().debug(message, *arguments, stacklevel=2)


@cache
def _open_logger() -> logging.Logger:
    # It is outside the tree of loggers, since those belong to the user's program, and a task's stderr is its output.
    logger = logging.Logger("meshwit", logging.DEBUG)
    handler = logging.StreamHandler(log_file.LogFile(home.default_folder() / DEBUG_LOG, BYTES_MAX))
    handler.setFormatter(logging.Formatter("%(asctime)s %(process)d %(module)s: %(message)s"))
    logger.addHandler(handler)
    return logger


if IS_DEBUGGING:
    _open_logger()  # now, since a worker process later adopts the variables of its callers
