"""Serve the dashboard to other users on all network interfaces, once a share exists."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from pathlib import Path
from typing import TYPE_CHECKING

from meshwit.lazy import lazy_module
from meshwit.peer.control.access import PAGE, Access
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.guard import AsgiApp, OpenGuard
from meshwit.peer.control.http_server import ControlLimits, HttpServer, HttpSettings
from meshwit.peer.control.share_certificate import certificate_file, fingerprint
from meshwit.peer.control.shared_access import SharedAccess, SharedJobs
from meshwit.peer.control.shares import Shares
from meshwit.peer.control.views import May, SharedLink, ShareView

if TYPE_CHECKING:
    import segno
else:
    segno = lazy_module("segno")


class SharedPage:
    """Creates and revokes dashboard links, and listens while any exist.

    Args:
        folder: the profile folder.
        tickets: the owner's dashboard tickets, also valid here.
    """

    def __init__(self, folder: Path, tickets: Access, limits: ControlLimits) -> None:
        self._folder = folder
        self._limits = limits
        self._shares = Shares(folder)
        self._access = SharedAccess(self._shares, tickets)
        self._app: AsgiApp | None = None
        self._server: HttpServer | None = None
        self._turn = asyncio.Lock()
        self.exchange = self._access.exchange

    async def start(self, app: AsgiApp) -> None:
        """Serve `app` once a share exists. A port in use does not prevent startup."""
        self._app = app
        if self._shares.all:
            with contextlib.suppress(OSError):
                await self._listen()

    async def close(self) -> None:
        """Close all shared connections."""
        server, self._server = self._server, None
        if server is not None:
            await server.close()

    def cut(self, client: tuple[str, int]) -> None:
        """Close the connection of a client at once."""
        if self._server is not None:
            self._server.cut(client)

    async def share(self, name: str, may: May, picture: bool = False) -> SharedLink:
        """Let someone on another device view the dashboard, control their own jobs, or have full access. `picture`
        adds a QR code of the link."""
        async with self._turn:
            try:
                await self._listen()
                key = self._shares.add(name, may)
                mark = fingerprint(certificate_file(self._folder))
            except ValueError as reason:
                raise PeerError(str(reason)) from None
            except OSError as reason:
                raise PeerError(f"the page cannot be shared: {reason.strerror or reason}") from None
        host = self._limits.shared_host or own_address()
        address = f"https://{host}:{self._shares.port}{PAGE}#code={key}"
        return SharedLink(address, mark, may, segno.make(address, error="l").svg_data_uri(scale=5) if picture else "")

    def shares(self) -> list[ShareView]:
        """List who may access the dashboard from other devices."""
        return [ShareView(each.name, each.may, len(each.jobs)) for each in self._shares.all]

    async def unshare(self, name: str) -> None:
        """Revoke a link, with immediate effect."""
        async with self._turn:
            if not self._shares.remove(name):
                known = ", ".join(each.name for each in self._shares.all) or "nobody"
                raise PeerError(f'the page is not shared with "{name}"', f"it is shared with {known}")
            await self.close()  # open streams would otherwise continue
            if self._shares.all:
                await self._listen()

    async def _listen(self) -> None:
        """Listen on the port of the links, or on another one if that is taken. Raises OSError."""
        if self._server is not None or self._app is None:
            return
        file = certificate_file(self._folder)
        listener = _listener(self._limits.shared_host, self._shares.port)
        try:
            port: int = listener.getsockname()[1]
            self._shares.listen_on(port)
            limits = self._limits
            app = SharedJobs(self._app, self._access, self._shares)
            guard = OpenGuard(app, port, self._access.admits, limits.body_bytes_max, limits.body_timeout_s)
            server = HttpServer(HttpSettings(guard, limits, certificate=file))
            await server.open(listener)
        except BaseException:
            listener.close()
            raise
        self._server = server


def _listener(host: str, port: int) -> socket.socket:
    def opened(wanted: int) -> socket.socket:
        if not host and socket.has_dualstack_ipv6():
            return socket.create_server(("", wanted), family=socket.AF_INET6, dualstack_ipv6=True)
        return socket.create_server((host, wanted))

    try:
        return opened(port)
    except OSError:
        if not port:
            raise
        return opened(0)


def own_address() -> str:
    """This device's address on its default route, or loopback without one."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(("192.0.2.1", 9))  # an address for documentation; nothing is sent
            return str(probe.getsockname()[0])
        except OSError:
            return "127.0.0.1"
