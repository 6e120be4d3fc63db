"""JSON routes of the control API. Peer errors become error responses."""

import logging
from collections.abc import Awaitable, Callable
from typing import Any, Final

import msgspec
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp

from meshwit.peer.control.api import PeerError
from meshwit.peer.control.browser.grants import OWNER_ONLY, Grant, find_visitor
from meshwit.peer.control.openapi import DescribedRoute
from meshwit.peer.control.request_guard import RequestRefused, Scope, error_body, send_error
from meshwit.peer.protocol.event_encoding import json_printable

_log = logging.getLogger(__name__)

ROOT: Final = "/v1/"
_JOB: Final = ROOT + "jobs/{job}/"
VERSION_HINT: Final = "see the documentation of this version of meshwit"


def get_route(
    name: str, action: Callable[..., Any], call: Callable[[], Any], grant: Grant = OWNER_ONLY
) -> DescribedRoute:
    """A GET route on the peer. `action` is the handler, used for its description."""
    return _json_route(f"{ROOT}{name}", None, action, lambda _request, _asked: call(), grant)


def post_route[A: msgspec.Struct](
    name: str,
    form: type[A],
    action: Callable[..., Any],
    call: Callable[[A], Any],
    grant: Grant = OWNER_ONLY,
    *,
    root: str = ROOT,
) -> DescribedRoute:
    """A POST route on the peer; `form` is the body type."""
    return _json_route(f"{root}{name}", form, action, lambda _request, asked: call(asked), grant)


def job_get_route(
    name: str, action: Callable[..., Any], call: Callable[[str], Any], grant: Grant = OWNER_ONLY
) -> DescribedRoute:
    """A GET route on one job, by id."""
    return _json_route(f"{_JOB}{name}", None, action, lambda request, _asked: call(request.path_params["job"]), grant)


def job_route[A: msgspec.Struct](
    name: str, form: type[A], action: Callable[..., Any], call: Callable[[str, A], Any], grant: Grant = OWNER_ONLY
) -> DescribedRoute:
    """An action route on one job, by id."""
    return _json_route(
        f"{_JOB}{name}", form, action, lambda request, asked: call(request.path_params["job"], asked), grant
    )


def _json_route[A: msgspec.Struct](
    path: str, form: type[A] | None, action: Callable[..., Any], call: Callable[[Request, Any], Any], grant: Grant
) -> DescribedRoute:
    async def endpoint(request: Request) -> Response:
        try:
            asked = None if form is None else msgspec.json.decode(await request.body() or b"{}", type=form)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            return error_response(400, f"the body does not fit {path}: {error}")
        visitor = find_visitor(request.scope)
        try:
            answer = call(request, asked if visitor is None else grant.restrict(visitor, asked))
            if isinstance(answer, Awaitable):
                answer = await answer
            return _json(200, json_printable(answer if visitor is None else grant.respond(visitor, answer)))
        except RequestRefused as refused:
            return error_response(refused.status, refused.message, refused.hint)
        except PeerError as error:
            return error_response(409, error.message, error.hint)
        except Exception as bug:
            _log.exception("the control API failed")
            return error_response(500, f"bug in meshwit: {type(bug).__name__}: {bug}")

    return DescribedRoute(path, endpoint, "GET" if form is None else "POST", form, action, grant=grant)


async def no_route(request: Request, error: Exception) -> Response:
    """The response for an unknown route or method."""
    status = error.status_code if isinstance(error, HTTPException) else 500
    if status == 405:
        return error_response(405, f"{request.url.path} does not accept {request.method}")
    return error_response(status, f"there is no {request.url.path[:200]}", VERSION_HINT)


def _json(status: int, body: bytes) -> Response:
    headers = {"cache-control": "no-store", "x-content-type-options": "nosniff"}
    return Response(body, status, headers, "application/json")


def error_response(status: int, message: str, hint: str = "") -> Response:
    """Build an error response."""
    return _json(status, error_body(message, hint))


class NoRoute:
    """Handles unknown routes. WebSockets get the same error as the requests that `otherwise` handles."""

    def __init__(self, otherwise: ASGIApp) -> None:
        self.otherwise = otherwise

    async def __call__(self, scope: Scope, receive: Any, send: Any) -> None:
        if scope["type"] == "websocket":
            refused = RequestRefused(404, f"there is no {scope['path'][:200]}", VERSION_HINT)
            await send_error(send, refused, close=True, websocket=True)
        else:
            await self.otherwise(scope, receive, send)
