"""Group the short calls of a `map`: a task and a future cost 50 times as much as an empty call.

A group is one task; see `worker.grouped_calls`. Failures are handled per call, so a call becomes its own task if the
group did not run it, the group's task failed, or it failed on another device. If a group fails after it has connected
to another program, nobody knows which of its calls have run, so all of them fail.
"""

import pickle
from collections.abc import Callable
from concurrent.futures import Future
from itertools import islice
from typing import Any, Final

from meshwit.blob import Blob
from meshwit.client.streams import Entry, Stream
from meshwit.client.task_errors import find_final_error
from meshwit.peer.protocol.stream_needs import ItemLabel
from meshwit.pycall.function_calls import PackedFunction, pack_call
from meshwit.pycall.pickling.call_pickles import loaded
from meshwit.pycall.pickling.fixed_types import FIXED
from meshwit.pycall.worker.grouped_calls import FlatCalls, GroupOutcome, SeparateCode, call_all

GROUP_BYTES_MAX: Final = 1 << 20
"""Calls with more data gain nothing from a group."""


class CallGroup:
    """Calls that run as one task.

    Args:
        calls: the arguments of each.
        first: place of the first in its `map`.
        with_code: items of the stream have a place for a function's code.
        label: names a call by its place and arguments.
        on_timed: gets `call_s` before the results are delivered.

    Attributes:
        future: ends when the task has, and the attributes below are set.
        values: results of the first calls.
        rest: futures of the others.
        call_s: seconds for one call; infinite unless all went well.

    Raises:
        Exception: the calls are too large, or one cannot be pickled.
    """

    def __init__(
        self,
        stream: Stream,
        function: PackedFunction,
        calls: FlatCalls,
        first: int,
        *,
        with_code: bool,
        label: Callable[[int, tuple[Any, ...] | None], ItemLabel],
        on_timed: Callable[[float], None],
    ) -> None:
        self.future: Future[None] = Future()
        self.values: list[Any] = []
        self.rest: list[Future[Any]] = []
        self.call_s = float("inf")
        self._stream = stream
        self._function = function
        self._first, self._label, self._on_timed = first, label, on_timed
        self._code = (function.code,) if with_code else ()
        self._is_cancelled = False
        self._calls = calls if FIXED.issuperset(map(type, calls.arguments)) else self._pickle_calls(calls)
        inline, blob = (SeparateCode, function.code) if isinstance(function.code, Blob) else (function.code, None)
        call = pickle.dumps((call_all, (function.by_reference, inline, self._calls, first), {}), 5)
        if len(call) > GROUP_BYTES_MAX:
            raise ValueError("the calls are too large for a group")
        name = label(first, None)._replace(text=f"calls {first} to {first + len(calls) - 1}, as one task")
        self._task = stream.submit_ahead((call, [], blob) if with_code else (call, []), name)
        self._task.add_done_callback(self._on_done)

    def cancel(self) -> None:
        """Cancel unsent calls."""
        self._is_cancelled = True
        for future in (self._task, *self.rest):
            future.cancel()

    def add_done_callback(self, ended: Callable[[Future[Any]], object]) -> None:
        """Call a function once for each call that has ended."""

        def report(future: Future[None]) -> None:
            for _ in self.values:
                ended(future)
            for pending in self.rest:
                pending.add_done_callback(ended)

        self.future.add_done_callback(report)

    def _pickle_calls(self, calls: FlatCalls) -> list[Any]:
        found, size = [], 0
        for arguments in calls:
            head, buffers, *_ = pack_call(self._function, arguments, {})
            size += len(head) + sum(map(len, buffers))
            if size > GROUP_BYTES_MAX:
                raise ValueError("the calls are too large for a group")
            found.append([head, [*map(bytes, buffers)]])
        return found

    def _on_done(self, task: Future[Any]) -> None:
        again: list[Entry] = []
        made = 0
        try:
            if task.cancelled() or self._is_cancelled:
                self.future.cancel()
                return
            if task.exception() is None:
                self._handle_outcome(task.result())
            elif error := find_final_error(task):
                self.rest += [Future() for _ in range(len(self._calls))]
                for future in self.rest:
                    future.set_exception(error)
            self._on_timed(self.call_s)
            made = len(self.values) + len(self.rest)
            left = islice(self._calls, made, None) if made < len(self._calls) else ()
            for place, call in enumerate(left, self._first + made):
                head, buffers, *_ = pack_call(self._function, call, {}) if type(call) is tuple else call
                label = self._label(place, call if type(call) is tuple else None)
                again.append(Entry(Future(), (head, buffers, *self._code), place=place, label=label))
            self.rest += [entry.future for entry in again]
            self.future.set_result(None)
        except Exception as reason:  # e.g. the function's module was reloaded
            self.future.set_exception(reason)
        finally:
            self._stream.follow(again, max(0, made - 1))

    def _handle_outcome(self, outcome: GroupOutcome | list[Any]) -> None:
        if not isinstance(outcome, GroupOutcome):  # from a sandbox: nothing in it may be unpickled
            match outcome:
                case [float(seconds), *values] if len(values) <= len(self._calls):
                    self.values += values
                    if len(values) == len(self._calls) and seconds > 0:
                        self.call_s = seconds / len(values)
            return
        unpickled = (loaded(*each) if type(each) is tuple else each for each in outcome.values)
        try:
            self.values.extend(outcome.values if FIXED.issuperset(map(type, outcome.values)) else unpickled)
        except Exception:  # unreadable result: its own future reports why
            left = outcome.values[len(self.values) :]
            for result in left:
                self._settle(True, *(result if type(result) is tuple else (pickle.dumps(result), [])))
        if outcome.failure is not None:
            self._settle(False, *outcome.failure)
        if len(self.values) == len(self._calls):
            self.call_s = outcome.seconds / len(self._calls)

    def _settle(self, *outcome: Any) -> None:
        entry = Entry(Future(), None, place=self._first + len(self.values) + len(self.rest))
        self.rest.append(entry.future)
        self._stream.deliver(entry, outcome)
