"""Direct calls: dedicate a local worker process to a caller that waits for each call.

Calls normally go through the leader for distribution, which does not help short sequential calls. After `IN_A_ROW`
of them, a task starts to serve them directly; see `worker.served_calls`. It holds one slot for about `LENT_S`, and
exits once the caller pauses or makes concurrent, long or large calls.
"""

import logging
import pickle
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from functools import partial
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.client.executor import task_output
from meshwit.client.streams import Entry, Stream
from meshwit.client.task_errors import find_final_error
from meshwit.model.joined_output import split_streams
from meshwit.outcome import TaskFault
from meshwit.pycall.local_connection import Listener, LocalConnection
from meshwit.pycall.pickling.call_pickles import pickled
from meshwit.pycall.worker.served_calls import serve

_log: Final = logging.getLogger(__name__)
IN_A_ROW: Final = 8
ROW_MAX: Final = 512
"""Upper bound on that threshold after attempts that found no free worker in time."""
PAUSE_S: Final = 0.05
"""Longer calls or gaps would gain nothing noticeable."""
LENT_S: Final = 0.5
"""After this, the slot is released to other waiters."""
OPENING_MAX_S: Final = 0.1
"""A device whose slots are all taken runs direct calls later; others may be free."""
BYTES_MAX: Final = 64 * 1024
"""Larger calls are faster in shared memory."""
type Item = tuple[Any, ...]
"""Arguments of the activity `Python.CallPickled`."""


class DirectCalls:
    """The direct calls of one stream. Thread-safe.

    Args:
        stream: runs all other calls.
        lend: opens a local-only stream; may raise anything.
    """

    def __init__(self, stream: Stream, lend: Callable[[], Stream]) -> None:
        self._stream = stream
        self._lend = lend
        self._lock = threading.Lock()
        self._row = 0
        """Number of consecutive short sequential calls."""
        self._enough = IN_A_ROW
        self._last = 0.0
        self._is_closed = False
        self._has_thread = False
        self._line: LocalConnection | None = None
        self._call: Entry | None = None
        """The call that runs."""
        self._served = 0
        """Results received on the current connection."""
        self._lent: Stream | None = None

    def submit(self, item: Item) -> Future[Any] | None:
        """Run a call directly; None if the stream should run it."""
        now, limit = time.monotonic(), self._stream.limit
        with self._lock:
            line, is_free = self._line, self._call is None
            may_leave = self._stream.is_idle and (limit is None or limit.room > 0)
            follows = is_free and now - self._last < PAUSE_S and may_leave and _is_small(item)
            self._last = now
            self._row = self._row + 1 if follows else 0
            if self._row < self._enough or (line is None and self._has_thread):
                if line is not None and is_free:
                    self._line = None
                    line.hang_up()  # the process may be the one that runs this call
                return None
            future: Future[Any] = Future()
            future.set_running_or_notify_cancel()
            self._stream.leave()
            if limit is not None:
                limit.follow(future)
            self._call = Entry(future, item, now)
            if line is None:
                self._has_thread = True
                threading.Thread(target=self._main, args=(item,), name="meshwit direct calls", daemon=True).start()
                return future
        with suppress(OSError):  # the thread sees that too
            line.send(_encode_message(item))
        return future

    def close(self) -> None:
        """Stop the serving task after the current call."""
        with self._lock:
            self._is_closed = True
            if self._line is not None and self._call is None:
                self._line.hang_up()
        if self._lent is not None:
            self._lent.close()

    def cancel(self) -> None:
        """Stop the serving task now."""
        self.close()
        if self._lent is not None:
            self._lent.cancel()

    def wait(self) -> None:
        """Wait until it has ended, so that its calls are counted."""
        if self._lent is not None:
            self._lent.wait(LENT_S)

    # --- the thread that reads answers ---------------------------------------------------------------------------

    def _main(self, first: Item) -> None:
        """Serve calls from a worker process, starting with `first`, until they stop."""
        task: Future[Any] | None = None
        self._served, is_sent = 0, False
        try:
            if self._lent is None:
                self._lent = self._lend()
            if self._is_closed:
                self._lent.close()
            with Listener() as listener:
                task = self._lent.submit_ahead((pickled((serve, (listener.address, listener.key), {}))[0], []))
                line = _accept(listener, task)
        except Exception as reason:  # whatever it is: the stream can run the calls
            _log.debug("no direct calls: %s", reason)
            with self._lock:
                self._enough, self._row = min(self._enough * 8, ROW_MAX), 0
        else:
            with line, suppress(OSError):  # the process ends by its call, by its owner, or by `submit`
                line.send(_encode_message(first))
                is_sent = True
                self._enough = IN_A_ROW
                self._line = line
                self._read(line)
        with self._lock:
            self._line = None
            call, self._call = self._call, None
        if call is not None and is_sent and task is not None:
            task.add_done_callback(partial(self._settle_lost, call))
        elif call is not None:
            self._stream.returned(call)
        if task is not None and self._lent is not None:
            self._lent.follow([], max(0, self._served - 1))  # the task itself is one
            wait([task], LENT_S)
        self._has_thread = False

    def _settle_lost(self, call: Entry, task: Future[Any]) -> None:
        """Run a call again whose process has ended, unless that had connected to another program."""
        if (error := find_final_error(task)) is None:
            self._stream.returned(call)
        else:
            self._stream.settled(call, TaskFault(error.kind, error.message, error.traceback, has_connected=True))

    def _read(self, line: LocalConnection) -> None:
        """Deliver results until the calls stop. Raises OSError."""
        ends = time.monotonic() + LENT_S
        while True:
            answer = line.receive(PAUSE_S)
            with self._lock:
                call = self._call
                if answer is not None:
                    self._call = None
                is_last = self._is_closed or not self._row or time.monotonic() > ends
                is_over = self._call is None and (answer is None or is_last)
                if is_over:
                    self._line = None
            if answer is not None and call is not None:
                outcome, printed = pickle.loads(answer)
                if printed:
                    device = self._lent.device if self._lent is not None else ""
                    stdout, stderr = split_streams(printed)
                    task_output.show(stdout, None, device)
                    task_output.show(stderr, None, device, stderr=True)
                self._stream.settled(call, outcome)
                self._served += 1
            if is_over:
                return


def _accept(listener: Listener, task: Future[Any]) -> LocalConnection:
    """Accept the connection from the task's worker process. Raises OSError on timeout."""
    ends = time.monotonic() + OPENING_MAX_S
    while time.monotonic() < ends and not task.done():
        line = listener.accept(OPENING_MAX_S / 10)
        if line is not None:
            return line
    raise OSError("no worker process is free")


def _is_small(item: Item) -> bool:
    head, buffers, *code = item
    parts = [head, *buffers, *filter(None, code)]
    return (
        not any(isinstance(each, Blob) for each in parts)
        and sum(memoryview(each).nbytes for each in parts) <= BYTES_MAX
    )


def _encode_message(item: Item) -> bytes:
    head, buffers, *code = item
    return pickle.dumps((head, [bytes(each) for each in buffers], *code), protocol=5)
