"""Generate OpenAPI 3.1 for the control API from its routes and their request and response types."""

import inspect
import re
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final, get_args, get_origin, get_type_hints

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from meshwit.peer.control.browser.grants import EVERY_LINK, OWNER_ONLY, Grant
from meshwit.version import __version__

PATH: Final = "/v1/openapi.json"
_REFERENCE: Final = "#/components/schemas/{name}"
_ERROR: Final = {
    "description": "The request cannot be met.",
    "content": {
        "application/json": {
            "schema": {
                "type": "object",
                "properties": {
                    "error": {
                        "type": "object",
                        "properties": {"message": {"type": "string"}, "hint": {"type": "string"}},
                        "required": ["message", "hint"],
                    }
                },
                "required": ["error"],
            }
        }
    },
}


class DescribedRoute(Route):
    """A route with OpenAPI metadata and the rights to it.

    Args:
        form: the body type; None without a body, and `bytes` for a file.
        action: the handler, which supplies the description and response type; a path means a file.
        queries: the JSON type of each query parameter.
        grant: the shared links that may use it.

    Attributes:
        content_type: of the response.
    """

    content_type = "application/json"

    def __init__(
        self,
        path: str,
        endpoint: Any,
        method: str,
        form: type[Any] | None,
        action: Callable[..., Any],
        queries: Mapping[str, str] = {},
        *,
        grant: Grant = OWNER_ONLY,
    ) -> None:
        super().__init__(path, endpoint, methods=[method])
        self.grant = grant
        self.queries = queries
        self.method = method
        self.form = form
        self.action = action


def description_route(routes: Iterable[DescribedRoute]) -> DescribedRoute:
    """The route serving the description of the others, built on first request."""
    others = list(routes)
    document = cache(lambda: msgspec.json.encode(describe_routes(others)))

    async def endpoint(_: Request) -> Response:
        return Response(document(), 200, {"cache-control": "no-store"}, "application/json")

    return DescribedRoute(PATH, endpoint, "GET", None, endpoint, grant=EVERY_LINK)


def describe_routes(routes: Iterable[DescribedRoute]) -> dict[str, Any]:
    """The OpenAPI document for these routes."""
    routes = list(routes)
    answers = [_response_type(each.action) for each in routes]
    forms = [each.form for each in routes if each.form is not None]
    schemas, components = msgspec.json.schema_components([*answers, *forms], ref_template=_REFERENCE)
    bodies = iter(schemas[len(answers) :])
    paths: dict[str, dict[str, Any]] = {}
    for route, answer in zip(routes, schemas, strict=False):
        body = next(bodies) if route.form is not None else None
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route, answer, body)
    return {
        "openapi": "3.1.0",
        "info": {"title": "meshwit control API", "version": __version__},
        "paths": paths,
        "components": {
            "schemas": components,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
        "security": [{"token": []}],
    }


def _operation(route: DescribedRoute, answer: dict[str, Any], body: dict[str, Any] | None) -> dict[str, Any]:
    names = re.findall(r"{(\w+)}", route.path)
    parameters = [{"name": name, "in": "path", "required": True, "schema": {"type": "string"}} for name in names]
    parameters += [{"name": name, "in": "query", "schema": {"type": kind}} for name, kind in route.queries.items()]
    kind, description = route.content_type, "The answer"
    if _is_stream(route.action):
        kind, description = "text/event-stream", "Server-sent events, each with its number as id"
    elif _hint_of(route.action) is Path:
        kind, description = "*/*", "The file"
    found: dict[str, Any] = {
        "summary": (inspect.getdoc(route.action) or "").partition("\n\n")[0].replace("\n", " "),
        "parameters": parameters,
        "responses": {
            "200": {
                "description": description,
                "content": {kind: {"schema": answer}},
            },
            "default": _ERROR,
        },
    }
    if body is not None:
        content = {"application/octet-stream": {}} if route.form is bytes else {"application/json": {"schema": body}}
        found["requestBody"] = {"content": content}
    return found


def _hint_of(action: Callable[..., Any]) -> Any:
    return get_type_hints(action).get("return", Any)


def _is_stream(action: Callable[..., Any]) -> bool:
    return get_origin(_hint_of(action)) is AsyncIterator


def _response_type(action: Callable[..., Any]) -> Any:
    """The response type: one event for a stream, bytes for a file, and anything for a plain endpoint."""
    hint = _hint_of(action)
    if hint is Path:
        return bytes
    if hint is Response:
        return Any
    return get_args(hint)[0] if _is_stream(action) else hint
