"""Remembers which frames of a job have reached their destination, so that each arrives once. Adapter."""

import contextlib
from pathlib import Path
from typing import Final

import msgspec

FRAMES_FILE: Final = "frames.jsonl"
"""In the job's delivery folder."""


class DeliveredFrame(msgspec.Struct, frozen=True, omit_defaults=True):
    """One line of the file; the last for a frame counts.

    Attributes:
        number: None for the video.
        epoch, hashes: identify the result.
        files: those that hold it.
        notes: about files that were not replaced.
        is_superseded: a later render has written the frame.
    """

    number: int | None
    epoch: int = 0
    hashes: list[str] = []
    files: list[str] = []
    notes: list[str] = []
    is_superseded: bool = False


class DeliveredFrames:
    """Stored in `file`, or only in memory. Methods raise OSError.

    Attributes:
        has_current_video: no frame has arrived since the video did.
    """

    def __init__(self, file: Path | None = None) -> None:
        self.frames: dict[int | None, DeliveredFrame] = {}
        self.has_current_video = False
        self._file = file
        for line in file.read_bytes().splitlines() if file and file.exists() else ():
            with contextlib.suppress(msgspec.MsgspecError, ValueError):  # a line that was cut off
                self._note(msgspec.json.decode(line, type=DeliveredFrame))

    def add(self, frame: DeliveredFrame) -> None:
        """Call this after its files are written. After a kill in between, the next try finds them up to date."""
        if self._file is not None:
            with self._file.open("ab") as file:
                file.write(b"\n" + msgspec.json.encode(frame))
        self._note(frame)

    def _note(self, frame: DeliveredFrame) -> None:
        self.frames[frame.number], self.has_current_video = frame, frame.number is None
