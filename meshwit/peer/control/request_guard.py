"""Decide which requests reach the control API.

Loopback alone is no protection: any local account or web page can reach it. So each request must name this peer as
its host (defeating DNS rebinding to 127.0.0.1), come from no other origin, carry the credentials `access` requires,
and send its body as JSON, which an HTML form cannot. No response allows cross-origin reads. Browsers permit
cross-site WebSockets, but their handshake goes through the same checks.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, MutableMapping
from typing import Any, Final

import msgspec

from meshwit.peer.control.runtime_file import PROTOCOL_HEADER
from meshwit.version import PROTOCOL, __version__

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
AsgiApp = Callable[[Scope, Receive, Send], Awaitable[None]]

HOSTS: Final = ("127.0.0.1", "localhost", "[::1]")
_HEADERS: Final = (
    (b"content-type", b"application/json"),
    (b"cache-control", b"no-store"),
    (b"x-content-type-options", b"nosniff"),
)


class RequestRefused(Exception):  # noqa: N818  it is an answer
    """Sends an error response, and closes the connection if the body was not read."""

    def __init__(self, status: int, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.message = message
        self.hint = hint


class Guard:
    """Passes allowed requests to `app`, with their body already read.

    Args:
        app: the application that answers.
        port: the port of this server.
        admits: decides whether a request carries what it needs.
        body_bytes_max: larger bodies are refused unread.
        body_timeout_s: limit for the arrival of a body.
        fronts: gives the origins of proxies that pass requests on, and may name themselves as the host.
    """

    def __init__(
        self,
        app: AsgiApp,
        port: int,
        admits: Callable[[Scope], bool],
        body_bytes_max: int,
        body_timeout_s: float,
        fronts: Callable[[], Collection[bytes]] = tuple,
    ) -> None:
        self.app = app
        self.body_bytes_max = body_bytes_max
        self.body_timeout_s = body_timeout_s
        self._hosts = {f"{host}:{port}".encode() for host in HOSTS}
        self._origins = {b"http://" + host for host in self._hosts}
        self._admits = admits
        self._fronts = fronts

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request or WebSocket handshake."""
        if scope["type"] not in ("http", "websocket"):
            return
        try:
            self._check(scope)
            if scope["type"] == "http" and scope["method"] == "POST":
                body = await self._read_body(scope["headers"], receive)
                receive = _replay(body, receive)
        except RequestRefused as refused:
            await send_error(send, refused, close=True, websocket=scope["type"] == "websocket")
            return
        await self.app(scope, receive, send)

    def _check(self, scope: Scope) -> None:
        """Raises RequestRefused for a request that is not the owner's."""
        headers: list[tuple[bytes, bytes]] = scope["headers"]
        hosts = [value.lower() for name, value in headers if name == b"host"]
        if len(hosts) != 1 or not self._is_own_host(hosts[0]):
            raise RequestRefused(403, "the Host header does not name this peer")
        if any(name == b"origin" and value.lower() not in self._own_origins(hosts[0]) for name, value in headers):
            raise RequestRefused(403, "requests from other sites are refused")
        sites = [value for name, value in headers if name == b"sec-fetch-site"]
        if any(site not in (b"same-origin", b"none") for site in sites) and not self._may_be_linked(scope):
            raise RequestRefused(403, "requests from other sites are refused")
        if not self._admits(scope):
            raise RequestRefused(
                401, "the token is missing or wrong", "read it from control.json in the peer's profile folder"
            )
        _check_protocol(scope)

    def _is_own_host(self, host: bytes) -> bool:
        return host in self._hosts or any(front.endswith(b"//" + host) for front in self._fronts())

    def _own_origins(self, host: bytes) -> Collection[bytes]:
        return (*self._origins, *self._fronts())

    def _may_be_linked(self, scope: Scope) -> bool:
        """True for a URL that other sites may link to."""
        return False

    async def _read_body(self, headers: list[tuple[bytes, bytes]], receive: Receive) -> bytes:
        """The whole body. Raises RequestRefused."""
        kinds = [value for name, value in headers if name == b"content-type"]
        if len(kinds) != 1 or kinds[0].partition(b";")[0].strip().lower() != b"application/json":
            raise RequestRefused(415, "the body must be application/json")
        length = next((value for name, value in headers if name == b"content-length"), b"0")
        too_large = RequestRefused(413, f"the body is larger than {self.body_bytes_max} bytes")
        if len(length) > 10 or int(length) > self.body_bytes_max:
            raise too_large
        body = bytearray()
        try:
            async with asyncio.timeout(self.body_timeout_s):
                more = True
                while more:
                    message = await receive()
                    if message["type"] == "http.disconnect":
                        raise RequestRefused(400, "the body ended early")
                    body += message.get("body", b"")
                    more = message.get("more_body", False)
                    if len(body) > self.body_bytes_max:
                        raise too_large
        except TimeoutError:
            raise RequestRefused(408, "the body took too long") from None
        return bytes(body)


class OpenGuard(Guard):
    """Guards the port for other users' browsers, which may use any name or address for this device.

    DNS rebinding gains nothing: everything but the dashboard's files needs a key, which browsers store per origin.
    """

    def _is_own_host(self, host: bytes) -> bool:
        return bool(host)

    def _own_origins(self, host: bytes) -> Collection[bytes]:
        return (b"https://" + host,)

    def _may_be_linked(self, scope: Scope) -> bool:
        return scope["type"] == "http" and scope["method"] == "GET" and bool(scope["path"] == "/page/")


def _check_protocol(scope: Scope) -> None:
    """Refuse a client with another protocol. Programs may use the documented routes without naming theirs, but the
    messages of a WebSocket are internal."""
    named = [value for name, value in scope["headers"] if name == PROTOCOL_HEADER.lower().encode()]
    if named != [b"%d" % PROTOCOL] and (named or scope["type"] == "websocket"):
        raise RequestRefused(
            409,
            f"the peer of this device runs meshwit {__version__} with protocol {PROTOCOL}, but this program does not",
            "install that version for it",
        )


def _replay(body: bytes, receive: Receive) -> Receive:
    """A `receive` that returns the body as one message, then the messages that follow."""
    given = False

    async def replay() -> Message:
        nonlocal given
        if given:
            return await receive()
        given = True
        return {"type": "http.request", "body": body, "more_body": False}

    return replay


def error_body(message: str, hint: str) -> bytes:
    """The JSON body of error responses."""
    return msgspec.json.encode({"error": {"message": message, "hint": hint}})


async def send_error(send: Send, refused: RequestRefused, *, close: bool = False, websocket: bool = False) -> None:
    """Send a JSON error, rejecting any WebSocket handshake."""
    body = error_body(refused.message, refused.hint)
    headers = [*_HEADERS, (b"content-length", str(len(body)).encode())]
    if close:
        headers.append((b"connection", b"close"))
    prefix = "websocket." if websocket else ""
    await send({"type": f"{prefix}http.response.start", "status": refused.status, "headers": headers})
    await send({"type": f"{prefix}http.response.body", "body": body})
