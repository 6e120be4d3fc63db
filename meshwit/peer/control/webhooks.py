"""Posts a message to a URL: decides what is sent, which redirects are followed and which failures are retried.

The path and the password of a webhook's URL are secrets, so no error contains them.
"""

import asyncio
import base64
import contextlib
import email.utils
import http.client
import string
import time
import urllib.request
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import SplitResult, quote, unquote_to_bytes, urljoin, urlsplit

import msgspec

from meshwit.version import __version__

RETRY_DELAYS_S: Final = (2.0, 10.0)
RETRY_AFTER_S_MAX: Final = 900.0
TIMEOUT_S: Final = 10.0
REDIRECTS_MAX: Final = 5
_CONTENT_CHARS_MAX: Final = 2_000
"""Discord refuses longer messages."""
_MOVED: Final = (301, 302, 307, 308)
_DELIVERED: Final = (*range(200, 300), 303)
_TEMPORARY: Final = (408, 425, 429, *range(500, 600))


def is_webhook(target: str) -> bool:
    """True for an HTTP or HTTPS URL, valid or not."""
    return target.lower().startswith(("http://", "https://"))


def parse_url(url: str) -> SplitResult:
    """Split a URL, with its path and query percent-encoded. Raises ValueError."""
    if " " in url or not url.isprintable():
        raise ValueError("the URL contains a space or a control character")
    with contextlib.suppress(ValueError):  # its message may quote the password
        parts = urlsplit(url)
        if parts.hostname and parts.hostname.encode("idna") and parts.port != 0:
            return parts._replace(
                path=quote(parts.path, string.punctuation), query=quote(parts.query, string.punctuation)
            )
    raise ValueError("the URL has no valid host and port")


async def post_message(url: str, fields: Mapping[str, str]) -> None:
    """Post the fields as JSON, or only the field `text` if the URL ends with `#text`. Raises OSError and ValueError."""
    parts = parse_url(url)
    if parts.fragment == "text":
        body, media_type = fields["text"].encode(), "text/plain; charset=utf-8"
    else:
        body = msgspec.json.encode({**fields, "content": fields["text"][:_CONTENT_CHARS_MAX]})
        media_type = "application/json"
    headers = {"Content-Type": media_type, "User-Agent": f"meshwit/{__version__}"}
    if parts.username is not None:
        credentials = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
        headers["Authorization"] = f"Basic {base64.b64encode(credentials).decode()}"
    for delay_s in RETRY_DELAYS_S:
        try:
            return await asyncio.to_thread(_post, parts, body, headers)
        except _TemporaryError as error:
            await asyncio.sleep(retry_delay_s(error.retry_after, delay_s, time.time()))
    return await asyncio.to_thread(_post, parts, body, headers)


def retry_delay_s(retry_after: str, default_s: float, now: float) -> float:
    """The delay that a `Retry-After` header requests, as seconds or as a date; `now` is in seconds since 1970."""
    try:
        delay_s = (
            int(retry_after)
            if retry_after.isdecimal()
            else email.utils.parsedate_to_datetime(retry_after).timestamp() - now
        )
    except ValueError, OverflowError:
        return default_s
    return min(max(delay_s, 0), RETRY_AFTER_S_MAX)


class _TemporaryError(OSError):
    """A failure that is worth a retry."""

    def __init__(self, message: str, retry_after: str = "") -> None:
        super().__init__(message)
        self.retry_after = retry_after


class _AnyStatus(urllib.request.HTTPErrorProcessor):
    """Returns every response. By default urllib follows a redirect with a GET, which loses the body."""

    def http_response(self, request: Any, response: Any) -> Any:
        return response

    https_response = http_response


def _post(parts: SplitResult, body: bytes, headers: dict[str, str]) -> None:
    opener = urllib.request.build_opener(_AnyStatus)
    for _ in range(REDIRECTS_MAX + 1):
        url = parts._replace(netloc=_server(parts), fragment="").geturl()
        try:
            response = opener.open(urllib.request.Request(url, body, headers), timeout=TIMEOUT_S)
        except OSError as error:
            raise _TemporaryError(f"cannot reach {_server(parts)}: {getattr(error, 'reason', error)}") from None
        except http.client.HTTPException:
            raise OSError(f"{_server(parts)} does not answer with HTTP") from None
        response.close()
        if response.status in _DELIVERED:
            return
        message = f"{_server(parts)} answers with status {response.status}"
        if response.status in _TEMPORARY:
            raise _TemporaryError(message, response.headers.get("Retry-After", ""))
        if response.status not in _MOVED or "Location" not in response.headers:
            raise OSError(message)
        moved = parse_url(urljoin(url, response.headers["Location"]))
        if _server(moved) != _server(parts) or moved.scheme not in (parts.scheme, "https"):
            raise OSError(f"{message}: the redirect to {moved.scheme}://{_server(moved)} is not followed")
        parts = moved
    raise OSError(f"{_server(parts)} redirects more than {REDIRECTS_MAX} times")


def _server(parts: SplitResult) -> str:
    """Host and port, without credentials."""
    return parts.netloc.rpartition("@")[2].lower()
