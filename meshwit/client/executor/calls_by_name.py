"""Call functions by name with plain values, so that other users' devices can help.

This must be transparent to the caller. It owns its arrays, and a call that raises or returns a non-plain value is
rerun pickled on the owner's devices. Settings are pickled too, so calls they may affect stay on those devices unless
the caller chose the devices.
"""

import threading
from collections.abc import Callable
from concurrent.futures import CancelledError, Future
from functools import partial
from typing import Any

from meshwit.client.connection.control_client import ControlClient
from meshwit.client.streams import Entry, Stream
from meshwit.client.task_errors import StreamEndedError, task_error
from meshwit.outcome import TaskFault
from meshwit.peer.protocol.stream_needs import StreamNeeds
from meshwit.plugins.python import find_function
from meshwit.pycall.assignments.capture import ASSIGNMENTS
from meshwit.pycall.caller_state.process_settings import PROCESS_SETTINGS
from meshwit.pycall.function_calls import PackedFunction, pack_call
from meshwit.pycall.routing import import_name
from meshwit.requirements.allowed_functions import capabilities_for


class SharedFunctions:
    """The functions that other devices run by their names.

    Attributes:
        need_pickle: names of those that have returned a value that is not plain.
    """

    def __init__(self) -> None:
        self.need_pickle: set[str] = set()
        self._allowed: set[str] | None = None
        """Capabilities of other devices; None until they are needed."""

    def module_of(self, function: Callable[..., Any], peer: ControlClient, needs: StreamNeeds) -> str:
        """The module of such a function; empty for any other."""
        if self._allowed is None:
            others = [each.capabilities for each in peer.peers() if not each.me]
            self._allowed = {name for each in others for name, value in each.items() if value is True}
        try:
            name = import_name(function) if self._allowed else ""
        except TypeError:
            return ""
        module = "" if name in self.need_pickle else name.partition(":")[0]
        if not any(each in self._allowed for each in capabilities_for(module)):
            return ""
        has_settings = PROCESS_SETTINGS.change_results(module.partition(".")[0]) or ASSIGNMENTS.list_values()
        return module if needs.requires or not has_settings else ""


class RepeatedCalls:
    """Reruns by-name calls as pickled calls. They share a stream while any is running.

    Args:
        open: opens that stream; may raise anything.
    """

    def __init__(self, shared: SharedFunctions, open: Callable[[], Stream]) -> None:
        self._shared = shared
        self._open = open
        self._lock = threading.RLock()
        self._stream: Stream | None = None
        self._running = 0

    def rerun(self, entry: Entry, fault: TaskFault) -> None:
        """Resolve an entry's future with the rerun's outcome, or the original error if no device can rerun it."""
        name, arguments, named = entry.item
        if fault.kind == "unencodable":
            self._shared.need_pickle.add(name)
        if fault.has_connected:
            entry.future.set_exception(task_error(fault))
            return
        with self._lock:
            self._running += 1
            try:
                call = pack_call(PackedFunction(find_function(name, None)), tuple(arguments), named or {})
                future = self._submit(call)
            except Exception:  # pickling failed, or the peer is gone
                future = Future()
                future.set_exception(StreamEndedError())
        future.add_done_callback(partial(self._settle, entry, fault))

    def _submit(self, call: object) -> Future[Any]:
        while True:
            self._stream = self._stream or self._open()
            try:
                return self._stream.submit(call)
            except RuntimeError:  # the executor's shutdown has closed it
                self._stream = None

    def _settle(self, entry: Entry, fault: TaskFault, done: Future[Any]) -> None:
        with self._lock:
            self._running -= 1
            if not self._running and self._stream is not None:
                self._stream.close()
                self._stream = None
        error = CancelledError() if done.cancelled() else done.exception()
        if error is None:
            entry.future.set_result(done.result())
            return
        if isinstance(error, StreamEndedError):
            error = task_error(fault)
        if entry.place is not None:
            error.add_note(f"item {entry.place} of the map")
        entry.future.set_exception(error)
