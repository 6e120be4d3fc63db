"""Serve the dashboard to other users on all network interfaces, once a share exists."""

import asyncio
import contextlib
import datetime
import socket
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from starlette.applications import Starlette
from starlette.routing import BaseRoute, Match

from meshwit.files.atomic_write import write_private
from meshwit.lazy import lazy_module
from meshwit.peer.control.access import PAGE, Access
from meshwit.peer.control.api import PeerError
from meshwit.peer.control.browser.grants import OWNER_ONLY, VISITOR_KEY, Grant, Visitor
from meshwit.peer.control.dashboard_shares import PageShare, Shares
from meshwit.peer.control.http_server import ControlLimits, HttpServer, HttpSettings
from meshwit.peer.control.openapi import DescribedRoute
from meshwit.peer.control.request_guard import (
    AsgiApp,
    OpenGuard,
    RequestRefused,
    Scope,
)
from meshwit.peer.control.views import May, SharedLink, ShareView

if TYPE_CHECKING:
    import segno
else:
    segno = lazy_module("segno")
FILE_NAME: Final = "page.pem"
_DAYS: Final = 3650
_NAME: Final = "meshwit.local"


class SharedPage:
    """Creates and revokes dashboard links, and listens while any exist.

    Args:
        folder: the profile folder.
        tickets: the owner's dashboard tickets, also valid here.

    Attributes:
        on_change: called when links have changed, with the name of the one that was revoked, if any.
        choose_host: returns the address for new links, given that on the default route.
    """

    def __init__(self, folder: Path, tickets: Access, limits: ControlLimits) -> None:
        self._folder = folder
        self._limits = limits
        self._shares = Shares(folder)
        self._access = SharedAccess(self._shares, tickets)
        self._app: AsgiApp | None = None
        self._server: HttpServer | None = None
        self._turn = asyncio.Lock()
        self.on_change: Callable[[str], Awaitable[None]] | None = None
        self.choose_host: Callable[[str], str] = lambda default: default
        self.exchange = self._access.exchange

    async def start(self, app: Starlette) -> None:
        """Serve `app` once a share exists. A port in use does not prevent startup."""
        self._app, self._access.routes = app, app.routes
        if self._shares.all:
            with contextlib.suppress(OSError):
                await self._listen()

    async def close(self) -> None:
        """Close all shared connections, and listen no more."""
        self._app = None  # a link that is being revoked must not open the port again
        async with self._turn:
            await self._close_server()

    async def _close_server(self) -> None:
        server, self._server = self._server, None
        if server is not None:
            await server.close()

    def cut(self, client: tuple[str, int]) -> None:
        """Close the connection of a client at once."""
        if self._server is not None:
            self._server.cut(client)

    async def share(self, name: str, may: May, picture: bool = False) -> SharedLink:
        """Let someone on another device view the dashboard, control their own jobs, or have full access. `picture`
        adds a QR code of the link. It replaces any link of that name; if that had other rights, its jobs end."""
        async with self._turn:
            has_other_rights = any(each.name == name and each.may != may for each in self._shares.all)
            try:
                await self._listen()
                key = self._shares.add(name, may)
                mark = fingerprint(certificate_file(self._folder))
            except ValueError as reason:
                raise PeerError(str(reason)) from None
            except OSError as reason:
                raise PeerError(f"the page cannot be shared: {reason.strerror or reason}") from None
        if self.on_change is not None:
            await self.on_change(name if has_other_rights else "")
        host = self._limits.shared_host or self.choose_host(own_address())
        address = f"https://{host}:{self._shares.port}{PAGE}#code={key}"
        return SharedLink(address, mark, may, segno.make(address, error="l").svg_data_uri(scale=5) if picture else "")

    def shares(self) -> list[ShareView]:
        """List who may access the dashboard from other devices."""
        return [ShareView(each.name, each.may, len(each.jobs)) for each in self._shares.all]

    def list_guests(self) -> list[PageShare]:
        """The links whose jobs count as those of a guest."""
        return [share for share in self._shares.all if share.may == "steer"]

    async def unshare(self, name: str) -> None:
        """Revoke a link with immediate effect, and cancel the unfinished jobs that were started with it."""
        async with self._turn:
            if not self._shares.remove(name):
                known = ", ".join(each.name for each in self._shares.all) or "nobody"
                raise PeerError(f'the page is not shared with "{name}"', f"it is shared with {known}")
            await self._close_server()  # open streams would otherwise continue
            if self._shares.all:
                await self._listen()
        if self.on_change is not None:
            await self.on_change(name)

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
            guard = OpenGuard(self._app, port, self._access.admits, limits.body_bytes_max, limits.body_timeout_s)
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


def certificate_file(folder: Path) -> Path:
    """The file with key and certificate in a profile folder, made if it is missing. Raises OSError."""
    path = folder / FILE_NAME
    if not path.exists():
        write_private(path, _make_certificate())
    return path


def fingerprint(path: Path) -> str:
    """The SHA-256 fingerprint of a certificate, in the form in which browsers show it. Raises OSError."""
    text = path.read_text("ascii")
    data = ssl.PEM_cert_to_DER_cert(text[text.index("-----BEGIN CERTIFICATE") :])
    return x509.load_der_x509_certificate(data).fingerprint(hashes.SHA256()).hex(":").upper()


def _make_certificate() -> bytes:
    key = ec.generate_private_key(ec.SECP256R1())  # browsers do not support Ed25519, the peer key type
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, _NAME)])
    now = datetime.datetime.now(datetime.UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=2))  # clocks differ
        .not_valid_after(now + datetime.timedelta(days=_DAYS))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(_NAME)]), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return private + certificate.public_bytes(serialization.Encoding.PEM)


class SharedAccess:
    """Authorizes requests on the shared port, by the grant of the route that would answer them."""

    def __init__(self, shares: Shares, tickets: Access) -> None:
        self.routes: Sequence[BaseRoute] = ()
        self._shares = shares
        self._tickets = tickets

    def exchange(self, key: str) -> str:
        """Return the key itself as the dashboard token, so it survives restarts."""
        return key if self._shares.of(key) is not None else ""

    def admits(self, scope: Scope) -> bool:
        """True if the request needs no key, has a ticket, or has a key that allows it. Raises RequestRefused.

        It notes the holder of the key in the scope.
        """
        if scope["path"].startswith(PAGE) or self._tickets.has_ticket(scope):
            return True
        given = [value for name, value in scope["headers"] if name == b"authorization"]
        share = self._shares.of(given[0].removeprefix(b"Bearer ").decode("latin-1")) if len(given) == 1 else None
        if share is None:
            return False
        visitor = scope[VISITOR_KEY] = Visitor(share, partial(self._note_started, share))
        grant, path_parameters = self._find_grant(scope)
        if refusal := grant.refusal(visitor, path_parameters):
            raise RequestRefused(403, refusal, "ask the owner of this device")
        return True

    def _find_grant(self, scope: Scope) -> tuple[Grant, Mapping[str, str]]:
        for route in self.routes:
            match, found = route.matches(scope)
            if match is Match.FULL:
                return route.grant if isinstance(route, DescribedRoute) else OWNER_ONLY, found["path_params"]
        return OWNER_ONLY, {}

    def _note_started(self, share: PageShare, job: str) -> None:
        with contextlib.suppress(OSError):  # disk full: the job runs, but only the owner can control it
            self._shares.started(share, job)
