"""What a webhook on this device receives at the end of a job, and what is logged when it does not accept it."""

import asyncio
import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from meshwit.peer.control.job_notifications import send_notification
from meshwit.peer.control.views import JobView
from meshwit.peer.control.webhooks import RETRY_AFTER_S_MAX, retry_delay_s

TEXT = "Größe completed after 0 s"


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.requests.append(self)
        answer = self.server.answers.pop(0) if self.server.answers else "204 OK"
        self.wfile.write(f"HTTP/1.0 {answer}\r\n\r\n".format(port=self.server.server_port).encode())


def post(*answers, url="http://user:secret@{}/secret"):
    """End a job, and return the requests that a server with these answers receives."""
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.answers, server.requests = list(answers), []
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            job = JobView(id="a1", name="Größe", state="completed")
            asyncio.run(send_notification(url.format(f"127.0.0.1:{server.server_port}"), job))
        finally:
            server.shutdown()
    return server.requests


def test_json_has_the_fields_that_chat_services_show():
    [request] = post(url="http://{}/hook?key=1")
    job = {"id": "a1", "name": "Größe", "state": "completed", "file": ""}
    assert json.loads(request.body) == {**job, "text": TEXT, "content": TEXT}
    assert request.path == "/hook?key=1" and "Authorization" not in request.headers
    assert request.headers["User-Agent"].startswith("meshwit/")


def test_plain_text_with_credentials():
    [request] = post(url="http://user:p%40ss@{}/büro#text")
    assert (request.path, request.body.decode()) == ("/b%C3%BCro", TEXT)
    assert request.headers.get_content_type() == "text/plain"
    assert request.headers["Authorization"] == f"Basic {base64.b64encode(b'user:p@ss').decode()}"


@pytest.mark.parametrize("status", [301, 302, 307, 308])
def test_a_redirect_keeps_body_and_credentials(status, caplog):
    first, second = post(f"{status} Moved\r\nLocation: /new")
    assert (second.path, second.body, dict(second.headers)) == ("/new", first.body, dict(first.headers))
    assert not caplog.text


@pytest.mark.parametrize(
    ("answer", "requests", "logged"),
    [
        ("400 Bad", 1, "status 400"),
        ("429 Busy\r\nRetry-After: 0", 3, "status 429"),
        ("nonsense", 1, "does not answer with HTTP"),
        ("308 Moved\r\nLocation: /secret", 6, "redirects more than 5 times"),
        ("301 Moved\r\nLocation: http://localhost:{port}/secret", 1, "the redirect to http://localhost:"),
    ],
)
def test_failures_are_logged_without_secrets(answer, requests, logged, caplog):
    assert len(post(*[answer] * 9)) == requests
    assert logged in caplog.text and "secret" not in caplog.text


@pytest.mark.parametrize(
    ("header", "delay_s"),
    [("30", 30), ("Thu, 01 Jan 1970 00:02:00 GMT", 20), ("", 2), ("soon", 2), ("9" * 400, RETRY_AFTER_S_MAX)],
    ids=["seconds", "date", "none", "invalid", "huge"],
)
def test_retry_after_sets_the_delay(header, delay_s):
    assert retry_delay_s(header, 2, now=100) == delay_s
