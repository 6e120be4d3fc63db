"""Asyncio loop in virtual time, and a simulated network of datagrams for the code that runs on it.

The loop never waits: if nothing is ready, time jumps to the next timer. Timers and ready callbacks keep asyncio's
order, so a run repeats exactly if its code draws random numbers from seeds and does not iterate over sets of tasks. The
loop opens no socket. It is for code that needs asyncio; cores run faster on the event heap (`engine`).
"""

import asyncio
import random
from collections.abc import Callable, Coroutine
from typing import Any, Final

from meshwit.model.ids import PeerId

Address = tuple[str, int]
Received = Callable[[PeerId, Address, bytes], None]
PAYLOAD_BYTES_MAX: Final = 1200


class LoopStuckError(RuntimeError):
    """All tasks wait, and there is no timer to wake them."""


class _NoSelector:
    """Selector without sockets: instead of waiting it lets virtual time pass."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop

    def select(self, timeout: float | None) -> list[object]:
        if timeout is None:
            raise LoopStuckError(f"at {self._loop.time()} s all tasks wait for ever")
        self._loop.pass_time(timeout)
        return []


class VirtualLoop(asyncio.BaseEventLoop):
    """Event loop in virtual time."""

    def __init__(self) -> None:
        super().__init__()
        self._now = 0.0
        self._selector = _NoSelector(self)
        self._clock_resolution = 1e-9

    def time(self) -> float:
        """Virtual seconds since the start of the loop."""
        return self._now

    def pass_time(self, seconds: float) -> None:
        """Let virtual time jump ahead."""
        if seconds > 0:
            self._now += seconds

    def _process_events(self, event_list: list[object]) -> None:
        """Do nothing: there are no events besides timers."""

    def _write_to_self(self) -> None:
        """Do nothing: the selector never sleeps."""


def run_virtually[T](main: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to its end in virtual time."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(main)


class DatagramNetwork:
    """Network that delivers datagrams late, or loses them.

    Attributes:
        loss: share of datagrams lost.
        delay_s: least delay in one direction, and mean of the additional delay (exponential, at most ten times that).
        note: called with each delivery.
        sent: number of datagrams and bytes, by the sender's address.
        too_long: number of datagrams above 1,200 bytes, which must be 0.
    """

    def __init__(
        self,
        rng: random.Random,
        loss: float = 0.0,
        delay_s: tuple[float, float] = (0.005, 0.010),
        note: Callable[[str], None] | None = None,
    ) -> None:
        self.loss = loss
        self.delay_s = delay_s
        self.sent: dict[Address, tuple[int, int]] = {}
        self.too_long = 0
        self._rng = rng
        self.note = note
        self._hosts: dict[Address, tuple[PeerId, Received]] = {}
        self._blocked: set[Address] = set()

    @property
    def round_trip_s(self) -> float:
        """Mean round-trip time."""
        return 2 * sum(self.delay_s)

    def attach(self, peer: PeerId, address: Address, received: Received) -> Callable[[Address, bytes], None]:
        """Add a host; returns the function by which it sends."""
        self._hosts[address] = (peer, received)

        def send(to: Address, payload: bytes) -> None:
            self._send(peer, address, to, payload)

        return send

    def kill(self, address: Address) -> None:
        """Remove a host without notice."""
        self._hosts.pop(address, None)

    def block(self, address: Address, blocked: bool = True) -> None:
        """Start or stop dropping all datagrams to and from a host."""
        (self._blocked.add if blocked else self._blocked.discard)(address)

    def total(self) -> tuple[int, int]:
        """Number of datagrams and bytes sent by all hosts."""
        return sum(each[0] for each in self.sent.values()), sum(each[1] for each in self.sent.values())

    def _send(self, peer: PeerId, source: Address, to: Address, payload: bytes) -> None:
        if source not in self._hosts:
            return
        count, size = self.sent.get(source, (0, 0))
        self.sent[source] = (count + 1, size + len(payload))
        if len(payload) > PAYLOAD_BYTES_MAX:
            self.too_long += 1
        if self._rng.random() < self.loss:
            return
        least, mean = self.delay_s
        delay_s = least + min(self._rng.expovariate(1 / mean), 10 * mean) if mean else least
        asyncio.get_running_loop().call_later(delay_s, self._deliver, peer, source, to, payload)

    def _deliver(self, peer: PeerId, source: Address, to: Address, payload: bytes) -> None:
        host = self._hosts.get(to)
        if host is None or source in self._blocked or to in self._blocked:
            return
        if self.note is not None:
            self.note(f"{source[0]}>{to[0]} {payload.hex()}")
        host[1](peer, source, payload)
