"""Notify the local peer of a job's activities, without waiting for a response.

`meshwit run` does this in the background. It costs one folder scan without a peer, or else a thread for up to 0.2 s.
Errors are ignored.
"""

import contextlib
import json
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshwit.lazy import lazy_module
from meshwit.peer.control import runtime_file
from meshwit.peer.control.runtime_file import RuntimeFile
from meshwit.version import PROTOCOL

_http_client = lazy_module("http.client")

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
            arguments = (runtime, list(activities)[:ACTIVITIES_MAX])
            self._thread = threading.Thread(target=_send, args=arguments, daemon=True)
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


def _send(runtime: RuntimeFile, activities: list[str]) -> None:
    headers = {
        "Authorization": f"Bearer {runtime.token}",
        "Content-Type": "application/json",
        runtime_file.PROTOCOL_HEADER: str(PROTOCOL),
    }
    with (
        contextlib.suppress(OSError, ValueError, _http_client.HTTPException),
        contextlib.closing(_http_client.HTTPConnection("127.0.0.1", runtime.port, timeout=LIMIT_S)) as connection,
    ):
        connection.request("POST", "/v1/need", json.dumps({"activities": activities}).encode(), headers)
        connection.getresponse().close()  # if the connection closed earlier, the peer would drop the request unread
