"""A stream that the running peer of this device leads.

One thread sends and one reads, so that neither side ever waits for the other. Items without an outcome are limited in
number and in bytes. A caller that submits more does not block: further items wait in the stream.
"""

import contextlib
import threading
import time
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from meshwit import events
from meshwit.client.connection import job_client
from meshwit.client.connection.control_client import ControlClient
from meshwit.client.connection.web_socket import ClosedError, WebSocket
from meshwit.client.streams import Entry, Stream
from meshwit.client.task_errors import NotPermittedError, StreamEndedError
from meshwit.codec import Codec, CodecError
from meshwit.peer.control.job_messages import (
    MESSAGE_BYTES_MAX,
    UNACKNOWLEDGED_BYTES_MAX,
    Accepted,
    Cancel,
    CloseStream,
    Happened,
    Items,
    OpenStream,
    Outcomes,
    StreamEnded,
    encode,
    event_of,
)
from meshwit.peer.protocol.stream_needs import ItemLabel, StreamReport

OnEvent = Callable[[events.StreamEvent], None]
NOTES_MAX: Final = 1000
ITEMS_BYTES: Final = 4 * 1024 * 1024
"""Target size of one message, estimated from earlier items."""
ITEMS_MAX: Final = 1024
GATHER_STEP_S: Final = 0.002
GATHER_STEPS_MAX: Final = 10
_ROOM: Final = 64 * 1024


def open_stream(client: ControlClient, asked: OpenStream, codec: Codec, on_event: OnEvent | None = None) -> Stream:
    """Open a stream on a running peer.

    Raises:
        NoAnswerError: the peer does not answer.
        PeerError: the peer refuses, or is gone before it answers.
        ValueError: the activity cannot be called like this.
    """
    connection, answer = job_client.open_request(client, asked, Accepted)
    try:
        stream = RemoteStream(connection, codec, answer.slots, answer.bytes_max, on_event)
        stream.device = answer.device
        stream.id = answer.job_id
        return stream
    except BaseException:
        connection.close()
        raise


