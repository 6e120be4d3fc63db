"""Reliable streams between two hosts, which stall and close as TCP does.

A lost segment is sent again after 0.2 s, then 0.4 s, and so on, which is the least retransmission time-out of common
systems. Fast retransmission is left out, so streams here are rather slower than real ones; instead the delay is limited
to three seconds. While a path is cut, the first message in the queue is sent again after pauses that double up to two
minutes. So a stream that stalled for minutes stays stalled for minutes after the path is back, like a real one.
"""

import zlib
from collections import deque
from typing import Final

from simulations.hosts import Host, Process
from simulations.paths import Paths

SEGMENT_OVERHEAD_BYTES: Final = 40
"""IPv4 and TCP headers, of data and of the acknowledgement alike."""
RETRY_FIRST_S: Final = 0.2
LOST_PAUSE_S_MAX: Final = 1.6
RETRY_S_MAX: Final = 120.0
STALL_S_MAX: Final = 900.0
"""Time after which a system gives up a stalled stream (Linux: 15 retransmissions)."""
ORPHANED_S_MAX: Final = 50.0
"""Time after which a system gives up a closed stream whose other side cannot be reached."""
QUEUED_BYTES_MAX: Final = 8 * 1024 * 1024


class StreamEnd:
    """One side's end of a stream.

    Attributes:
        host: host of this end.
        process: process that gets its events.
        other: the end on the other side.
        dialed: true if this side dialed.
        open: true until this side has closed it, or has heard that the other side did.
    """

    __slots__ = (
        "_paths",
        "_queue",
        "_queued_bytes",
        "_retry_s",
        "_stalled_at",
        "dialed",
        "host",
        "open",
        "other",
        "process",
    )

    other: StreamEnd

    def __init__(self, paths: Paths, host: Host, process: Process, dialed: bool) -> None:
        self.host = host
        self.process = process
        self.dialed = dialed
        self.open = True
        self._paths = paths
        self._queue: deque[tuple[float, bytes | None, int, str]] = deque()
        self._queued_bytes = 0
        self._retry_s = RETRY_FIRST_S
        self._stalled_at = -1.0
        host.ends[self] = None

    def __repr__(self) -> str:
        return f"{self.host.index}-{self.other.host.index}"

    def send(self, payload: bytes, size: int | None = None) -> bool:
        """Send one message; `size` is its length without IP and TCP headers. False if the stream is closed or full."""
        size = len(payload) if size is None else size
        if not self.open or self._queued_bytes + size > QUEUED_BYTES_MAX:
            return False
        simulation = self._paths.simulation
        simulation.note(f"stream {self!r} {size} {zlib.crc32(payload):08x}")
        self._push(payload, size, "")
        return True

    def close(self, reason: str = "closed") -> None:
        """Close the stream after all that was sent; the other side hears of it if it can be reached."""
        if self.open:
            self.drop()
            self._push(None, 0, reason)

    def drop(self) -> None:
        """Forget the stream on this side only; the other side notices when it sends."""
        self.open = False
        self.host.ends.pop(self, None)

    # --- transfer ----------------------------------------------------------------------------------------------------

    def _push(self, payload: bytes | None, size: int, reason: str) -> None:
        paths, source, target = self._paths, self.host, self.other.host
        conditions = paths.conditions_between(source, target)
        on_line = size + SEGMENT_OVERHEAD_BYTES
        source.traffic.messages_out += payload is not None
        source.traffic.bytes_out += on_line
        target.traffic.bytes_out += SEGMENT_OVERHEAD_BYTES
        delay = paths.delay_s(source, conditions, on_line)
        pause = RETRY_FIRST_S
        while paths.lost(source, target, conditions) and pause <= LOST_PAUSE_S_MAX:
            source.traffic.bytes_out += on_line
            delay += pause
            pause *= 2
        ready = paths.simulation.now + delay
        self._queued_bytes += size
        self._queue.append((ready, payload, size, reason))
        if len(self._queue) == 1:
            paths.simulation.at(ready, self._head_arrives)

    def _head_arrives(self) -> None:
        """Deliver the first message of the queue, or wait."""
        paths, target = self._paths, self.other.host
        simulation = paths.simulation
        if not self._queue:
            return
        if not paths.reachable(self.host, target) or self in paths.severed:
            self._stall()
            return
        if target.frozen_until > simulation.now:
            simulation.at(target.frozen_until, self._head_arrives)
            return
        self._retry_s = RETRY_FIRST_S
        self._stalled_at = -1.0
        _, payload, size, reason = self._queue.popleft()
        self._queued_bytes -= size
        if self._queue:
            simulation.at(max(simulation.now, self._queue[0][0]), self._head_arrives)
        self._deliver(payload, size, reason)

    def _deliver(self, payload: bytes | None, size: int, reason: str) -> None:
        other = self.other
        if payload is None:
            other._closed_by_other(reason)
        elif other.open:
            other.host.traffic.messages_in += 1
            other.host.traffic.bytes_in += size + SEGMENT_OVERHEAD_BYTES
            other.process.stream_received(other, payload)
        elif self.open and self._paths.reachable(other.host, self.host):
            # The other end was forgotten: its system answers with a reset.
            conditions = self._paths.conditions_between(other.host, self.host)
            delay = self._paths.delay_s(other.host, conditions, SEGMENT_OVERHEAD_BYTES)
            self._paths.simulation.after(delay, self._closed_by_other, "closed")

    def _stall(self) -> None:
        simulation = self._paths.simulation
        if self._stalled_at < 0:
            self._stalled_at = simulation.now
        if simulation.now - self._stalled_at > (STALL_S_MAX if self.open else ORPHANED_S_MAX):
            self._queue.clear()
            self._closed_by_other("timeout")
            return
        simulation.after(self._retry_s, self._head_arrives)
        self._retry_s = min(2 * self._retry_s, RETRY_S_MAX)

    def _closed_by_other(self, reason: str) -> None:
        if self.open:
            self.drop()
            self._queue.clear()
            self.process.stream_closed(self, reason)


def open_stream(paths: Paths, source: Host, target: Host) -> tuple[StreamEnd, StreamEnd]:
    """Both ends of a new stream; both hosts must have a process."""
    assert source.process is not None
    assert target.process is not None
    ours = StreamEnd(paths, source, source.process, dialed=True)
    theirs = StreamEnd(paths, target, target.process, dialed=False)
    ours.other, theirs.other = theirs, ours
    return ours, theirs
