"""Accepts TLS connections, within limits. Shell.

A connection counts from TCP on, before TLS: one above the limits is closed at once and costs next to nothing.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

from meshwit.peer.wire.addresses import from_socket
from meshwit.peer.wire.connection import Connection
from meshwit.peer.wire.host_limits import ConnectionGate
from meshwit.peer.wire.settings import LinkSettings
from meshwit.peer.wire.sockets import bound_sockets, prepare_for_links
from meshwit.peer.wire.tls_layer import start_tls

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
        for plain in bound_sockets(hosts, port, socket.SOCK_STREAM):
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
            if self._gate.enter(host, time.monotonic()):
                prepare_for_links(sock)
                self._run(self._serve(sock, host))
            else:
                self.turned_away += 1
                self._taken.discard(sock)
                sock.close()

    async def _serve(self, sock: socket.socket, host: str) -> None:
        """Starts TLS; the connection does the rest."""
        self._taken.discard(sock)  # if this task is cancelled before it runs, `close` closes the socket
        inside = [host]

        def leave() -> None:
            while inside:
                self._gate.leave(inside.pop())

        connection = self._connection(leave)
        try:
            await start_tls(connection, sock, self._context, self._settings.handshake_s)
        except OSError:  # includes TLS errors, resets and timeouts
            connection.abort()
        except BaseException:
            connection.abort()
            raise
