"""Show a `map`'s finished calls and time left on stderr, in terminals and notebooks.

Task output appears above the line. Nothing is shown elsewhere, such as in logs.
"""

import contextlib
import sys
import threading
import time
from collections.abc import Iterator
from typing import Final

from meshwit.model.durations import format_duration

DRAW_EVERY_S: Final = 0.1
BAR_CHARS: Final = 30
_lock = threading.RLock()
_lines: list[ProgressLine] = []
"""Open lines; the last is shown."""


class ProgressLine:
    """The progress of one `map`. Thread-safe.

    Args:
        total: number of calls; None if unknown.
        earlier: how many had ended before. They say nothing about the time left.
    """

    def __init__(self, total: int | None, earlier: int = 0) -> None:
        self._total = total
        self._count = self._earlier = earlier
        self._began = time.monotonic()
        self._drawn_at = 0.0
        self._shown = ""
        is_notebook = type(sys.stderr).__module__.startswith("ipykernel")
        self._is_shown = sys.stderr is not None and (is_notebook or sys.stderr.isatty())
        with _lock:
            _lines.append(self)

    def ended(self, call: object = None) -> None:
        """Count a call that has ended."""
        with _lock:
            self._count += 1
            if time.monotonic() - self._drawn_at >= DRAW_EVERY_S and self in _lines:
                self.draw()

    def advance_to(self, count: int) -> None:
        """Set the number of calls that have ended."""
        with _lock:
            if count != self._count or not self._drawn_at:
                self._count = count
                self.draw()

    def close(self) -> None:
        """Leave the line on screen; output continues below it."""
        with _lock:
            if self in _lines:
                self.draw()
                _lines.remove(self)
                self._write("\n" if self._shown else "")

    def erase(self) -> None:
        """Take the line off the screen for good, because a closing line follows."""
        with _lock:
            if self in _lines:
                self.clear()
                _lines.remove(self)

    def draw(self) -> None:
        """Show the line as it is now."""
        self._drawn_at = time.monotonic()
        text = self.text(self._drawn_at - self._began)
        self._write(f"\r{text.ljust(len(self._shown))}")
        self._shown = text

    def clear(self) -> None:
        """Clear the line for other output."""
        self._write(f"\r{' ' * len(self._shown)}\r" if self._shown else "")
        self._shown = ""

    def text(self, elapsed_s: float) -> str:
        """The line after so many seconds."""
        if self._total is None:
            return f"{self._count:,} ended in {format_duration(elapsed_s)}"
        full = BAR_CHARS * self._count // max(1, self._total)
        line = f"[{'#' * full}{'.' * (BAR_CHARS - full)}] {self._count:,} of {self._total:,}"
        if self._count >= self._total:
            return f"{line} in {format_duration(elapsed_s)}"
        if (timed := self._count - self._earlier) <= 1:
            return line
        return f"{line}, {format_duration(elapsed_s / timed * (self._total - self._count))} left"

    def _write(self, text: str) -> None:
        if text and self._is_shown:
            sys.stderr.write(text)
            sys.stderr.flush()


@contextlib.contextmanager
def hide_progress() -> Iterator[None]:
    """Hide the line while something else is printed."""
    with _lock:
        shown = _lines[-1] if _lines else None
        if shown is not None:
            shown.clear()
        yield
        if shown is not None:
            shown.draw()
