"""A minimal RFC 6455 WebSocket client for the local peer's control API.

Client libraries take longer to import than everything else a command needs to submit a job. A thread reads
continuously, so a slow consumer does not appear hung.
"""

import base64
import contextlib
import hashlib
import os
import queue
import socket
import struct
import threading
import time
from typing import Final

from meshwit.peer.control.runtime_file import PROTOCOL_HEADER
from meshwit.version import PROTOCOL

MESSAGE_BYTES_MAX: Final = 256 * 1024 * 1024
OPEN_TIMEOUT_S: Final = 5.0
PING_S: Final = 20.0
SILENCE_S: Final = 80.0
"""A peer silent for this long despite pings is considered hung."""
CLOSE_TIMEOUT_S: Final = 1.0
TOO_LARGE: Final = 1009
_HEAD_BYTES_MAX: Final = 65536
_READ_BYTES: Final = 262144
_MAGIC: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_TEXT, _BINARY, _CLOSE, _PING, _PONG = 1, 2, 8, 9, 10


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
        self._socket = socket.create_connection(("127.0.0.1", port), OPEN_TIMEOUT_S)
        self._socket.setsockopt(
            socket.IPPROTO_TCP, socket.TCP_NODELAY, 1
        )  # else small messages wait 40 ms for an answer
        self._read = bytearray()
        try:
            self._open(port, path, token)
        except EOFError:
            self._socket.close()
            raise ConnectionResetError("the connection was closed at once") from None
        except BaseException:
            self._socket.close()
            raise
        self._out = self._socket.dup()  # with a time limit of its own
        self._out.settimeout(SILENCE_S)
        self._socket.settimeout(PING_S)
        self._writing = threading.Lock()
        self._messages: queue.SimpleQueue[bytes | str | None] = queue.SimpleQueue()
        self._closed: ClosedError | None = None
        self._leaving = False
        self._reader = threading.Thread(target=self._receive, name="meshwit control", daemon=True)
        self._reader.start()

    def send(self, message: bytes) -> None:
        """Send a message. Raises ClosedError."""
        if self._closed is not None:
            raise self._closed
        try:
            self._send(_BINARY, message)
        except OSError as reason:
            self._reader.join(CLOSE_TIMEOUT_S)  # it may still read why the peer has closed the connection
            raise self._closed or ClosedError(silent=isinstance(reason, TimeoutError)) from None

    def recv(self, timeout_s: float | None = None) -> bytes | str:
        """The next message. Raises TimeoutError, and ClosedError after the last one."""
        try:
            message = self._messages.get(timeout=timeout_s)
        except queue.Empty:
            raise TimeoutError from None
        if message is None:
            self._messages.put(None)  # for the next call
            assert self._closed is not None
            raise self._closed
        return message

    def close(self) -> None:
        """Say goodbye, and close the connection within a second."""
        if self._closed is None:
            self._leaving = True
            with contextlib.suppress(OSError):
                self._out.settimeout(CLOSE_TIMEOUT_S)
                self._send(_CLOSE, struct.pack("!H", 1000))
            self._reader.join(CLOSE_TIMEOUT_S)
        self._abort()
        self._reader.join()

    def _abort(self) -> None:
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    # --- opening -------------------------------------------------------------------------------------------------

    def _open(self, port: int, path: str, token: str) -> None:
        key = base64.b64encode(os.urandom(16))
        head = (
            f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nAuthorization: Bearer {token}\r\n"
            f"{PROTOCOL_HEADER}: {PROTOCOL}\r\n"
            f"Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: "
        )
        self._socket.sendall(head.encode() + key + b"\r\n\r\n")
        until = time.monotonic() + OPEN_TIMEOUT_S
        while (end := self._read.find(b"\r\n\r\n")) < 0:
            self._read_more()
            if time.monotonic() > until or len(self._read) > _HEAD_BYTES_MAX:
                raise TimeoutError
        first, *lines = self._read_or_ping(end + 4).decode("latin-1").split("\r\n")
        headers = {name.strip().lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
        accepted = base64.b64encode(hashlib.sha1(key + _MAGIC, usedforsecurity=False).digest()).decode()
        words = first.split()
        status = int(words[1]) if len(words) > 1 and words[1].isdecimal() else 0
        if status != 101 or headers.get("sec-websocket-accept") != accepted:
            length = headers.get("content-length", "0")
            size = min(int(length) if length.isdecimal() else 0, _HEAD_BYTES_MAX)
            while len(self._read) < size:
                self._read_more()
            raise NotOpenedError(status, bytes(self._read[:size]))

    # --- reading, on a thread of its own -------------------------------------------------------------------------

    def _read_more(self) -> None:
        data = self._socket.recv(_READ_BYTES)
        if not data:
            raise EOFError
        self._read += data

    def _read_or_ping(self, count: int) -> bytearray:
        """Read the next bytes, pinging the peer while idle. Raises TimeoutError if it does not respond."""
        heard = time.monotonic()
        while len(self._read) < count:
            try:
                self._read_more()
                heard = time.monotonic()
            except TimeoutError:
                if time.monotonic() - heard > SILENCE_S:
                    raise
                self._send(_PING, b"")
        taken = self._read[:count]
        del self._read[:count]
        return taken

    def _receive(self) -> None:
        try:
            self._closed = self._follow()
        except (OSError, EOFError) as reason:
            self._closed = ClosedError(silent=isinstance(reason, TimeoutError))
        self._messages.put(None)
        self._abort()  # ends a `send` too
        with self._writing:
            self._out.close()
        self._socket.close()

    def _follow(self) -> ClosedError:
        """Read frames until the peer closes the connection."""
        message = bytearray()
        is_text = False
        while True:
            first, second = self._read_or_ping(2)
            size = second & 127
            if size > 125:
                size = int.from_bytes(self._read_or_ping(2 if size == 126 else 8))
            if len(message) + size > MESSAGE_BYTES_MAX:
                return ClosedError(TOO_LARGE, "a message of the peer is too long")
            data = self._read_or_ping(size)
            match first & 15:
                case code if code == _CLOSE:
                    if not self._leaving:
                        self._send(_CLOSE, data[:2])
                    return ClosedError(int.from_bytes(data[:2]), data[2:].decode(errors="replace"))
                case code if code == _PING:
                    self._send(_PONG, data)
                case code if code != _PONG:
                    is_text = is_text or code == _TEXT
                    message = message + data if message else data
                    if first & 128:
                        self._messages.put(message.decode(errors="replace") if is_text else bytes(message))
                        message, is_text = bytearray(), False

    def _send(self, code: int, data: bytes | bytearray) -> None:
        """Send one frame. Its mask is zero: masks protect proxies, and there are none within a device."""
        size = len(data)
        head = struct.pack("!BB", 128 | code, 128 | size) if size < 126 else b""
        if not head:
            head = struct.pack("!BBH" if size < 65536 else "!BBQ", 128 | code, 254 if size < 65536 else 255, size)
        head += bytes(4)
        with self._writing:
            for part in [head + data] if size < _READ_BYTES else [head, data]:  # each part wakes the peer
                self._out.sendall(part)
