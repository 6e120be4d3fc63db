"""Requests as a browser on another device makes them, through a shared link."""

import contextlib
import json
import ssl
from http.client import HTTPSConnection
from urllib.parse import urlsplit

from tests.patience import PATIENCE_S


class Visitor:
    """A browser of another device, with the link that somebody was sent."""

    def __init__(self, link):
        parts = urlsplit(link.address)
        self.port = parts.port
        self.key = parts.fragment.removeprefix("code=")

    def __call__(self, method: str, path: str, body: object = None, **headers: str):
        """Status and answer."""
        with self.open(method, path, body, **headers) as answer:
            text = answer.read().decode(errors="replace")
        return answer.status, json.loads(text) if "json" in answer.headers["content-type"] else text

    @contextlib.contextmanager
    def open(self, method: str, path: str, body: object = None, **headers: str):
        """The response, with its body unread. A body of bytes is sent as it is."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        given = {"Content-Type": "application/json", "Authorization": f"Bearer {self.key}"}
        given |= {name.replace("_", "-"): value for name, value in headers.items()}
        connection = HTTPSConnection("127.0.0.1", self.port, context=context, timeout=PATIENCE_S)
        with contextlib.closing(connection):
            connection.request(method, path, body if isinstance(body, bytes | None) else json.dumps(body), given)
            self.certificate = connection.sock.getpeercert(binary_form=True)
            with connection.getresponse() as answer:
                yield answer
