"""The handles that a `Pool` returns. They have the interfaces of their namesakes in `multiprocessing.pool`."""

import itertools
import logging
import math
import multiprocessing
import threading
import time
from collections import deque
from collections.abc import Callable
from types import GenericAlias
from typing import Any, Final, Self

from meshwit.client.session import WAIT_SLICE_S

type Callback = Callable[[Any], object] | None
type ChunkOutcome = list[Any] | BaseException
"""The values of the calls of one task, or the error that has ended it."""
_log: Final = logging.getLogger(__name__)


class PoolResult:
    """Collects the outcomes of numbered tasks. Only its pool's thread adds them.

    Args:
        pool: it must not be garbage collected while results are awaited.
    """

    def __init__(self, pool: object) -> None:
        self._pool, self._changed = pool, threading.Condition()
        self._outcomes: dict[int, ChunkOutcome] = {}
        self._has_ended = False

    def __class_getitem__(cls, item: Any) -> GenericAlias:
        return GenericAlias(cls, item)

    def add(self, number: int, outcome: ChunkOutcome) -> None:
        """Store the outcome of a task."""
        with self._changed:
            self._outcomes[number] = outcome
            self._changed.notify_all()

    def end(self, error: BaseException | None = None) -> None:
        """Note that no outcome will follow. With an `error`, some are missing."""
        with self._changed:
            self._has_ended, self._pool = True, None
            self._changed.notify_all()

    def _await(self, condition: Callable[[], object], timeout: float | None) -> bool:
        """Wait in slices, since Ctrl-C does not interrupt a wait on Windows."""
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        with self._changed:
            while not condition() and (left := deadline - time.monotonic()) > 0:
                self._changed.wait(min(left, WAIT_SLICE_S))
            return bool(condition())


class AsyncResult(PoolResult):
    """The value of one call, or with `is_list` the values of a map."""

    def __init__(self, pool: object, callback: Callback, error_callback: Callback, *, is_list: bool) -> None:
        super().__init__(pool)
        self._callback, self._error_callback, self._is_list = callback, error_callback, is_list
        self._value: Any = None
        self._error: BaseException | None = None

    def ready(self) -> bool:
        """Return whether all calls have ended."""
        return self._has_ended

    def successful(self) -> bool:
        """Return whether no call has raised. Raises ValueError unless it is `ready`."""
        if not self.ready():
            raise ValueError(f"{self!r} not ready")
        return self._error is None

    def wait(self, timeout: float | None = None) -> None:
        """Wait until it is `ready`, or for this many seconds."""
        self._await(self.ready, timeout)

    def get(self, timeout: float | None = None) -> Any:
        """Wait for the result. Raises the first exception of a call, or `multiprocessing.TimeoutError`."""
        if not self._await(self.ready, timeout):
            raise multiprocessing.TimeoutError
        if self._error is not None:
            raise self._error
        return self._value

    def end(self, error: BaseException | None = None) -> None:
        """See `PoolResult`. A callback runs before anyone who waits continues."""
        outcomes, self._outcomes = self._outcomes, {}
        self._error = next((each for each in outcomes.values() if isinstance(each, BaseException)), error)
        if self._error is None:
            values = [value for _, each in sorted(outcomes.items()) if isinstance(each, list) for value in each]
            self._value = values if self._is_list else values[0]
        try:
            if self._error is None and self._callback:
                self._callback(self._value)
            elif self._error is not None and error is None and self._error_callback:
                self._error_callback(self._error)
        except BaseException:  # the pool's thread must go on, or all other results would wait forever
            _log.exception("a callback of a pool has raised")
        super().end()


class IMapIterator(PoolResult):
    """Yields values as they arrive. It raises the exception of a failed task in its place, and can then continue."""

    def __init__(self, pool: object, *, is_ordered: bool) -> None:
        super().__init__(pool)
        self._arrivals = None if is_ordered else itertools.count()
        self._values: deque[Any] = deque()
        self._taken = 0
        self._last: BaseException | None = None

    def __iter__(self) -> Self:
        return self

    def next(self, timeout: float | None = None) -> Any:
        """Return the next value. Raises `multiprocessing.TimeoutError` if it does not arrive in time."""
        with self._changed:
            if not self._await(lambda: self._values or self._taken in self._outcomes or self._has_ended, timeout):
                raise multiprocessing.TimeoutError
            if not self._values:
                if (outcome := self._outcomes.pop(self._taken, None)) is None:
                    raise self._last or StopIteration
                self._taken += 1
                if isinstance(outcome, BaseException):
                    raise outcome
                self._values.extend(outcome)
            return self._values.popleft()

    __next__ = next

    def add(self, number: int, outcome: ChunkOutcome) -> None:
        """See `PoolResult`."""
        super().add(number if self._arrivals is None else next(self._arrivals), outcome)

    def end(self, error: BaseException | None = None) -> None:
        """See `PoolResult`."""
        self._last = error
        super().end()
