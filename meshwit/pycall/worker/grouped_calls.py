"""Makes many short calls of a function as one task: the worker's side of `executor.call_groups`."""

import os
import pickle
import sys
import time
import timeit
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, Final, NamedTuple

from meshwit.attempts.running_task import RunningTask
from meshwit.blob import Blob
from meshwit.files.output_capture import Capture
from meshwit.model.joined_output import split_streams
from meshwit.pycall.pickling.by_value import CALL_BEGINS
from meshwit.pycall.pickling.call_loading import CallLoading
from meshwit.pycall.pickling.call_pickles import function_of, loaded, pickled_reason, pickled_result
from meshwit.pycall.pickling.fixed_types import FIXED
from meshwit.pycall.pickling.fresh_callables import fresh
from meshwit.pycall.worker.connection_watch import ConnectionWatch
from meshwit.pycall.worker.file_guard import ForeignFiles
from meshwit.pycall.worker.viewed_calls import ViewedCalls

GROUP_S_MAX: Final = 0.1
"""Calls not started by this time are returned: they may be long, and other slots should share them."""
PRINTED_MAX: Final = 4096
"""Calls are also returned after this many output characters, since task output is limited."""
WRITE_S_MIN: Final = 6e-7
"""A shorter call cannot have printed, and asking the system would take longer than the call."""


@dataclass(slots=True)
class FlatCalls:
    """The arguments of calls in one list, `arity` for each: a tuple for each would cost more than an empty call."""

    arguments: list[Any]
    arity: int

    def __len__(self) -> int:
        return len(self.arguments) // self.arity

    def __iter__(self) -> Iterator[tuple[Any, ...]]:
        return zip(*[iter(self.arguments)] * self.arity, strict=True)


class GroupOutcome(NamedTuple):
    """The outcome of a group's first calls.

    Attributes:
        values: their results; a tuple is a pickle with its buffers.
        failure: the next call's pickled exception, if it failed on the caller's device, or had connected.
    """

    values: list[Any]
    seconds: float
    failure: tuple[Any, ...] | None

    def as_plain_result(self) -> list[Any]:
        """The seconds, followed by the values without pickles."""
        return [self.seconds, *(loaded(*each) if type(each) is tuple else each for each in self.values)]


class SeparateCode:
    """Stands for the `code` of a group, if that is a blob beside its pickle."""


def call_all(function: Callable[..., Any], code: bytes | Blob | None, calls: Iterable[Any], first: int) -> GroupOutcome:
    """Run calls until one fails or time runs out.

    Args:
        function: used unless `code` holds it by value.
        calls: each an argument tuple, or a list of pickle and buffers, so that calls share
            no mutable values.
        first: the first call's `map` index, used to label output.
    """
    function = fresh(function) if code is None else function_of(code)
    CallLoading.end()
    function = _announcing(function, calls) if ForeignFiles.current else function
    values: list[Any] = []
    printed = ["", ""]
    capture = Capture.current
    stdout_fd, stderr_fd = capture.fd, capture.stderr_fd
    failure = None
    clock, lseek = time.perf_counter, os.lseek
    write_s_min = _write_s_min(stdout_fd)
    began = now = clock()
    try:
        for call in calls:
            try:
                value = function(*(call if type(call) is tuple else loaded(*call)[1]))
                values.append(value if type(value) in FIXED else _kept(*pickled_result(value)))
            except BaseException as reason:
                frames = reason.__traceback__
                failure = _kept(*pickled_reason(reason.with_traceback(frames.tb_next if frames else None)))
            before, now = now, clock()
            if now - before < write_s_min and not failure:
                continue
            if lseek(stdout_fd, 0, os.SEEK_CUR) or (stderr_fd and lseek(stderr_fd, 0, os.SEEK_CUR)):
                place = first + len(values) - (0 if failure else 1)
                for stream, text in enumerate(split_streams(capture.take())):
                    printed[stream] += "".join(f"[item {place}] {line}\n" for line in text.splitlines())
                if sum(map(len, printed)) > PRINTED_MAX:
                    break
            now = clock()
            if failure or now - began > GROUP_S_MAX:
                break
    finally:
        for fd, text in zip((stdout_fd, stderr_fd), printed, strict=True):
            if text:
                os.write(fd, text.encode())
    is_repeated = bool(failure and (ForeignFiles.current or ViewedCalls.current)) and not _has_connected()
    ForeignFiles.call_failed = is_repeated
    return GroupOutcome(values, clock() - began, None if is_repeated else failure)


def _has_connected() -> bool:
    if ConnectionWatch.current is not None:
        ConnectionWatch.current.look()
    return RunningTask.has_connected or (ViewedCalls.current is not None and ViewedCalls.current.has_connected())


def _announcing(function: Callable[..., Any], calls: Iterable[Any]) -> Callable[..., Any]:
    """Raise `CALL_BEGINS` once, and for each call if the first one may have a path among its arguments."""
    sys.audit(CALL_BEGINS, function, ())
    if type(first := next(iter(calls), ())) is tuple and not any(type(each) is str and "." in each for each in first):
        return function

    def call(*arguments: Any) -> Any:
        sys.audit(CALL_BEGINS, None, arguments)
        return function(*arguments)

    return call


@cache
def _write_s_min(fd: int) -> float:
    """`WRITE_S_MIN`, raised on a slow device: writing to a file takes longer than seeking in it."""
    return max(WRITE_S_MIN, min(timeit.repeat(partial(os.lseek, fd, 0, os.SEEK_CUR), number=1, repeat=50)))


def _kept(head: bytes, buffers: list[memoryview]) -> tuple[Any, ...]:
    return head, [pickle.PickleBuffer(bytes(each)) for each in buffers]


CallLoading.group_runner = call_all
