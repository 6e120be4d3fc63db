"""Messages from a pool to its worker processes: encoded as frames, with values in segments or inline.

The program of a step is placed once for all worker processes. Messages to one process leave together with the next
`flush`, so that it wakes only once. Nothing here decides or waits.
"""

from __future__ import annotations

from collections.abc import Sequence

from meshwit.codec import Buffer
from meshwit.peer.exec.frames import frame, split_inline
from meshwit.peer.exec.messages import Encoded, PrepareProgram, RunItems, SegmentsFreed, ToWorker, write_message
from meshwit.peer.exec.pool_effects import SendRun
from meshwit.peer.exec.shared_memory import Segments
from meshwit.peer.exec.worker_process import WorkerProcess


class WorkerOutbox:
    """Messages to the worker processes of a pool, by slot; an empty slot gets none.

    Attributes:
        programs: encoded programs by step id.
    """

    def __init__(self, workers: Sequence[WorkerProcess | None], segments: Segments) -> None:
        """``workers`` is read again for each message, since its processes change."""
        self._workers = workers
        self._segments = segments
        self.programs: dict[int, tuple[Encoded, list[memoryview]]] = {}
        self._unsent: dict[WorkerProcess, list[bytes | memoryview]] = {}

    def keep(self, step_id: int, header: bytes, buffers: Sequence[Buffer]) -> None:
        """Place the program of a step for all worker processes."""
        places, inline = self._segments.place_all([memoryview(buffer) for buffer in buffers], f"step{step_id}")
        self.programs[step_id] = (Encoded(header, places), inline)

    def forget(self, step_id: int) -> None:
        """Release the program of a step."""
        if self.programs.pop(step_id, None) is not None:
            self._segments.let_go(f"step{step_id}")
            self._segments.trim()

    def send(self, slot: int, message: ToWorker, inline: Sequence[memoryview] = ()) -> None:
        """Send a message. Raises FrameError if it is too large."""
        worker = self._workers[slot]
        if worker is not None:
            pieces = self._unsent.setdefault(worker, [])
            framed = frame(write_message(message), inline)
            dropped = self._segments.take_dropped(worker.name)
            if dropped:  # first, so that the results of this message can use them
                pieces += frame(write_message(SegmentsFreed(dropped)))
            pieces += framed

    def flush(self) -> None:
        """Write all messages."""
        unsent, self._unsent = self._unsent, {}
        for worker, pieces in unsent.items():
            worker.send(pieces)

    def send_program(self, slot: int, step_id: int) -> None:
        """Send the program of a step. Raises FrameError if it is too large."""
        worker = self._workers[slot]
        if worker is not None:
            program, inline = self.programs[step_id]
            self._segments.share(program.places, worker.name)
            self.send(slot, PrepareProgram(step_id, program), inline)

    def send_run(self, run: SendRun, header: bytes, buffers: Sequence[memoryview]) -> None:
        """Send items, encoded as one list. Raises FrameError if they are too large."""
        worker = self._workers[run.slot]
        if worker is not None:
            places, inline = self._segments.place_all(buffers, worker.name)
            message = RunItems(run.serial, run.step_id, len(run.positions), Encoded(header, places))
            self.send(run.slot, message, inline)

    def arrived(self, values: Encoded, inline: memoryview, sender: str) -> list[Buffer]:
        """The buffers of a value that a worker process sent. Raises FrameError or SegmentError if they do not exist."""
        here = split_inline(values.places, inline)
        return [next(here) if isinstance(p, int) else self._segments.view(p, sender) for p in values.places]
