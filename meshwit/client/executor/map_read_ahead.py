"""Read-ahead and call grouping for one `map`."""

import math
import sys
import time
import warnings
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, wait
from itertools import chain, islice
from types import GeneratorType
from typing import Any, Final

from meshwit.client import session
from meshwit.client.executor.call_durations import GROUP_CALLS_MAX, GROUP_S, SHORT_S
from meshwit.client.executor.call_groups import CallGroup
from meshwit.client.executor.progress_line import ProgressLine
from meshwit.pycall.pickling.fixed_types import FIXED
from meshwit.pycall.worker.grouped_calls import FlatCalls

AHEAD_MAX: Final = 4096
"""Results that `map` computes ahead of the consumer."""
AHEAD_MIN: Final = 4
CHUNK: Final = 64
CHUNK_MAX: Final = 1024
_REFILL_S: Final = 0.1
"""How often a consumer that waits for a result looks whether the slots need more calls."""

type Submit = Callable[[FlatCalls, int, bool], list[Future[Any]]]
type SubmitGroup = Callable[[FlatCalls, int], CallGroup | None]


class MapRun:
    """Submits the calls of one `map` and yields their results.

    Args:
        inputs: one per call argument.
        is_sized: the inputs are known to be finite.
        submit: runs calls from a given index; True means their arguments may change right after.
        submit_group: runs them as a group, if possible.
        ahead_bytes_max: size limit for arguments read ahead, estimated from the latest.
        ahead_max: calls submitted ahead of the consumer.
        group: the size of the first groups, if earlier maps have shown that the calls are short. Otherwise they go in
            groups once their results follow each other within `SHORT_S`.

    Attributes:
        more: unsubmitted calls may remain.
    """

    def __init__(
        self,
        inputs: Sequence[Iterable[Any]],
        is_sized: bool,
        submit: Submit,
        submit_group: SubmitGroup,
        progress: ProgressLine | None,
        ahead_bytes_max: int | None = None,
        ahead_max: float = math.inf,
        group: int = 0,
    ) -> None:
        self.more = True
        self._is_cancelled = False
        self._arity = max(1, len(inputs))
        self._arguments = iter(inputs[0]) if len(inputs) == 1 else chain.from_iterable(zip(*inputs, strict=False))
        self._may_reuse = any(isinstance(each, GeneratorType) for each in inputs)
        """A generator may mutate and re-yield one object, so each of its calls is sent immediately."""
        self._before: list[Any] | None = None
        self._is_sized = is_sized
        self._submit = submit
        self._submit_group = submit_group
        self._progress = progress
        self._ahead: deque[Future[Any] | CallGroup] = deque()
        self._submitted = self._taken = 0
        self._look_ahead = AHEAD_MAX if group and is_sized else CHUNK
        self._group = group if is_sized else min(group, CHUNK // 2)
        """Calls in a group; 0 while they go one by one."""
        self._groups_from = 0
        """If grouping did not pay off, it is retried once the call count doubles."""
        self._since = 0.0, 0
        self._ahead_bytes_max = ahead_bytes_max
        self._ahead_max = ahead_max
        self._fitting = ahead_max if ahead_bytes_max is None else 1
        """Calls that may be ahead, by their size and by `ahead_max`."""
        self._fill(self._look_ahead)

    def finish(self) -> None:
        """Submit the remaining calls, unless the input may be infinite."""
        if self._is_sized:
            self._fitting = math.inf
            self._fill(math.inf)
        elif self.more and (self._ahead_max < math.inf or self._next_group(1)):  # `buffersize` forbids reading on
            warnings.warn(
                "Executor.map: inputs without a length may be endless, so any rest of them was not run; pass "
                "a list, or take all results",
                RuntimeWarning,
                stacklevel=3,
            )
        self.more = False

    def cancel(self) -> None:
        """Submit no more calls. The results raise CancelledError where those would have begun."""
        self._is_cancelled = True

    def results(self, timeout: float | None) -> Iterator[Any]:
        """The results in order. Raises the exception of a call, and TimeoutError."""
        ahead = self._ahead
        try:
            while ahead:
                self._submit_ahead()
                if isinstance(ahead[0], CallGroup):
                    yield from self._values_of(ahead[0], timeout)
                else:
                    left_s = timeout if ahead[0].done() else self._wait_and_refill(ahead[0], timeout)
                    self._taken += 1
                    yield session.waited(ahead.popleft(), left_s)  # type: ignore[arg-type]  # keeps no reference
                if not ahead:
                    self._fill(self._look_ahead)
        finally:
            self.more = False
            for future in ahead:
                future.cancel()
            if self._progress is not None:
                self._progress.close()

    def _wait_and_refill(self, awaited: Future[Any], timeout: float | None) -> float | None:
        """Wait for a call while inputs remain, and return what is left of the timeout.

        Whenever all calls have been sent, as many more are submitted. Otherwise slots would idle behind one long call,
        and in a mesh that has more of them than `CHUNK`.
        """
        ends_at = time.monotonic() + (math.inf if timeout is None else timeout)
        wanted = 0
        while self.more and not self._group and not awaited.done() and (left_s := ends_at - time.monotonic()) > 0:
            if wanted:
                wanted -= 1
                self._fill(1)  # one at a time, since a slow input must not hold back the result or the timeout
            elif wait([awaited], min(_REFILL_S, left_s)).not_done and _was_sent(self._ahead[-1]):
                ahead = self._submitted - self._taken
                wanted = max(0, min(ahead, AHEAD_MAX - ahead))
        return None if timeout is None else max(0.0, ends_at - time.monotonic())

    def _values_of(self, group: CallGroup, timeout: float | None) -> list[Any]:
        session.waited(group.future, timeout)
        self._ahead.popleft()
        self._ahead.extendleft(reversed(group.rest))
        self._taken += len(group.values)
        if group.call_s > SHORT_S:
            self._end_groups()
        elif self._group:
            self._group = min(GROUP_CALLS_MAX, math.ceil(GROUP_S / max(group.call_s, 1e-9)))
            self._look_ahead = AHEAD_MAX
        return group.values

    def _submit_ahead(self) -> None:
        if self._taken == 1:  # the first result has waited for processes to start
            self._since = time.perf_counter(), 1
        room = self._look_ahead - (self._submitted - self._taken)
        if self._group:
            self._fill(room - room % self._group)
            return
        if not self.more or room < self._look_ahead // 2:
            return
        (since, taken), self._since = self._since, (time.perf_counter(), self._taken)
        if self._taken >= self._groups_from and self._since[0] - since < SHORT_S * (self._taken - taken):
            self._group = CHUNK // 2
        elif isinstance(self._ahead[0], Future) and self._ahead[0].done():  # results come faster than they are taken
            self._look_ahead = min(AHEAD_MAX, self._look_ahead * 2)
        self._fill(self._look_ahead - (self._submitted - self._taken))

    def _fill(self, count: float) -> None:
        while self.more and (fitting := min(count, self._fitting - (self._submitted - self._taken))) > 0:
            some = self._next_group(int(min(fitting, self._group or CHUNK_MAX)))
            self.more = bool(some) and not self._is_cancelled
            if some and self._is_cancelled:
                rest: Future[Any] = Future()
                rest.cancel()
                self._ahead.append(rest)
            elif some:
                group = self._submit_group(some, self._submitted) if self._group and not self._may_reuse else None
                if self._group and group is None:
                    self._end_groups()
                for future in self._submit(some, self._submitted, self._may_reuse) if group is None else [group]:
                    self._ahead.append(future)
                    if self._progress is not None:
                        future.add_done_callback(self._progress.ended)
                self._submitted += len(some)
                count -= len(some)

    def _next_group(self, count: int) -> FlatCalls:
        arguments = list(islice(self._arguments, (1 if self._may_reuse else count) * self._arity))
        if self._may_reuse:
            parts = [part for each in arguments for part in (each if type(each) is tuple else (each,))]
            now = [each for each in parts if type(each) not in FIXED and not callable(each)]
            self._may_reuse = self._before is None or not set(map(id, now)).isdisjoint(map(id, self._before))
            self._before = now if self._may_reuse else None
        if self._ahead_bytes_max is not None and arguments:
            by_size = self._ahead_bytes_max // (1 + sum(map(estimate_bytes, arguments[-self._arity :])))
            self._fitting = min(self._ahead_max, max(AHEAD_MIN, by_size))
        return FlatCalls(arguments, self._arity)

    def _end_groups(self) -> None:
        self._group, self._groups_from = 0, 2 * self._submitted


def _was_sent(call: Future[Any] | CallGroup) -> bool:
    return isinstance(call, Future) and (call.running() or call.done())


def estimate_bytes(argument: Any) -> int:
    """The size of an array, string or table, even inside a tuple; the shallow size of other values."""
    if type(argument) is tuple:
        return sum(map(estimate_bytes, argument[:CHUNK]))
    try:
        return int(argument.nbytes) if hasattr(type(argument), "nbytes") else sys.getsizeof(argument)
    except Exception:  # raised by the caller's classes
        return 0
