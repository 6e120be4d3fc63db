"""Transport of connections: TCP to one of several addresses, with TLS 1.3 on it. Adapter.

Links use nothing but `LinkTransport`; simulations have another implementation.
"""

import ssl
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Protocol

from meshwit.peer.transport.addresses import Address, format_address
from meshwit.peer.transport.connection import Connection
from meshwit.peer.transport.happy_eyeballs import open_tcp
from meshwit.peer.transport.link_errors import LinkError
from meshwit.peer.transport.raw_streams import SocketStreams
from meshwit.peer.transport.settings import LinkSettings
from meshwit.peer.transport.tls import (
    certificate_der,
    certificate_key,
    client_context,
    server_certificate,
    server_context,
)
from meshwit.peer.transport.tls_layer import start_tls
from meshwit.peer.transport.tls_listener import TlsListener

type Accepting = Callable[[Callable[[], None]], Connection]
"""Makes the connection for a client; its argument must be called when the client has proved itself or disconnected."""


class LinkListener(Protocol):
    """Accepts connections, within limits."""

    turned_away: int
    on_ticket: Callable[[bytes, Any], bool]
    """Is offered each stream that presents a relay ticket; True if it takes the stream over."""
    entrances: dict[bytes, Accepting]
    """Fixed tickets, each of which leads to other links on the same port."""

    @property
    def unproven(self) -> int:
        """Connections that are not yet authenticated."""

    def start(self, hosts: Sequence[str], port: int) -> int:
        """Listens; returns the port. Raises OSError."""

    async def close(self) -> None:
        """Stops listening, and drops connections that are still being set up."""


class RawStreams(Protocol):
    """Operations on streams that carry no connection of this peer yet."""

    def discard(self, stream: Any) -> None:
        """Close a stream."""

    async def present(self, stream: Any, ticket: bytes) -> None:
        """Present a ticket to a relay, and wait for the other end. Raises LinkError."""

    async def splice(self, one: Any, other: Any, pause_s: Callable[[int], float]) -> None:
        """Copy both ways until the streams end, waiting `pause_s(size)` after each piece."""

    def free_port(self, host: str) -> int:
        """An unused port for the IP version of `host`. Raises LinkError."""

    async def punch(self, port: int, address: Address) -> Any:
        """Dial from `port` until the other side does the same in reverse; the caller limits the time."""


class LinkTransport(Protocol):
    """Makes and accepts the connections of links.

    Attributes:
        certificate: of this side, as others see it.
        key: public key in that certificate.
    """

    certificate: bytes
    key: bytes

    @property
    def raw(self) -> RawStreams:
        """Relaying and punching."""

    async def accept(self, connection: Connection, stream: Any, settings: LinkSettings) -> None:
        """Start `connection` as the server on a relayed or punched stream. Raises OSError."""

    async def dial(
        self, addresses: Sequence[Address], settings: LinkSettings, likely: Address | None
    ) -> tuple[Any, Address]:
        """Connects to one of these addresses; returns the socket and the address. Raises LinkError."""

    async def open(self, connection: Connection, dialled: Any, address: Address, settings: LinkSettings) -> None:
        """Starts `connection` on a dialled socket. Raises LinkError; the caller must then abort the connection."""

    def server(self, connection: Connection) -> tuple[bytes, bytes]:
        """Certificate and key of the dialled side. Raises LinkError."""

    def listener(self, settings: LinkSettings, accepting: Accepting) -> LinkListener:
        """The object that accepts connections."""


class TlsTransport:
    """TLS over TCP.

    Args:
        certfile: TLS certificate of the device key, PEM.
        keyfile: its private key, PEM.
    """

    def __init__(self, certfile: Path | str, keyfile: Path | str) -> None:
        self.certificate = certificate_der(certfile)
        self.key = certificate_key(self.certificate)
        self._server_context = server_context(certfile, keyfile)
        self._client_context = client_context()
        self.raw = SocketStreams()

    async def accept(self, connection: Connection, stream: Any, settings: LinkSettings) -> None:
        """Start TLS as the server."""
        await start_tls(connection, stream, self._server_context, settings.handshake_s)

    async def dial(
        self, addresses: Sequence[Address], settings: LinkSettings, likely: Address | None
    ) -> tuple[Any, Address]:
        """Connects by TCP to the address that answers first."""
        return await open_tcp(addresses, settings, likely)

    async def open(self, connection: Connection, dialled: Any, address: Address, settings: LinkSettings) -> None:
        """Starts TLS over a connected socket."""
        where = format_address(address)
        if settings.entrance:
            try:
                await self.raw.present(dialled, settings.entrance)
            except BaseException as error:
                self.raw.discard(dialled)
                if isinstance(error, LinkError):
                    raise LinkError("unreachable", f"{where} closed the connection") from None
                raise
        try:
            await start_tls(connection, dialled, self._client_context, settings.handshake_s)
        except TimeoutError:
            raise LinkError("timeout", f"TLS with {where} took longer than {settings.handshake_s:g} s") from None
        except ssl.SSLError as error:
            raise LinkError("protocol", f"{where} does not speak TLS 1.3: {error.reason or error}") from None
        except OSError as error:
            raise LinkError("unreachable", f"{where} disconnected: {error.strerror or error}") from None

    def server(self, connection: Connection) -> tuple[bytes, bytes]:
        """Certificate and key from the TLS session."""
        try:
            certificate = server_certificate(connection.tls())
            return certificate, certificate_key(certificate)
        except ValueError as error:
            raise LinkError("protocol", str(error)) from None

    def listener(self, settings: LinkSettings, accepting: Accepting) -> TlsListener:
        """The listening sockets."""
        return TlsListener(self._server_context, settings, accepting)
