"""Handle Ctrl-C during a job: the first cancels it, the second kills it, the third stops waiting. A command that
only follows a job detaches at the first.

The signal handler only counts. The count is read between polls, so no operation is interrupted halfway.
"""

import signal
from collections.abc import Callable
from types import FrameType, TracebackType
from typing import Any, Protocol

from meshwit.client.errors import CommandError, ExitCode
from meshwit.outcome import Outcome
from meshwit.system import SYSTEM

LOOK_EVERY_S = 0.1
"""Longest delay before a signal is noticed."""

SIGNALS = (signal.SIGINT, signal.SIGTERM)


class InterruptibleJob(Protocol):
    """A running job, led in this process or by the peer of this device."""

    def wait(self, timeout_s: float | None = None) -> Outcome | None:
        """The outcome, or None if the job still runs after `timeout_s`."""

    def cancel(self) -> None:
        """End the job within a second."""

    def kill(self) -> None:
        """End it now."""


class Interrupts:
    """Counts SIGINT and SIGTERM while it is entered; works in the main thread only."""

    def __init__(self) -> None:
        self.count = 0
        self._before: dict[signal.Signals, Any] = {}

    def __enter__(self) -> Interrupts:
        for one in SIGNALS:
            self._before[one] = signal.signal(one, self._count_interrupt)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Restore the previous signal handlers."""
        for one, handler in self._before.items():
            signal.signal(one, handler)

    def _count_interrupt(self, number: int, frame: FrameType | None) -> None:
        self.count += 1


def follow(
    handle: InterruptibleJob,
    interrupts: Interrupts,
    say: Callable[[str], None],
    give_up: Callable[[], bool] = lambda: False,
    is_protected: Callable[[], bool] = lambda: False,
) -> Outcome:
    """Wait for the outcome of a job; signals cancel and then kill it.

    Args:
        handle: the job.
        interrupts: entered before the job was started, so that no signal is lost.
        say: shows the user the effect of a signal.
        give_up: called at each look; true cancels the job, as the first signal does.
        is_protected: whether the job can end without this device.

    Raises:
        CommandError: the system is shutting down, and the job is left to other devices.
        KeyboardInterrupt: at the third signal.
        PeerError: the peer that reports the job is lost, or the outcome is.
    """
    seen = 0
    while (outcome := handle.wait(LOOK_EVERY_S)) is None:
        if seen == 0 and give_up():
            interrupts.count += 1
        if interrupts.count == seen:
            continue
        # A shutdown sends the same signal as `kill` and `timeout`, whose users expect the job to end.
        if seen == 0 and is_protected() and SYSTEM.is_shutting_down():
            raise CommandError("this device is shutting down, and the job continues elsewhere", code=ExitCode.CANCELLED)
        seen += 1
        if seen == 1:
            say("cancelling: running items are stopped (Ctrl-C again kills the worker processes)")
            handle.cancel()
        elif seen == 2:
            say("killing the worker processes")
            handle.kill()
        else:
            raise KeyboardInterrupt
    return outcome


def watch(
    handle: InterruptibleJob, interrupts: Interrupts, give_up: Callable[[], bool] = lambda: False
) -> Outcome | None:
    """Wait for the outcome of a job; None once a signal or `give_up` ends the following. Raises as `follow`."""
    while (outcome := handle.wait(LOOK_EVERY_S)) is None:
        if interrupts.count or give_up():
            return None
    return outcome
