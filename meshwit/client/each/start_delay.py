"""`--delay`: keeps the starts of attempts apart, on all devices together.

The time between submitting an attempt and its start varies by more than a short delay. So the delay counts from the
moment at which the previous attempt is seen to run, or has ended.
"""

import contextlib
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from typing import Any, Final

from meshwit.client.each.runner import RunInput
from meshwit.files.live_output import OutputChunk
from meshwit.peer.control.api import PeerError
from meshwit.peer.protocol.items import RunningQuery

POLL_S: Final = 0.02, 0.5
"""The first and the longest interval for asking whether an attempt runs. A delay is too long by up to one interval."""


class StartDelay:
    """One attempt at a time has the turn. Thread-safe; waiting ends when the job `is_interrupted`."""

    def __init__(
        self,
        delay_s: float,
        read_running: Callable[[RunningQuery], Mapping[int, OutputChunk]],
        is_interrupted: Callable[[], bool],
    ) -> None:
        self._delay_s, self._read_running, self._is_interrupted = delay_s, read_running, is_interrupted
        self._turn = threading.Lock()
        self._holder: int | None = None

    def pace(self, runs: Iterable[RunInput]) -> Iterator[RunInput]:
        """Yield each run when the turn is free, so that a job which halts meanwhile does not start it."""
        for run in runs:
            if not self._acquire():
                return
            self._turn.release()
            yield run

    def take_turn(self, number: int) -> None:
        """Wait until an attempt of this run may be submitted. Raises InterruptedError."""
        if not self._acquire():
            raise InterruptedError("the job was interrupted")
        self._holder = number

    def follow(self, number: int, attempt: Future[Any]) -> None:
        """Pass on the turn, if this attempt has it, when the delay after its start is over."""
        if self._holder == number:
            self._holder = None
            threading.Thread(target=self._pass_on, args=(number, attempt), name="meshwit delay", daemon=True).start()

    def _acquire(self) -> bool:
        while not self._is_interrupted():
            if self._turn.acquire(timeout=POLL_S[1]):
                return True
        return False

    def _pass_on(self, number: int, attempt: Future[Any]) -> None:
        ended, interval_s = threading.Event(), POLL_S[0]
        attempt.add_done_callback(lambda _: ended.set())
        try:
            while not (ended.wait(interval_s) or self._is_running(number)):
                interval_s = min(1.1 * interval_s, POLL_S[1])
            time.sleep(self._delay_s)
        finally:
            self._turn.release()

    def _is_running(self, number: int) -> bool:
        with contextlib.suppress(PeerError):
            return self._read_running(RunningQuery({}, only=number)).get(number, OutputChunk()).is_program
        return False
