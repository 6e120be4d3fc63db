"""TCP streams before TLS starts on them: tickets for a relay, splicing and hole punching. Adapter.

A connection to a relay begins with `TICKET_MARK` and a single-use ticket, which the relay issued over a link. When both
ends have arrived, the relay answers with the mark and then copies bytes. TLS runs between the ends.
"""

import asyncio
import contextlib
import random
import socket
from collections.abc import Callable
from typing import Final

from meshwit.peer.transport.addresses import Address
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.sockets import (
    bind_sockets,
    limit_segments,
    prepare_for_links,
    socket_address,
    tolerate_delays,
)

TICKET_MARK: Final = b"\xf7"
"""No TLS record starts with this byte."""
TICKET_BYTES: Final = 16
_COPY_BYTES: Final = 32 * 1024
"""Bytes that a relay holds per direction. Higher: a rate limit is shared less evenly; lower: more CPU per byte."""
_ATTEMPT_S: Final = 20.0
"""Lifetime of one connection attempt. The system repeats its SYN, which keeps the router's mapping open."""
_RETRY_S: Final = (0.002, 0.2)
"""First and longest pause after a reset. Between routers that send resets, two SYNs must cross in flight."""


async def read_ticket(sock: socket.socket) -> bytes:
    """Read the ticket that follows the mark. Raises OSError."""
    ticket = b""
    while len(ticket) < TICKET_BYTES:
        more = await asyncio.get_running_loop().sock_recv(sock, TICKET_BYTES - len(ticket))
        if not more:
            raise ConnectionResetError("the connection was closed")
        ticket += more
    return ticket


class SocketStreams:
    """The `RawStreams` of real sockets."""

    def discard(self, stream: socket.socket) -> None:
        stream.close()

    async def present(self, stream: socket.socket, ticket: bytes) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(OSError):
            await loop.sock_sendall(stream, TICKET_MARK + ticket)
            if await loop.sock_recv(stream, 1) == TICKET_MARK:
                return
        raise LinkError("unreachable", "the relay closed the connection")

    async def splice(self, one: socket.socket, other: socket.socket, pause_s: Callable[[int], float]) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(_copy(one, other, pause_s))
                group.create_task(_copy(other, one, pause_s))
        except* OSError:
            pass  # one end broke; the other notices when its stream closes

    def free_port(self, host: str) -> int:
        try:
            with _bind(host, 0) as sock:
                return int(sock.getsockname()[1])
        except OSError as error:
            raise LinkError("unreachable", f"no port is free: {error}") from None

    async def punch(self, port: int, address: Address) -> socket.socket:
        pause_s, longest_s = _RETRY_S
        while True:
            with contextlib.suppress(OSError, UnicodeError), contextlib.ExitStack() as stack:
                sock = stack.enter_context(_bind(address[0], port))
                prepare_for_links(sock)
                limit_segments(sock, sock.getsockname()[0])
                async with asyncio.timeout(_ATTEMPT_S):
                    await asyncio.get_running_loop().sock_connect(sock, await _resolve(address))
                stack.pop_all()
                return sock
            await asyncio.sleep(pause_s * random.uniform(0.5, 1.5))
            pause_s = min(longest_s, pause_s * 1.1)


def _bind(remote_host: str, port: int) -> socket.socket:
    return bind_sockets(["::" if ":" in remote_host else "0.0.0.0"], port, socket.SOCK_STREAM)[0]


async def _resolve(address: Address) -> tuple[object, ...]:
    if ":" in address[0] or address[0].replace(".", "").isdigit():
        return socket_address(address)[1]
    return (await asyncio.get_running_loop().getaddrinfo(*address, family=socket.AF_INET))[0][4]


async def _copy(source: socket.socket, target: socket.socket, pause_s: Callable[[int], float]) -> None:
    loop = asyncio.get_running_loop()
    tolerate_delays(target)
    await loop.sock_sendall(target, TICKET_MARK)
    while data := await loop.sock_recv(source, _COPY_BYTES):
        await loop.sock_sendall(target, data)
        await asyncio.sleep(pause_s(len(data)))
    target.shutdown(socket.SHUT_WR)
