"""Shared dashboard access: each request carries a share key that determines its permissions.

Only the owner can grant access, stop the peer or make it run commands. Other users' jobs cannot read this device's
files without full access.
"""

from __future__ import annotations

import contextlib
import re
from typing import Final

import msgspec

from meshwit.peer.control.access import PAGE, Access
from meshwit.peer.control.guard import AsgiApp, Message, Receive, RequestRefused, Scope, Send, send_error
from meshwit.peer.control.shares import PageShare, Shares

_OWNERS: Final = re.compile(
    r"/v1/(?:page|share|shares|unshare|down|leave|mine|jobs/run|jobs/[^/]+/(?:on-end|surroundings))"
)
_READING: Final = re.compile(r"/v1/(?:find|explain|tickets|check|jobs/[^/]+/timeline)")
_STARTING: Final = re.compile(r"/v1/(?:plan|start)")
_STEERING: Final = re.compile(r"/v1/jobs/([^/]+)/(?:pause|resume|cancel)")
_REFUSALS: Final = {
    "look": "this link is view-only",
    "steer": "this link controls only the jobs that were started with it",
    "all": "only the owner of this device can do that",
}


class SharedAccess:
    """Authorizes requests on the shared port."""

    def __init__(self, shares: Shares, tickets: Access) -> None:
        self._shares = shares
        self._tickets = tickets

    def exchange(self, key: str) -> str:
        """Return the key itself as the dashboard token, so it survives restarts."""
        return key if self._shares.of(key) is not None else ""

    def admits(self, scope: Scope) -> bool:
        """True if the request needs no key, has a ticket, or has a key that allows it. Raises RequestRefused."""
        path = scope["path"]
        if path.startswith(PAGE) or self._tickets.has_ticket(scope):
            return True
        share = self.share_of(scope)
        if share is None:
            return False
        if not _allows(share, scope["type"] == "http" and scope["method"] == "GET", path):
            raise RequestRefused(403, _REFUSALS[share.may], "ask the owner of this device for more access")
        return True

    def share_of(self, scope: Scope) -> PageShare | None:
        """The share whose key a request carries."""
        given = [value for name, value in scope["headers"] if name == b"authorization"]
        key = given[0].removeprefix(b"Bearer ").decode("latin-1") if len(given) == 1 else ""
        return self._shares.of(key)


def _allows(share: PageShare, reads: bool, path: str) -> bool:
    if _OWNERS.fullmatch(path):
        return False
    if reads or share.may == "all" or _READING.fullmatch(path):
        return True
    steered = _STEERING.fullmatch(path)
    return share.may == "steer" and (
        _STARTING.fullmatch(path) is not None or (steered is not None and steered[1] in share.jobs)
    )


class SharedJobs:
    """Records jobs started through shares, and denies them this device's files."""

    def __init__(self, app: AsgiApp, access: SharedAccess, shares: Shares) -> None:
        self._app = app
        self._access = access
        self._shares = shares

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""
        share = self._access.share_of(scope)
        if share is None or share.may == "all" or not _STARTING.fullmatch(scope["path"]):
            await self._app(scope, receive, send)
            return
        try:
            body = (await receive())["body"]
            asked = msgspec.json.decode(body, type=dict[str, object])
        except (ValueError, RecursionError):
            await send_error(send, RequestRefused(400, "the body is not valid JSON"))
            return
        body = msgspec.json.encode(asked | {"folder": "", "files": False})
        starts = scope["path"].endswith("start")
        await self._app(scope, _with_body(body), self._noting(share, send) if starts else send)

    def _noting(self, share: PageShare, send: Send) -> Send:
        status = 0

        async def noting(message: Message) -> None:
            nonlocal status
            status = message.get("status", status)
            if status == 200 and message.get("body"):
                with contextlib.suppress(OSError):  # disk full: the job runs, but only the owner can control it
                    self._shares.started(share, msgspec.json.decode(message["body"], type=str))
            await send(message)

        return noting


def _with_body(body: bytes) -> Receive:
    async def receive() -> Message:
        return {"type": "http.request", "body": body, "more_body": False}

    return receive
