"""Notify the local peer of a job's activities, without waiting for a response.

`meshwit run` does this in the background. It costs one folder scan without a peer, or else a thread for up to 0.2 s.
Errors are ignored. The request is built directly, because importing the client would take longer than everything
else.
"""

import contextlib
import json
import socket
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshwit.peer.control import runtime_file
from meshwit.peer.control.runtime_file import RuntimeFile

LIMIT_S: Final = 0.2
ACTIVITIES_MAX: Final = 64


class Notice:
    """A notice on its way to the running peer, if there is one.

    Args:
        activities: activities that a job uses.
        home: the configuration folder; None for MESHWIT_HOME or the user's own.
    """

    def __init__(self, activities: Sequence[str], home: Path | None = None) -> None:
        self._until = time.monotonic() + LIMIT_S
        self._thread: threading.Thread | None = None
        runtime = first_running(home, patient=False) if activities else None
        if runtime is not None:
            request = _request(runtime, list(activities)[:ACTIVITIES_MAX])
            self._thread = threading.Thread(target=_send, args=(runtime.port, request, self._until), daemon=True)
            self._thread.start()

    @property
    def is_sent(self) -> bool:
        """True if there was a peer to send it to."""
        return self._thread is not None

    def end(self) -> None:
        """Wait for the rest of the time limit, since the end of the process would end the thread."""
        if self._thread is not None:
            self._thread.join(max(0.0, self._until - time.monotonic()))


def first_running(home: Path | None = None, *, patient: bool = True) -> RuntimeFile | None:
    """The address of the first running peer in a home folder. Fast, since it is not contacted; `patient` waits for a
    starting peer."""
    try:
        return next((found for _, found in runtime_file.list_running(home, patient=patient)), None)
    except OSError, RuntimeError:  # RuntimeError: a user without a home
        return None


def _request(runtime: RuntimeFile, activities: list[str]) -> bytes:
    body = json.dumps({"activities": activities}).encode()
    lines = (
        "POST /v1/need HTTP/1.1",
        f"Host: 127.0.0.1:{runtime.port}",
        f"Authorization: Bearer {runtime.token}",
        "Content-Type: application/json",
        f"Content-Length: {len(body)}",
        "Connection: close",
        "",
        "",
    )
    return "\r\n".join(lines).encode("latin-1", "replace") + body


def _send(port: int, request: bytes, until: float) -> None:
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=LIMIT_S) as connection:
        connection.sendall(request)
        # If the connection closed earlier, the peer would drop the request unread.
        while (left := until - time.monotonic()) > 0:
            connection.settimeout(left)
            if not connection.recv(4096):
                return
