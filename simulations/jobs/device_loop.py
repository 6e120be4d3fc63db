"""Asyncio loop of one simulated process: its callbacks and timers run on the event heap, by the clock of the process.

So the product's services run unchanged; they freeze, jump in time and end with their process. The loop has no sockets.
`run_in_executor` calls a function after a simulated delay, in order.
"""

import asyncio
import contextvars
import heapq
import itertools
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, Final

from simulations.jobs.clock import Clock

_Context = contextvars.Context | None
LAST_TURNS_MAX: Final = 64
"""Limit for the turns in which cancelled tasks end after a run; tasks that they start are cancelled too."""


class Running:
    """Context in which a loop is the running one; can be nested."""

    __slots__ = ("_before", "_loop")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._before: list[asyncio.AbstractEventLoop | None] = []

    def __enter__(self) -> None:
        self._before.append(asyncio._get_running_loop())
        asyncio._set_running_loop(self._loop)

    def __exit__(self, *error: object) -> None:
        asyncio._set_running_loop(self._before.pop())


class DeviceLoop(asyncio.AbstractEventLoop):
    """See the module. An exception in a callback or a task ends the run.

    Args:
        thread_s: returns the seconds until a call that a thread gets now is done.
    """

    def __init__(self, clock: Clock, thread_s: Callable[[], float]) -> None:
        self._clock = clock
        self._thread_s = thread_s
        self._ready: deque[asyncio.Handle] = deque()
        self._timers: list[tuple[float, int, asyncio.TimerHandle]] = []
        self._numbers = itertools.count()
        self._alarm = clock.alarm(self._wake)
        self._starting = False
        self._running = Running(self)
        self._tasks: dict[asyncio.Task[Any], None] = {}
        clock.simulation.at_end(self._end)

    def running(self) -> Running:
        """Context in which this loop is the running one."""
        return self._running

    def start[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine to its end while virtual time stands still, as for the start of a process."""
        task: asyncio.Task[T] = self.create_task(work)
        self._starting = True
        try:
            while not task.done():
                if not self._ready:
                    raise RuntimeError(f"{work!r} waits for what takes time")
                self._turn()
        finally:
            self._starting = False
        if self._ready:
            self._clock.soon(self._turn)
        return task.result()

    # --- as an event loop --------------------------------------------------------------------------------------------

    def time(self) -> float:
        """Time by the clock of the process, in seconds."""
        return self._clock.now

    def call_soon[*Ts](self, callback: Callable[[*Ts], object], *args: *Ts, context: _Context = None) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        if not self._ready and not self._starting:
            self._clock.soon(self._turn)
        self._ready.append(handle)
        return handle

    def call_later[*Ts](
        self, delay: float, callback: Callable[[*Ts], object], *args: *Ts, context: _Context = None
    ) -> asyncio.TimerHandle:
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at[*Ts](
        self, when: float, callback: Callable[[*Ts], object], *args: *Ts, context: _Context = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        heapq.heappush(self._timers, (when, next(self._numbers), handle))
        if self._alarm.due is None or when < self._alarm.due:
            self._alarm.set(when)
        return handle

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing: `_wake` skips cancelled timers."""

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task[T](self, coro: Coroutine[Any, Any, T] | Any, **options: Any) -> asyncio.Task[T]:
        task: asyncio.Task[T] = asyncio.Task(coro, loop=self, **options)
        self._tasks[task] = None
        task.add_done_callback(self._forget_task)
        return task

    def _forget_task(self, task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task, None)

    def run_in_executor[T, *Ts](self, executor: object, func: Callable[[*Ts], T], *args: *Ts) -> asyncio.Future[T]:
        done: asyncio.Future[T] = asyncio.Future(loop=self)
        if self._starting:
            _do(done, func, args)
        else:
            self._clock.later(self._thread_s(), _do, done, func, args)
        return done

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return not self._clock.lives

    def get_debug(self) -> bool:
        return False

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """End the run with an exception of a callback, or of a task that is not awaited. Tasks that a killed process
        left are no error."""
        if isinstance(context.get("exception"), BaseException):
            simulation = self._clock.simulation
            simulation.at(simulation.now, _raise, context["exception"])

    def _end(self) -> None:
        """Cancel all tasks that still wait, so that they do not end later, when their memory is freed."""
        self._starting = True  # virtual time stands still
        for _ in range(LAST_TURNS_MAX):
            for task in list(self._tasks):
                task.cancel()
            if not self._ready:
                break
            self._turn()
        self._timers.clear()

    # --- inside ------------------------------------------------------------------------------------------------------

    def _turn(self) -> None:
        ready, self._ready = self._ready, deque()
        with self.running():
            for handle in ready:
                if not handle.cancelled():
                    handle._run()

    def _wake(self, _late: float) -> None:
        now = self.time()
        with self.running():
            while self._timers and (self._timers[0][0] <= now or self._timers[0][2].cancelled()):
                handle = heapq.heappop(self._timers)[2]
                if not handle.cancelled():
                    handle._run()
        self._alarm.set(self._timers[0][0] if self._timers else None)


def _do[T, *Ts](done: asyncio.Future[T], func: Callable[[*Ts], T], args: tuple[*Ts]) -> None:
    try:
        result = func(*args)
    except Exception as reason:  # the caller gets it from the future
        if not done.done():
            done.set_exception(reason)
        return
    if not done.done():
        done.set_result(result)


def _raise(problem: BaseException) -> None:
    raise problem
