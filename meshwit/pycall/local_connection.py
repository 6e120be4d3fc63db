"""A low-latency connection between a caller and a worker process on the same device.

Both sides first prove they know the key: without Unix sockets, any local user can connect.
"""

import hmac
import os
import shutil
import socket
import struct
import tempfile
from contextlib import suppress
from types import TracebackType
from typing import Final

from meshwit.system import SYSTEM

type Address = str | tuple[str, int]
"""A Unix socket path, or a local port."""
_LENGTH: Final = struct.Struct("<I")
_ROOM: Final = 1 << 16
_PROOF_S: Final = 1.0
_PATH_FAMILY: Final = SYSTEM.local_socket_family()


class LocalConnection:
    """One end of a connection; a context manager."""

    def __init__(self, connection: socket.socket) -> None:
        self._socket = connection
        self._rest = b""

    def __enter__(self) -> LocalConnection:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()

    def hang_up(self) -> None:
        """Close both ends, even while another thread is receiving."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def send(self, message: bytes) -> None:
        """Send a message. Raises OSError."""
        self._socket.sendall(_LENGTH.pack(len(message)) + message)

    def receive(self, timeout_s: float) -> bytes | None:
        """The next message; None if none begins within that time. Raises OSError once the other end is closed."""
        self._socket.settimeout(timeout_s)
        try:
            data = self._rest or self._read_more()
        except TimeoutError:
            return None
        self._socket.settimeout(None)
        while len(data) < _LENGTH.size:
            data += self._read_more()
        ends = _LENGTH.size + _LENGTH.unpack_from(data)[0]
        if len(data) < ends:
            parts, size = [data], len(data)
            while size < ends:
                parts.append(self._read_more())
                size += len(parts[-1])
            data = b"".join(parts)
        self._rest = data[ends:]
        return data[_LENGTH.size : ends]

    def _read_more(self) -> bytes:
        data = self._socket.recv(_ROOM)
        if not data:
            raise ConnectionResetError("the connection was closed")
        return data


class Listener:
    """Listens for one connection; a context manager. Raises OSError."""

    def __init__(self) -> None:
        self.key: Final = os.urandom(32)
        self._folder = tempfile.mkdtemp(prefix="meshwit-")
        try:
            self._socket = socket.socket(_PATH_FAMILY or socket.AF_INET)
            self._socket.bind(os.path.join(self._folder, "line") if _PATH_FAMILY else ("127.0.0.1", 0))
            self._socket.listen()
        except OSError:
            shutil.rmtree(self._folder, ignore_errors=True)
            raise
        self.address: Final[Address] = self._socket.getsockname()

    def __enter__(self) -> Listener:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def accept(self, timeout_s: float) -> LocalConnection | None:
        """Accept a connection; None if no client with the key connects in time."""
        self._socket.settimeout(timeout_s)
        try:
            connection, _ = self._socket.accept()
        except TimeoutError:
            return None
        line = LocalConnection(connection)
        with suppress(OSError):
            line.send(_proof(self.key, b"program"))
            if _verify_proof(line, self.key, b"worker"):
                return line
        connection.close()
        return None


def connect(address: Address, key: bytes) -> LocalConnection:
    """Connect to a listener. Raises OSError."""
    connection = socket.socket(_PATH_FAMILY if _PATH_FAMILY and isinstance(address, str) else socket.AF_INET)
    line = LocalConnection(connection)
    try:
        connection.connect(address)
        if not _verify_proof(line, key, b"program"):
            raise PermissionError("another program listens there")
        line.send(_proof(key, b"worker"))
    except OSError:
        connection.close()
        raise
    return line


def _proof(key: bytes, who: bytes) -> bytes:
    return hmac.digest(key, who, "sha256")


def _verify_proof(line: LocalConnection, key: bytes, who: bytes) -> bool:
    return hmac.compare_digest(line.receive(_PROOF_S) or b"", _proof(key, who))
