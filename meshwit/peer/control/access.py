"""Control API authentication: by owner token, dashboard token or ticket.

`meshwit dashboard` opens the dashboard with a code, which it exchanges for its own token. The token is kept out of
cookies, which any local program can read. Images and downloads cannot send a token, so each carries a ticket for its
URL. Only dashboard tokens survive a restart; see `saved_sessions`.
"""

import hashlib
import hmac
import os
import re
import time
from collections.abc import Callable
from typing import Final

from meshwit.peer.control.browser.saved_sessions import RememberedBrowsers
from meshwit.peer.control.request_guard import Scope

PAGE: Final = "/page/"
"""URLs that need no token: the dashboard's files and the code exchange."""
CODE_S: Final = 60.0
"""Lifetime of a code. If too short, it expires before a slow device opens its browser."""
CODES_MAX: Final = 16
PAGES_MAX: Final = 64
"""Maximum dashboard tokens; the oldest are revoked first."""
FRONTS_MAX: Final = 8
_FRONT: Final = re.compile(r"https?://[a-z0-9._-]+(:\d{1,5})?(?=/|$)", re.IGNORECASE)
_TICKET: Final = b"&ticket="


class Access:
    """Authorizes requests.

    Args:
        token: used by the owner's programs.
        now: returns the time in seconds.

    Attributes:
        fronts: origins of the owner's proxies, as browsers send them: `https://hub.example`.
    """

    def __init__(self, token: str, now: Callable[[], float] = time.monotonic) -> None:
        self._owner = _bearer(token)
        self._now = now
        self._codes: dict[str, float] = {}
        self._pages: list[bytes] = []
        self.remembered: RememberedBrowsers | None = None
        self._key = os.urandom(32)
        self.fronts: list[bytes] = []

    def admits(self, scope: Scope) -> bool:
        """True if the request carries a token or a ticket, or needs none."""
        if scope["path"].startswith(PAGE):
            return True
        given = [value for name, value in scope["headers"] if name == b"authorization"]
        if given:
            known = [hmac.compare_digest(given[0], each) for each in (self._owner, *self._pages)]
            earlier = self.remembered if not any(known) else None
            return len(given) == 1 and (earlier.admits(given[0], scope["client"][1]) if earlier else any(known))
        return self.has_ticket(scope)

    def has_ticket(self, scope: Scope) -> bool:
        """True if a read request carries the ticket for its URL."""
        query, found, ticket = scope.get("query_string", b"").rpartition(_TICKET)
        is_reading = scope["type"] == "http" and scope["method"] == "GET"
        return bool(found) and is_reading and hmac.compare_digest(ticket, self._sign(scope["raw_path"] + b"?" + query))

    def allow_proxy(self, address: str) -> None:
        """Allow dashboard access through a proxy at this address. Raises ValueError."""
        found = _FRONT.match(address)
        if found is None:
            raise ValueError(f"{address} is not a proxy URL: it must begin with http:// or https://")
        front = found[0].lower().encode()
        others = [each for each in self.fronts if each != front]
        self.fronts = [*others[1 - FRONTS_MAX :], front]

    def new_code(self) -> str:
        """A code that `exchange` takes once, within a minute."""
        code = os.urandom(16).hex()
        self._codes = dict(list(self._codes.items())[1 - CODES_MAX :]) | {code: self._now() + CODE_S}
        return code

    def exchange(self, code: str) -> str:
        """Exchange a code for a dashboard token; empty if the code is wrong, expired or used."""
        if self._codes.pop(code, 0.0) < self._now():
            return ""
        token = os.urandom(32).hex()
        self._pages = [*self._pages[1 - PAGES_MAX :], _bearer(token)]
        if self.remembered:
            self.remembered.add(_bearer(token))
        return token

    def add_ticket(self, address: str) -> str:
        """Add a read ticket to a URL on this server that has a query."""
        return f"{address}{_TICKET.decode()}{self._sign(address.encode()).decode()}"

    def _sign(self, address: bytes) -> bytes:
        return hmac.new(self._key, address, hashlib.sha256).hexdigest().encode()


def _bearer(token: str) -> bytes:
    return f"Bearer {token}".encode()
