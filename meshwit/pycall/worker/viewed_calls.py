"""Surrounds the calls of a worker process that runs in a file view; see `workspace.file_view.call_server`.

A call that has touched no file costs one look at a shared byte. After any other, the caller's device validates what it
has read, and applies what it has written. That happens before its result is sent, but the next call may be running.
"""

import contextlib
import mmap
import os
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.attempts.causes import Discard, DiscardError, DiscardReason
from meshwit.attempts.running_task import RunningTask
from meshwit.lazy import lazy_module
from meshwit.outcome import PickledError
from meshwit.pycall.pickling.call_loading import CallWithdrawn
from meshwit.pycall.pickling.mapped_arrays import PROGRAM_FILE
from meshwit.pycall.worker.file_guard import SHARED_STATE, SHARES, ForeignFiles
from meshwit.workspace.file_view.batches.slot_batch import SlotBatch
from meshwit.workspace.file_view.batches.task_words import find_call_words, list_words
from meshwit.workspace.file_view.call_protocol import CHANNEL_VARIABLE, HOLDS_SOCKET, NEEDS_COMMIT, CallEnd

_launcher = lazy_module("meshwit.system.mounting.launcher")

_LOCKS: Final = frozenset({"fcntl.flock", "fcntl.lockf"})
_LISTINGS: Final = frozenset({"os.listdir", "os.scandir"})
_WATCHED: Final = _LOCKS | _LISTINGS | {"os.mkdir", "pickle.find_class", PROGRAM_FILE}


