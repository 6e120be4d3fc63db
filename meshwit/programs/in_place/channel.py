"""The messages between a worker process and its job's supervisor. Both are on the caller's device."""

import enum
import socket
from typing import Final

import msgspec

LOOPBACK: Final = "127.0.0.1"
GREETING: Final = b"meshwit turns\n"
"""A supervisor's answer to its secret. Once it has ended, another program may have its port."""
GREETING_S: Final = 30.0
"""How long each side waits for the other's first words."""
_MESSAGE_BYTES_MAX: Final = 64 * 1024 * 1024


class Company(enum.Enum):
    """Which other runs may work in the folder beside a run."""

    CHECKED = enum.auto()
    """Those that write other files, for as long as the folder's notifications confirm that."""
    ANY = enum.auto()
    """It names paths that no copy can hold, so watching the folder would prove little."""
    NONE = enum.auto()
    """Its attempts in copies were discarded."""


class Decision(msgspec.Struct, frozen=True, tag=True):
    """Why the job's local runs work in place; empty if they use copies, and None if that is still open.

    The supervisor answers with the first decision that it was sent, so all workers follow the same one.
    """

    why: bytes | None = None


class Begin(msgspec.Struct, frozen=True, tag=True):
    """Asks for a run's turn.

    Attributes:
        lock: the purpose of the folder's lock that keeps the runs of other jobs out.
        scratch: the worker's folder for its own files, which may be in the job's.
        command: this and the further fields are those of its `RunRequest`.
    """

    company: Company
    lock: str
    scratch: bytes
    command: bytes
    named: list[bytes]
    patterns: list[bytes]
    rewritten: list[bytes]
    append_only: list[bytes]


class End(msgspec.Struct, frozen=True):
    """The program has ended. It is not finished after a timeout or a signal."""

    has_succeeded: bool
    is_finished: bool


class TurnAnswer(msgspec.Struct, frozen=True):
    """Follows `Begin` and `End`. With an `error`, the run has failed."""

    error: bytes = b""


def send(connection: socket.socket, message: object) -> None:
    """Send a message. Raises OSError."""
    data = msgspec.msgpack.encode(message)
    connection.sendall(len(data).to_bytes(4, "little") + data)


def receive[T](connection: socket.socket, kind: type[T]) -> T:
    """Wait for a message. Raises OSError."""
    if (size := int.from_bytes(read_exactly(connection, 4), "little")) > _MESSAGE_BYTES_MAX:
        raise ConnectionError("the message is too long")
    try:
        return msgspec.msgpack.decode(read_exactly(connection, size), type=kind)
    except msgspec.MsgspecError as reason:
        raise ConnectionError(f"invalid message: {reason}") from None


def read_exactly(connection: socket.socket, size: int) -> bytes:
    """Wait for so many bytes. Raises OSError."""
    data = bytearray()
    while len(data) < size:
        if not (chunk := connection.recv(size - len(data))):
            raise ConnectionError("the job has ended")
        data += chunk
    return bytes(data)
