"""Streams: the same call for any number of items, with a future for each outcome.

A stream sends only as many items as keep the peers busy. The others wait here, where they can still be cancelled.
Subclasses decide where the items go: to a peer in this process, or to the running peer of this device.
"""

import abc
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from itertools import chain, repeat
from types import TracebackType
from typing import Any, Final, NamedTuple, Protocol
from weakref import WeakSet

from meshwit.client.executor import task_output
from meshwit.client.executor.task_limit import TaskLimit
from meshwit.client.interruptions import leave_block
from meshwit.client.task_errors import NotPermittedError, StreamEndedError, task_error
from meshwit.events import PeersLeftOut, Printed, StreamEvent
from meshwit.outcome import TaskFault
from meshwit.peer.protocol.stream_needs import ItemLabel

_OF_CALLS: Final = re.compile(r"`Python\.Call\w*`")
"""Matches the internal activities that call functions, which callers never see."""
WAIT_SLICE_S: Final = 0.5
"""On Windows a wait without a timeout cannot be interrupted from the keyboard."""
WINDOW_MAX: Final = 4096
WINDOW_PER_SLOT: Final = 4
EARLY_S: Final = 0.2
LATE_S: Final = 2.0


class Entry(NamedTuple):
    """An item and its future.

    Attributes:
        sent: when the item was sent.
        place: its `map` index; None for a single call.
        label: its name in the job's list of items; None to leave it out.
        on_timed: may get the seconds that its task took, before its outcome. The peer reports those of some tasks.
    """

    future: Future[Any]
    item: Any
    sent: float = 0.0
    place: int | None = None
    label: ItemLabel | None = None
    on_timed: Callable[[float], None] | None = None


class Shortcut(Protocol):
    """A fast path for some of a stream's calls."""

    def submit(self, item: Any) -> Future[Any] | None:
        """Run a call; None if the stream should run it."""

    def close(self) -> None:
        """Run no more calls."""

    def cancel(self) -> None:
        """Stop immediately."""

    def wait(self) -> None:
        """Wait for the end."""


