"""Access to the control API: by the owner's token, by that of a page in the owner's browser, or by a ticket.

`meshwit dashboard` opens the page with a code. The page exchanges it for a token of its own, which it keeps away from
cookies, since every program on this device can read those. Pictures and downloads cannot send a token; each carries a
ticket for its one address. All of them end with the peer.
"""

from __future__ import annotations

import hashlib
import hmac
import os
import re
import time
from collections.abc import Callable
from typing import Final

from meshwit.peer.control.guard import Scope

PAGE: Final = "/page/"
"""Addresses that need no token: the files of the page, and the exchange of a code."""
CODE_S: Final = 60.0
"""Lifetime of a code. Too short: a slow device opens its browser in vain."""
CODES_MAX: Final = 16
PAGES_MAX: Final = 64
"""Pages with a token; the oldest ones are shut out first."""
FRONTS_MAX: Final = 8
_FRONT: Final = re.compile(r"https?://[a-z0-9._-]+(:\d{1,5})?(?=/|$)", re.IGNORECASE)
_TICKET: Final = b"&ticket="


class Access:
    """Decides whose requests pass.

    Args:
        token: of the owner's programs.
        now: gives the time in seconds.

    Attributes:
        fronts: origins of the proxies that the owner has named, as browsers write them: `https://hub.example`.
    """

    def __init__(self, token: str, now: Callable[[], float] = time.monotonic) -> None:
        self._owner = _bearer(token)
        self._now = now
        self._codes: dict[str, float] = {}
        self._pages: list[bytes] = []
        self._key = os.urandom(32)
        self.fronts: list[bytes] = []

    def admits(self, scope: Scope) -> bool:
        """True if the request carries a token or a ticket, or needs none."""
        if scope["path"].startswith(PAGE):
            return True
        given = [value for name, value in scope["headers"] if name == b"authorization"]
        if given:
            known = [hmac.compare_digest(given[0], each) for each in (self._owner, *self._pages)]
            return len(given) == 1 and any(known)
        return self.has_ticket(scope)

    def has_ticket(self, scope: Scope) -> bool:
        """True if a request reads an address with the ticket for it."""
        query, found, ticket = scope.get("query_string", b"").rpartition(_TICKET)
        is_reading = scope["type"] == "http" and scope["method"] == "GET"
        return bool(found) and is_reading and hmac.compare_digest(ticket, self._sign(scope["raw_path"] + b"?" + query))

    def stand_behind(self, address: str) -> None:
        """Let browsers reach the page through a proxy at this address. Raises ValueError."""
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
        """The token for a page that shows a code; empty if the code is wrong, old or used."""
        if self._codes.pop(code, 0.0) < self._now():
            return ""
        token = os.urandom(32).hex()
        self._pages = [*self._pages[1 - PAGES_MAX :], _bearer(token)]
        return token

    def ticketed(self, address: str) -> str:
        """An address of this server, which has a query, with the ticket that lets a browser read it."""
        return f"{address}{_TICKET.decode()}{self._sign(address.encode()).decode()}"

    def _sign(self, address: bytes) -> bytes:
        return hmac.new(self._key, address, hashlib.sha256).hexdigest().encode()


def _bearer(token: str) -> bytes:
    return f"Bearer {token}".encode()
