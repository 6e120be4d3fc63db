"""Waits for the processes that outlive a command's shell, and decides whether killing them would cut work short."""

import contextlib
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.system import SYSTEM

if TYPE_CHECKING:
    import psutil
else:
    psutil = lazy_module("psutil")

_POLL_S: Final = 0.01
LINGER_S: Final = 3.0
"""Time for processes such as those of `> >(gzip > log.gz)`. It starts again while they work."""
BUSY_SHARE_MIN: Final = 0.05
"""A process is busy if it uses this share of a core. An idle server or a monitor uses less."""


def await_idle(any_exist: Callable[[], bool], list_all: Callable[[], list[psutil.Process]], deadline: float) -> bool:
    """Wait until processes have ended or are idle. False if they still work at the deadline."""
    used: dict[int, float] = {}
    due = time.monotonic() + LINGER_S
    while any_exist():
        if time.monotonic() > due:
            before, used, due = used, _measure(list_all()), time.monotonic() + LINGER_S
            if sum(seconds - before.get(pid, 0.0) for pid, seconds in used.items()) < BUSY_SHARE_MIN * LINGER_S:
                return True
            if time.monotonic() > deadline:
                return False
        time.sleep(_POLL_S)
    return True


def name_unfinished(processes: Sequence[psutil.Process]) -> str:
    """The name of one that may have work left. A server never ends by itself, nor do its children."""
    serving: set[int] = set()
    for process in processes:
        with contextlib.suppress(psutil.Error):
            if _is_server(process):
                serving.update(member.pid for member in (process, *SYSTEM.descendants(process.pid)))
    for process in reversed(select_living(processes)):
        with contextlib.suppress(psutil.Error):
            if process.pid not in serving:
                return str(process.name())
    return ""


def select_living(processes: Sequence[psutil.Process]) -> list[psutil.Process]:
    """Return the processes that have not ended."""
    used = _measure(processes)
    return [process for process in processes if process.pid in used]


def _is_server(process: psutil.Process) -> bool:
    try:
        sockets = process.net_connections("all")
    except psutil.AccessDenied:  # agents that hold keys hide their descriptors
        return True
    return any(socket.laddr and not socket.raddr for socket in sockets)


def _measure(processes: Sequence[psutil.Process]) -> dict[int, float]:
    """The processor time of each living one, including that of its ended children."""
    used = {}
    for process in processes:
        with contextlib.suppress(psutil.Error, OSError):
            if process.status() != psutil.STATUS_ZOMBIE:
                used[process.pid] = sum(process.cpu_times()[:4])
    return used
