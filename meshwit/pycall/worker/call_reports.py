"""Informs the submitter's peer about the calls of a map whose folder was sent ahead."""

import contextlib
import os
import socket
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final

import msgspec

from meshwit.lazy import lazy_module
from meshwit.pycall.worker.audit_events import PROGRAM_EVENTS
from meshwit.pycall.worker.viewed_calls import ViewedCalls
from meshwit.workspace.file_view.call_protocol import TRACED_CALLS, CallReport
from meshwit.workspace.path_kinds import is_by_product
from meshwit.workspace.path_stamps import CallInput, InputKind
from meshwit.workspace.paths import display_path

_change_log = lazy_module("meshwit.workspace.ahead.change_log")

HEARTBEAT_S: Final = 1.0
"""It must stay well below `change_log.STOPPING_NS`."""


class CallReports:
    """Reports the first calls of this process.

    Without a view, calls write in place. Those times are marked, so that a delivery replaces the half-written file of
    an interrupted call instead of taking it for the user's.

    Args:
        file: see `CallerContext.report`.
        is_calling: returns whether a call is running.
    """

    def __init__(self, file: bytes, is_calling: Callable[[], bool]) -> None:
        self._file, self._view = Path(os.fsdecode(file)), ViewedCalls.current
        self._report, self._count = CallReport(is_viewed=self._view is not None), 0
        self._opaque, self._sees_connections = "", False
        if self._view is None:
            with contextlib.suppress(OSError):
                arguments = _change_log.begin_busy_period(self._file.parent), is_calling
                threading.Thread(target=_send_heartbeats, args=arguments, name="meshwit-busy", daemon=True).start()

    def note_event(self, event: str, arguments: tuple[Any, ...], resolve: Callable[[object], str]) -> None:
        """Note an audit event. `resolve` returns the absolute form of a path that can be the caller's."""
        if self._count >= TRACED_CALLS:
            return
        if event == "socket.connect":
            self._report.uses_service |= not isinstance(arguments[1], tuple) or _is_this_device(arguments[1][0])
        elif event in PROGRAM_EVENTS:
            self._report.needs_view = "starts a program"
            self.note_opaque("another program")
        elif event == "sqlite3.connect" and arguments[0] not in ("", ":memory:"):
            self._report.needs_view = "opens a database"
        elif event == "open" and (path := resolve(arguments[0])):
            is_inside = path.startswith(os.path.join(os.getcwd(), ""))
            if os.path.isabs(arguments[0]) if is_inside else not is_by_product(os.fsencode(path)):
                self._report.needs_view = f"uses the path {display_path(os.fsencode(arguments[0]))}"

    def note_opaque(self, description: str) -> None:
        """Note code that raises no audit events."""
        self._opaque = description

    def note_servers(self, hosts: list[str] | None) -> None:
        """Note the `CallStamps.servers` of a call."""
        self._sees_connections = hosts is not None
        if hosts and self._count < TRACED_CALLS:
            self._report.uses_service |= any(map(_is_this_device, hosts))

    def end_call(self, inputs: Iterable[CallInput]) -> None:
        """Report a call that has had these inputs."""
        self._count += 1
        if self._count > TRACED_CALLS:
            return
        kinds = InputKind.CONTENT, InputKind.STATUS
        self._report.read = sorted({seen.name for seen in inputs if seen.stamp and seen.kind in kinds})
        self._report.unobserved = "" if self._sees_connections else self._opaque
        line = msgspec.json.encode(self._report) + b"\n"
        if self._view is not None:
            self._view.report(line)
            return
        with contextlib.suppress(OSError), self._file.open("ab", 0) as file:
            file.write(line)


def _is_this_device(host: Any) -> bool:
    """Whether a name or an address is one of this device's. Only those can be bound."""
    for family in (socket.AF_INET, socket.AF_INET6):
        with contextlib.suppress(OSError, TypeError), socket.socket(family) as probe:
            probe.bind((host, 0))
            return True
    return False


def _send_heartbeats(alive: Path, is_calling: Callable[[], bool]) -> None:
    with contextlib.suppress(OSError):  # the job is gone
        while True:
            time.sleep(HEARTBEAT_S)
            if is_calling():
                os.utime(alive)
