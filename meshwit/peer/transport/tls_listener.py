"""Accepts TLS connections, within limits. Shell.

A connection counts from TCP on, before TLS: one above the limits is closed at once and costs next to nothing.
"""

import asyncio
import contextlib
import socket
import ssl
import time
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

from meshwit.peer.transport.addresses import from_socket
from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.host_limits import ConnectionGate, choose_eviction
from meshwit.peer.transport.raw_streams import TICKET_MARK, read_ticket
from meshwit.peer.transport.settings import LinkSettings
from meshwit.peer.transport.sockets import bind_sockets, prepare_for_links
from meshwit.peer.transport.tls_layer import start_tls

_BACKLOG: Final = 128
_REST_S: Final = 0.2
"""Pause after an error that the caller did not cause, such as a lack of file descriptors."""


class _Listening(socket.socket):
    """A socket that records accepted connections: `sock_accept` loses one if it is cancelled at the wrong moment."""

    taken: set[socket.socket]

    def accept(self) -> tuple[socket.socket, Any]:
        sock, name = super().accept()
        self.taken.add(sock)
        return sock, name


class TlsListener:
    """The listening sockets of a peer.

    Args:
        context: for the server side.
        settings: the limits.
        connection: makes the connection for a socket. Its argument must be called when the connection has proved itself
            or closed; a second call does no harm.
    """

    def __init__(
        self,
        context: ssl.SSLContext,
        settings: LinkSettings,
        connection: Callable[[Callable[[], None]], Connection],
    ) -> None:
        self.turned_away = 0
        """Connections closed because there were too many."""
        self.on_ticket: Callable[[bytes, Any], bool] = lambda _ticket, _stream: False
        self.entrances: dict[bytes, Callable[[Callable[[], None]], Connection]] = {}
        self._unproven: dict[socket.socket, str] = {}
        self._context = context
        self._settings = settings
        self._connection = connection
        self._gate = ConnectionGate(settings.unproven_max, settings.unproven_per_host_max, settings.accepts_per_host_s)
        self._sockets: list[_Listening] = []
        self._taken: set[socket.socket] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def unproven(self) -> int:
        """Connections that are not yet authenticated."""
        return self._gate.total

    def start(self, hosts: Sequence[str], port: int) -> int:
        """Listens; returns the port. Raises OSError."""
        for plain in bind_sockets(hosts, port, socket.SOCK_STREAM):
            sock = _Listening(fileno=plain.detach())
            sock.taken = self._taken
            sock.setblocking(False)
            self._sockets.append(sock)
        for sock in self._sockets:
            sock.listen(_BACKLOG)
            self._run(self._accept(sock))
        return int(self._sockets[0].getsockname()[1])

    async def close(self) -> None:
        """Stops listening, and drops connections that are still being set up."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for sock in [*self._sockets, *self._taken]:
            sock.close()
        self._sockets.clear()
        self._taken.clear()

    def _run(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _accept(self, listening: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                sock, name = await loop.sock_accept(listening)
            except ConnectionError:
                continue  # closed by the client already
            except OSError:
                await asyncio.sleep(_REST_S)
                continue
            host = from_socket(name)[0]
            self._make_room(host)
            if self._gate.enter(host, time.monotonic()):
                self._unproven[sock] = host
                prepare_for_links(sock)
                self._run(self._serve(sock))
            else:
                self.turned_away += 1
                self._taken.discard(sock)
                sock.close()
            await asyncio.sleep(0)  # `sock_accept` does not yield while connections are waiting

    def _make_room(self, host: str) -> None:
        if self._gate.total >= self._settings.unproven_max:
            index = choose_eviction(list(self._unproven.values()), host)
            if index is not None:
                evicted = list(self._unproven)[index]
                self.turned_away += 1
                self._leave(evicted)
                with contextlib.suppress(OSError):
                    evicted.shutdown(socket.SHUT_RDWR)  # its reader then closes it

    def _leave(self, sock: socket.socket) -> None:
        if (host := self._unproven.pop(sock, None)) is not None:
            self._gate.leave(host)

    async def _serve(self, sock: socket.socket) -> None:
        """Start TLS, or pass a connection with a ticket to the relay."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._settings.handshake_s
        first = ticket = b""
        entrance = None
        with contextlib.suppress(OSError):
            async with asyncio.timeout_at(deadline):
                first = await loop.sock_recv(sock, 1)
                if first == TICKET_MARK:
                    ticket = await read_ticket(sock)
                    if entrance := self.entrances.get(ticket):
                        await loop.sock_sendall(sock, TICKET_MARK)
                        first = await loop.sock_recv(sock, 1)
        self._taken.discard(sock)  # if this task is cancelled earlier, `close` closes the socket
        if first in (b"", TICKET_MARK):
            self._leave(sock)
            if not self.on_ticket(ticket, sock):
                sock.close()
            return
        connection = (entrance or self._connection)(lambda: self._leave(sock))
        try:
            await start_tls(connection, sock, self._context, deadline - loop.time(), first)
        except OSError:  # includes TLS errors, resets and timeouts
            connection.abort()
        except BaseException:
            connection.abort()
            raise
