"""Messages from a pool to its worker processes: encoded as frames, with values in segments or inline.

The setup of a step is placed once for all worker processes. Messages to one process leave together with the next
`flush`, so that it wakes only once. Large values are copied into segments in chunks, one in each turn of the loop;
messages wait behind them.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import starmap

from meshwit.codec import COPIED_BYTES_MAX, Buffer, LargeBytes
from meshwit.peer.exec.frames import encode_frame, split_inline
from meshwit.peer.exec.messages import Encoded, PrepareTask, RunItems, SegmentsFreed, ToWorker, write_message
from meshwit.peer.exec.pool_effects import SendRun
from meshwit.peer.exec.shared_memory import Segments
from meshwit.peer.exec.worker_process import WorkerProcess


class WorkerOutbox:
    """Messages to the worker processes of a pool, by slot; an empty slot gets none.

    Attributes:
        setups: encoded setups by step id.
    """

    def __init__(
        self, workers: Sequence[WorkerProcess | None], segments: Segments, soon: Callable[[Callable[[], None]], object]
    ) -> None:
        """``workers`` is read again for each message, since its processes change. ``soon`` calls in the next turn."""
        self._workers = workers
        self._segments = segments
        self._soon = soon
        self._backlog: deque[Iterator[None]] = deque()
        self.setups: dict[int, tuple[Encoded, list[memoryview]]] = {}
        self._unsent: dict[WorkerProcess, list[bytes | memoryview]] = {}

    def keep(self, step_id: int, header: LargeBytes, buffers: Sequence[Buffer]) -> None:
        """Place the setup of a step for all worker processes."""
        self.setups[step_id] = self._place_buffers(header, buffers, f"step{step_id}")

    def _place_buffers(
        self, header: LargeBytes, buffers: Sequence[Buffer], reader: str
    ) -> tuple[Encoded, list[memoryview]]:
        is_long = len(header) > COPIED_BYTES_MAX
        views = [memoryview(each) for each in ([*buffers, header] if is_long else buffers)]
        places, inline = self._segments.place_all(views, reader, self._defer)
        return Encoded(memoryview(b"" if is_long else header), places), inline

    def _defer(self, work: Iterator[None]) -> None:
        if not self._backlog:
            self._soon(self._process_backlog)
        self._backlog.append(work)

    def _process_backlog(self) -> None:
        """Process one chunk of the backlog."""
        while self._backlog:
            for _ in self._backlog[0]:
                self._soon(self._process_backlog)
                return
            self._backlog.popleft()

    def forget(self, step_id: int) -> None:
        """Release the setup of a step."""
        if self.setups.pop(step_id, None) is not None:
            self._segments.release_reader(f"step{step_id}")
            self._segments.trim()

    def send(self, slot: int, message: ToWorker, inline: Sequence[memoryview] = ()) -> None:
        """Send a message. Raises FrameError if it is too large."""
        worker = self._workers[slot]
        if worker is not None:
            pieces = self._unsent.setdefault(worker, [])
            framed = encode_frame(write_message(message), inline)
            dropped = self._segments.take_dropped(worker.name)
            if dropped:  # first, so that the results of this message can use them
                pieces += encode_frame(write_message(SegmentsFreed(dropped)))
            pieces += framed

    def flush(self) -> None:
        """Write all messages, once the segments that they name are filled."""
        unsent, self._unsent = self._unsent, {}
        if self._backlog:
            self._defer(starmap(WorkerProcess.send, unsent.items()))
            return
        for worker, pieces in unsent.items():
            worker.send(pieces)

    def send_program(self, slot: int, step_id: int, number: int) -> None:
        """Send the setup of a step, and the process's number. Raises FrameError if it is too large."""
        worker = self._workers[slot]
        if worker is not None:
            setup, inline = self.setups[step_id]
            self._segments.share(setup.places, worker.name)
            self.send(slot, PrepareTask(step_id, setup, number), inline)

    def send_run(self, run: SendRun, header: LargeBytes, buffers: Sequence[memoryview]) -> None:
        """Send items, encoded as one list. Raises FrameError if they are too large."""
        worker = self._workers[run.slot]
        if worker is not None:
            items, inline = self._place_buffers(header, buffers, worker.name)
            self.send(run.slot, RunItems(run.serial, run.step_id, len(run.positions), items, run.loads_only), inline)

    def arrived(self, values: Encoded, inline: memoryview, sender: str) -> list[Buffer]:
        """The buffers of a value that a worker process sent. Raises FrameError or SegmentError if they do not exist."""
        here = split_inline(values.places, inline)
        return [next(here) if isinstance(p, int) else self._segments.view(p, sender) for p in values.places]
