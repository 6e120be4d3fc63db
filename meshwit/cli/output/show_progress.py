"""Live terminal progress: a bar per step with rate and estimate, a line per worker process, and script and activity
output above.

Shows only the newest steps, and as many workers as fit. No information is conveyed by colour alone.
"""

import sys
import threading
import time
from collections.abc import Iterator
from types import TracebackType
from typing import TYPE_CHECKING

from meshwit import events
from meshwit.cli.output.progress_state import ProgressState, ShownStep, format_lane, format_rate, lane_place, part_done
from meshwit.cli.output.terminal import format_duration
from meshwit.lazy import lazy_module

if TYPE_CHECKING:
    import shutil

    from rich import console as rich_console
    from rich import live as rich_live
    from rich import progress_bar as rich_progress_bar
    from rich import table as rich_table
    from rich import text as rich_text
else:
    shutil, rich_console, rich_live = lazy_module("shutil"), lazy_module("rich.console"), lazy_module("rich.live")
    rich_progress_bar, rich_table, rich_text = (
        lazy_module(f"rich.{name}") for name in ("progress_bar", "table", "text")
    )

STEPS_MAX = 5
LANES_MAX = 16


class LiveProgress:
    """Draws on stderr, ten times a second. Events may come from any thread."""

    def __init__(self, *, shows_failures: bool = False) -> None:
        self.state = ProgressState(shows_failures=shows_failures)
        self.status = ""
        self._began = time.monotonic()
        self._lock = threading.Lock()
        self._ended = False
        self._live = rich_live.Live(
            console=rich_console.Console(file=sys.stderr, highlight=False, markup=False, emoji=False),
            get_renderable=self._draw,
            refresh_per_second=10,
            redirect_stdout=False,
        )

    def __enter__(self) -> LiveProgress:
        self._live.start(refresh=False)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Leave the steps on the screen, without the worker processes."""
        self._ended = True
        self._live.stop()

    def __call__(self, event: events.JobEvent) -> None:
        """Apply an event; its text, if any, scrolls by above the bars."""
        with self._lock:
            text = self.state.fold(event)
        if text:
            self.say(text)

    def say(self, text: str) -> None:
        """Print a line above the bars."""
        self._live.console.print(rich_text.Text(text))

    def lost(self) -> bool:
        """False: a closed terminal sends a signal of its own."""
        return False

    def _draw(self) -> rich_console.RenderableType:
        with self._lock:
            return rich_console.Group(*self._draw_parts())

    def _draw_parts(self) -> Iterator[rich_console.RenderableType]:
        if self.state.steps:
            yield self._draw_steps()
        if not self._ended:
            yield from self._draw_lanes()
            if self.state.latest_failure and not self.state.shows_failures:
                yield rich_text.Text(self.state.latest_failure, no_wrap=True, overflow="ellipsis")
            yield rich_text.Text(self._summary(), style="dim", no_wrap=True, overflow="ellipsis")

    def _draw_steps(self) -> rich_table.Table:
        grid = rich_table.Table.grid(padding=(0, 2))
        shown = list(self.state.steps.values())[-STEPS_MAX:]
        grid.add_column(no_wrap=True, overflow="ellipsis", max_width=32)
        grid.add_column(ratio=1, min_width=10, max_width=40)
        grid.add_column(no_wrap=True, justify="right")
        grid.add_column(no_wrap=True)
        for step in shown:
            bar = rich_progress_bar.ProgressBar(
                total=max(step.total, 1), completed=part_done(step, self.state.lanes), width=None
            )
            grid.add_row(step.activity, bar, f"{step.done}/{step.total}", self._format_step_status(step))
        return grid

    @staticmethod
    def _format_step_status(step: ShownStep) -> str:
        parts = [f"{step.failed} failed"] if step.failed else []
        if step.unverified:
            parts.append(f"{step.unverified} awaiting verification")
        if step.ended_at is not None:
            parts.append(f"done in {format_duration(step.took_s)}")
        else:
            parts += [format_rate(step.rate)] if step.rate else []
            parts += [step.estimate] if step.estimate else []
        return ", ".join(parts)

    def _draw_lanes(self) -> Iterator[rich_console.RenderableType]:
        if not self.state.lanes:
            return
        room = min(LANES_MAX, max(1, shutil.get_terminal_size().lines - STEPS_MAX - 4))
        grid = rich_table.Table.grid(padding=(0, 2))
        grid.add_column(no_wrap=True)
        grid.add_column(no_wrap=True, overflow="ellipsis", ratio=1)
        grid.add_column(no_wrap=True, justify="right")
        for lane in self.state.lanes[:room]:
            style = "" if lane.state == "running" else "dim"
            grid.add_row(lane_place(lane), format_lane(lane), f"{lane.tasks_done} done", style=style)
        yield grid
        if len(self.state.lanes) > room:
            rest = self.state.lanes[room:]
            busy = sum(lane.state == "running" for lane in rest)
            yield rich_text.Text(f"and {len(rest)} more workers, {busy} of them running", style="dim")

    def _summary(self) -> str:
        parts = [self.state.job or "starting", format_duration(time.monotonic() - self._began)]
        if self.state.paused:
            parts.append("paused")
        if self.status:
            parts.append(self.status)
        elif self.state.now_doing:
            parts.append(self.state.now_doing)
        return " · ".join(parts)
