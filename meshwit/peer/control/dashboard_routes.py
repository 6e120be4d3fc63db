"""Dashboard routes: its static files, its token, and result files.

Static files need no token, since they reveal nothing about this peer. Result files may come from anyone's tasks, so
browsers display only images, video, audio and plain text, and execute nothing.
"""

from functools import cache
from pathlib import Path
from typing import Final, get_args

import msgspec
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, Response
from starlette.routing import BaseRoute, Route

import meshwit
from meshwit.peer.control.access import CODE_S, PAGE, Access
from meshwit.peer.control.api import JobsApi, PeerError
from meshwit.peer.control.browser.grants import EVERY_LINK
from meshwit.peer.control.json_routes import error_response, get_route, post_route
from meshwit.peer.control.openapi import DescribedRoute
from meshwit.peer.control.shared_page import SharedPage
from meshwit.peer.control.views import May

FOLDER: Final = Path(meshwit.__file__).parent / "page"
TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
TICKETS_MAX: Final = 1_000
SHOWN: Final = {
    *(f"image/{kind}" for kind in ("png", "jpeg", "gif", "webp", "avif", "bmp")),
    *(f"video/{kind}" for kind in ("mp4", "webm")),
    *(f"audio/{kind}" for kind in ("mpeg", "ogg", "wav", "flac", "mp4")),
}
"""Media types that browsers can display and that cannot run code."""
_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; media-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_HEADERS: Final = {
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cross-origin-resource-policy": "same-origin",
    "cross-origin-opener-policy": "same-origin",
}
_PREVIEW: Final = "image/webp"
_FILE_HEADERS: Final = {
    "cache-control": "private, max-age=86400, immutable",
    "content-security-policy": "sandbox; default-src 'none'",
    **_HEADERS,
}


class PageCode(msgspec.Struct, frozen=True):
    """A one-time dashboard code; `path` is the URL on this peer, including the code."""

    path: str
    expires_in_s: float
    port: int = 0
    """Stays the same after a restart."""


class _Code(msgspec.Struct):
    code: str


class _Addresses(msgspec.Struct):
    addresses: list[str]


class _Share(msgspec.Struct):
    name: str
    may: May = "look"
    picture: bool = False


class _Unshare(msgspec.Struct):
    name: str


class _Page(msgspec.Struct):
    behind: str = ""


def page_routes(access: Access, shared: SharedPage) -> list[BaseRoute]:
    """Routes for the dashboard's files, token exchange and shared links."""

    def dashboard(behind: str = "") -> PageCode:
        """Create a one-time code to open the dashboard, optionally `behind` a proxy at that address."""
        if behind:
            try:
                access.allow_proxy(behind)
            except ValueError as reason:
                raise PeerError(str(reason)) from None
        return PageCode(f"{PAGE}#code={access.new_code()}", CODE_S, access.remembered.port if access.remembered else 0)

    def exchange(code: str) -> str:
        """Exchange a one-time code for a dashboard token."""
        token = shared.exchange(code) or access.exchange(code)
        if not token and code.partition("-")[0] in get_args(May):
            raise PeerError("this link is no longer valid", "ask the person who shared it for a new one")
        if not token:
            hint = "open the page again: meshwit dashboard"
            raise PeerError("this link was already used, or is older than a minute", hint)
        return token

    def tickets(addresses: list[str]) -> list[str]:
        """Add tickets to file URLs, so a browser can show or save them without a token."""
        return [
            access.add_ticket(address)
            for address in addresses[:TICKETS_MAX]
            if "?" in address and address.startswith("/v1/files/")
        ]

    return [
        Route(PAGE, _page_file, methods=["GET"]),
        Route(f"{PAGE}{{name}}", _page_file, methods=["GET"]),
        post_route("page", _Page, dashboard, lambda asked: dashboard(asked.behind)),
        post_route("tickets", _Addresses, tickets, lambda asked: tickets(asked.addresses), EVERY_LINK),
        post_route("share", _Share, SharedPage.share, lambda asked: shared.share(asked.name, asked.may, asked.picture)),
        post_route("unshare", _Unshare, SharedPage.unshare, lambda asked: shared.unshare(asked.name)),
        get_route("shares", SharedPage.shares, lambda: shared.shares()),
        post_route("token", _Code, exchange, lambda asked: exchange(asked.code), root=PAGE),
    ]


@cache
def _page_files() -> dict[str, tuple[bytes, str]]:
    return {each.name: (each.read_bytes(), TYPES[each.suffix]) for each in FOLDER.iterdir() if each.suffix in TYPES}


async def _page_file(request: Request) -> Response:
    found = _page_files().get(request.path_params.get("name", "index.html"))
    if found is None:
        raise HTTPException(404)
    headers = {"cache-control": "no-cache", "content-security-policy": _POLICY, **_HEADERS}
    return Response(found[0], 200, headers, found[1])


def file_route(jobs: JobsApi) -> DescribedRoute:
    """Serve a result file by hash. `?size=` is required; `type` and `name` set how it is served, `save` forces a
    download, and `preview` allows a thumbnail."""

    async def endpoint(request: Request) -> Response:
        asked = request.query_params
        hash, kind = request.path_params["hash"], asked.get("type", "")
        digits = asked.get("size", "")
        size = int(digits) if digits.isdecimal() and len(digits) < 16 else -1
        is_image = kind.startswith("image/") and "save" not in asked
        if (is_image or kind == "application/zip") and "preview" in asked:
            if small := await jobs.thumbnail(hash, size):
                return Response(small, 200, _FILE_HEADERS, _PREVIEW)
            if not is_image:
                return error_response(409, "the archive has no preview")
        try:
            path = await jobs.file(hash, size)
        except PeerError as reason:
            if is_image and (small := await jobs.thumbnail(hash, size)):  # all that is left of it
                return Response(small, 200, _FILE_HEADERS, _PREVIEW)
            return error_response(409, reason.message, reason.hint)
        if kind.startswith("text/"):
            kind = "text/plain; charset=utf-8"
        elif kind not in SHOWN:
            kind = "application/octet-stream"
        shown = "attachment" if "save" in asked or kind == "application/octet-stream" else "inline"
        name = asked.get("name", "") or "result"
        return FileResponse(path, headers=_FILE_HEADERS, media_type=kind, filename=name, content_disposition_type=shown)

    queries = {"size": "integer", "type": "string", "name": "string", "save": "boolean", "preview": "boolean"}
    return DescribedRoute("/v1/files/{hash}", endpoint, "GET", None, JobsApi.file, queries, grant=EVERY_LINK)