class ViewedCalls:
    """Connects the calls of this process to the server of its view.

    Attributes:
        current: set in a process that runs in a view.
        scratch: a folder of this device.
        sees_connections: the view checks each call before its first connection.
        stamps: the encoded `CallStamps` of the latest call of a named map that has used files.
    """

    current: ViewedCalls | None = None

    def __init__(self, channel: int, flag: int, scratch: Path) -> None:
        self.scratch = scratch
        self.stamps, self.sees_connections = b"", False
        self._channel, self._flag = socket.socket(fileno=channel), mmap.mmap(flag, 1)
        self._channel.set_inheritable(False)
        os.close(flag)
        self._step: object = None
        self._refusal: Discard | None = None
        self._began = time.monotonic()
        self._was_withdrawn = False
        self._locked: set[bytes] = set()
        self._shared_folders: dict[str, int] = {}
        self._searched: set[str] = set()
        self._asking = threading.Lock()
        self._batch: SlotBatch | None = None
        """The batch whose words the server has."""
        self._has_used_files = False
        self._queued: deque[int] = deque()
        sys.addaudithook(self._audit)

    @classmethod
    def connect(cls, scratch: Path) -> None:
        """Set `current`, if this process was started in a view."""
        if descriptors := os.environ.pop(CHANNEL_VARIABLE, ""):
            channel, flag = map(int, descriptors.split(","))
            cls.current = cls(channel, flag, scratch)

    def begin(self, folder: bytes, step: object) -> None:
        """Prepare for the calls of a step."""
        if step != self._step:
            self._step = step
            self.sees_connections = self._request("begin", folder, step)[1]

    def checked(self, function: Callable[[Any], Any], folder: bytes, step: object) -> Callable[[Any], Any]:
        """Wrap a function, so that it fails unless its use of files counts."""
        flag = self._flag

        def call(item: Any) -> Any:
            if step != self._step:
                self.begin(folder, step)
            if self._batch is not None and self._batch is not SlotBatch.current:
                self._announce(SlotBatch.current if self._has_used_files else None)
            if not self._was_withdrawn:
                self._began = time.monotonic()
            ForeignFiles.call_failed = self._was_withdrawn = False
            if flag[0] & HOLDS_SOCKET and not self._request("connect")[1]:
                self._finish(has_raised=False, is_abandoned=True)  # this raises the cause
            try:
                value = function(item)
            except CallWithdrawn:  # its imports stay, so their use of files counts for the next call
                self._was_withdrawn = True
                raise
            except BaseException as error:
                is_outcome = isinstance(error, PickledError)
                self._finish(has_raised=is_outcome, is_abandoned=not is_outcome)
                raise
            if flag[0] or self._refusal:
                self._finish(has_raised=False, is_abandoned=ForeignFiles.call_failed, value=value)
            return value

        return call

    def has_connected(self) -> bool:
        """Whether the running call has connected, as far as can be told without asking the server."""
        return bool(self._flag[0] & HOLDS_SOCKET)

    def _announce(self, batch: SlotBatch | None) -> None:
        """End the server's batch, and begin the next. Calls that use no files do not pay for this."""
        self._batch, self._has_used_files = batch, False
        self._request("batch", list_words(batch, find_call_words) if batch else {})

    def report(self, line: bytes) -> None:
        """Add to the file `CallerContext.report`, which is outside the view."""
        self._request("report", line)

    def list_read(self) -> list[bytes]:
        """Return the files that this process has read since the end of its last call."""
        return list(self._request("list-read")[1])

    @contextlib.contextmanager
    def write_through(self) -> Iterator[None]:
        """Within the block, files reach the caller when they are closed, and the caller's changes show at once."""
        self._finish(has_raised=False, is_abandoned=False)
        self._request("write-through", True)
        try:
            yield
        finally:
            self._request("write-through", False)

    def _finish(self, *, has_raised: bool, is_abandoned: bool, value: Any = None) -> None:
        if self._refusal:
            RunningTask.has_connected |= self.has_connected()
            raise DiscardError(self._refusal)
        if not self._flag[0] & NEEDS_COMMIT:
            return
        batch = SlotBatch.current
        if batch is not self._batch:
            self._announce(batch)
        self._has_used_files = True
        shared = {os.fsencode(os.path.realpath(folder)): lookups for folder, lookups in self._shared_folders.items()}
        searched = set(map(os.path.realpath, self._searched))
        imports = [folder for folder in map(_resolve, sys.path) if folder not in searched]
        end = CallEnd(
            has_raised,
            is_abandoned,
            sorted(self._locked),
            shared,
            imports,
            self._began,
            list(map(os.fsencode, searched)),
            batch.position if batch else -1,
            b"" if value is None else RunningTask.encode_result(value),
            RunningTask.has_connected,
        )
        self._locked, self._shared_folders, self._searched = set(), {}, set()
        RunningTask.has_connected |= self.has_connected()  # in case the view is lost
        _, fault, self.stamps, is_queued, RunningTask.has_connected = self._request("finish", tuple(end))
        if fault:
            raise _decode_fault(fault) from None
        if is_queued and batch:
            self._queued.append(batch.position)
            batch.held, batch.commit = batch.position, self._commit

    def _commit(self) -> dict[int, BaseException]:
        """See `SlotBatch.commit`."""
        queued = [self._queued.popleft() for _ in range(len(self._queued))]  # the running call may add its own
        try:
            faults = self._request("commit")[1] if queued else {}
        except DiscardError as error:
            return dict.fromkeys(queued, error)
        return {position: _decode_fault(fault) for position, fault in faults.items()}

    def _request(self, *message: object) -> Any:
        try:
            with self._asking:
                _launcher.send_message(self._channel, message)
                return _launcher.receive_message(self._channel)[0]
        except OSError:
            raise DiscardError(Discard(DiscardReason.SERVING, "lost its view")) from None

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event not in _WATCHED:
            return
        if event in _LOCKS:
            with contextlib.suppress(OSError):
                self._locked.add(os.readlink(b"/proc/self/fd/%d" % arguments[0]).removesuffix(b" (deleted)"))
        elif event in _LISTINGS:
            is_import = "importlib" in str(sys._getframe(1).f_globals.get("__name__"))
            if not (is_import or isinstance(arguments[0], int)):
                self._searched.add(os.path.abspath(os.fsdecode(arguments[0] or ".")))
        elif event == "os.mkdir":
            if (depth := _count_tolerant_frames()) and not isinstance(arguments[0], int):
                self._shared_folders.setdefault(os.path.abspath(os.fsdecode(arguments[0])), depth)
        elif event == PROGRAM_FILE or (arguments in SHARED_STATE and _is_sent_by_caller()):
            mapped = Discard(DiscardReason.SPECIAL, f"shares {arguments[0]} with its caller")
            self._refusal = mapped if event == PROGRAM_FILE else SHARES
            raise DiscardError(self._refusal)


def _decode_fault(encoded: bytes) -> DiscardError:
    return DiscardError(msgspec.msgpack.decode(encoded, type=Discard))


@lru_cache(256)
def _resolve(folder: object) -> str:
    return os.path.realpath(folder) if isinstance(folder, str) else ""


def _count_tolerant_frames() -> int:
    """The depth of recursion at which `os.makedirs` or `Path.mkdir` makes a folder that may exist; otherwise 0."""
    frame, depth = sys._getframe(2), 1
    if frame.f_code.co_name not in ("makedirs", "mkdir"):
        return 0
    while frame.f_back is not None and frame.f_back.f_code is frame.f_code:
        frame, depth = frame.f_back, depth + 1
    return depth if depth > 1 or frame.f_locals.get("exist_ok") is True else 0


def _is_sent_by_caller() -> bool:
    """A task may pass its own shared state to its children."""
    return str(sys._getframe(2).f_globals.get("__name__")).startswith(("meshwit.plugins.", "meshwit.pycall.pickling."))
