"""Exit codes, and the error that ends a command with one of them.

0 completed · 1 the job failed or is held, or a result could not be written · 2 wrong usage, wrong parameters, file not
found · 3 the script has errors · 70 a bug in meshwit · 130 cancelled. They are documented in `meshwit --help` and keep
their meaning.
"""

import enum


class ExitCode(enum.IntEnum):
    """The exit codes of all commands."""

    COMPLETED = 0
    FAILED = 1
    USAGE = 2
    SCRIPT_ERRORS = 3
    BUG = 70
    CANCELLED = 130
    EACH_ERROR = 255
    """Any error of `each`, whose codes up to 101 count failed runs."""


class CommandError(Exception):
    """Aborts a command with a user-facing message and no traceback.

    Attributes:
        message: what happened, with the values.
        hint: how to fix it; may be multiline or empty.
        code: the exit code.
    """

    def __init__(self, message: str, hint: str = "", code: ExitCode = ExitCode.USAGE) -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.code = code
