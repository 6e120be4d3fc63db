"""A simulated network: datagrams, dials and streams between hosts, in virtual time.

Datagrams are delayed, lost, doubled and reordered at random. Streams (`streams.py`) keep their order and lose nothing,
but stall as TCP does. Paths can be cut in one direction or both. A host can be unplugged (nothing comes or goes, and no
host is notified), its process killed (its streams close, dials are refused) or frozen (all waits, as after SIGSTOP).
"""

import zlib
from collections.abc import Callable
from typing import Final

from simulations.engine import Simulation
from simulations.hosts import LAN, Conditions, DialFailure, Host
from simulations.paths import Paths
from simulations.streams import SEGMENT_OVERHEAD_BYTES, StreamEnd, open_stream

DATAGRAM_OVERHEAD_BYTES: Final = 28
"""IPv4 and UDP headers."""
DIAL_BYTES: Final = 1_800
"""Bytes that each side sends to set up a TLS connection with proofs of membership."""
SYN_RETRY_S: Final = 1.0
"""A lost SYN is sent again after a second (RFC 6298), then after two."""


class Network(Paths):
    """Network between hosts: datagrams, dials, and the end of processes."""

    def __init__(self, simulation: Simulation, conditions: Conditions = LAN) -> None:
        super().__init__(simulation, conditions)
        self._punches: dict[tuple[Host, int], tuple[tuple[str, int], object, Callable[[StreamEnd], None]]] = {}

    def kill(self, host: Host) -> None:
        """End the process of a host at once; the system closes its streams and refuses dials from now on."""
        self.simulation.note(f"killed {host.name}")
        host.process = None
        for end in list(host.ends):
            end.close("closed")

    # --- datagrams -----------------------------------------------------------------------------------------------

    def send(self, source: Host, target: Host, payload: bytes, size: int | None = None) -> None:
        """Send one datagram. `size` is its length without IP and UDP headers, if it is not that of the payload."""
        size = (len(payload) if size is None else size) + DATAGRAM_OVERHEAD_BYTES
        traffic = source.traffic
        traffic.datagrams_out += 1
        traffic.bytes_out += size
        conditions = self.conditions_between(source, target)
        simulation = self.simulation
        fate = "lost"
        if self.reachable(source, target) and not self.lost(source, target, conditions):
            delay = self.delay_s(source, conditions, size)
            rng = self.rng
            if conditions.reordering and rng.random() < conditions.reordering:
                delay += rng.random() * conditions.reordering_s
            simulation.at(simulation.now + delay, self._arrive, source, target, payload, size)
            fate = "sent"
            if conditions.duplication and rng.random() < conditions.duplication:
                delay = self.delay_s(source, conditions, size)
                simulation.at(simulation.now + delay, self._arrive, source, target, payload, size)
                fate = "doubled"
        simulation.note(f"{fate} {source.index}>{target.index} {size} {zlib.crc32(payload):08x}")

    def _arrive(self, source: Host, target: Host, payload: bytes, size: int) -> None:
        if not target.plugged:
            return
        if target.frozen_until > self.simulation.now:
            self.simulation.at(target.frozen_until, self._arrive, source, target, payload, size)
            return
        target.traffic.datagrams_in += 1
        target.traffic.bytes_in += size
        if target.process is not None:
            target.process.datagram_received(source, payload)

    # --- dials ---------------------------------------------------------------------------------------------------

    def legs_s(self, source: Host, target: Host, count: int, retry_s: float) -> float:
        """Draw the time for `count` packets in turn; lost ones are sent again after a pause that doubles."""
        conditions = self.conditions_between(source, target)
        total = 0.0
        for _ in range(count):
            pause = retry_s
            while self.lost(source, target, conditions) and pause < 60:
                total += pause
                pause *= 2
            total += self.delay_s(source, conditions, SEGMENT_OVERHEAD_BYTES)
        return total

    def dial(
        self, source: Host, target: Host, answered: Callable[[StreamEnd | DialFailure], None], limit_s: float = 1.0
    ) -> None:
        """Open a stream to the process on the target.

        `answered` is called once: with the end of the stream after two round trips; with REFUSED after one if there is
        no process; with UNREACHABLE after `limit_s`. It is never called if the process that dialed has ended by then.
        While the path is cut, the dial is repeated after pauses that double.
        """
        source.traffic.dials += 1
        simulation = self.simulation
        simulation.note(f"dial {source.index}>{target.index}")
        dialer = source.process
        began = simulation.now

        def answer(result: StreamEnd | DialFailure) -> None:
            if source.process is not dialer or dialer is None:
                return
            if source.frozen_until > simulation.now:
                simulation.at(source.frozen_until, answer, result)
                return
            simulation.note(f"dialed {source.index}>{target.index} {result}")
            answered(result)

        def fail() -> None:
            answer(DialFailure.UNREACHABLE)

        def syn(pause_s: float) -> None:
            if self._both_ways(source, target):
                plan(self.legs_s(source, target, 1, SYN_RETRY_S), lambda: syn_arrived(pause_s))
            else:
                plan(pause_s, lambda: syn(2 * pause_s))

        def syn_arrived(pause_s: float) -> None:
            if not self._both_ways(source, target):
                plan(pause_s, lambda: syn(2 * pause_s))
            elif target.process is None:
                simulation.after(self.legs_s(target, source, 1, SYN_RETRY_S), answer, DialFailure.REFUSED)
            else:
                rest = self.legs_s(source, target, 3, 0.2) + max(0.0, target.frozen_until - simulation.now)
                plan(rest, established)

        def established() -> None:
            dialed = source.process is dialer and dialer is not None
            if dialed and target.process is not None and self._both_ways(source, target):
                answer(self._establish(source, target))
            elif dialed:
                simulation.at(max(simulation.now, began + limit_s), fail)

        def plan(delay_s: float, then: Callable[[], None]) -> None:
            """Plan the next step of the dial, or its failure if the limit comes first."""
            late = simulation.now + delay_s >= began + limit_s
            simulation.at(began + limit_s if late else simulation.now + delay_s, fail if late else then)

        syn(SYN_RETRY_S)

    def punch(
        self, source: Host, port: int, target: tuple[str, int], answered: Callable[[StreamEnd], None]
    ) -> Callable[[], object]:
        """Dial from a port; it connects if the target does the reverse. Returns a function that gives up."""
        self._punches[source, port] = target, source.process, answered
        for (other, other_port), (wanted, process, other_answered) in self._punches.items():
            matches = target == (self.routers.address_of(other, source), other_port)
            matches = matches and wanted == (self.routers.address_of(source, other), port) and other.process is process
            if matches and self._both_ways(source, other) and all(map(self.routers.preserves_ports, (source, other))):
                ours, theirs = open_stream(self, source, other)
                answered(ours)
                other_answered(theirs)
                break
        return lambda: self._punches.pop((source, port), None)

    def _both_ways(self, one: Host, other: Host) -> bool:
        return self.reachable(one, other) and self.reachable(other, one)

    def _establish(self, source: Host, target: Host) -> StreamEnd:
        assert target.process is not None
        ours, theirs = open_stream(self, source, target)
        for host in (source, target):
            host.traffic.bytes_out += DIAL_BYTES
            host.traffic.bytes_in += DIAL_BYTES
        self.simulation.at(self.simulation.now, target.process.stream_accepted, theirs)
        return ours
