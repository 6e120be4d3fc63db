"""The stdout and stderr of a task in one string, as messages carry them.

Only tasks of a program that sets `CallerContext.separate_stderr` have a stderr part.
"""

from typing import Final

_SWITCH: Final = "\ufdd0"
"""Switches between stdout and stderr in joined output. Unicode reserves this noncharacter for internal use."""


def join_streams(stdout: str, stderr: str) -> str:
    """Both streams as one string. Such strings can be concatenated."""
    return f"{stdout}{_SWITCH}{stderr}{_SWITCH}" if stderr else stdout


def split_streams(output: str) -> tuple[str, str]:
    """The stdout and the stderr in joined output."""
    parts = output.split(_SWITCH)
    return "".join(parts[::2]), "".join(parts[1::2])


def decode_output(data: bytes) -> str:
    """Captured bytes as a string that is safe to join."""
    return data.decode("utf-8", "replace").replace(_SWITCH, "\ufffd")
