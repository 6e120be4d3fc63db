"""Pass `multiprocessing` locks, queues, pipes and shared values to an executor's initializer.

They can be pickled only while spawning a child, and each pickle serves one child. The initializer therefore holds a
reference, and each worker process fetches its own pickle from the caller over a local socket protected by the
caller's `authkey`. Requires a system that can send file descriptors.
"""

import importlib
import logging
import pickle
import sys
import threading
import weakref
from collections.abc import Callable
from functools import cache
from multiprocessing import AuthenticationError, context, current_process, reduction
from types import SimpleNamespace
from typing import Any, Final

from meshwit.lazy import lazy_module

connection = lazy_module("multiprocessing.connection")
_CLASSES: Final = {
    "synchronize": ("Lock", "RLock", "Semaphore", "BoundedSemaphore", "Condition", "Event", "Barrier"),
    "queues": ("Queue", "JoinableQueue", "SimpleQueue"),
    "sharedctypes": ("Synchronized", "SynchronizedArray", "SynchronizedString"),
    "connection": ("Connection",),
}
_KEEPS_CALLS: Final = "such an object keeps all calls on this device"
_offered: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()
_log = logging.getLogger(__name__)


def inherited_reducers() -> dict[type, Callable[[Any], Any]]:
    """Return the reducers for pickling an initializer. The caller keeps the pickled objects alive."""
    if not hasattr(reduction, "sendfds"):
        return {}
    modules = ((sys.modules.get(f"multiprocessing.{module}"), names) for module, names in _CLASSES.items())
    kinds = [getattr(module, name) for module, names in modules for name in names if hasattr(module, name)]
    registered = vars(reduction.ForkingPickler)["_extra_reducers"]
    raw = [kind for kind, reduce in registered.items() if reduce.__module__ == "multiprocessing.sharedctypes"]
    return dict.fromkeys(kinds, _offer) | dict.fromkeys(raw, _offer_raw)


def explain_inheritance(reason: Exception) -> str:
    """Say what to do if this pickling error comes from a lock, a queue or a shared value; otherwise return ""."""
    if not (isinstance(reason, RuntimeError) and "through inheritance" in str(reason)):
        return ""
    by_manager = "create it with a `multiprocessing.Manager()`"
    by_spawn = 'create it with `multiprocessing.get_context("spawn")` and pass it in `initargs`'
    return f"{by_spawn if hasattr(reduction, 'sendfds') else by_manager}; {_KEEPS_CALLS}"


def fetch(address: str, key: int) -> Any:
    """Fetch an object offered by the caller. Raises OSError and pickle errors."""
    with connection.Client(address, authkey=current_process().authkey) as line:
        line.send(key)
        found = line.recv()
    if isinstance(found, Exception):
        raise found
    return found


def _offer(value: object) -> tuple[Any, ...]:
    _offered[id(value)] = value
    return fetch, (_address(current_process().pid), id(value))


def _offer_raw(value: object) -> Any:
    """A `RawValue` or `RawArray` has the same type as one that is not shared."""
    return _offer(value) if hasattr(value, "_wrapper") else value.__reduce__()


@cache
def _address(pid: int) -> str:
    """Start the server of this process; a forked process needs its own."""
    listener = connection.Listener(backlog=128, authkey=current_process().authkey)
    threading.Thread(target=_serve, args=(listener,), name="meshwit inherited objects", daemon=True).start()
    return str(listener.address)


def _check_context(value: object) -> None:
    """Raise ValueError for an object of the `fork` context. Its semaphores have no name by which to open them."""
    parts = [value]
    for part in parts:
        if getattr(getattr(part, "_semlock", None), "name", "") is None:
            name = "Value" if type(value).__name__ == "Synchronized" else type(value).__name__
            name = "Array" if name.startswith("Synchronized") else name
            raise ValueError(
                f"this `{name}` works only in forked processes. Create it with "
                f'`multiprocessing.get_context("spawn").{name}(...)`, or first call '
                f'`multiprocessing.set_start_method("spawn")`; {_KEEPS_CALLS}'
            )
        members = getattr(part, "__dict__", {}).values()
        parts += [each for each in members if type(each).__module__ == "multiprocessing.synchronize"]


def _serve(listener: Any) -> None:
    sharer = importlib.import_module("multiprocessing.resource_sharer")
    child: Any = SimpleNamespace(duplicate_for_child=int, DupFd=sharer.DupFd)
    context.set_spawning_popen(child)  # for this thread only
    while True:
        try:
            with listener.accept() as line:
                key = line.recv()
                try:
                    _check_context(_offered[key])
                    line.send(_offered[key])
                except Exception as reason:  # pickle can raise anything
                    line.send(pickle.PicklingError(f"an argument of the initializer cannot be shared: {reason}"))
        except (OSError, EOFError, AuthenticationError) as reason:
            _log.debug("a worker process did not get its object: %s", reason)
