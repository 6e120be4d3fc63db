"""Text for the terminal: colour where it is supported, no control characters, short forms of numbers and durations."""

import os
from typing import TextIO

from meshwit.model.display_text import count_text as count_text
from meshwit.model.display_text import one_line as one_line
from meshwit.model.display_text import sanitize as sanitize
from meshwit.model.durations import format_duration as format_duration

_CODES = {"red": "\x1b[1;31m", "yellow": "\x1b[1;33m", "green": "\x1b[1;32m", "bold": "\x1b[1m", "dim": "\x1b[2m"}
_RESET = "\x1b[0m"


def is_terminal(stream: TextIO) -> bool:
    """True if the stream is a terminal that can redraw lines."""
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def wants_color(stream: TextIO) -> bool:
    """True if the stream may be coloured: a terminal, or FORCE_COLOR; never with NO_COLOR (no-color.org)."""
    if os.environ.get("NO_COLOR"):
        return False
    return bool(os.environ.get("FORCE_COLOR")) or is_terminal(stream)


def colorize(text: str, color: str, stream: TextIO) -> str:
    """Colour the text if the stream supports it. Colour never carries information alone."""
    return f"{_CODES[color]}{text}{_RESET}" if wants_color(stream) else text