class RemoteStream(Stream):
    """A stream over one connection to the peer that leads it."""

    def __init__(
        self, connection: WebSocket, codec: Codec, slots: int, bytes_max: int, on_event: OnEvent | None = None
    ) -> None:
        super().__init__(slots)
        self.on_event = on_event
        self._report = self._reported = StreamReport()
        self._connection = connection
        self._codec = codec
        self._signal = threading.Event()
        self._sending = threading.Lock()
        """Held while items are neither waiting nor in flight, where a hand-over would miss them."""
        self._sizes: dict[int, int] = {}
        self._bytes_out = 0
        self._bytes_max = bytes_max
        self._item_bytes = _ROOM
        for work in (self._write, self._read):
            threading.Thread(target=work, name="meshwit stream", daemon=True).start()

    def report(self, *, total: int = 0, failed: int = 0, note: str = "", uncounted: int = 0, device: str = "") -> None:
        """Send this with the next items. `uncounted` adds to the earlier number, and to that of the `device`."""
        new = [note[:1000].encode(errors="backslashreplace").decode()] if note else []
        with self._lock:
            last = self._report
            notes = (*last.notes[-NOTES_MAX:], *new)
            of_device = {device: last.uncounted_by.get(device, 0) + uncounted} if device else {}
            self._report = replace(
                last,
                uncounted_by=last.uncounted_by | of_device,
                total=total or last.total,
                failed=failed or last.failed,
                notes=notes,
                uncounted=last.uncounted + uncounted,
            )
        self._signal.set()

    def report_contested(self, path: bytes) -> None:
        """Send this with the next items."""
        with self._lock:
            self._report = replace(self._report, contested=path)
        self._signal.set()

    def report_error(self, label: ItemLabel, error: str) -> None:
        """Send this with the next items."""
        text = error[:1000].encode(errors="backslashreplace").decode()
        with self._lock:
            self._report = replace(self._report, errors=(*self._report.errors[-NOTES_MAX:], (label, text)))
        self._signal.set()

    def _wake(self) -> None:
        self._signal.set()

    # --- the thread that sends -----------------------------------------------------------------------------------

    def _write(self) -> None:
        with contextlib.suppress(ClosedError):  # the reading thread reports that
            while True:
                self._signal.wait()
                self._gather()
                self._signal.clear()
                with self._lock:
                    self._woken = False  # nothing is taken while full, but a cancel must still wake it
                if self._over is not None:
                    return
                if self._cancelled:
                    self._connection.send(encode(Cancel()))
                    return
                while self._has_room() and self._send_next():
                    pass
                is_over = self._all_sent()
                if self.direct or self._report is not self._reported:
                    self._send([])
                if is_over:
                    self._connection.send(encode(CloseStream()))
                    return

    def _send_next(self) -> bool:
        """Send the items that fit into one message; False if there are none. Raises ClosedError."""
        with self._sending:
            entries = self._take_unsent(max(1, min(ITEMS_MAX, ITEMS_BYTES // self._item_bytes)))
            with contextlib.suppress(ClosedError):  # the items must still get in flight, to be moved or to fail
                self._report_waiting()
            try:
                if entries:
                    self._send(entries)
            finally:
                if self._over is not None:  # it has ended meanwhile, without seeing these items
                    self._fail_all()
        return bool(entries)

    def _report_waiting(self) -> None:
        """Send the number of unsent items, rounded down to a power of two so that it seldom changes."""
        with self._lock:
            waiting = (1 << (len(self._waiting) + self._to_come).bit_length()) // 2
            if waiting == self._report.waiting:
                return
            self._report = replace(self._report, waiting=waiting)
        self._send([])

    def _gather(self) -> None:
        """Wait while items keep coming. Tasks with files that arrive one by one would get a batch each."""
        count = 0
        for _ in range(GATHER_STEPS_MAX if self.has_own_files and self._flying else 0):
            if len(self._waiting) <= count:
                return
            count = len(self._waiting)
            time.sleep(GATHER_STEP_S)

    def _has_room(self) -> bool:
        """Large items may exceed the byte limit until each slot has one running and one queued."""
        slots_wait = len(self._sizes) < 2 * self.slots
        return self._bytes_out <= (self._bytes_max if slots_wait else UNACKNOWLEDGED_BYTES_MAX)

    def _send(self, entries: list[Entry]) -> None:
        try:
            header, buffers = self._codec.encode([entry.item for entry in entries])
            size = len(header) + sum(each.nbytes for each in buffers)
            if size > MESSAGE_BYTES_MAX - _ROOM:
                raise CodecError(f"the item takes {size:,} bytes, at most {MESSAGE_BYTES_MAX:,}: pass it as a blob")
        except (CodecError, OSError) as reason:
            if len(entries) == 1:
                self._reject(entries[0], reason)
                return
            rest = entries[::-1]
            while rest and self._has_room():
                self._send([rest.pop()])
            for entry in rest:
                self.returned(entry)
            return
        item_bytes = size // max(1, len(entries))
        if entries:  # a report alone says nothing about their size
            self._item_bytes = max(1, item_bytes)
        first = self._launch(entries)
        with self._lock:
            self._sizes.update(dict.fromkeys(range(first, first + len(entries)), item_bytes))
            self._bytes_out += item_bytes * len(entries)
            direct, self.direct = self.direct, 0
            if report := (None if self._report is self._reported else self._report):
                self._report = self._reported = replace(report, notes=(), labels={}, errors=())
            if labels := {number: entry.label for number, entry in enumerate(entries, first) if entry.label}:
                report = replace(report or self._report, labels=labels)
        self._connection.send(encode(Items(first, header, buffers, direct, report)))

    # --- the thread that reads -----------------------------------------------------------------------------------

    def _read(self) -> None:
        why: Exception | None
        try:
            why = self._follow()
        except ClosedError as closed:
            why = job_client.lost_connection_error(closed)
            if isinstance(why, job_client.PeerGoneError):
                with self._sending, contextlib.suppress(Exception):  # e.g. at exit; the calls then fail with `why`
                    self._hand_over()
        except Exception as bug:  # an unknown type of value, or a bug on either side
            why = job_client.PeerLostError(f"a message of the peer about the stream cannot be read: {bug}")
        self._end(why)
        self._signal.set()
        self._connection.close()

    def _follow(self) -> Exception | None:
        while True:
            message = job_client.receive_message(self._connection)
            match message:
                case Outcomes():
                    values = self._codec.decode(message.header, message.buffers)
                    with self._lock:
                        self._bytes_out -= sum(self._sizes.pop(number, 0) for number in message.numbers)
                    self.wanted = message.wanted
                    pairs = zip(message.numbers, values, strict=True)
                    outcomes = [(number, message.failures.get(number, value)) for number, value in pairs]
                    self._deliver_outcomes(outcomes, message.slots, message.latest_task)
                case Happened():
                    event = event_of(message)
                    if isinstance(event, events.StreamEvent):
                        self._show_event(event)
                case StreamEnded(why=why, lacks_permission=True):
                    return NotPermittedError(why)
                case StreamEnded(why=why):
                    return StreamEndedError(why) if why else None
                case _:
                    raise ValueError(f"{type(message).__name__} in the middle of a stream")
