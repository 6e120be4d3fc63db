"""Limits what shared links may ask and see. A link for submitting sees its own jobs and nothing of the others."""

from __future__ import annotations

import re
from collections.abc import Callable, Container
from typing import Any, Final

import msgspec

from meshwit.peer.control.request_guard import Message, Send

_ALLOWED: Final = re.compile(
    r"/v1/(?:mesh|peers|jobs|find|queue|tickets|check|plan|start|render|openapi\.json|(?:files|uploads)/[^/]+"
    r"|jobs/([^/]+)/(?:events|script|results|download|timeline|items|item-output|steer-item|pause|resume|cancel|edit))"
)
_ABOUT_OTHERS: Final = re.compile(rb'(?m)^data: ?\{"event": ?"(?:queued|earlier-run)".*\n')


def guest_may(path: str, jobs: Container[str]) -> bool:
    """True if a guest who has started these jobs may use a route."""
    found = _ALLOWED.fullmatch(path)
    return found is not None and (found[1] is None or found[1] in jobs)


def filter_for_guest(send: Send, path: str, jobs: Container[str]) -> Send:
    """Remove other people's jobs from the response of a route."""

    def keep_own_jobs(views: list[dict[str, Any]]) -> list[dict[str, Any]]:
        return [job | {"older": 0, "waiting": job["waiting"] and "for its turn"} for job in views if job["id"] in jobs]

    edits: dict[str, Callable[[Any], object]] = {
        "jobs": keep_own_jobs,
        "find": keep_own_jobs,
        "edit": lambda view: keep_own_jobs([view])[0],
        "queue": lambda queue: {"jobs": keep_own_jobs(queue["jobs"]), "devices": []},
        "mesh": lambda mesh: mesh | {"pending": [], "notices": [], "offers": [], "home": ""},
    }
    route = path.rpartition("/")[2]
    if route == "events":
        return _edit_bodies(send, lambda body: _ABOUT_OTHERS.sub(b"", body))
    return _edit_json(send, edits[route]) if route in edits else send


def filter_for_viewer(send: Send, path: str) -> Send:
    """Remove the commands and folders of jobs, which may hold secrets, from the only route that has them."""
    if path != "/v1/find":
        return send
    return _edit_json(send, lambda views: [view | {"command": "", "folder": ""} for view in views])


def _edit_json(send: Send, edit: Callable[[Any], object]) -> Send:
    return _edit_bodies(send, lambda body: msgspec.json.encode(edit(msgspec.json.decode(body))))


def _edit_bodies(send: Send, edit: Callable[[bytes], bytes]) -> Send:
    status = 0

    async def send_filtered(message: Message) -> None:
        nonlocal status
        status = message.get("status", status)
        if "headers" in message:
            message = {**message, "headers": [each for each in message["headers"] if each[0] != b"content-length"]}
        elif status == 200 and (body := message.get("body")):
            message = {**message, "body": edit(body)}
        await send(message)

    return send_filtered
