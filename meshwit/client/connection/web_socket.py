"""The WebSocket connection to the local peer's control API."""

import contextlib
from typing import TYPE_CHECKING, Final

from meshwit.lazy import lazy_module
from meshwit.peer.control.runtime_file import PROTOCOL_HEADER
from meshwit.version import PROTOCOL

if TYPE_CHECKING:
    import logging

    from websockets import exceptions
    from websockets.sync import client
else:
    logging = lazy_module("logging")
    client, exceptions = lazy_module("websockets.sync.client"), lazy_module("websockets.exceptions")

MESSAGE_BYTES_MAX: Final = 256 * 1024 * 1024
OPEN_TIMEOUT_S: Final = 5.0
PING_S: Final = 20.0
SILENCE_S: Final = 60.0
"""A peer that leaves a ping unanswered or a message unread for this long is considered hung."""
CLOSE_TIMEOUT_S: Final = 1.0
TOO_LARGE: Final = 1009
_PING_UNANSWERED: Final = 1011


class NotOpenedError(Exception):
    """The handshake was rejected with this HTTP status and body."""

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"HTTP status {status}")
        self.status = status
        self.body = body


class ClosedError(Exception):
    """The connection has ended: with this code and reason of the peer, or without.

    Attributes:
        silent: the peer did not answer any more.
    """

    def __init__(self, code: int = 0, reason: str = "", *, silent: bool = False) -> None:
        super().__init__(f"{code} {reason}".strip())
        self.code = code
        self.reason = reason
        self.silent = silent


class WebSocket:
    """An open connection; `send` and `close` may be called from any thread.

    Raises:
        NotOpenedError: the program on that port refuses.
        OSError: nothing listens there, or it does not answer in time (TimeoutError).
    """

    def __init__(self, port: int, path: str, token: str) -> None:
        try:
            self._connection = client.connect(
                f"ws://127.0.0.1:{port}{path}",
                additional_headers={"Authorization": f"Bearer {token}", PROTOCOL_HEADER: str(PROTOCOL)},
                proxy=None,  # a proxy from the environment would get the token
                compression=None,
                legacy=True,  # connect now, without a `with` block
                open_timeout=OPEN_TIMEOUT_S,
                ping_interval=PING_S,
                ping_timeout=SILENCE_S,
                close_timeout=CLOSE_TIMEOUT_S,
                max_size=MESSAGE_BYTES_MAX,
                max_queue=None,  # with a full queue, pings would go unanswered and a slow consumer seem hung
                # The caller's program may log at debug level, which would show the token and all messages.
                logger=logging.Logger(__name__, logging.CRITICAL),
            )
        except exceptions.InvalidStatus as refusal:
            raise NotOpenedError(refusal.response.status_code, bytes(refusal.response.body)) from None
        except exceptions.WebSocketException as reason:
            raise ConnectionResetError(str(reason)) from None
        # Without this, `send` waits forever for a peer that has stopped reading, and holds up the pings too.
        with contextlib.suppress(OSError):  # the peer has closed the connection already, which `recv` reports
            self._connection.socket.settimeout(SILENCE_S)

    def send(self, message: bytes) -> None:
        """Send a message. Raises ClosedError."""
        try:
            self._connection.send(message)
        except exceptions.ConnectionClosed as closed:
            raise _describe_end(closed) from None

    def recv(self, timeout_s: float | None = None) -> bytes | str:
        """The next message. Raises TimeoutError, and ClosedError after the last one."""
        try:
            return self._connection.recv(timeout_s)
        except exceptions.ConnectionClosed as closed:
            raise _describe_end(closed) from None

    def close(self) -> None:
        """Say goodbye, and close the connection within a second."""
        self._connection.close()


def _describe_end(closed: exceptions.ConnectionClosed) -> ClosedError:
    code = closed.sent.code if closed.sent and not closed.rcvd_then_sent else 0
    if code == TOO_LARGE:
        return ClosedError(TOO_LARGE, "a message of the peer is too long")
    is_send_stuck = isinstance(closed.__cause__, TimeoutError) and not (closed.sent or closed.rcvd)
    if code == _PING_UNANSWERED or is_send_stuck:
        return ClosedError(silent=True)
    return ClosedError(closed.rcvd.code, closed.rcvd.reason) if closed.rcvd else ClosedError()
