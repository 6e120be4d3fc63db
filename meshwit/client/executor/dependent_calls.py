"""Holds back calls whose arguments are futures, until those have their results."""

import queue
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import CancelledError, Future
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from meshwit.client.executor.call_streams import Call
from meshwit.client.session import WAIT_SLICE_S
from meshwit.pycall.function_calls import PackedFunction, pack_call
from meshwit.pycall.pickling.call_pickles import loaded

_CONTAINERS: Final = (list, tuple, dict)


class _Placeholder(NamedTuple):
    position: int


@dataclass(slots=True)
class _WaitingCall:
    inputs: list[Future[Any]]
    missing: int
    restore: Callable[[], Any]
    start: Callable[[Call], Future[Any]]


def has_futures(arguments: Iterable[Any]) -> bool:
    """Whether an argument is a future, or a list, tuple or dict that holds one."""
    return any(isinstance(argument, Future) or _contains_future(argument, Future) for argument in arguments)


class DependentCalls:
    """Holds the calls of one executor that wait for futures. It is thread-safe.

    They start on a separate thread, so a long chain cannot overflow the stack.
    """

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._waiting: dict[Future[Any], _WaitingCall] = {}
        self._ended: queue.SimpleQueue[tuple[Future[Any], Future[Any]]] = queue.SimpleQueue()
        self._has_thread = False
        self._on_drained: Callable[[], None] | None = None

    def check_open(self) -> None:
        """Raise RuntimeError after `close`."""
        if self._on_drained is not None:
            raise RuntimeError("cannot schedule new futures after shutdown: the executor has been shut down")

    def add(self, call: Call, start: Callable[[Call], Future[Any]], *, copies: bool) -> Future[Any]:
        """The future of a call. With `copies`, its other arguments are pickled now, which may raise anything."""
        inputs: list[Future[Any]] = []

        def replace_future(future: Future[Any]) -> _Placeholder:
            inputs.append(future)
            return _Placeholder(len(inputs) - 1)

        rest = _substitute(call, Future, replace_future)
        restore = partial(loaded, *pack_call(PackedFunction(), *rest)) if copies else lambda: rest
        future: Future[Any] = Future()
        with self._changed:
            self.check_open()
            self._waiting[future] = _WaitingCall(inputs, len(inputs), restore, start)
            if not self._has_thread:
                self._has_thread = True
                threading.Thread(target=self._run, name="meshwit dependent calls", daemon=True).start()
        for awaited in (*inputs, future):
            awaited.add_done_callback(partial(self._note_end, future))
        return future

    def close(self, on_drained: Callable[[], None], *, cancel: bool) -> None:
        """Accept no more calls, and call a function once none waits."""
        with self._changed:
            self._on_drained, waiting, is_drained = on_drained, list(self._waiting), not self._has_thread
        for future in waiting if cancel else ():
            future.cancel()
        if is_drained or cancel:
            on_drained()

    def wait(self) -> None:
        """Wait until all calls have started or ended."""
        with self._changed:
            while self._has_thread:
                self._changed.wait(WAIT_SLICE_S)

    def _note_end(self, future: Future[Any], ended: Future[Any]) -> None:
        if future in self._waiting:
            self._ended.put((future, ended))

    def _run(self) -> None:
        while True:
            self._advance(*self._ended.get())
            with self._changed:
                if not self._waiting:
                    if self._on_drained is not None:
                        self._on_drained()
                    self._has_thread = False
                    self._changed.notify_all()
                    return

    def _advance(self, future: Future[Any], ended: Future[Any]) -> None:
        if (call := self._waiting.get(future)) is None:
            return
        call.missing -= 1
        if ended.cancelled():
            future.cancel()
        elif call.missing and ended.exception() is None:
            return
        with self._changed:
            del self._waiting[future]
        if not future.set_running_or_notify_cancel():
            return
        if (error := ended.exception()) is not None:
            future.set_exception(error)
            return
        try:
            ready = _substitute(call.restore()[-2:], _Placeholder, lambda place: call.inputs[place.position].result())
            call.start(ready).add_done_callback(partial(_copy_outcome, future))
        except Exception as reason:  # whatever `submit` would have raised
            future.set_exception(reason)


def _copy_outcome(future: Future[Any], ended: Future[Any]) -> None:
    if (error := CancelledError() if ended.cancelled() else ended.exception()) is None:
        future.set_result(ended.result())
    else:
        future.set_exception(error)


def _contains_future(value: Any, kind: type) -> bool:
    if type(value) not in _CONTAINERS:
        return False
    return any(issubclass(found, kind) for found in set(map(type, value.values() if type(value) is dict else value)))


def _substitute(call: Call, kind: type, replace: Callable[[Any], object]) -> Call:
    def convert(value: Any) -> Any:
        return replace(value) if isinstance(value, kind) else value

    def convert_argument(value: Any) -> Any:
        if not _contains_future(value, kind):
            return convert(value)
        if type(value) is dict:
            return {key: convert(part) for key, part in value.items()}
        return type(value)(map(convert, value))

    return tuple(map(convert_argument, call[0])), {name: convert_argument(value) for name, value in call[1].items()}