class Stream(abc.ABC):
    """A thread-safe stream of calls. Use it as a context manager or call `close`.

    Leaving the block waits for all outcomes; an exception cancels the stream instead.
    """

    def __init__(self, slots: int) -> None:
        self._lock = threading.Lock()
        self._waiting: deque[Entry] = deque()
        self._flying: dict[int, Entry] = {}
        self._taken = 0
        """Items taken from the queue but not yet in `_flying`."""
        self._next = self._followed = self._to_come = 0
        self.convert: Callable[[Any], Any] = lambda value: value
        """Converts a received value to the future's result, or raises its exception."""
        self.fault: Callable[[TaskFault], BaseException] = task_error
        """Makes the exception of a future whose task failed without one."""
        self.instead: Callable[[Entry, TaskFault], None] | None = None
        """Fallback for a call that raised or whose result cannot be serialized."""
        self.id = ""
        """The job's id; empty without a running peer."""
        self.on_event: Callable[[StreamEvent], None] | None = None
        """Receives task output and excluded devices, which are shown by default."""
        self.window_min = 0
        """Items in flight that are allowed however long they take."""
        self.wanted = 0
        """Items in flight that the leader has asked for; see `StreamLeader.wanted`."""
        self.device = ""
        """This device's name in output prefixes; empty if it is alone."""
        self.hint = ""
        """Advice that is added to the error if the stream ends without all outcomes."""
        self.tasks_max = WINDOW_MAX
        """Maximum items in flight."""
        self.limit: TaskLimit | None = None
        """In-flight limit shared with other streams."""
        self.successor: Callable[[], Stream] | None = None
        """Opens the stream that takes over the calls if this one's leader is gone."""
        self.repeatable = True
        """Whether sent calls may rerun in the successor; otherwise only unsent ones move."""
        self.shortcut: Shortcut | None = None
        """Carries the calls that are made one at a time; see `executor.direct_calls`. It ends with the stream."""
        self.direct = 0
        """Extra calls served by its tasks that the leader has not counted."""
        self._carriers: WeakSet[Future[Any]] = WeakSet()
        """Futures of multi-call tasks, which attribute their own output."""
        self._heir: Stream | None = None
        self._window = StreamWindow(slots)
        self._closed = False
        self._cancelled = False
        self._woken = False
        self._over: Exception | None = None
        self._done = threading.Event()

    def __enter__(self) -> Stream:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
        leave_block(error, finish=self.wait, cancel=self.cancel)

    def submit(self, item: Any) -> Future[Any]:
        """Run the call with an item; it fails if the stream has ended by itself. Raises RuntimeError once closed."""
        return self.submit_many([item])[0]

    def submit_many(
        self,
        items: Iterable[Any],
        places: Iterable[int | None] = (),
        labels: Iterable[ItemLabel] = (),
        on_timed: Callable[[float], None] | None = None,
        *,
        to_come: int = 0,
    ) -> list[Future[Any]]:
        """Submit many items at little more than the cost of one. Raises RuntimeError.

        Args:
            items: one per call.
            places: their `map` indices, used to label task output.
            labels: their names in the job's list of items.
            on_timed: see `Entry`.
            to_come: the number of items that the caller will submit after these.
        """
        numbered = zip(items, chain(places, repeat(None)), chain(labels, repeat(None)), strict=False)
        entries = [Entry(Future(), item, 0.0, place, label, on_timed) for item, place, label in numbered]
        self._to_come = to_come
        (self._heir or self)._adopt(entries)
        return [entry.future for entry in entries]

    def _adopt(self, entries: Iterable[Entry]) -> None:
        """Run calls, some possibly already sent by another stream. Raises RuntimeError if closed."""
        with self._lock:
            if self._heir is None:
                if self._closed:
                    raise RuntimeError("the stream is closed")
                self._waiting += entries
        if self._heir is not None:
            self._heir._adopt(entries)
        elif self._over is not None:
            self._fail_all()
        self._request_send()

    def submit_ahead(self, item: Any, label: ItemLabel | None = None) -> Future[Any]:
        """As `submit`, for an item that others may `follow`: until then the stream does not end."""
        self._expect(1)
        try:
            future = self.submit_many([item], labels=[label] if label else ())[0]
        except RuntimeError:
            self._expect(-1)
            raise
        self._carriers.add(future)
        return future

    def follow(self, entries: Sequence[Entry], calls: int) -> None:
        """Run these next, even if the stream is closed by now, and count further calls that the item has made."""
        for entry in reversed(entries):
            self.leave()
            self.returned(entry)
        with self._lock:
            self.direct += calls
        self._expect(-1)

    def _expect(self, count: int) -> None:
        with self._lock:
            self._followed += count
            heir = self._heir
        if heir is not None:
            heir._expect(count)
        elif count < 0:
            self._request_send()

    def report(  # noqa: B027 - only a peer lists jobs
        self, *, total: int = 0, failed: int = 0, note: str = "", uncounted: int = 0, device: str = ""
    ) -> None:
        """Update the job's progress or log; see `StreamReport`."""

    def report_contested(self, path: bytes) -> None:  # noqa: B027 - not every stream has claims
        """See `SharedFiles.note_conflict`."""

    def report_error(self, label: ItemLabel, error: str) -> None:  # noqa: B027 - only a peer lists jobs
        """List an item as failed, whatever its task returned."""

    def begin_after(self, former: Stream) -> None:
        """Send nothing until another stream finishes, so `tasks_max` holds across both."""
        tasks_max, self.tasks_max, self.shortcut = self.tasks_max, 0, None

        def wait() -> None:
            former.wait()
            self.tasks_max = tasks_max
            self._request_send()

        threading.Thread(target=wait, name="meshwit turn", daemon=True).start()

    @property
    def is_idle(self) -> bool:
        """True if no call is pending or running."""
        return not (self._waiting or self._flying)

    def leave(self) -> None:
        """Track a call that runs elsewhere. It counts toward the stream until `settled` or `returned`."""
        with self._lock:
            self._taken += 1

    def settled(self, entry: Entry, outcome: Any | TaskFault) -> None:
        """Deliver the outcome of a call that ran elsewhere."""
        self.deliver(entry, outcome)
        with self._lock:
            self._taken -= 1
            more = bool(self._waiting) or self._closed
        if more:
            self._request_send()

    def returned(self, entry: Entry) -> None:
        """Run a call that could not finish elsewhere."""
        with self._lock:
            self._taken -= 1
            heir = self._heir
            if heir is None:
                self._waiting.appendleft(entry)
        if heir is not None:
            heir.leave()
            heir.returned(entry)
        elif self._over is not None:
            self._fail_all()
        self._request_send()

    @property
    def has_ended(self) -> bool:
        """True if it runs no more calls, since its peer is gone or no device can run them."""
        return self._over is not None and self._heir is None

    @property
    def has_own_files(self) -> bool:
        """True once the leader has found that each item uses files of its own."""
        return self.wanted > 0

    @property
    def pending(self) -> int:
        """Number of items without an outcome."""
        with self._lock:
            return len(self._waiting) + self._taken + len(self._flying)

    @property
    def slots(self) -> int:
        """Number of tasks that can run at the same time, as far as known."""
        return self._window.slots

    def close(self) -> None:
        """Accept no more items; those submitted before still run."""
        with self._lock:
            self._closed = True
            heir = self._heir
        if self.shortcut is not None:
            self.shortcut.close()
        if heir is not None:
            heir.close()
        self._request_send()

    def cancel(self) -> None:
        """End now: waiting items are cancelled, running tasks are killed."""
        with self._lock:
            self._closed = self._cancelled = True
            heir = self._heir
        if self.shortcut is not None:
            self.shortcut.cancel()
        if heir is not None:
            heir.cancel()
        self._cancel_behind(0)
        self._request_send()

    def cancel_waiting(self) -> None:
        """Cancel unsent items, except those about to be sent to a free slot."""
        if self._heir is not None:
            self._heir.cancel_waiting()
        free = max(0, min(self.slots, self.tasks_max) - len(self._flying))
        self._cancel_behind(free if self.limit is None else min(free, self.limit.room))

    def _cancel_behind(self, count: int) -> None:
        with self._lock:
            waiting = list(self._waiting)
            self._waiting = deque(waiting[:count])
        for entry in waiting[count:]:
            if entry.future.cancel():
                entry.future.set_running_or_notify_cancel()
            else:  # it was sent another way and returned
                entry.future.set_exception(StreamEndedError("the job was cancelled"))

    def wait(self, timeout_s: float | None = None) -> bool:
        """Wait for the end of a closed stream; False if it has not ended within `timeout_s`."""
        if timeout_s is not None:
            ends = time.monotonic() + timeout_s
            done = self._done.wait(timeout_s)
            return done and (self._heir is None or self._heir.wait(max(0.0, ends - time.monotonic())))
        while not self._done.wait(WAIT_SLICE_S):
            pass
        if self.shortcut is not None:
            self.shortcut.wait()
        return self._heir is None or self._heir.wait()

    # --- for subclasses ------------------------------------------------------------------------------------------

    @abc.abstractmethod
    def _wake(self) -> None:
        """Make the sender call `_take_unsent` soon."""

    def _request_send(self) -> None:
        with self._lock:
            if self._woken:
                return
            self._woken = True
        self._wake()

    def _take_unsent(self, count_max: int = WINDOW_MAX) -> list[Entry]:
        """Take items to send now; they can no longer be cancelled."""
        found: list[Entry] = []
        admitted: list[Future[Any]] = []
        with self._lock:
            self._woken = False
            room = min(
                count_max,
                min(max(self._window.size, self.window_min, self.wanted), self.tasks_max)
                - len(self._flying)
                - self._taken,
            )
            while self._waiting and len(found) < room:
                if self.limit is not None and not self.limit.admits(self._waiting[0].future, self._request_send):
                    break
                entry = self._waiting.popleft()
                admitted.append(entry.future)
                if entry.future.running() or entry.future.set_running_or_notify_cancel():
                    found.append(entry)
            self._taken += len(found)
        if self.limit is not None:
            for future in admitted:
                self.limit.follow(future)
        return found

    def _launch(self, entries: Sequence[Entry]) -> int:
        """Mark items as sent. Returns the first of their consecutive numbers."""
        now = time.monotonic()
        with self._lock:
            first = self._next
            self._next += len(entries)
            self._taken -= len(entries)
            for number, entry in enumerate(entries, start=first):
                kept = entry.item if self.successor is not None and self.repeatable else None
                self._flying[number] = Entry(entry.future, kept, now, entry.place, None, entry.on_timed)
        return first

    def _reject(self, entry: Entry, reason: Exception) -> None:
        """Fail an item that was taken but cannot be sent."""
        with self._lock:
            self._taken -= 1
        entry.future.set_exception(reason)

    def _all_sent(self) -> bool:
        """True if the last item was sent and no more will come."""
        with self._lock:
            return self._closed and not (self._waiting or self._taken or self._followed)

    def _deliver_outcomes(
        self,
        outcomes: Iterable[tuple[int, Any | TaskFault]],
        slots: int = 0,
        latest_task: tuple[int, float] | None = None,
    ) -> None:
        """Deliver outcomes that arrived, and adjust the window."""
        with self._lock:
            timed = self._flying.get(latest_task[0]) if latest_task else None
            found = [(entry, value) for number, value in outcomes if (entry := self._flying.pop(number, None))]
            more = bool(self._waiting)
            self._window.slots = slots or self._window.slots
            if found:
                self._window.returned(time.monotonic() - min(entry.sent for entry, _ in found), others_wait=more)
        if more:
            self._request_send()
        for entry, value in found:
            if entry is timed and latest_task and entry.on_timed and not isinstance(value, TaskFault):
                entry.on_timed(latest_task[1])
            self.deliver(entry, value)

    def deliver(self, entry: Entry, outcome: Any | TaskFault) -> None:
        """Give a future its outcome."""
        if self.limit is not None:
            self.limit.release(entry.future)
        if self.instead is not None and isinstance(outcome, TaskFault) and outcome.kind in ("raised", "unencodable"):
            self.instead(entry, outcome)
            return
        try:
            if isinstance(outcome, TaskFault):
                raise self.fault(outcome)
            result = self.convert(outcome)
        except BaseException as raised:
            if entry.place is not None:
                raised.add_note(f"item {entry.place} of the map")
            entry.future.set_exception(raised)
        else:
            entry.future.set_result(result)

    def _show_event(self, event: StreamEvent) -> None:
        """Show task output, or which of the user's devices are excluded."""
        if self.on_event is not None:
            self.on_event(event)
            return
        if isinstance(event, PeersLeftOut):
            task_output.show_left_out(event)
        if not isinstance(event, Printed):
            return
        with self._lock:
            entry = self._flying.get(event.item) if event.item is not None else None
        if not (event.early and entry is not None and entry.future in self._carriers):
            task_output.show(event.text, None if entry is None else entry.place, event.peer, stderr=event.stderr)

    def _hand_over(self) -> None:
        """Move unfinished calls to the successor; called before the stream ends."""
        if self.successor is None or self._cancelled:
            return
        heir = self.successor()
        with self._lock:
            entries = [*(self._flying.values() if self.repeatable else ()), *self._waiting]
            self._waiting.clear()
            if self.repeatable:
                self._flying = {}
            self._heir, heir._followed = heir, self._followed
            closed = self._closed
        heir._adopt(entries)
        if closed:
            heir.close()

    def _end(self, reason: Exception | None) -> None:
        """End the stream; `reason` says why items have no outcome."""
        with self._lock:
            self._over = reason or StreamEndedError("the job has ended")
        if self._cancelled:
            self._cancel_behind(0)
        self._fail_all()
        self._done.set()

    def _fail_all(self) -> None:
        """Fail all calls with the reason the stream ended."""
        with self._lock:
            entries, self._flying = list(self._flying.values()), {}
            waiting = (entry for entry in self._waiting if not entry.future.done())
            entries += [each for each in waiting if each.future.running() or each.future.set_running_or_notify_cancel()]
            self._waiting.clear()
        reason = self._over
        if isinstance(reason, NotPermittedError) and self.hint:
            why = _OF_CALLS.sub("this call", str(reason))
            reason = StreamEndedError(f"{why}: {self.hint}")  # only now: it may end before its hint is set
        for entry in entries:
            entry.future.set_exception(reason)


class StreamWindow:
    """Adaptive limit on items in flight.

    It doubles while items return within `EARLY_S` of being sent, and halves if they take longer than `LATE_S`.

    Attributes:
        slots: known number of tasks that can run concurrently.
    """

    def __init__(self, slots: int) -> None:
        self.slots = max(1, slots)
        self._size = 0

    @property
    def size(self) -> int:
        """Maximum items in flight."""
        return max(self.slots * WINDOW_PER_SLOT, self._size)

    def returned(self, took_s: float, *, others_wait: bool) -> None:
        """Adjust to items that have come back after this time."""
        if took_s > LATE_S:
            self._size = self.size // 2
        elif took_s < EARLY_S and others_wait:
            self._size = min(WINDOW_MAX, 2 * self.size)
