"""Engine of simulations: a heap of events in virtual time, seeded random numbers, and a trace whose hash identifies a
run.

Of two events at one time, the one planned first happens first. Nothing depends on memory addresses or on hashes, so the
same seed and commit give the same run. The simulated parts write what happens with `note`; the hash covers all notes.
The engine knows nothing of networks and protocols.
"""

import hashlib
import heapq
import random
from collections.abc import Callable
from typing import Any, Final, TextIO

Action = Callable[..., None]

STANDSTILL_EVENTS_MAX: Final = 1_000_000
"""Number of events at one instant above which the run is stuck: some event plans itself again and again."""
_NOTES_PER_UPDATE: Final = 1024


class SimulationStuckError(RuntimeError):
    """Virtual time no longer moves."""


class Simulation:
    """One run in virtual time.

    Attributes:
        seed: source of all random numbers in the run.
        now: virtual seconds since the start.
        events: number of events so far.
    """

    def __init__(self, seed: int, trace: TextIO | None = None) -> None:
        """Start at time 0. Each note is also written to `trace`, as one line."""
        self.seed = seed
        self.now = 0.0
        self.events = 0
        self._heap: list[tuple[float, int, Action, tuple[Any, ...]]] = []
        self._planned = 0
        self._trace = trace
        self._hash = hashlib.blake2b(digest_size=16)
        self._notes: list[str] = []
        self._closing: list[Callable[[], None]] = []

    def at(self, time: float, action: Action, *arguments: object) -> None:
        """Plan an action. Raises ValueError for a time in the past."""
        if not time >= self.now:
            raise ValueError(f"at {self.now} s nothing can be planned for {time} s")
        self._planned += 1
        heapq.heappush(self._heap, (time, self._planned, action, arguments))

    def after(self, delay_s: float, action: Action, *arguments: object) -> None:
        """Plan an action after a delay."""
        self.at(self.now + delay_s, action, *arguments)

    def every(self, period_s: float, action: Action, *arguments: object) -> None:
        """Plan an action at the end of each period, as long as the run lasts."""

        def once() -> None:
            action(*arguments)
            self.after(period_s, once)

        self.after(period_s, once)

    def rng(self, name: str) -> random.Random:
        """Random numbers of their own for each name, so that one user does not change those of another."""
        return random.Random(f"{self.seed}/{name}")

    def note(self, text: str) -> None:
        """Add one line to the trace, with the time."""
        self._notes.append(f"{self.now!r} {text}\n")
        if len(self._notes) >= _NOTES_PER_UPDATE:
            self._flush()

    def digest(self) -> str:
        """Hash of all notes so far."""
        self._flush()
        return self._hash.hexdigest()

    def run(self, until: float) -> None:
        """Run all events up to that time, which is then `now`. An exception in an action ends the run."""
        heap = self._heap
        pop = heapq.heappop
        standstill = 0
        while heap and heap[0][0] <= until:
            time, _, action, arguments = pop(heap)
            if time > self.now:
                self.now = time
                standstill = 0
            else:
                standstill += 1
                if standstill > STANDSTILL_EVENTS_MAX:
                    raise SimulationStuckError(f"{standstill} events at {time} s, the last of them {action!r}")
            self.events += 1
            action(*arguments)
        self.now = max(self.now, until)

    def at_end(self, action: Callable[[], None]) -> None:
        """Plan an action for `close`."""
        self._closing.append(action)

    def close(self) -> None:
        """Release the run after its results have been read."""
        while self._closing:
            self._closing.pop()()

    def run_until(self, condition: Callable[[], bool], limit: float, step_s: float = 0.01) -> bool:
        """Run in steps until the condition holds; False if it does not by the time `limit`."""
        while not condition():
            if self.now >= limit:
                return False
            self.run(min(limit, self.now + step_s))
        return True

    def _flush(self) -> None:
        if not self._notes:
            return
        text = "".join(self._notes)
        self._notes.clear()
        self._hash.update(text.encode())
        if self._trace is not None:
            self._trace.write(text)
