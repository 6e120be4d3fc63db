"""What the user reads about a render: each file as it arrives, the progress, and how it has ended."""

import json
import shutil
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from meshwit.blob import size_text
from meshwit.client import console
from meshwit.client.errors import ExitCode
from meshwit.client.executor.executor import Executor
from meshwit.client.render.delivered_frames import DeliveredFrame
from meshwit.client.render.render_output import RenderOutput
from meshwit.model.display_text import count_text, one_line, sanitize
from meshwit.model.durations import format_duration
from meshwit.model.time_account import TimeAccount
from meshwit.outcome import JobState
from meshwit.plugins.blender.render_work import FrameResult
from meshwit.reporting.closing_line import JobTime, format_closing

FAILED_MAX: Final = 3
"""If this many frames fail before any succeeds, assume a broken scene and skip the rest."""
REPORT_EVERY_S: Final = 5.0


class RenderSummary(NamedTuple):
    """A render that has ended. `done` and `total` count the frames of its job."""

    job: str
    state: JobState
    error: str
    done: int
    total: int
    failed: Mapping[int, str]
    delivered: Sequence[DeliveredFrame]
    times: TimeAccount | None = None

    @property
    def exit_code(self) -> ExitCode:
        """As for a script, except that a failed frame fails the command."""
        if self.state is JobState.CANCELLED:
            return ExitCode.CANCELLED
        return ExitCode.COMPLETED if self.state is JobState.COMPLETED and not self.failed else ExitCode.FAILED

    @property
    def files(self) -> list[str]:
        """Those that were saved on this device, and are still there."""
        return sorted(file for frame in self.delivered for file in frame.files if Path(file).exists())

    @property
    def problem(self) -> str:
        """Why it is incomplete; empty if it is not."""
        if self.failed and not self.error:
            return f"{len(self.failed):,} of {self.total:,} frames failed"
        stopped = f"the render was {self.state} after {self.done:,} of {count_text(self.total, 'frame')}"
        return "" if self.state is JobState.COMPLETED else sanitize(self.error) or stopped

    def list_notes(self) -> list[str]:
        """Which results are not under their names, and why."""
        notes = [note for frame in self.delivered for note in frame.notes]
        fetch = f"meshwit result {self.job} --out OTHER_FOLDER"
        if count := sum(frame.is_superseded for frame in self.delivered):
            copy = f"; for this render's version: {fetch}" if self.job else ""
            notes.append(f"not saved: {count_text(count, 'frame')} that a later render has written{copy}")
        if count := sum(len(frame.files) for frame in self.delivered) - len(self.files):
            notes.append(f"moved or deleted after arrival: {count_text(count, 'file')}; for a new copy: {fetch}")
        return notes

    def show_closing(self, spent: JobTime) -> None:
        """Print the last line of a render that is complete."""
        console.say(format_closing(count_text(self.total, "frame"), spent))

    def show_results(self, *, as_json: bool) -> None:
        """As `show`, after the files and the failed frames, for a command that has not reported them as they came."""
        if not as_json:
            for file in self.files:
                console.show(sanitize(file))
        failed = dict(sorted(self.failed.items()))
        for number in failed:
            report_failure(number, failed)
        self.show(as_json=as_json)

    def show(self, *, as_json: bool) -> None:
        """Print the notes, and the object of `--json`."""
        notes = self.list_notes()
        for note in notes:
            console.say(sanitize(note))
        if as_json:
            answer = {
                "state": self.state.value,
                "id": self.job,
                "done": self.done,
                "total": self.total,
                "files": self.files,
                "failed": [{"frame": number, "message": error} for number, error in sorted(self.failed.items())],
                "notes": notes,
                "error": {"message": self.problem} if self.problem else None,
            }
            console.show(json.dumps(answer))


def summarize(output: RenderOutput, state: JobState, error: str = "") -> RenderSummary:
    """What has arrived at a destination."""
    return RenderSummary(
        job=output.job,
        state=state,
        error=error,
        done=len(output.arrived),
        total=len(output.details.numbers),
        failed=output.failed,
        delivered=list(output.delivered.frames.values()),
    )


def report_failure(number: int, failed: Mapping[int, str]) -> None:
    """Report one of the frames that have failed. Only the first with an error states it."""
    first = next(other for other, error in failed.items() if error == failed[number])
    cause = f": {one_line(failed[number], 400)}" if first == number else f" like frame {first}"
    console.say(f"frame {number} failed{cause}")


class RenderProgress:
    """Saves frames for a command that waits for them.

    Attributes:
        estimate: returns the seconds left, if known. By default they follow from the time since the first frame.
    """

    def __init__(self, *, shows_files: bool = True) -> None:
        self.estimate: Callable[[], float | None] | None = None
        self._shows_files = shows_files
        self._shown: set[str] = set()
        self._first_at = self._reported_at = time.monotonic()

    def follow(self, output: RenderOutput, frames: Iterable[FrameResult], executor: Executor | None = None) -> bool:
        """Save the frames and their video. Stops and returns False if the scene seems broken."""
        for delivered in output.delivered.frames.values():
            self._show(delivered)
        for frame in frames:
            has_failed_before = frame.number in output.failed
            if saved := output.accept(frame):
                self._show(saved)
                self._report(output, sum(file.content.size for file in frame.files))
            elif frame.number in output.failed and not has_failed_before:
                report_failure(frame.number, output.failed)
                if len(output.failed) >= FAILED_MAX and not output.arrived:
                    return False
        if video := output.encode_video(executor):
            self._show(video)
        return True

    def _show(self, saved: DeliveredFrame) -> None:
        for file in saved.files:
            if self._shows_files and file not in self._shown:
                self._shown.add(file)
                console.show(file)

    def _report(self, output: RenderOutput, frame_bytes: int) -> None:
        count, total, now = len(output.arrived), len(output.details.numbers), time.monotonic()
        if count == 1:
            self._first_at = now
        left = total - count - len(output.failed)
        is_due = now >= self._reported_at + REPORT_EVERY_S
        if not (left and (is_due or count == 1)):
            return
        room = shutil.disk_usage(output.details.work.folder).free
        if is_due or frame_bytes * left > room:
            self._reported_at = now
            left_s = self.estimate() if self.estimate else (now - self._first_at) / max(1, count - 1) * left
            time_left = f"about {format_duration(left_s)} and " if left_s else ""
            console.say(f"{count:,} of {total:,} frames; the rest needs {time_left}{size_text(frame_bytes * left)}")
        if frame_bytes * left > room:
            console.say(f"the disk has only {size_text(room)}")
