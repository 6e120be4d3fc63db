"""Listens for HTTP on one socket, with limits for clients that uvicorn lacks.

Its signal handlers, logs and main loop are not used.
"""

import asyncio
import contextlib
import socket
from pathlib import Path
from typing import Final

import h11
import msgspec
import uvicorn
from uvicorn.protocols.http.h11_impl import H11Protocol
from websockets.exceptions import InvalidState

from meshwit.peer.control.job_messages import MESSAGE_BYTES_MAX
from meshwit.peer.control.request_guard import Guard
from meshwit.system.accept_retry import retry_aborted_accepts

HEADER_BYTES_MAX: Final = 16 * 1024


class ControlLimits(msgspec.Struct, frozen=True, kw_only=True):
    """Limits for clients.

    Attributes:
        connections_max: further connections are closed at once. Too low: a few open event streams lock the command line
            out.
        sockets_max: connections of these that follow a job or make calls; further ones are closed with a reason.
        request_timeout_s: from the start of a connection, or the end of an answer, until a whole request header has
            arrived. Too low: a busy device refuses its owner.
        body_timeout_s: for the body after that.
        body_bytes_max: size of a body.
        queue_max: events that a stream reads ahead of its client.
        beat_s: interval of the heartbeats on an idle stream.
        send_timeout_s: a reader that takes nothing for this long is disconnected.
        close_timeout_s: time for running requests when the server closes.
        message_timeout_s: from the opening of a job's WebSocket to its first message.
        message_bytes_max: size of a message on it.
        waiting_bytes_max: events of a job that wait for one slow reader; beyond this the reader is disconnected.
        ping_s: interval of the pings to the client of a job.
        pong_timeout_s: time for its answer. Too low: a busy laptop loses sight of its job.
        shared_host: the address of this device at which others see the page; empty for all of them.
    """

    connections_max: int = 132
    sockets_max: int = 100
    request_timeout_s: float = 5.0
    body_timeout_s: float = 5.0
    body_bytes_max: int = 64 * 1024
    queue_max: int = 256
    beat_s: float = 15.0
    send_timeout_s: float = 15.0
    close_timeout_s: float = 2.0
    message_timeout_s: float = 60.0
    message_bytes_max: int = MESSAGE_BYTES_MAX
    waiting_bytes_max: int = 64 * 1024 * 1024
    ping_s: float = 20.0
    pong_timeout_s: float = 60.0
    shared_host: str = ""


class HttpSettings(uvicorn.Config):
    """Settings without logs, without signals, and without trust in a proxy."""

    def __init__(self, app: Guard, limits: ControlLimits, certificate: Path | None = None) -> None:
        """Connections are encrypted if there is a `certificate`, which is a PEM file that includes its key."""
        super().__init__(
            app,
            ssl_certfile=certificate,
            interface="asgi3",
            http=_Connection,
            ws="websockets-sansio",
            ws_max_size=limits.message_bytes_max,
            ws_ping_interval=limits.ping_s,
            ws_ping_timeout=limits.pong_timeout_s,
            ws_per_message_deflate=False,
            loop="asyncio",
            lifespan="off",
            log_config=None,
            log_level="critical",
            access_log=False,
            proxy_headers=False,
            server_header=False,
            date_header=False,
            h11_max_incomplete_event_size=HEADER_BYTES_MAX,
            timeout_keep_alive=max(1, round(limits.request_timeout_s)),
            timeout_graceful_shutdown=max(1, round(limits.close_timeout_s)),
            backlog=limits.connections_max,
        )
        self.limits = limits


class _Connection(H11Protocol):
    """One connection, with limits that uvicorn lacks: the number of connections and the time for a header."""

    config: HttpSettings
    _overdue: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        if len(self.connections) > self.config.limits.connections_max:
            transport.abort()
        else:
            self._watch()

    def data_received(self, data: bytes) -> None:
        if self.transport.is_closing():
            return
        self._watch()
        super().data_received(data)
        if self._is_busy():
            self._unwatch()

    def connection_lost(self, exc: Exception | None) -> None:
        self._unwatch()
        self._unset_keepalive_if_required()
        super().connection_lost(exc)

    def shutdown(self) -> None:
        if not self.transport.is_closing():  # uvicorn would close it a second time, which is an error in h11
            super().shutdown()

    def handle_websocket_upgrade(self, event: h11.Request) -> None:
        self._unwatch()  # from here on another protocol serves the connection
        super().handle_websocket_upgrade(event)

    def _is_busy(self) -> bool:
        return self.cycle is not None and not self.cycle.response_complete

    def _watch(self) -> None:
        """Start the timer for the next header, unless it runs already or a request is being answered."""
        if self._overdue is None and not self._is_busy():
            self._overdue = self.loop.call_later(self.config.limits.request_timeout_s, self._on_stall)

    def _unwatch(self) -> None:
        if self._overdue is not None:
            self._overdue.cancel()
            self._overdue = None

    def _on_stall(self) -> None:
        self._overdue = None
        if not self._is_busy():
            self.transport.abort()


class HttpServer(uvicorn.Server):
    """Listens without uvicorn's main loop, which wakes ten times a second for a date header and signals."""

    config: HttpSettings

    async def open(self, listener: socket.socket) -> None:
        self.config.load()
        self.lifespan = self.config.lifespan_class(self.config)
        retry_aborted_accepts()
        await self.startup(sockets=[listener])

    async def close(self) -> None:
        """Give requests a moment to finish, then cancel them and close the connections."""
        with contextlib.suppress(InvalidState):  # uvicorn closes a WebSocket that is closing; all are cut below anyway
            await self.shutdown(sockets=[])
        tasks = list(self.server_state.tasks)
        for task in tasks:
            task.cancel()
        for connection in list(self.server_state.connections):
            connection.transport.abort()
        await asyncio.gather(*tasks, return_exceptions=True)
        while self.server_state.connections:  # `abort` reaches the connection in the next turn of the loop
            await asyncio.sleep(0)

    def cut(self, client: tuple[str, int]) -> None:
        """Close the connection of this client at once."""
        for connection in list(self.server_state.connections):
            if getattr(connection, "client", None) == client:
                connection.transport.abort()
