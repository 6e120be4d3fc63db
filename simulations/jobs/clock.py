"""Clock of a simulated process, with its timers. It jumps when the device has slept, and stands still while frozen."""

from collections.abc import Callable
from typing import Final

from simulations.engine import Simulation
from simulations.hosts import Host

RESOLUTION_S: Final = 1e-6
"""Delay of each timer, so that its time has surely come in spite of rounding."""


class Alarm:
    """Timer whose time can be changed. `due` is by the clock of the process; None while it is off."""

    __slots__ = ("_action", "_clock", "_planned", "due")

    def __init__(self, clock: Clock, action: Callable[[float], None]) -> None:
        self.due: float | None = None
        self._clock = clock
        self._action = action
        self._planned = float("inf")

    def set(self, due: float | None) -> None:
        """Set another time, or None. The action gets the seconds by which it is late."""
        self.due = due
        if due is not None and due < self._planned:
            self._plan(due)

    def clock_jumped(self) -> None:
        """Plan the timer anew, since the clock has jumped."""
        self._planned = float("inf")
        if self.due is not None:
            self._plan(self.due)

    def _plan(self, due: float) -> None:
        self._planned = due
        simulation = self._clock.simulation
        simulation.at(max(simulation.now, due - self._clock.offset) + RESOLUTION_S, self._wake, due)

    def _wake(self, planned: float) -> None:
        if planned != self._planned or not self._clock.lives:
            return
        host, simulation = self._clock.host, self._clock.simulation
        if host.frozen_until > simulation.now:
            simulation.at(host.frozen_until, self._wake, planned)
            return
        self._planned = float("inf")
        now = self._clock.now
        if self.due is None:
            return
        if self.due > now:
            self._plan(self.due)
            return
        late, self.due = now - self.due, None
        self._action(late)


class Clock:
    """See the module.

    Attributes:
        offset: difference of this clock to virtual time, in seconds.
        suspended_s: seconds for which it stood still while the device was suspended.
        lives: false once the process has ended.
    """

    def __init__(self, simulation: Simulation, host: Host, offset: float, suspended_s: float = 0.0) -> None:
        self.simulation = simulation
        self.host = host
        self.offset = offset
        self.suspended_s = suspended_s
        self.lives = True
        self._alarms: list[Alarm] = []

    @property
    def now(self) -> float:
        """Time by this clock, in seconds."""
        return self.simulation.now + self.offset

    @property
    def wall(self) -> float:
        """Wall clock time of the device, which goes on while it is suspended."""
        return self.now + self.suspended_s

    def suspend(self, seconds: float) -> None:
        """Stand still for a time, while the device is suspended."""
        self.suspended_s += seconds
        self.leap(-seconds)

    def leap(self, seconds: float) -> None:
        """Jump ahead."""
        self.offset += seconds
        for alarm in self._alarms:
            alarm.clock_jumped()

    def alarm(self, action: Callable[[float], None]) -> Alarm:
        """Make a timer, which is off."""
        made = Alarm(self, action)
        self._alarms.append(made)
        return made

    def forget(self, alarm: Alarm) -> None:
        """Remove a timer."""
        alarm.set(None)
        if alarm in self._alarms:
            self._alarms.remove(alarm)

    def soon(self, action: Callable[..., None], *arguments: object) -> None:
        """Call an action after all that happens at this moment."""
        self.later(0.0, action, *arguments)

    def later(self, seconds: float, action: Callable[..., None], *arguments: object) -> None:
        """Call an action after some seconds of virtual time, or once the process is no longer frozen."""
        self.simulation.at(self.simulation.now + seconds, self._do, action, arguments)

    def _do(self, action: Callable[..., None], arguments: tuple[object, ...]) -> None:
        if not self.lives:
            return
        if self.host.frozen_until > self.simulation.now:
            self.simulation.at(self.host.frozen_until, self._do, action, arguments)
        else:
            action(*arguments)
